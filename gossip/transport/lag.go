package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// When a probe has had no answer for ProbeTimeout, memberlist asks three members to probe the peer, and repeats the
// probe on a stream. That helps if the path is broken. If the answer is merely late because CPU time is short, it adds
// twelve packets and a handshake to the load, and ends in a suspicion all the same.
//
// So a node that lags (see package lag) does neither. memberlist gets a lateAckConn in place of the stream, and waits
// for it however long it takes. Because memberlist has one probe in progress at a time, the node also probes less
// often.
//
// memberlist also shortens a suspicion to a sixth once two other members confirm it. A node that lags badly cannot
// expect to see the refutation in that time, so it ignores the suspicions of other members.

const (
	// ProbeInterval is the time between two probes of a healthy node, and how long it waits for an answer before it
	// suspects the peer.
	ProbeInterval = time.Second
	// ProbeTimeout is how long an answer may take before other members are asked to probe, too.
	ProbeTimeout = 500 * time.Millisecond
	// ExchangeTimeout bounds one exchange of the whole state. memberlist dials with a shorter timeout only to repeat a
	// probe.
	ExchangeTimeout = 10 * time.Second
)

// minLagToIgnoreSuspicions is how much longer than usual an overloaded node must be waiting for answers (lag.Meter.Patience)
// before it ignores reports that other members are suspect.
const minLagToIgnoreSuspicions = time.Second

var errNoAnswer = errors.New("no answer to the probe, even after waiting longer")

// shouldAwaitLateAck reports whether this node should wait for a late answer to a probe that was sent at the given
// time. It is called when memberlist's timer for ProbeTimeout has fired, so it also measures how late that timer is.
func (t *Transport) shouldAwaitLateAck(sent time.Time) bool {
	now := time.Now()
	t.lag.TimerFired(now, sent.Add(ProbeTimeout))
	return t.lag.Patience(now) > 0
}

// dropSuspicionsIfLagging removes the suspicions of other members from a checked packet if this node is badly
// overloaded, and returns the packet. It also removes them from s, which describes the packet. Suspicions of this node
// stay, so that it can refute them.
func (t *Transport) dropSuspicionsIfLagging(packet []byte, s *messageInfo) []byte {
	if packet[0] != typeCompound || t.lag.Patience(time.Now()) < minLagToIgnoreSuspicions {
		return packet
	}
	self := t.net.ID().String()
	hearsay := func(p Passing) bool { return p.Kind == Suspected && p.Node != self }
	s.stateMessages = slices.DeleteFunc(s.stateMessages, hearsay)
	return joinCompound(slices.DeleteFunc(splitCompound(packet), func(b []byte) bool {
		var one messageInfo
		return b[0] == typeSuspect && checkMessage(b, &one) == nil && hearsay(one.stateMessages[0])
	}))
}

// A lateAckConn stands in for the stream on which memberlist repeats a probe. It sends nothing, and delivers the answer
// to the original probe if that arrives before the deadline, which is extended while this node is overloaded. One
// goroutine uses it.
type lateAckConn struct {
	t        *Transport
	to       peer.ID
	deadline time.Time // when to give up on the answer, unless this node is overloaded
	probe    probe     // the probe that is waiting for its answer; set by Write
	answer   *bytes.Reader
}

// Write takes the repeated probe, and finds the original one by its sequence number.
func (c *lateAckConn) Write(b []byte) (int, error) {
	var s messageInfo
	if checkMessage(b, &s) == nil && len(s.pings) == 1 {
		if p, ok := c.t.probes.findLatest(func(p *probe) bool { return p.seq == s.pings[0] }); ok {
			c.probe = p
			return len(b), nil
		}
	}
	return 0, errNoAnswer
}

// Read waits for the answer, and returns it as memberlist's message.
func (c *lateAckConn) Read(b []byte) (int, error) {
	if c.answer == nil {
		if err := c.wait(); err != nil {
			return 0, err
		}
		c.answer = bytes.NewReader(ackMessage(c.probe.seq))
	}
	return c.answer.Read(b)
}

// wait returns nil once the probe has been answered, or an error at the deadline. The deadline keeps moving while the
// node's overload grows.
func (c *lateAckConn) wait() error {
	for {
		now := time.Now()
		due := c.deadline.Add(c.t.lag.Patience(now))
		if !now.Before(due) {
			select {
			case <-c.probe.answered:
				return nil
			default:
				return errNoAnswer
			}
		}
		select {
		case <-c.probe.answered:
			return nil
		case <-c.t.ctx.Done():
			return errShuttingDown
		case <-time.After(due.Sub(now)):
			c.t.lag.TimerFired(time.Now(), due)
		}
	}
}

func (c *lateAckConn) Close() error                     { return nil }
func (c *lateAckConn) LocalAddr() net.Addr              { return peerAddr(c.t.net.ID().String()) }
func (c *lateAckConn) RemoteAddr() net.Addr             { return peerAddr(c.to.String()) }
func (c *lateAckConn) SetDeadline(time.Time) error      { return nil }
func (c *lateAckConn) SetReadDeadline(time.Time) error  { return nil }
func (c *lateAckConn) SetWriteDeadline(time.Time) error { return nil }

// ackMessage returns memberlist's answer to the probe with a sequence number.
func ackMessage(seq uint32) []byte {
	return binary.BigEndian.AppendUint32(append(appendMsgpackKey([]byte{typeAck, 0x80 | 1}, "SeqNo"), 0xce), seq)
}
