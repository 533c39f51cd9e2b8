package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// agrees reports whether n has every other running node present with its current
// record.
func (n *simNode) agrees() bool {
	for _, other := range n.w.running() {
		m, ok := n.cluster.Member(other.identity.ID())
		if !ok || !m.State.Present() || m.Record == nil {
			return false
		}
		other.cluster.mu.Lock()
		own, _ := other.cluster.stateMachine.Own()
		other.cluster.mu.Unlock()
		if m.Record.Incarnation != own.Incarnation || m.Record.Sequence != own.Sequence {
			return false
		}
	}
	return true
}

// TestRestartBeforeAnybodyNotices: a node that is killed and restarted before others
// have missed it is announced to all again, because its record, with its addresses, has changed.
func TestRestartBeforeAnybodyNotices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 8)
		defer w.stop()
		w.burst()
		w.await(time.Minute, "the others' newest records", (*simNode).agrees)
		for range 3 {
			w.nodes[3].crash()
			w.nodes[3].start()
			w.await(20*time.Second, "the record of the one that was restarted", (*simNode).agrees)
		}
	})
}

// TestRestoredBackup: a node with a count of starts below the one that members have seen
// gets that number from them and continues above it, whether they have the node as present, as
// failed or as left.
func TestRestoredBackup(t *testing.T) {
	ends := map[string]func(w *world, n *simNode){
		"killed":       func(w *world, n *simNode) { n.crash() },
		"failed":       func(w *world, n *simNode) { n.crash(); time.Sleep(40 * time.Second) },
		"said goodbye": func(w *world, n *simNode) { n.cluster.Leave(context.Background()); n.stop() },
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 2, 6)
				defer w.stop()
				n := w.nodes[3]
				n.incarnation = 6
				w.burst()
				w.await(time.Minute, "the others' newest records", (*simNode).agrees)
				end(w, n)
				n.incarnation = 1
				var raised atomic.Uint64
				n.net = w.net.Node(n.identity.ID())
				cfg := n.config()
				cfg.RaiseIncarnation = func(above uint64) (uint64, error) { raised.Store(above + 1); return above + 1, nil }
				n.startWith(cfg)
				w.await(10*time.Minute, "the record of the one that was restored", (*simNode).agrees)
				if raised.Load() != 8 {
					t.Errorf("raised to %d, want 8", raised.Load())
				}
				if log := w.logs.String(); !strings.Contains(log, "from a backup") {
					t.Errorf("no member warns of the restored backup:\n%s", log)
				}
			})
		})
	}
}

// TestLeavingLastsWhileOthersAreThere: a node that leaves others goes on answering their probes for a while. Nodes that leave
// together do that, but wait for no time-out, and the last one waits for nothing.
func TestLeavingLastsWhileOthersAreThere(t *testing.T) {
	leave := func(t *testing.T, nodes ...*simNode) time.Duration {
		begin := time.Now()
		var all sync.WaitGroup
		for _, n := range nodes {
			all.Go(func() {
				if err := n.cluster.Leave(context.Background()); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		return time.Since(begin)
	}
	for _, together := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 4, 2)
			defer w.stop()
			w.burst()
			w.await(time.Minute, "the others' newest records", (*simNode).agrees)
			if together {
				// One may answer probes for a while before the other has left, and that one as long after it.
				if took := leave(t, w.nodes...); took >= 2*leavePropagationDelay+gossipInterval {
					t.Errorf("two members took %v to leave together", took)
				}
				return
			}
			if took := leave(t, w.nodes[0]); took < leavePropagationDelay {
				t.Errorf("the first of two members left within %v", took)
			}
			if took := leave(t, w.nodes[1]); took > 0 {
				t.Errorf("the last member took %v to leave", took)
			}
		})
	}
}

// TestANodeEndsWhileItLeaves: a node that has no more time to leave ends in order, however far it has come.
func TestANodeEndsWhileItLeaves(t *testing.T) {
	for after := time.Duration(0); after < 5*gossipInterval; after += gossipInterval / 2 {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 4, 2)
			defer w.stop()
			w.burst()
			w.await(time.Minute, "all", (*simNode).complete)
			leaver := w.nodes[0]
			ctx, cancel := context.WithTimeout(context.Background(), after)
			defer cancel()
			if err := leaver.cluster.Leave(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("after %v: %v", after, err)
			}
			leaver.stop()
		})
	}
}

// TestLeavingKeepsTheShortestLimit guards against a timeout that rounds to zero. memberlist would then wait for its
// broadcast without a limit, and for ever if the node stops gossiping first.
func TestLeavingKeepsTheShortestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2, 2)
		defer w.stop()
		w.nodes[0].start()
		n := w.nodes[1]
		n.net = w.net.Node(n.identity.ID())
		config := n.config()
		config.LeaveWithin = time.Nanosecond
		n.startWith(config)
		w.await(time.Minute, "all", (*simNode).complete)
		start := time.Now()
		if err := n.cluster.Leave(context.Background()); err != nil || time.Since(start) > time.Microsecond {
			t.Errorf("Leave returns %v after %v", err, time.Since(start))
		}
	})
}

// TestTwoNodesWithOneIdentity: of two nodes with one identity the younger one ends, with the reason; one or two higher numbers that
// others remember do not end it. The older one stays, however often copies return.
func TestTwoNodesWithOneIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3, 1)
		n := w.nodes[0]
		n.net = w.net.Node(n.identity.ID())
		n.startWith(n.config())
		ended := func() error {
			time.Sleep(time.Second)
			select {
			case err := <-n.done:
				return fmt.Errorf("it ended: %w", err)
			default:
				return nil
			}
		}
		// raise is the incarnation that members pass on of another node that was started some time ago.
		raise := func(age time.Duration) error {
			n.cluster.mu.Lock()
			own, _ := n.cluster.stateMachine.Own()
			n.cluster.mu.Unlock()
			n.cluster.checkTagRollback(transport.Passing{Kind: transport.Left, Node: n.identity.ID().String(), Meta: string(metaOf(n.signedTag(own.Incarnation+1+seniority(age), 1, 9)))})
			return ended()
		}
		time.Sleep(5 * time.Minute)
		for i := range 200 {
			if err := raise(time.Duration(i%60) * time.Second); err != nil {
				t.Fatalf("after %d raises of a younger node %v", i+1, err)
			}
		}
		time.Sleep(2 * incarnationRaiseTTL)
		for range maxIncarnationRaises {
			if err := raise(24 * time.Hour); err != nil {
				t.Fatalf("too early %v", err)
			}
		}
		if err := raise(24 * time.Hour); !errors.Is(err, ErrTwice) {
			t.Errorf("beside an older node: %v", err)
		}
		n.net.Close()
	})
}

// TestOneOfTwoNodesEnds: for any ages and random numbers, exactly one of two nodes with one identity ends, and it is the copy unless
// both have the same age.
func TestOneOfTwoNodesEnds(t *testing.T) {
	for _, ages := range [][2]time.Duration{{time.Second, 2 * time.Second}, {time.Second, time.Minute}, {time.Minute, 2 * time.Minute}, {time.Hour, 24 * time.Hour}} {
		for lucky := range duplicateTieBreakRange * duplicateTieBreakRange {
			young, old := seniority(ages[0]), seniority(ages[1])
			raises, youngEnds, oldEnds := 0, false, false
			for ; !youngEnds && !oldEnds && raises < 100; raises++ {
				youngEnds = duplicateMustExit(raises, young, old, lucky%duplicateTieBreakRange)
				oldEnds = !youngEnds && duplicateMustExit(raises, old, young, lucky/duplicateTieBreakRange)
			}
			if raises == 100 || oldEnds && young != old {
				t.Errorf("ages %v, luck %d: after %d raises the young one ends: %t, the old one: %t", ages, lucky, raises, youngEnds, oldEnds)
			}
		}
	}
}

// metaOf returns a tag in memberlist's form.
func metaOf(tag core.Tag) []byte {
	b := append(append([]byte{}, metaPrefix...), 0, byte(len(tag.Encode())))
	return append(b, tag.Encode()...)
}

// TestTheLogNamesMembersThatComeAndGo as soon as the name has arrived.
func TestTheLogNamesMembersThatComeAndGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 4, 2)
		defer w.stop()
		log := new(logBuffer)
		w.nodes[0].net = w.net.Node(w.id(0))
		cfg := w.nodes[0].config()
		cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
		w.nodes[0].startWith(cfg)
		w.burst()
		w.await(time.Minute, "each other", (*simNode).complete)
		w.nodes[1].crash()
		w.await(time.Minute, "its failure", func(n *simNode) bool { return n.view(core.Failed) == 1 })
		w.burst()
		w.await(time.Minute, "its return", (*simNode).complete)
		for _, what := range []string{`"member left or failed"`, `"member joined"`} {
			if want := fmt.Sprintf("msg=%s member=node-001", what); !strings.Contains(log.String(), want) {
				t.Errorf("no %s in\n%s", want, log)
			}
		}
	})
}

// TestReturnThroughAMemberThatNeverSawTheLeave: a node that left and starts again is present for all at once, although the
// member that it joins through started after the leave and does not have its old incarnation.
func TestReturnThroughAMemberThatNeverSawTheLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5, 3)
		defer w.stop()
		w.burst()
		w.await(time.Minute, "all", (*simNode).complete)
		witness, leaver, between := w.nodes[0], w.nodes[1], w.nodes[2]
		if err := leaver.cluster.Leave(context.Background()); err != nil {
			t.Error(err)
		}
		leaver.stop()
		between.crash()
		for _, n := range []*simNode{leaver, between} {
			n.startWithBook() // neither dials any node by itself
		}
		for _, to := range []*simNode{leaver, witness} {
			if err := between.cluster.Join(context.Background(), []peer.AddrInfo{w.seed(to.i)}); err != nil {
				t.Fatal(err)
			}
		}
		w.await(3*time.Second, "the one that left", (*simNode).complete)
	})
}

// TestIncarnationsOfStartsDoNotMeet: each start has higher incarnations than those before, also where starts are numbered by the clock, and never so
// high that its failure could not be announced.
func TestIncarnationsOfStartsDoNotMeet(t *testing.T) {
	for start, want := range map[uint64]uint32{0: 0, 1: 4096, 2: 8192, 1<<18 - 1: 1<<30 - 4096, 1 << 18: 1<<30 + 1<<18, 1_800_000_000: 1_800_000_000, 1 << 40: 4293918719} {
		if got := firstIncarnation(start); got != want {
			t.Errorf("start %d counts from %d, want %d", start, got, want)
		}
	}
}

// TestSimAReturningNodeOverridesItsLeave restarts a node that has left, together with the only peer that it knows. That
// peer remembers no intent, so the node has to send its own later, when it has met the other members.
func TestSimAReturningNodeOverridesItsLeave(t *testing.T) {
	inBubble(t, 15, 4, func(w *world) {
		w.burst()
		w.await(time.Minute, "complete views", (*simNode).complete)
		leaver, peer := w.nodes[3], w.nodes[2]
		if err := leaver.cluster.Leave(context.Background()); err != nil {
			w.t.Fatal(err)
		}
		leaver.stop()
		peer.crash()
		time.Sleep(time.Minute)
		clock := func() string { return w.nodes[0].cluster.serf.Stats()["member_time"] }
		before := clock()

		w.net.Partition(w.ids(0, 2), w.ids(2, 4))
		peer.startWithBook()
		leaver.startWithBook(peer)
		time.Sleep(3 * time.Second)
		w.net.Heal()
		time.Sleep(2 * lastIntentCheck)
		w.await(time.Minute, "complete views", (*simNode).complete)
		if clock() == before {
			t.Errorf("no intent to join has arrived: Serf's clock is still at %s", before)
		}
	})
}
