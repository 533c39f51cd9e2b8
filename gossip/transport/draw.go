package transport

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"
)

// memberlist sends its queued messages on a timer that fires five times a second even if the queue is empty, and it
// does not report whether the queue is empty. But it attaches queued messages to each answer to a probe. So a Drawer
// draws messages out of the queue: it injects a fake probe, strips the answer from the resulting packet, and sends the
// rest as memberlist would have.

// fakeProbePort is the source port of the fake probes with which a Drawer takes queued messages out of memberlist. The
// Drawer recognises their answers by this port, because real members have Port.
const fakeProbePort = Port + 1

var fakeProbeAddrSuffix = ":" + strconv.Itoa(fakeProbePort)

// A Drawer is a Transport with which the caller decides when memberlist sends queued messages.
type Drawer struct {
	*Transport
	onQueuedMessagesSent func()             // called when an outgoing packet contained queued messages
	results              chan dequeueResult // tells dequeueOnePacket what memberlist attached to its answer to a fake probe
	mu                   sync.Mutex         // held by Draw, so that only one fake probe is in progress
}

// A dequeueResult says what one call of dequeueOnePacket took from memberlist's queue of messages to gossip.
type dequeueResult uint8

const (
	dequeuedNothing        dequeueResult = iota // memberlist had no messages queued
	dequeuedOnlySuppressed                      // memberlist had only announcements that this node does not repeat
	dequeuedMessages                            // memberlist had messages queued, and they were sent
)

// NewDrawer wraps t for use by memberlist. The function queued is called when memberlist may have more messages queued,
// and must not block.
func NewDrawer(t *Transport, queued func()) *Drawer {
	return &Drawer{Transport: t, onQueuedMessagesSent: queued, results: make(chan dequeueResult, 1)}
}

// Draw sends a member one packet of memberlist's queued messages, and reports whether there were any. A
// packet for this node itself is dropped.
func (d *Drawer) Draw(ctx context.Context, to peer.ID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for {
		if result := d.dequeueOnePacket(ctx, to); result != dequeuedOnlySuppressed {
			return result == dequeuedMessages
		}
	}
}

// dequeueOnePacket makes memberlist take one packet's worth of messages from its queue. d.mu must be held.
func (d *Drawer) dequeueOnePacket(ctx context.Context, to peer.ID) dequeueResult {
	b := append(appendMsgpackKey([]byte{typePing, 0x80 | 4}, "SeqNo"), 0)
	b = appendMsgpackRaw16(appendMsgpackKey(b, "SourceAddr"), IP(to))
	b = append(appendMsgpackKey(b, "SourcePort"), fakeProbePort)
	b = appendMsgpackRaw16(appendMsgpackKey(b, "SourceNode"), []byte(to.String()))
	b = appendMsgpackRaw16(appendMsgpackKey(b, "Node"), []byte(d.net.ID().String()))
	select {
	case d.packets <- &memberlist.Packet{Buf: b, From: peerAddr("this node"), Timestamp: time.Now()}:
	case <-ctx.Done():
		return dequeuedNothing
	}
	select {
	case result := <-d.results:
		return result
	case <-ctx.Done():
		return dequeuedNothing
	}
}

// maxProbeDuration is how long an unanswered probe may stay in progress, given that memberlist waits longer when this
// node is slow.
const maxProbeDuration = 10 * time.Second

// EndProbes makes new probes fail, and fakes answers to those in progress, because a goroutine of memberlist waits for
// each even after Shutdown. It returns when memberlist has processed the answers.
func (d *Drawer) EndProbes(ctx context.Context) {
	d.probesStopped.Store(true)
	for _, seq := range d.probes.sentSince(time.Now().Add(-maxProbeDuration)) {
		select {
		case d.packets <- &memberlist.Packet{Buf: ackMessage(seq), From: peerAddr("this node"), Timestamp: time.Now()}:
		case <-ctx.Done():
			return
		}
	}
	for range 2 { // an interrupted Draw may have left a stale result
		d.Draw(ctx, d.net.ID())
	}
}

// WriteToAddress sends one of memberlist's packets, without the announcements that this node does not repeat. If the
// packet answers the fake probe with which Draw takes messages from memberlist's queue, the answer itself is removed
// too.
func (d *Drawer) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	messages := splitCompound(b)
	d.passToWards(messages[1:])
	queued := d.announcements.dropSuppressed(messages[1:])
	if !strings.HasSuffix(a.Addr, fakeProbeAddrSuffix) {
		if len(queued) == 0 {
			return d.Transport.WriteToAddress(messages[0], a)
		}
		d.onQueuedMessagesSent()
		return d.Transport.WriteToAddress(joinCompound(append(messages[:1], queued...)), a)
	}
	switch {
	case len(messages) == 1:
		d.results <- dequeuedNothing
		return time.Now(), nil
	case len(queued) == 0:
		d.results <- dequeuedOnlySuppressed
		return time.Now(), nil
	}
	d.results <- dequeuedMessages
	if d.passToContact(queued) {
		return time.Now(), nil
	}
	to, err := PeerOf(a.Name)
	if err != nil || to == d.net.ID() {
		return time.Now(), err
	}
	return d.Transport.WriteToAddress(joinCompound(queued), Address(to))
}
