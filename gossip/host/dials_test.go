package host

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/filchsched/filch/gossip/internal/lag"
)

func TestDialsInFlightAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var meter lag.Meter
		d := newDialLimiter(&meter)
		// fill begins as many dials as are allowed, none of which ends, and returns how long one more has to wait.
		fill := func() time.Duration {
			begun := time.Now()
			for range maxConcurrentDials + 1 {
				if _, err := d.acquire(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			defer time.Sleep(time.Minute)
			return time.Since(begun)
		}
		if waited := fill(); waited != dialSlotTTL {
			t.Errorf("a healthy node waited %v, want %v", waited, dialSlotTTL)
		}
		meter.TimerFired(time.Now(), time.Now().Add(-time.Second))
		if waited := fill(); waited != dialSlotTTL+4*time.Second {
			t.Errorf("a node that lags by a second waited %v, want four seconds more", waited)
		}
	})
}

func TestDialsThatTimeOutBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDialLimiter(new(lag.Meter))
		pauseAfter := func(took time.Duration) time.Duration {
			begun := time.Now()
			time.Sleep(took)
			d.recordFailure("a", begun)
			d.recordFailure("a", begun) // another caller that waited for the same dial
			begun = time.Now()
			if err := d.waitForBackoff(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
			return time.Since(begun)
		}
		pauses := []time.Duration{pauseAfter(time.Millisecond)} // refused
		for range 5 {
			pauses = append(pauses, pauseAfter(minTimedOutDialDuration))
		}
		d.resetBackoff("a")
		pauses = append(pauses, pauseAfter(minTimedOutDialDuration))
		if got, want := fmt.Sprint(pauses), "[0s 250ms 500ms 1s 2s 2s 250ms]"; got != want {
			t.Errorf("the pauses were %s, want %s", got, want)
		}
	})
}

// A connWithStreams is a connection that only knows how many streams it has.
type connWithStreams struct {
	network.Conn
	streams int
}

func (c *connWithStreams) Stat() network.ConnStats { return network.ConnStats{NumStreams: c.streams} }

func TestSurplusConnectionsAreClosedSoon(t *testing.T) {
	idle, start := newConnTracker(), time.Unix(1000, 0)
	var conns []*connWithStreams
	for i := range targetConns + 3 {
		conns = append(conns, new(connWithStreams))
		idle.add(conns[i], start.Add(time.Duration(i)))
	}
	conns[0].streams = 1
	idle.markUsed(conns[1], start.Add(time.Second))
	if got := idle.idleTooLong(start.Add(overTargetIdleTimeout/2), 0); len(got) != 0 {
		t.Errorf("%d connections are closed before they had time to be used", len(got))
	}
	got := idle.idleTooLong(start.Add(2*overTargetIdleTimeout), 0)
	if len(got) != 3 || got[0] != conns[2] || got[2] != conns[4] {
		t.Errorf("%d connections are closed, want the three that have been unused longest", len(got))
	}
	if got := idle.idleTooLong(start.Add(2*connIdleTimeout), 0); len(got) != len(conns)-1 {
		t.Errorf("in the end %d of %d connections are closed, want all but the one with a stream", len(got), len(conns))
	}
}
