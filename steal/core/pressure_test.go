package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// names of jobs by what a bench has taken back.
func (b *bench) takenOf(jobs map[JobID]string) (names []string) {
	for _, p := range b.taken {
		names = append(names, jobs[p.Job])
	}
	return names
}

// jobsOf names the jobs of a home by their terms.
func (b *bench) jobsOf(home PeerID) map[JobID]string {
	all := map[JobID]string{}
	for _, j := range b.nodes[home].allJobs {
		all[j.id] = j.terms.Name
	}
	return all
}

// TestShortMemoryEndsOneCommandAtATime: those that were promised none first, then the tenant furthest above its share, then the youngest.
func TestShortMemoryEndsOneCommandAtATime(t *testing.T) {
	b := newBench(t, Config{Cores: 8, Memory: 100})
	start := func(name, as string, n task.Resources, y task.Yield) {
		b.submit("node", 1, Terms{Name: name, As: as, Kind: task.KindProc, Needs: n, Yield: y})
		b.pass(time.Second)
	}
	start("fixed", "a", task.Resources{}, task.YieldFreeze)
	start("all", "a", task.Resources{Memory: 10}, task.YieldRequeue)
	start("some", "a", task.Resources{Memory: 10, MemoryLimit: 20}, task.YieldRequeue)
	start("hog", "b", task.Resources{Memory: 60}, task.YieldRequeue)
	start("none, old", "a", task.Resources{}, task.YieldRequeue)
	start("none", "a", task.Resources{}, task.YieldRequeue)
	if b.pass(time.Minute); len(b.taken) > 0 {
		t.Fatalf("%v end, and memory is not short", b.taken)
	}
	for range 8 {
		b.step("node", Scarce{})
		b.pass(time.Second)
	}
	if got, want := fmt.Sprint(b.takenOf(b.jobsOf("node"))), "[none none, old some hog all]"; got != want {
		t.Errorf("ended: %s, want %s", got, want)
	}
	if b.pass(memoryPressureTTL - 2*time.Second); len(b.runs["node"]) != 1 {
		t.Errorf("%d commands run before memory has been enough for a while, want the one that may not be requeued", len(b.runs["node"]))
	}
	if got := b.nodes["node"].ExplainTask(b.nodes["node"].allJobs[1].id, 0); !slices.Contains(got.Waits, cause.LowMemory.String()) {
		t.Errorf("it waits since %q", got.Waits)
	}
	if b.pass(3 * time.Second); len(b.runs["node"]) != 6 {
		t.Errorf("%d of 6 commands run when memory is enough", len(b.runs["node"]))
	}
}

// TestShortMemorySparesWhatIsOnItsWay: while one ends, its memory is not free yet.
func TestShortMemorySparesWhatIsOnItsWay(t *testing.T) {
	b := newBench(t, Config{Cores: 4})
	b.submit("node", 4, Terms{Kind: task.KindProc, Yield: task.YieldRequeue})
	b.pass(time.Second)
	for range 5 {
		b.step("node", Scarce{})
	}
	if b.obey(); len(b.taken) != 1 {
		t.Errorf("%d end at once, want 1", len(b.taken))
	}
}

// TestShortMemorySendsWorkBack: what has not started goes to others, and nothing is fetched until memory is enough.
func TestShortMemorySendsWorkBack(t *testing.T) {
	b := newBench(t, Config{Cores: 2})
	b.submit("peer", 6, Terms{Name: "job", Kind: task.KindProc, Estimate: time.Second, Yield: task.YieldRequeue})
	b.pass(5 * time.Second)
	if len(b.runs["node"]) != 2 {
		t.Fatalf("%d run", len(b.runs["node"]))
	}
	b.step("node", Scarce{})
	b.pass(time.Second)
	b.step("node", Scarce{})
	b.pass(time.Second)
	if n := b.nodes["node"].Held(); n != 0 || len(b.taken) != 2 {
		t.Errorf("%d tasks of others are still held, %d were taken back", n, len(b.taken))
	}
	if b.pass(memoryPressureTTL + 5*time.Second); len(b.runs["node"]) != 2 {
		t.Errorf("%d run when memory is enough, want 2", len(b.runs["node"]))
	}
	if j := b.nodes["peer"].allJobs[0]; j.committedCount != 0 || j.noteAt(0).Fails != 0 {
		t.Error("what was taken back counts as a failure")
	}
}
