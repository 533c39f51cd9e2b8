package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// aThiefWithSuspects has one core and several of n suspects.
func aThiefWithSuspects(t *testing.T, n uint64) (w *concert, home *Core, job *job) {
	w = newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.members()
	w.pass(3 * time.Second)
	w.nodes["thief"].uplinkTo("home").stealWindow = maxStealWindow
	w.submit("home", n, Terms{Estimate: 100 * time.Microsecond})
	home = w.nodes["home"]
	job = home.allJobs[0]
	job.notes.Set(Span{0, n}, Note{Suspect: true})
	w.settle()
	return w, home, job
}

// TestOnlyWhatBeginsIsRecorded: a holder may have several suspects, and asks for the one that starts next. Home would charge
// the others for the holder's loss as well.
func TestOnlyWhatBeginsIsRecorded(t *testing.T) {
	const n = 20
	w, home, job := aThiefWithSuspects(t, n)
	most := 0
	for range n {
		recorded := 0
		held := home.downlinks["thief"].holdsOf(job.id)
		for _, h := range held {
			if h.startRecorded {
				recorded++
			}
		}
		if most = max(most, len(held)); recorded > 1 {
			t.Fatalf("of %d suspects at a thief with one core the start of %d is recorded", len(held), recorded)
		}
		w.done("thief", 100*time.Microsecond)
		w.pass(10 * time.Millisecond)
	}
	if most < 3 || !did[JobDone](w, "home") {
		t.Errorf("the thief has up to %d; done: %v", most, did[JobDone](w, "home"))
	}
}

// TestOnlyWhatBeganIsCharged when its holder is lost.
func TestOnlyWhatBeganIsCharged(t *testing.T) {
	const n = 20
	w, home, job := aThiefWithSuspects(t, n)
	w.done("thief", 100*time.Microsecond)
	began, had := w.runs["thief"][0].Piece.Lo, len(home.downlinks["thief"].holdsOf(job.id))
	cfg := w.nodes["thief"].cfg
	cfg.Incarnation++
	w.nodes["thief"] = New(cfg, w.now)
	w.members()
	w.pass(time.Second)
	for i := range uint64(n) {
		if losses := home.ExplainTask(job.id, i).Losses; (losses > 0) != (i == began) {
			t.Errorf("task %d, which is one of %d that the thief had, and task %d had begun, is charged %d losses", i, had, began, losses)
		}
	}
}

// TestASuspectKeepsOneCoreOnly while its home is asked, which may be far, or frozen.
func TestASuspectKeepsOneCoreOnly(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"far": 0, "node": 4})
	w.members()
	w.pass(3 * time.Second)
	w.submit("far", 0, Terms{Name: "frail", Estimate: time.Second})
	job := w.nodes["far"].allJobs[0]
	job.notes.Set(Span{0, 1}, Note{Suspect: true})
	w.deaf["far"] = true
	w.step("far", Extend{Job: job.id, N: 1})
	w.settle()
	w.submit("node", 1000, Terms{Name: "narrow", Estimate: time.Second, Needs: task.Resources{Memory: 1}})
	node := w.nodes["node"]
	if node.uplinks["far"].unstartedTasks() != 1 || len(w.runs["node"]) != 3 || node.freeCores() != 0 {
		t.Fatalf("%d wait for their home, %d run on 4 cores, %d are free", node.uplinks["far"].unstartedTasks(), len(w.runs["node"]), node.freeCores())
	}
	w.submit("node", 1, Terms{Name: "wide", Needs: task.Resources{Cores: 2 * task.One}})
	w.turns("node", 100*time.Millisecond, 5, func(r Run) bool {
		if n := node.coresInUse(); n > task.Count(3) {
			t.Errorf("%d of 4 cores are in use", n)
		}
		return false
	})
	w.deaf["far"] = false
	w.settle()
	if k := len(w.runs["node"]) - 1; w.runs["node"][k].Terms.Name != "frail" {
		t.Errorf("its start is recorded, and it waits: %+v", w.runs["node"])
	}
}

// TestNoMoreAreRecordedThanCanStart: memory counts as cores do.
func TestNoMoreAreRecordedThanCanStart(t *testing.T) {
	const n = 20
	w := newConcert(t, map[PeerID]int{"home": 0, "node": 4})
	w.members()
	w.pass(2 * time.Second)
	w.nodes["node"].resources[resMemory].capacity = 100
	w.nodes["node"].uplinkTo("home").stealWindow = maxStealWindow
	w.submit("home", 0, Terms{Estimate: 100 * time.Microsecond, Needs: task.Resources{Memory: 60}})
	job := w.nodes["home"].allJobs[0]
	job.notes.Set(Span{0, n}, Note{Suspect: true})
	w.step("home", Extend{Job: job.id, N: n})
	w.settle()
	most := 0
	for range 2 * n {
		held := w.nodes["home"].downlinks["node"].holdsOf(job.id)
		recorded := 0
		for _, h := range held {
			if h.startRecorded {
				recorded++
			}
		}
		if most = max(most, len(held)); recorded > 1 {
			t.Fatalf("one can run at a time, and of %d the start of %d is recorded", len(held), recorded)
		}
		w.done("node", 100*time.Microsecond)
		w.pass(10 * time.Millisecond)
	}
	if most < 3 || !did[JobDone](w, "home") {
		t.Errorf("the node has up to %d; done: %v", most, did[JobDone](w, "home"))
	}
}

// TestASuspectDoesNotWaitForAnothersMemory, which may take hours: no core is reserved for a task that waits for memory.
func TestASuspectDoesNotWaitForAnothersMemory(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"far": 0, "node": 4})
	w.nodes["node"].resources[resMemory].capacity = 100
	w.members()
	w.pass(3 * time.Second)
	w.submit("node", 2, Terms{Name: "much", Estimate: time.Hour, Needs: task.Resources{Memory: 60}})
	w.submit("far", 0, Terms{Name: "frail", Estimate: time.Second})
	job := w.nodes["far"].allJobs[0]
	job.notes.Set(Span{0, 1}, Note{Suspect: true})
	w.step("far", Extend{Job: job.id, N: 1})
	w.pass(time.Minute)
	node := w.nodes["node"]
	if node.resources[resMemory].reservedFor == nil || node.uplinks["far"].unstartedTasks()+uint64(len(w.runs["node"])) != 2 {
		t.Fatalf("%d run, and no task waits for memory", len(w.runs["node"]))
	}
	if !slices.ContainsFunc(w.runs["node"], named("frail")) {
		t.Error("it has waited for a minute beside three free cores")
	}
}

// TestSuspectsDoNotBlockOtherTasks: while homes are asked, one after the other without a pause, other tasks have their turn, and
// tasks that need several cores get them.
func TestSuspectsDoNotBlockOtherTasks(t *testing.T) {
	for _, cores := range []int{1, 4} {
		w := newConcert(t, map[PeerID]int{"far": 0, "node": 4})
		w.members()
		w.pass(3 * time.Second)
		w.nodes["node"].uplinkTo("far").stealWindow = maxStealWindow
		w.submit("far", 0, Terms{Name: "frail", Estimate: 100 * time.Microsecond})
		job := w.nodes["far"].allJobs[0]
		job.notes.Set(Span{0, 100}, Note{Suspect: true})
		w.step("far", Extend{Job: job.id, N: 100})
		w.settle()
		w.deaf["far"] = true
		var old []flight
		turn := func() { // a home answers in the next turn, when more has ended
			r := w.runs["node"][0]
			w.runs["node"] = w.runs["node"][1:]
			w.now += 10 * time.Millisecond
			w.step("node", Finished{Piece: r.Piece, State: task.Done, Ran: 40 * time.Millisecond})
			w.settle()
			for _, f := range old {
				w.step("far", Received{From: f.from, Up: f.up, Frame: f.frame})
				w.settle()
			}
			old, w.wire = w.wire, nil
		}
		for range 5 {
			turn()
		}
		w.submit("node", 50, Terms{Name: "own", Estimate: 40 * time.Millisecond, Needs: task.Resources{Cores: task.Count(cores)}})
		turns := 0
		for ; turns < 50 && !slices.ContainsFunc(w.runs["node"], named("own")); turns++ {
			turn()
		}
		if turns > 8 {
			t.Errorf("the owner's, of %d cores each, wait for %d others", cores, turns)
		}
	}
}

// TestLinksAreForgotten: of peers that come and go for hours a node remembers those of the last minutes.
func TestLinksAreForgotten(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"node": 1, "stays": 1})
	w.members()
	c := w.nodes["node"]
	for k := range 1000 {
		p := PeerID(fmt.Sprint("p", k))
		w.deaf[p] = true
		w.step("node", Received{From: p, Up: true, Frame: Frame{Inc: 1, Epoch: 1, Seq: 1, Msg: Hello{}}})
		w.step("node", Broken{Peer: p, Up: true, Epoch: 1})
		w.know("node", p, 0, time.Second) // it is asked, and does not answer
		w.pass(10 * time.Second)
		w.wire, w.sent = nil, nil
	}
	if most := int(2*idleLinkTTL/(10*time.Second)) + 4; len(c.downlinks) > most || len(c.uplinks) > most {
		t.Errorf("%d and %d links are remembered, and at most %d peers can matter", len(c.downlinks), len(c.uplinks), most)
	}
	if c.downlinks["stays"] == nil || c.uplinks["stays"] == nil {
		t.Error("the one that is there was forgotten")
	}
}

// TestForgottenLinkBeginsAbove: a grantor that remembers a link takes the hello of a holder that does not.
func TestForgottenLinkBeginsAbove(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	take := func() {
		t.Helper()
		w.submit("home", 1, Terms{})
		w.know("thief", "home", 0, time.Second)
		w.pass(2 * time.Second)
		if w.done("thief", time.Millisecond) != 1 {
			t.Fatalf("it does not run\n%v", w)
		}
	}
	take()
	w.nodes["thief"].abandonGrantor(w.nodes["thief"].uplinks["home"]) // raises the epoch
	take()
	w.pass(2 * idleLinkTTL)
	w.step("thief", Tick{})
	w.nodes["thief"].uplinkTo("other")
	if w.nodes["thief"].uplinks["home"] != nil || w.nodes["home"].downlinks["thief"] == nil {
		t.Fatal("the thief has not forgotten, or home has")
	}
	take()
}

// TestEstimatesOfManyFunctions: functions with recent samples are known, however many there are.
func TestEstimatesOfManyFunctions(t *testing.T) {
	var e runTimeEstimator
	e.init()
	for k := range 5 * maxEstimatedNames {
		e.recordRunTime(fmt.Sprint("f", k), time.Second, 1)
		e.recordRunTime("often", time.Minute, 1)
	}
	last := fmt.Sprint("f", 5*maxEstimatedNames-1)
	if e.sampleCount("often") != 5*maxEstimatedNames || e.sampleCount(last) != 1 || e.meanRunTime(&Terms{Name: last}) != time.Second || e.sampleCount("f0") != 0 {
		t.Errorf("often %d, last %d, first %d samples", e.sampleCount("often"), e.sampleCount(last), e.sampleCount("f0"))
	}
	if n := len(e.current) + len(e.previous); n > 2*maxEstimatedNames {
		t.Errorf("%d are remembered", n)
	}
}

// TestOnlyCallsRestartWhenTheirHolderLeaves: the news may be stale, so a command waits for the end of its lease.
func TestOnlyCallsRestartWhenTheirHolderLeaves(t *testing.T) {
	for kind, restarts := range map[task.Kind]bool{task.KindFunc: true, task.KindProc: false} {
		w := newConcert(t, map[PeerID]int{"home": 0, "thief": 1})
		w.members()
		w.pass(3 * time.Second)
		w.submit("home", 1, Terms{Kind: kind, Estimate: time.Minute})
		w.pass(time.Second)
		if len(w.runs["thief"]) != 1 {
			t.Fatalf("%s: %d tasks run at the thief", kind, len(w.runs["thief"]))
		}
		w.lost = between("home", "thief")
		w.step("home", Left{"thief"})
		if queued, _, _ := w.nodes["home"].Counts(w.runs["thief"][0].Piece.Job); (queued == 1) != restarts {
			t.Errorf("%s: %d tasks are queued again", kind, queued)
		}
	}
}
