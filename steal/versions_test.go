package steal_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A prefaces is a network that records the version in which streams to other peers begin.
type prefaces struct {
	steal.Network
	mu    sync.Mutex
	begun map[core.PeerID][]byte
}

func (l *prefaces) Open(ctx context.Context, to core.PeerID, protocol string) (steal.Stream, error) {
	s, err := l.Network.Open(ctx, to, protocol)
	return &noted{Stream: s, l: l, to: to}, err
}

type noted struct {
	steal.Stream
	l    *prefaces
	to   core.PeerID
	once sync.Once
}

func (h *noted) Write(b []byte) (int, error) {
	h.once.Do(func() {
		h.l.mu.Lock()
		defer h.l.mu.Unlock()
		h.l.begun[h.to] = append(h.l.begun[h.to], b[len("filch\x00\x00")])
	})
	return h.Stream.Write(b)
}

// TestReleasesOfDifferentVersionsShareWork: nodes that know the next version speak it with each other, and this one with the others, also
// with a node that has announced nothing.
func TestReleasesOfDifferentVersionsShareWork(t *testing.T) {
	synctest.Test(t, releasesShareWork) // leases end
}

func releasesShareWork(t *testing.T) {
	now := wire.Spoken
	next := wire.Versions{Oldest: now.Newest, Newest: now.Newest + 1}
	net := newMemNet()
	announced := map[core.PeerID]wire.Versions{"home": next, "old": now, "new": next}
	networks := make(map[core.PeerID]*prefaces)
	begin := func(id core.PeerID, cores int, spoken wire.Versions) *process {
		networks[id] = &prefaces{Network: net.Port(id), begun: make(map[core.PeerID][]byte)}
		return startWith(t, networks[id], id, cores, func(c *steal.Config) {
			c.Versions, c.Speaks = spoken, func(p core.PeerID) wire.Versions { return announced[p] }
		})
	}
	home, old, young, silent := begin("home", 0, next), begin("old", 1, now), begin("new", 1, next), begin("silent", 1, next)
	for _, holder := range []*process{old, young, silent} { // one after the other, so that each runs some
		meet(home, holder)
		home.expect(home.submit(core.Terms{}, 100), 100)
		if holder.x.count() < 100 {
			t.Errorf("%s ran %d of 100 tasks", holder.id, holder.x.count())
		}
		meet(home)
		holder.stop()
	}
	for id, want := range map[core.PeerID]uint8{"old": now.Newest, "new": next.Newest, "silent": next.Newest} {
		l := networks[id]
		l.mu.Lock()
		if got := l.begun["home"]; len(got) == 0 || slices.ContainsFunc(got, func(v byte) bool { return v != want }) {
			t.Errorf("%s began its streams in versions %v, want %d only", id, got, want)
		}
		l.mu.Unlock()
	}
	for _, p := range []*process{home, old, young, silent} {
		if s := p.d.Stats(); s.Versions > 0 {
			t.Errorf("%s counted %d streams of another version", p.id, s.Versions)
		}
	}
}

func TestTheNewestCommonVersionIsSpoken(t *testing.T) {
	for _, c := range []struct {
		ours, theirs wire.Versions
		want         uint8
	}{
		{wire.Versions{Oldest: 2, Newest: 2}, wire.Versions{Oldest: 2, Newest: 2}, 2},
		{wire.Versions{Oldest: 2, Newest: 4}, wire.Versions{Oldest: 1, Newest: 3}, 3},
		{wire.Versions{Oldest: 2, Newest: 4}, wire.Versions{Oldest: 3, Newest: 9}, 4},
		{wire.Versions{Oldest: 2, Newest: 4}, wire.Versions{}, 2},
		{wire.Versions{Oldest: 2, Newest: 4}, wire.Versions{Oldest: 5, Newest: 9}, 0},
		{wire.Versions{Oldest: 3, Newest: 4}, wire.Versions{Oldest: 1, Newest: 2}, 0},
	} {
		got, err := c.ours.With(c.theirs)
		if got != c.want || (err == nil) != (c.want > 0) || err != nil && !strings.Contains(err.Error(), "run the same release of filch on both") {
			t.Errorf("%v with %v: %d, %v; want %d", c.ours, c.theirs, got, err, c.want)
		}
	}
}
