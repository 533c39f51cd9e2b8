package gossip

import (
	"context"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/memnet"
	"github.com/filchsched/filch/gossip/transport"
	"github.com/filchsched/filch/testbed/steady"
)

// TestMissedRefutationIsAskedFor: a node receives nothing for a few seconds, neither answers nor refutations, and suspects
// every member. When packets arrive again no member repeats the refutations
// that it missed; it asks, and declares no member failed.
func TestMissedRefutationIsAskedFor(t *testing.T) {
	inBubble(t, 6, 10, func(w *world) {
		w.burst()
		w.await(5*time.Minute, "complete views", (*simNode).complete)
		time.Sleep(30 * time.Second)
		deaf := w.nodes[4]
		for _, n := range w.nodes {
			if n != deaf {
				w.net.Cut(n.identity.ID(), deaf.identity.ID())
			}
		}
		time.Sleep(5 * time.Second)
		if deaf.view(core.Suspect) == 0 {
			t.Error("it suspects no member")
		}
		w.net.Heal()
		time.Sleep(2 * time.Minute)
		if s := deaf.cluster.Stats(); s.Failures != 0 || deaf.view(core.Suspect) != 0 || s.Present != 10 {
			t.Errorf("it declared %d failures, suspects %d still, and sees %d", s.Failures, deaf.view(core.Suspect), s.Present)
		}
	})
}

// TestSuspicionShows: a crashed member is suspect before it is failed, in every node's view.
func TestSuspicionShows(t *testing.T) {
	inBubble(t, 7, 5, func(w *world) {
		w.burst()
		w.await(5*time.Minute, "complete views", (*simNode).complete)
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		id := w.id(3)
		changes := w.nodes[1].cluster.Watch(ctx)
		w.nodes[3].crash()
		var states []core.State
		for change := range changes {
			if change.ID != id || change.What&core.ChangedState == 0 {
				continue
			}
			m, _ := w.nodes[1].cluster.Member(id)
			if states = append(states, m.State); m.State == core.Failed {
				break
			}
		}
		if len(states) != 2 || states[0] != core.Suspect {
			t.Errorf("its states were %v", states)
		}
	})
}

func TestVitals(t *testing.T) {
	v := newLivenessTable()
	say := func(kind transport.PassingKind, incarnation uint32) core.State {
		_, state := v.applyMessage(transport.Passing{Kind: kind, Node: "a", From: "b", Incarnation: incarnation})
		return state
	}
	if say(transport.Suspected, 1) != 0 {
		t.Error("an unknown member is suspected")
	}
	v.markPresent("a", "a", core.Tag{})
	for i, step := range []struct {
		kind        transport.PassingKind
		incarnation uint32
		want        core.State
	}{
		{transport.Alive, 3, 0},
		{transport.Suspected, 2, 0}, // refuted already
		{transport.Suspected, 3, core.Suspect},
		{transport.Suspected, 3, 0}, // known
		{transport.Alive, 3, 0},     // no refutation
		{transport.Alive, 4, core.Alive},
		{transport.Suspected, 3, 0},
	} {
		if got := say(step.kind, step.incarnation); got != step.want {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}

// TestGoodbyeIsNoFailure: a member has left, not failed, also where the end of its membership arrives before the
// announcement.
func TestGoodbyeIsNoFailure(t *testing.T) {
	v := newLivenessTable()
	v.markPresent("a", "a", core.Tag{})
	v.applyMessage(transport.Passing{Kind: transport.Dead, Node: "a", From: "b", Incarnation: 1})
	if got := v.remove("a", core.Failed); got != core.Failed {
		t.Errorf("a member that another declared dead is %v", got)
	}
	v.markPresent("a", "a", core.Tag{})
	v.applyMessage(transport.Passing{Kind: transport.Dead, Node: "a", From: "a", Incarnation: 1})
	if got := v.remove("a", core.Failed); got != core.Left {
		t.Errorf("a member that left by itself is %v", got)
	}
}

// TestLifecycle: calls before Run wait, calls after its end fail, and no goroutine is left over.
func TestLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 8, 2)
		n := w.nodes[0]
		n.net = w.net.Node(n.identity.ID())
		c, err := New(n.config())
		if err != nil {
			t.Fatal(err)
		}
		c.SetLoad(core.Load{FreeCores: 1})
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := c.Join(ctx, nil); err == nil {
			t.Error("joined before Run")
		}
		changes := c.Watch(context.Background())
		run, stop := context.WithCancel(context.Background())
		done := make(chan error)
		go func() { done <- c.Run(run) }()
		time.Sleep(time.Second)
		if got := c.Members(); len(got) != 1 || !got[0].Self || got[0].State != core.Alive {
			t.Errorf("alone, it sees %+v", got)
		}
		if err := c.SetRecord(func(r *core.Record) { r.Cores = -1 }); err == nil {
			t.Error("a record with fewer cores than none")
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		for range changes {
		}
		if c.Run(context.Background()) == nil || c.Leave(context.Background()) == nil || c.Join(context.Background(), nil) == nil {
			t.Error("something works after the end")
		}
		c.SetLoad(core.Load{})
		time.Sleep(time.Minute)
		synctest.Wait()
	})
}

// callers are members that cannot be dialled: a node has a connection with one for
// connectionLife after they were in touch, and none once it is gone. No member forwards a summons. In a large cluster few
// members have a connection with such a member; with a short connectionLife that is so in a small one.
type callers struct {
	mu   sync.Mutex
	here map[peer.ID]bool         // false: gone
	last map[[2]peer.ID]time.Time // when a member and a caller were in touch
}

const connectionLife = time.Second

// way reports whether a connection exists, and uses it.
func (c *callers) way(from, to peer.ID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, calls := c.here[from]
	here, called := c.here[to]
	switch {
	case !called && calls:
		c.last[[2]peer.ID{to, from}] = time.Now()
	case called:
		pair := [2]peer.ID{from, to}
		if !here || calls || time.Since(c.last[pair]) > connectionLife {
			return false
		}
		c.last[pair] = time.Now()
	}
	return true
}

func (c *callers) crash(n *simNode) {
	c.mu.Lock()
	c.here[n.identity.ID()] = false
	c.mu.Unlock()
	n.crash()
}

// amongCallers is the network of a member of such a cluster.
type amongCallers struct {
	*memnet.Node
	callers *callers
}

func (n amongCallers) Knows(id peer.ID) bool { return n.callers.way(n.ID(), id) }

func (n amongCallers) SendPacket(to peer.ID, kind byte, b []byte) error {
	if !n.callers.way(n.ID(), to) {
		return memnet.ErrUnreachable
	}
	return n.Node.SendPacket(to, kind, b)
}

func (n amongCallers) OpenStream(ctx context.Context, to peer.ID, p protocol.ID) (transport.Stream, error) {
	if !n.callers.way(n.ID(), to) {
		return nil, memnet.ErrUnreachable
	}
	return n.Node.OpenStream(ctx, to, p)
}

// TestWhoOnlyDialsFailsWhenItIsGone: and not before, although nearly no probe reaches it.
func TestWhoOnlyDialsFailsWhenItIsGone(t *testing.T) {
	inBubble(t, 9, 20, func(w *world) {
		c := &callers{here: make(map[peer.ID]bool), last: make(map[[2]peer.ID]time.Time)}
		for _, n := range w.nodes[17:] {
			c.here[n.identity.ID()] = true
		}
		for _, n := range w.nodes {
			n.net = w.net.Node(n.identity.ID())
			cfg := n.config()
			cfg.Network = amongCallers{n.net, c}
			n.startWith(cfg)
			if n.i > 0 {
				go n.cluster.Join(context.Background(), []peer.AddrInfo{{ID: w.id(0)}})
			}
		}
		w.await(5*time.Minute, "complete views", (*simNode).complete)
		time.Sleep(time.Duration(steady.Rounds(4, 20)) * time.Minute)
		for _, n := range w.nodes {
			if s := n.cluster.Stats(); s.Failures != 0 || s.Present != len(w.nodes) {
				t.Errorf("node %d has live members as failed: %s", n.i, n.picture())
			}
		}
		gone := w.nodes[19]
		c.crash(gone)
		half, all := w.detect(gone.identity.ID(), core.Failed, 15*time.Minute)
		t.Logf("failed for half of the others after %v, for all after %v", half, all)
	})
}

// TestSilence: only the failed probes since the member's last one count.
func TestSilence(t *testing.T) {
	v := newLivenessTable()
	failed := func(probes int) (times int) {
		for range probes {
			if v.noteUnsentProbe("a") {
				times++
			}
		}
		return times
	}
	if failed(1) != 0 {
		t.Error("an unknown member has failed")
	}
	v.markPresent("a", "a", core.Tag{})
	if failed(10*maxUnsentProbes) != 0 {
		t.Error("a member that may be unable to reach this node has failed")
	}
	v.noteProbeFrom("a")
	if failed(maxUnsentProbes-1) != 0 {
		t.Error("it failed too early")
	}
	v.noteProbeFrom("a")
	if failed(maxUnsentProbes-1) != 0 {
		t.Error("it came, and failed all the same")
	}
	if failed(1) != 1 {
		t.Error("it never fails")
	}
	if failed(10*maxUnsentProbes) != 0 {
		t.Error("it fails again without having come")
	}
	v.remove("a", core.Failed)
	v.markPresent("a", "a", core.Tag{})
	v.noteMemberReturned("a")
	if failed(2*maxUnsentProbes) != 1 {
		t.Error("a failed member that another has as present stays for ever")
	}
}

// TestForgedGoodbyeIsRefuted: an insider announces another's leave, at the latest
// time that Serf's clocks can show, and later its join. The victim can still refute
// it: when it crashes afterwards it has failed, and is dialled. Another that leaves
// by itself is gone.
func TestForgedGoodbyeIsRefuted(t *testing.T) {
	intent := func(typ byte, ltime uint64, node string) []byte {
		return []byte("\x08" + string(typ) + "\x83" + number("LTime", ltime) + text("Node", node) + "\xa5Prune\xc2")
	}
	for _, ltime := range []uint64{1 << 20, transport.MaxIntent - 1, transport.MaxIntent, transport.MaxIntent + 1, math.MaxUint64 - 1, math.MaxUint64} {
		for _, typ := range []byte{0, 1} { // leave, join
			attackedWorld(t, 8, func(w *world) {
				crashes, leaves := w.nodes[5], w.nodes[6]
				for _, victim := range []*simNode{crashes, leaves} {
					w.tell(intent(typ, ltime, victim.identity.ID().String()))
				}
				time.Sleep(time.Minute) // members that missed the victim's answer ask it
				crashes.crash()
				leaves.cluster.Leave(context.Background())
				leaves.stop()
				w.await(time.Minute, "the member is gone", func(n *simNode) bool {
					return n.view(core.Alive) == 6 && n.view(core.Failed, core.Left) == 2
				})
				for _, n := range w.running() {
					m, _ := n.cluster.Member(crashes.identity.ID())
					if m.State != core.Failed {
						t.Errorf("type %d at %x: node %d has the one that crashed as %v", typ, ltime, n.i, m.State)
					}
				}
			})
		}
	}
}
