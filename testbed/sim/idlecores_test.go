package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/testbed/steady"
)

// TestNobodyWaitsWithoutAReason runs many jobs in a row on one cluster of unequal machines, so that each job meets the
// offers, speeds and backoffs that earlier jobs have left. No task may wait beside an idle core without a true reason.
func TestNobodyWaitsWithoutAReason(t *testing.T) {
	t.Parallel()
	runSeries(t, uint64(max(steady.Rounds(15, 50), *flagSeeds/20)), newSeriesWorld)
}

// TestNoCarriedCommandWaitsWithoutAReason adds carried jobs to such series, with cold peers, stalled commands and
// discarded outcomes.
//
// A few seeds in a thousand fail, such as 92 and 550, so "make sim" does not run this test. In those two, a fast peer has
// prefetched a task behind commands that wait for files, and nothing moves it to a slower idle node.
func TestNoCarriedCommandWaitsWithoutAReason(t *testing.T) {
	t.Parallel()
	runSeries(t, uint64(max(10, *flagSeeds/20)), newCarriedSeriesWorld)
}

// TestKeptCarriedSeries runs series that have found faults which few others find.
func TestKeptCarriedSeries(t *testing.T) {
	t.Parallel()
	for _, seed := range []uint64{
		10,   // a stalled command is stopped for an idle core of a slow home node
		34,   // a task has to run again on a slow home node
		420,  // the only suitable peer is turned away while an outcome waits for the owner
		20,   // the commands of the fastest peer are waiting for files
		76,   // the same, and the home node is idle
		556,  // only such a peer has an offer at the home node
		134,  // a command is stalled while its job is at its limit
		6258, // tasks wait behind a stalled command, and the idle peer has no offer at the home node
		6532, // the first task of a job with a limit must run at home
	} {
		w := newCarriedSeriesWorld(seed)
		w.playSeries()
		if why := w.check.violation; why != "" {
			t.Errorf("seed %d: %s\nagain: go test ./testbed/sim -run TestNoCarriedCommand -seed %d", seed, why, seed)
		}
	}
}

func runSeries(t *testing.T, seeds uint64, newCluster func(seed uint64) *world) {
	first := *flagFrom
	if *flagSeed != 0 {
		first, seeds = *flagSeed, 1
	}
	for seed := first; seed < first+seeds; seed++ {
		w := newCluster(seed)
		w.tracing = *flagSeed != 0
		w.playSeries()
		if w.tracing {
			fmt.Println(strings.Join(w.trace, "\n"))
		}
		if why := w.check.violation; why != "" {
			t.Errorf("seed %d: %s\nagain: go test ./testbed/sim -run %s -seed %d\n%s", seed, why, t.Name(), seed, w.story())
		}
	}
}

// newSeriesWorld returns a cluster without faults in which some nodes are slow, and each has its name as a label.
func newSeriesWorld(seed uint64) *world {
	w := calm(seed, 0, 0)
	w.hasScriptedNews = true
	for k := range 2 + w.rng.IntN(4) {
		name := fmt.Sprint("n", k)
		n := &node{w: w, name: name, id: core.PeerID(name), cores: 1 + w.rng.IntN(3), labels: []string{name}, slowdown: 1, clockRate: 1}
		if w.chance(0.4) {
			n.slowdown = 2 + 6*w.rng.Float64()
		}
		w.nodes = append(w.nodes, n)
	}
	for _, n := range w.nodes {
		n.boot()
	}
	for _, n := range w.nodes {
		n.step(core.Members{List: w.members(n)})
	}
	w.announceSurpluses()
	w.check.watchIdleCores(nil)
	return w
}

// newCarriedSeriesWorld is like newSeriesWorld, but half of the jobs are carried.
func newCarriedSeriesWorld(seed uint64) *world {
	w := newSeriesWorld(seed)
	w.hasCarriedJobs = true
	w.varyLinksAndSpeeds()
	return w
}

// announceSurpluses tells all nodes of each other's waiting work once a second. The random choices of node.gossip could
// hide a node for any length of time. As in a real cluster, a node with a free core or little work announces nothing.
func (w *world) announceSurpluses() {
	for _, from := range w.nodes {
		surplus := from.core.Surplus()
		load := gossipcore.Load{FreeCores: from.cores - len(from.engine.running), Waiting: 1, Queued: surplus}
		isHome := slices.ContainsFunc(w.check.jobList, func(f *jobState) bool { return f.home == from && !f.done })
		for _, to := range w.nodes {
			if to != from && load.Standing(0)&gossipcore.Surplus != 0 {
				to.step(core.Candidates{List: []core.Candidate{{Peer: from.id, Surplus: surplus, Home: isHome}}})
			}
		}
	}
	w.after(time.Second, w.announceSurpluses)
}

// playSeries runs a job that shows the speeds of the nodes, and then random jobs, of which some overlap.
func (w *world) playSeries() {
	const jobs = 40
	w.advance(2 * time.Second)
	w.submitEqualTasks(w.nodes[0], core.Terms{Name: "long", Kind: task.KindProc}, 20*len(w.nodes), 200*time.Millisecond)
	for range jobs {
		if w.chance(0.8) {
			w.awaitAllJobs()
		}
		w.advance(w.randDuration(0, time.Millisecond<<w.rng.IntN(11)))
		w.submitNextOfSeries()
	}
	w.awaitAllJobs()
}

// awaitAllJobs waits for the jobs, and then forgets them, because every known job makes each step slower to check.
func (w *world) awaitAllJobs() {
	for _, f := range w.check.jobList {
		w.run(w.now+time.Hour, func() bool { return f.done && !f.awaitsOwner() })
		if !f.done {
			w.check.failTask(f, 0, "ends: %v is not done after an hour", f.id)
			return
		}
		f.home.step(core.Forget{Job: f.id})
	}
	w.check.jobList = nil
}

// submitNextOfSeries submits a job with a random placement, which may exclude its home node.
func (w *world) submitNextOfSeries() {
	anyNode := func() *node { return w.nodes[w.rng.IntN(len(w.nodes))] }
	home, terms := w.nodes[0], core.Terms{Name: "short", Kind: task.KindProc}
	tasks, duration := 1+w.rng.IntN(16), w.randDuration(time.Millisecond, 60*time.Millisecond)
	if w.chance(0.2) {
		home = anyNode()
	}
	if w.chance(0.15) {
		terms.Name, tasks, duration = "long", 1+w.rng.IntN(6), w.randDuration(200*time.Millisecond, 4*time.Second)
	}
	if w.chance(0.2) {
		terms.Kind = task.KindFunc
	}
	switch w.rng.IntN(8) {
	case 0, 1:
		terms.Where.Require = anyNode().labels
	case 2:
		terms.Where.Avoid = []core.PeerID{anyNode().id}
	case 3:
		terms.Where.On = []core.PeerID{anyNode().id, anyNode().id}
	case 4:
		terms.Where.MaxRunning = 1 + w.rng.Uint32N(3)
	}
	w.submitEqualTasks(home, terms, tasks, duration)
}
