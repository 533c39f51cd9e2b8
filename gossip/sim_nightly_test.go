//go:build system && nightly

package gossip

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/gossip/core"
)

// Times of one life of a cluster.
type lifeTimes struct {
	burst, crashHalf, crashAll, leave, split, heal, restart time.Duration
}

// live takes a cluster through all events of lifeTimes.
func live(w *world) (l lifeTimes) {
	n := len(w.nodes)
	w.burst()
	l.burst = w.await(5*time.Minute, "complete views after a burst join", (*simNode).complete)
	w.t.Logf("burst join %v", l.burst)
	time.Sleep(30 * time.Second)

	victim := w.nodes[n/2]
	id := victim.identity.ID()
	victim.crash()
	l.crashHalf, l.crashAll = w.detect(id, core.Failed, 5*time.Minute)
	time.Sleep(10 * time.Second)

	leaver := w.nodes[n/3]
	id = leaver.identity.ID()
	begun := time.Now()
	if err := leaver.cluster.Leave(context.Background()); err != nil {
		w.t.Error(err)
	}
	leaver.stop()
	_, l.leave = w.detect(id, core.Left, 5*time.Minute)
	l.leave = time.Since(begun)
	w.t.Logf("crash %v / %v, leave %v", l.crashHalf, l.crashAll, l.leave)
	time.Sleep(10 * time.Second)

	victim.start()
	leaver.start()
	w.await(5*time.Minute, "the two that come back", (*simNode).complete)
	time.Sleep(30 * time.Second)

	half := n / 2
	w.net.Partition(w.ids(0, half), w.ids(half, n))
	l.split = w.await(5*time.Minute, "only its own half", func(s *simNode) bool {
		present := s.cluster.Stats().Present
		return s.i < half && present == half || s.i >= half && present == n-half
	})
	w.t.Logf("partition noticed %v", l.split)
	time.Sleep(time.Minute)
	w.net.Heal()
	l.heal = w.await(5*time.Minute, "complete views after the partition", (*simNode).complete)
	w.t.Logf("healed %v", l.heal)
	time.Sleep(30 * time.Second)

	for _, s := range w.nodes {
		s.stop()
	}
	for _, s := range w.nodes {
		s.start() // without Join: the address books have to suffice
	}
	l.restart = w.await(5*time.Minute, "complete views after a mass restart", (*simNode).complete)
	return l
}

// TestSimLifeOfACluster: burst join, crash, leave, return, partition, healing, mass restart.
func TestSimLifeOfACluster(t *testing.T) {
	sizes := []int{20}
	if simulateAll() {
		sizes = []int{50, 300}
	}
	var table strings.Builder
	for _, n := range sizes {
		inBubble(t, 1, n, func(w *world) {
			l := live(w)
			fmt.Fprintf(&table, "| %d | %.1f s | %.1f / %.1f s | %.1f s | %.1f s | %.1f s | %.1f s |\n", n,
				l.burst.Seconds(), l.crashHalf.Seconds(), l.crashAll.Seconds(), l.leave.Seconds(),
				l.split.Seconds(), l.heal.Seconds(), l.restart.Seconds())
		})
	}
	t.Logf("\n| nodes | burst join | crash known to half / all | leave | partition noticed | healed | mass restart |\n%s", &table)
}

// traffic returns the bytes per second, sent and received, of the mean and the busiest
// node over a span of virtual time.
func (w *world) traffic(span time.Duration) (mean, worst float64) {
	before := make(map[*simNode]int64)
	for _, s := range w.running() {
		before[s] = s.net.Traffic().Bytes()
	}
	time.Sleep(span)
	for s, b := range before {
		rate := float64(s.net.Traffic().Bytes()-b) / span.Seconds()
		mean += rate / float64(len(before))
		worst = max(worst, rate)
	}
	return mean, worst
}

// busy changes the load of every node at random moments, on average once in every, until
// the returned function is called.
func (w *world) busy(every time.Duration) (stop func()) {
	done := make(chan struct{})
	for _, s := range w.running() {
		dice := w.dice.Uint64()
		go func() {
			surplus := false
			for {
				dice = dice*6364136223846793005 + 1442695040888963407
				wait := time.Duration(dice>>33) * 2 * every / (1 << 31)
				select {
				case <-time.After(wait):
				case <-done:
					return
				}
				if surplus = !surplus; surplus {
					s.cluster.SetLoad(core.Load{Waiting: 100, Queued: 10 * time.Second})
				} else {
					s.cluster.SetLoad(core.Load{FreeCores: 8})
				}
			}
		}()
	}
	return func() { close(done) }
}

// idleBudget is the limit of an idle member's traffic in both directions, in bytes per second.
const idleBudget = 1000

// probing is the cost of memberlist's failure detection, in bytes per second and node: each
// probeInterval a probe of 207 bytes and its answer of 162, once as the sender and once as the receiver.
// It does not depend on the number of members.
const probing = 2 * (207 + 162)

// modelIdle and modelBusy are the lines over the number of members that the measured
// points are checked against, and which the package comment draws on to 10,000.
func modelIdle(n int) float64 { return probing + core.IdleCost(n) }

// modelBusy is for half of the members with surplus, half starved, and so many urgent news
// per second and node.
func modelBusy(n int, urgent float64) float64 {
	return probing + core.NewsCost(core.NewsLoad{
		Members: n, Surplus: n / 2, Starved: n / 2, Settled: n / 2, Interval: core.NewsInterval, Urgent: urgent,
	})
}

// modelChange is the cost of one changed record for each node, in bytes, sent and received. Each node passes the
// tag of some 300 bytes on 4·⌈log10(N+1)⌉ times; then each node
// fetches the record and, on average, serves it once: half a kilobyte either way.
func modelChange(n int) float64 {
	return 2*4*math.Ceil(math.Log10(float64(n+1)))*300 + 2*500
}

// TestSimCost measures the cost of membership: idle, with a given rate of load changes,
// and for one changed record.
func TestSimCost(t *testing.T) {
	sizes := []int{10}
	if simulateAll() {
		sizes = []int{10, 50, 100, 300}
	}
	var table strings.Builder
	for _, n := range sizes {
		inBubble(t, 2, n, func(w *world) {
			w.burst()
			w.await(5*time.Minute, "complete views", (*simNode).complete)
			time.Sleep(2 * time.Minute)
			idle, worst := w.traffic(2 * time.Minute)
			if worst > idleBudget {
				t.Errorf("%d nodes: an idle node spends %.0f B/s, the budget is %d", n, worst, idleBudget)
			}
			near(t, fmt.Sprintf("%d nodes, idle", n), idle, modelIdle(n), 0.05)

			if err := w.nodes[n/2].cluster.SetRecord(func(r *core.Record) { r.Cores = 99 }); err != nil {
				t.Fatal(err)
			}
			during, _ := w.traffic(time.Minute)
			change := 60 * (during - idle)
			if most := 1.3 * modelChange(n); change > most {
				t.Errorf("%d nodes: a changed record costs %.0f bytes per node, the model allows %.0f", n, change, most)
			}

			stop := w.busy(10 * time.Second)
			time.Sleep(20 * time.Second)
			urgent := w.urgent()
			busy, _ := w.traffic(time.Minute)
			urgent = (w.urgent() - urgent) / float64(60*n)
			stop()
			near(t, fmt.Sprintf("%d nodes, changing", n), busy, modelBusy(n, urgent), 0.15)
			fmt.Fprintf(&table, "| %d | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f |\n", n, idle, worst, modelIdle(n), busy, modelBusy(n, urgent), change, modelChange(n))
		})
	}
	for _, n := range []int{1000, 10_000} {
		fmt.Fprintf(&table, "| %d | | | %.0f | | %.0f | | %.0f |\n", n, modelIdle(n), modelBusy(n, 1/core.UrgentEvery.Seconds()), modelChange(n))
	}
	t.Logf("\n| nodes | idle, mean | most | model | changing | model | one record | model |\n%s", &table)
}

// urgent counts the urgent news of all nodes so far.
func (w *world) urgent() (all float64) {
	for _, n := range w.running() {
		all += float64(n.cluster.Stats().Core.NewsUrgent)
	}
	return all
}

// near fails the test if a value differs from the model's by more than a share of it.
func near(t *testing.T, what string, got, want, share float64) {
	t.Helper()
	if got > want*(1+share) || got < want*(1-share) {
		t.Errorf("%s: measured %.0f B/s, the model says %.0f", what, got, want)
	}
}

// TestSimSurplusBecomesKnown measures the time from one node's first surplus until the other nodes have
// news of it.
func TestSimSurplusBecomesKnown(t *testing.T) {
	if testing.Short() {
		t.Skip("it measures what only the seed decides")
	}
	trials := 3
	if simulateAll() {
		trials = 20
	}
	inBubble(t, 3, 50, func(w *world) {
		w.burst()
		w.await(5*time.Minute, "complete views", (*simNode).complete)
		for _, s := range w.nodes {
			s.cluster.SetLoad(core.Load{FreeCores: 8})
		}
		var p90s []time.Duration
		for range trials {
			time.Sleep(time.Minute)
			rich := w.nodes[w.dice.IntN(50)]
			rich.cluster.SetLoad(core.Load{Waiting: 1000, Queued: time.Minute})
			begun, known := time.Now(), make(map[int]time.Duration)
			for len(known) < 49 && time.Since(begun) < 30*time.Second {
				time.Sleep(5 * time.Millisecond)
				for _, s := range w.nodes {
					if _, ok := known[s.i]; ok || s == rich {
						continue
					}
					m, ok := s.cluster.Member(rich.identity.ID())
					if ok && m.Heard && m.News.Standing&core.Surplus != 0 {
						known[s.i] = time.Since(begun)
					}
				}
			}
			times := make([]time.Duration, 0, 49)
			for _, d := range known {
				times = append(times, d)
			}
			if len(times) < 45 {
				t.Fatalf("only %d of 49 nodes heard within 30 s", len(times))
			}
			slices.Sort(times)
			p90s = append(p90s, times[44])
			rich.cluster.SetLoad(core.Load{FreeCores: 8})
		}
		slices.Sort(p90s)
		t.Logf("p90 of idle nodes know a node with surplus: median of %d trials %v, worst %v", trials, p90s[trials/2], p90s[trials-1])
		if p90s[trials/2] > 2*time.Second {
			t.Errorf("p90 is %v, want 2 s", p90s[trials/2])
		}
	})
}

// TestSimLossIsNotFailure: at 5 % loss no live node is declared failed.
func TestSimLossIsNotFailure(t *testing.T) {
	seeds, span, n := 1, 2*time.Minute, 20
	if simulateAll() {
		span, n = 30*time.Minute, 50
		var err error
		if seeds, err = strconv.Atoi(cmp.Or(os.Getenv("GOSSIP_SEEDS"), "20")); err != nil {
			t.Fatal("GOSSIP_SEEDS: ", err)
		}
	}
	for seed := range uint64(seeds) {
		inBubble(t, 100+seed, n, func(w *world) {
			w.burst()
			w.await(5*time.Minute, "complete views", (*simNode).complete)
			w.net.SetLoss(0.05)
			time.Sleep(span)
			var failures, suspicions uint64
			for _, s := range w.nodes {
				st := s.cluster.Stats()
				failures += st.Failures
				suspicions += st.Suspicions
			}
			t.Logf("seed %d: %d suspicions, %d failures declared", seed, suspicions, failures)
			if failures != 0 {
				t.Errorf("seed %d: %d times a live member was declared failed", seed, failures)
			}
		})
	}
}
