package steal_test

import (
	"bytes"
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A narrowPort is a steal.Network that receives about 10 KB/s on each data stream that it opens or accepts. After it has
// received stopAt bytes, if that is positive, nothing more arrives.
type narrowPort struct {
	steal.Network
	received atomic.Int64
	stopAt   int64
}

func (p *narrowPort) slow(protocol string, s steal.Stream) steal.Stream {
	if !strings.Contains(protocol, "data") {
		return s
	}
	return narrowStream{s, p}
}

func (p *narrowPort) Open(ctx context.Context, to core.PeerID, protocol string) (steal.Stream, error) {
	s, err := p.Network.Open(ctx, to, protocol)
	if err != nil {
		return nil, err
	}
	return p.slow(protocol, s), nil
}

func (p *narrowPort) Handle(protocol string, f func(core.PeerID, steal.Stream)) {
	if f == nil {
		p.Network.Handle(protocol, nil)
		return
	}
	p.Network.Handle(protocol, func(from core.PeerID, s steal.Stream) { f(from, p.slow(protocol, s)) })
}

type narrowStream struct {
	steal.Stream
	port *narrowPort
}

func (s narrowStream) Read(b []byte) (int, error) {
	for {
		n, err := s.Stream.Read(b[:min(len(b), 10_000)])
		time.Sleep(time.Duration(n) * 100 * time.Microsecond)
		if total := s.port.received.Add(int64(n)); err != nil || s.port.stopAt == 0 || total < s.port.stopAt {
			return n, err
		}
	}
}

// outcomesAfter waits for the given virtual time and returns how many outcomes a job has, and the failures among them.
func (p *process) outcomesAfter(d time.Duration, job core.JobID) (int, map[uint64]string) {
	time.Sleep(d)
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.values[job]), p.failed
}

const slowBody = 600_000 // takes a minute in each direction

func largeBody(i uint64) []byte { return bytes.Repeat([]byte{byte(i)}, slowBody) }

// TestSlowTransfersDoNotTimeOut sends two arguments and their results over a link on which even one record takes longer
// than any timeout. The second argument waits behind the first. Nothing may be sent twice.
func TestSlowTransfersDoNotTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newMemNet()
		up, down := &narrowPort{Network: net.Port("home")}, &narrowPort{Network: net.Port("a")}
		home, a := startOn(t, up, "home", 0), startOn(t, down, "a", 2)
		home.body = largeBody
		meet(home, a)
		job := home.submit(core.Terms{}, 2)
		if n, failed := home.outcomesAfter(5*time.Minute, job); n != 2 || len(failed) > 0 {
			t.Fatalf("%d of 2 tasks have an outcome; failures: %v", n, failed)
		}
		home.expect(job, 2)
		if sent := up.received.Load() + down.received.Load(); sent > 4*slowBody+20_000 {
			t.Errorf("%d bytes were transferred for %d bytes of arguments and results", sent, 4*slowBody)
		}
	})
}

// TestAStalledTransferTimesOut checks that progress at the start does not keep a fetch alive for ever.
func TestAStalledTransferTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newMemNet()
		home, a := start(t, net, "home", 0), startOn(t, &narrowPort{Network: net.Port("a"), stopAt: 100_000}, "a", 1)
		home.body = largeBody
		meet(home, a)
		job := home.submit(core.Terms{}, 1)
		if n, failed := home.outcomesAfter(time.Minute, job); n != 1 || !strings.Contains(failed[0], core.Undescribed) {
			t.Errorf("%d outcomes, with the failures %v; want a task that could not be fetched", n, failed)
		}
	})
}

// TestASlowTransferIsRelayed: a thief that cannot reach the home node waits while the middle fetches the argument.
func TestASlowTransferIsRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newMemNet()
		net.Cut(true, "thief", "home")
		net.Cut(true, "home", "thief")
		home, middle := start(t, net, "home", 0), startOn(t, &narrowPort{Network: net.Port("middle")}, "middle", 0)
		thief := start(t, net, "thief", 1)
		home.body = largeBody
		thief.x.work = func(core.Piece, []byte, []byte) ([]byte, []steal.Output) { return nil, nil }
		meet(home, middle, thief)
		job := home.submit(core.Terms{}, 1)
		if n, failed := home.outcomesAfter(3*time.Minute, job); n != 1 || len(failed) > 0 {
			t.Errorf("%d outcomes, with the failures %v", n, failed)
		}
	})
}
