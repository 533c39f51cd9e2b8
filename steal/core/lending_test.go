package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

const onBattery = "on battery"

func TestPeersCommandsFreezeWhileTheNodeIsNotLending(t *testing.T) {
	b := newBench(t, Config{Cores: 2})
	b.submit("peer", 5, Terms{Name: "theirs", Kind: task.KindProc, Estimate: time.Second})
	b.pass(5 * time.Second)
	b.step("node", Lending{Refusal: onBattery})
	b.step("node", Lending{Refusal: onBattery}) // repeating it changes nothing
	b.submit("node", 2, Terms{Name: "own", Kind: task.KindProc, Estimate: time.Second})
	b.pass(20 * time.Second) // longer than a lease
	if theirs, own := b.awake("theirs"), b.awake("own"); theirs != 0 || own != 2 || len(b.frozen) != 2 {
		t.Fatalf("%d commands of the peer run and %d are frozen, and %d own commands run; want 0, 2 and 2", theirs, len(b.frozen), own)
	}
	p := b.frozen[0]
	if why := b.nodes["node"].ExplainTask(p.Job, p.Lo).Waits; !slices.Contains(why, "frozen: "+cause.NotLending.With(onBattery).String()) {
		t.Errorf("the frozen task is explained by %q", why)
	}
	b.end("node", "own", time.Second)
	b.know("node", "peer", 0, time.Minute)
	b.pass(20 * time.Second)
	if queued, held, _ := b.nodes["peer"].Counts(p.Job); queued != 3 || held != 2 || b.awake("theirs") != 0 {
		t.Errorf("on idle cores, %d of the peer's tasks are queued, %d are held and %d run; want 3, 2 and 0", queued, held, b.awake("theirs"))
	}

	b.step("node", Lending{})
	b.step("node", EvictPeers{}) // it comes too late
	b.pass(time.Second)
	if b.awake("theirs") != 2 || len(b.taken) > 0 {
		t.Errorf("after lending has resumed, %d commands run and %d were stopped; want 2 and 0", b.awake("theirs"), len(b.taken))
	}
	b.finishJob(p.Job, 5)
}

// finishJob lets all commands on the node end until the peer's job has n outcomes.
func (b *bench) finishJob(id JobID, n uint64) {
	b.t.Helper()
	j := b.nodes["peer"].jobs[id]
	for range n {
		b.done("node", time.Second)
		b.pass(5 * time.Second)
	}
	if j.committedCount != n {
		b.t.Errorf("%d of %d tasks have an outcome", j.committedCount, n)
	}
}

// A task may be handed back any number of times, because that is no failure.
func TestFrozenCommandsGoBackToTheirHomeNode(t *testing.T) {
	b := newBench(t, Config{Cores: 3})
	b.submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Estimate: time.Second})
	b.submit("peer", 2, Terms{Name: "theirs", Kind: task.KindProc, Estimate: time.Second})
	for round := 1; round <= 6; round++ {
		b.step("node", Lending{})
		b.pass(10 * time.Second)
		b.step("node", Lending{Refusal: onBattery})
		b.pass(30 * time.Second)
		b.step("node", EvictPeers{})
		b.pass(5 * time.Second)
		if len(b.taken) != 2*round || b.awake("own") != 1 {
			t.Fatalf("round %d: %d commands were stopped, and %d own commands run", round, len(b.taken), b.awake("own"))
		}
		if queued, held, _ := b.nodes["peer"].Counts(b.taken[0].Job); queued != 2 || held != 0 {
			t.Fatalf("round %d: %d tasks are queued and %d are held, want 2 and 0", round, queued, held)
		}
	}
	if story := fmt.Sprint(b.nodes["peer"].ExplainTask(b.taken[0].Job, b.taken[0].Lo)); !strings.Contains(story, onBattery) {
		t.Errorf("the home node does not know the reason: %s", story)
	}
	b.step("node", Lending{})
	b.pass(10 * time.Second)
	if r := b.runs["node"][1]; r.Fails != 0 || r.Suspect {
		t.Errorf("the task counts as failed or suspect: %+v", r)
	}
	b.finishJob(b.taken[0].Job, 2)
}

// Neither a tenant's turn nor a task that needs its device thaws a command while the node is not lending.
func TestFairSharingThawsNothingWhileTheNodeIsNotLending(t *testing.T) {
	b := newBench(t, Config{Cores: 4, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(4), Indices: []int{0, 1, 2, 3}}}})
	gpu := task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.Count(1)}}}
	b.submit("peer", 4, Terms{Name: "theirs", Kind: task.KindProc, Estimate: time.Second, Yield: task.YieldFreeze, Needs: gpu})
	b.pass(5 * time.Second)
	b.submit("node", 2, Terms{Name: "own", Kind: task.KindProc, Estimate: time.Second})
	b.pass(5 * time.Second)
	if len(b.frozen) != 2 {
		t.Fatalf("%d commands are frozen for the other job, want 2", len(b.frozen))
	}
	b.step("node", Lending{Refusal: onBattery})
	b.pass(time.Second)
	since := len(b.did["node"])
	b.submit("node", 1, Terms{Name: "device", Kind: task.KindProc, Needs: gpu, As: "other"})
	b.pass(10 * time.Second)
	b.end("node", "own", time.Second)
	b.pass(10 * time.Second)
	thawed := slices.ContainsFunc(b.did["node"][since:], func(e Effect) bool { _, ok := e.(Thaw); return ok })
	if len(b.frozen) != 4 || thawed {
		t.Errorf("%d commands are frozen, want 4; a command was thawed: %v", len(b.frozen), thawed)
	}
	b.step("node", Lending{})
	b.pass(time.Second)
	if len(b.frozen) != 0 {
		t.Errorf("%d commands stay frozen", len(b.frozen))
	}
}

// A node that shuts down waits for its running commands, but a frozen command would never end.
func TestANodeThatShutsDownHandsFrozenCommandsBackAtOnce(t *testing.T) {
	for refusal, want := range map[string]int{"": 0, onBattery: 2} {
		b := newBench(t, Config{Cores: 3})
		b.submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Estimate: time.Second})
		b.submit("peer", 2, Terms{Name: "theirs", Kind: task.KindProc, Estimate: time.Second})
		b.pass(10 * time.Second)
		b.step("node", Lending{Refusal: refusal})
		b.step("node", Drain{})
		b.pass(time.Second)
		if held := b.nodes["node"].Held(); len(b.taken) != want || int(held) != 2-want || b.awake("own") != 1 {
			t.Errorf("with the refusal %q, %d commands were stopped, %d are held and %d own commands run; want %d, %d and 1",
				refusal, len(b.taken), held, b.awake("own"), want, 2-want)
		}
	}
}
