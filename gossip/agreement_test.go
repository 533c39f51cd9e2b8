package gossip

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/testbed/steady"
)

// This file checks the invariant of every simulated cluster: once the faults have stopped, any two nodes that exchange
// packets end up with the same member list.

const (
	// agreementWatch is how long packets are observed before the lists are compared. Each node probes several others in
	// that time.
	agreementWatch = 5 * probeInterval
	// agreementLimit is how long two nodes may take to agree. It covers a failed sync and the pause after it.
	agreementLimit = 3 * time.Minute
)

// memberList returns the present members in n's view, each with the position of the record that n has of it.
func (n *simNode) memberList() []string {
	var list []string
	for _, m := range n.cluster.Members() {
		switch {
		case !m.State.Present():
		case m.Record == nil:
			list = append(list, peer.ID(m.ID).String()+" without a record")
		default:
			list = append(list, fmt.Sprintf("%s@%d.%d", m.Name, m.Record.Incarnation, m.Record.Sequence))
		}
	}
	slices.Sort(list)
	return list
}

// checkAgreement fails the test unless all running nodes that exchange packets reach the same member list. The network
// must not be partitioned.
func (w *world) checkAgreement() {
	w.t.Helper()
	var mu sync.Mutex
	talking := make(map[[2]peer.ID]bool)
	w.net.Tap(func(from, to peer.ID, _ byte, _ []byte) {
		mu.Lock()
		defer mu.Unlock()
		talking[[2]peer.ID{from, to}] = true
	})
	defer w.net.Tap(nil)

	time.Sleep(agreementWatch)
	for deadline := time.Now().Add(agreementLimit); ; time.Sleep(time.Second) {
		mu.Lock()
		pairs := slices.Collect(maps.Keys(talking))
		mu.Unlock()
		difference := w.disagreement(pairs)
		if difference == "" {
			return
		}
		if time.Now().After(deadline) {
			w.t.Fatalf("agreement: after %v %s", agreementLimit, difference)
		}
	}
}

// disagreement describes one of the pairs whose nodes both run and have different member lists, or returns "".
func (w *world) disagreement(pairs [][2]peer.ID) string {
	nodes, lists := make(map[peer.ID]*simNode), make(map[peer.ID][]string)
	for _, n := range w.running() {
		nodes[n.identity.ID()], lists[n.identity.ID()] = n, n.memberList()
	}
	for _, pair := range pairs {
		from, to := nodes[pair[0]], nodes[pair[1]]
		if from != nil && to != nil && !slices.Equal(lists[pair[0]], lists[pair[1]]) {
			return fmt.Sprintf("node %d sends packets to node %d, but they list\n%q and\n%q", from.i, to.i, lists[pair[0]], lists[pair[1]])
		}
	}
	return ""
}

// startWithBook starts the node with an address book that holds only the given nodes, which may be none.
func (n *simNode) startWithBook(known ...*simNode) {
	n.net = n.w.net.Node(n.identity.ID())
	cfg := n.config()
	cfg.Seeds = nil
	for _, other := range known {
		cfg.Seeds = append(cfg.Seeds, n.w.seed(other.i))
	}
	n.startWith(cfg)
}

// TestARestartedNodeWithoutAnAddressBookRejoins restarts nodes before their failure is detected. The others keep probing
// them and have no reason to join them again, so the restarted nodes must take the first step.
func TestARestartedNodeWithoutAnAddressBookRejoins(t *testing.T) {
	t.Run("alone", func(t *testing.T) {
		inBubble(t, 7, 3, func(w *world) {
			w.burst()
			w.await(time.Minute, "the others' newest records", (*simNode).agrees)
			time.Sleep(time.Minute) // No broadcast is left that could reach the restarted node by chance.
			w.nodes[0].crash()
			w.nodes[0].startWithBook()
			w.await(10*time.Second, "the restarted node and its peers", (*simNode).agrees)
		})
	})
	t.Run("two that know only each other", func(t *testing.T) {
		inBubble(t, 8, 5, func(w *world) {
			w.burst()
			w.await(time.Minute, "the others' newest records", (*simNode).agrees)
			time.Sleep(time.Minute)
			a, b := w.nodes[0], w.nodes[1]
			a.crash()
			b.crash()
			a.startWithBook()
			b.startWithBook()
			if err := b.cluster.Join(context.Background(), []peer.AddrInfo{w.seed(a.i)}); err != nil {
				t.Fatal(err)
			}
			w.await(30*time.Second, "the restarted nodes and their peers", (*simNode).agrees)
		})
	})
}

// TestSimNodesThatExchangePacketsAgree restarts random groups of nodes, mostly faster than failure detection and with
// address books that are lost or name only nodes of the same group, and checks the invariant after each round.
func TestSimNodesThatExchangePacketsAgree(t *testing.T) {
	seeds := steady.Rounds(4, 12)
	if simulateAll() {
		seeds = 300
	}
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inBubble(t, 200+seed, 2+int(seed%7), func(w *world) {
				w.burst()
				w.await(time.Minute, "the others' newest records", (*simNode).agrees)
				for range 4 {
					time.Sleep(w.upTo(40 * time.Second))
					w.restartSome()
					w.checkAgreement()
				}
			})
		})
	}
}

// upTo returns a random duration below limit.
func (w *world) upTo(limit time.Duration) time.Duration {
	return time.Duration(w.dice.Int64N(int64(limit)))
}

// restartSome ends a random group of nodes and starts them again. At least one node keeps running.
func (w *world) restartSome() {
	var group []*simNode
	for _, i := range w.dice.Perm(len(w.nodes))[:1+w.dice.IntN(len(w.nodes)-1)] {
		group = append(group, w.nodes[i])
	}
	for _, n := range group {
		n.net.Crash()
	}
	var stopping sync.WaitGroup
	for _, n := range group {
		stopping.Go(n.stop)
	}
	stopping.Wait()

	// The pauses end before the first missed probe, during a suspicion, or after the failure has been declared.
	pauses := []time.Duration{time.Millisecond, time.Millisecond, 4 * time.Second, 30 * time.Second}
	time.Sleep(w.upTo(pauses[w.dice.IntN(len(pauses))]))
	for _, n := range group {
		switch w.dice.IntN(4) {
		case 0:
			n.start()
		case 1:
			n.startWithBook(group...)
		default:
			n.startWithBook()
		}
	}
}
