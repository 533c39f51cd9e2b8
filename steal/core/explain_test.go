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

// TestExplainTaskNamesPeersAndReasons: it lists every refusal by peer, the estimates behind a grant, and
// why a task waits.
func TestExplainTaskNamesPeersAndReasons(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.step("home", Members{[]Member{{Peer: "home"}, {Peer: "a", Level: 3, RTT: 4 * time.Millisecond}, {Peer: "b", Level: 5}}})
	w.members()
	w.step("home", Members{[]Member{{Peer: "home"}, {Peer: "a", Level: 3, RTT: 4 * time.Millisecond}, {Peer: "b", Level: 5}}})
	w.pass(5 * time.Second)
	w.submit("home", 4, Terms{Where: Where{Avoid: []PeerID{"b"}}, Estimate: time.Second})
	w.pass(time.Second)
	home := w.nodes["home"]
	id := home.allJobs[0].id
	first := home.ExplainTask(id, 0)
	if first.State != "held" || len(first.Attempts) != 1 || first.Attempts[0].Peer != "a" {
		t.Errorf("of the first: %+v", first)
	}
	if len(first.Lines) != 1 || first.Lines[0].Choice.Level != 3 || first.Lines[0].Choice.Task != time.Second || first.Lines[0].Choice.Here < time.Second ||
		first.Lines[0].Choice.There() <= 0 || first.Lines[0].Choice.Return < 2*time.Millisecond || first.Lines[0].Choice.Age < time.Second {
		t.Errorf("why a: %+v", first.Lines)
	}
	last := home.ExplainTask(id, 3)
	if last.State != "queued" || len(last.Waits) < 2 {
		t.Errorf("of the last: %+v", last)
	}
	if !slices.ContainsFunc(last.Refusals, func(r RefusalCount) bool {
		return r.Peer == "b" && r.Reason == string(task.BarAvoid) && r.Tasks > r.Times && r.Times > 0
	}) {
		t.Errorf("refusals: %+v", last.Refusals)
	}
	home.Step(w.now, PauseJob{Job: id, On: true})
	if p := home.ExplainTask(id, 3); !slices.Equal(p.Waits, []string{reasonPaused}) {
		t.Errorf("paused: %+v", p.Waits)
	}
	if s := w.nodes["a"].ExplainTask(id, 0); s.Home || len(s.Attempts) != 1 || s.Attempts[0].State != "running" {
		t.Errorf("where it runs: %+v", s)
	}
}

// TestAHolderExplainsWhyATaskWaits: for a core there, and for peers.
func TestAHolderExplainsWhyATaskWaits(t *testing.T) {
	w, _ := lentOn(t, task.KindFunc)
	id := w.nodes["home"].allJobs[0].id
	s := w.nodes["middle"].ExplainTask(id, 2)
	if !slices.Equal(s.Waits, []string{"cores: 1 of 1 on this node in use by " + id.String(), "no other node is asking for work"}) {
		s = w.nodes["thief"].ExplainTask(id, 2)
	}
	if !slices.Equal(s.Waits, []string{"cores: 1 of 1 on this node in use by " + id.String(), "no other node is asking for work"}) {
		t.Errorf("%q", s.Waits)
	}
	if s := w.nodes["middle"].ExplainTask(id, 0); len(s.Waits) > 0 || s.Attempts[0].State != "running" {
		t.Errorf("%+v", s)
	}
}

// TestANodeRemembersWhatItLentOn: after a task has ended, the node that lent it on still lists where the task went, why, and how it
// ended; and it counts how much each peer took for which home.
func TestANodeRemembersWhatItLentOn(t *testing.T) {
	w, _ := lentOn(t, task.KindProc)
	id := w.nodes["home"].allJobs[0].id
	for !did[JobDone](w, "home") {
		w.done("middle", time.Second)
		w.done("thief", time.Second)
		w.pass(time.Second)
	}
	lent := uint64(0)
	for i := range uint64(3) {
		s := w.nodes["middle"].ExplainTask(id, i)
		if len(s.Attempts) > 0 || s.Home {
			t.Errorf("%d: %+v", i, s)
		}
		if len(s.Lines) == 0 {
			continue
		}
		lent++
		first, last := s.Lines[0], s.Lines[len(s.Lines)-1]
		if first.What != "lent on to" || first.Peer != "thief" || first.Choice.Task == 0 || last.What != "ended at" || last.Why != "with its outcome" {
			t.Errorf("%d: %+v", i, s.Lines)
		}
	}
	given := w.nodes["middle"].Given()
	if lent == 0 || len(given) != 1 || given[0].To != "thief" || given[0].Home != "home" || given[0].Tasks != lent || given[0].Ran != time.Duration(lent)*time.Second {
		t.Errorf("%d were lent on, counted are %+v", lent, given)
	}
}

// TestPassingIsBounded: the jobs that were here longest ago are forgotten, before those that are here still.
func TestPassingIsBounded(t *testing.T) {
	var p remoteJobLogs
	var g outcomeCounts
	for k := range uint64(3000) {
		p.ensureLog(JobID{Seq: k}, func(id JobID) bool { return id.Seq == 7 }).record(0, logEntry{})
		g.record(1, "peer", &Outcome{Piece: Piece{Job: JobID{Home: PeerID(fmt.Sprint("run", k))}, Span: Span{0, 2}}})
	}
	sum := uint64(0)
	for _, n := range g.byKey {
		sum += n.Tasks
	}
	if len(p.byJob) != maxRemoteJobLogs || len(p.oldestFirst) != maxRemoteJobLogs || p.byJob[JobID{Seq: 2999}] == nil || p.byJob[JobID{Seq: 7}] == nil || len(g.byKey) > maxOutcomeCounts+1 || sum != 6000 || g.byKey[outcomeCountKey{"peer", "run2999"}] == nil {
		t.Errorf("%d stories, %d counts of %d tasks", len(p.byJob), len(g.byKey), sum)
	}
}

func TestStealsAreCountedByVictim(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "thief": 2})
	w.members()
	w.pass(5 * time.Second)
	w.submit("home", 2, Terms{})
	w.settle()
	w.done("thief", time.Second)
	w.know("thief", "home", 2, time.Second)
	w.pass(3 * time.Second)
	s := w.nodes["thief"].Steals()
	if len(s) != 1 || s[0].From != "home" || s[0].To != "thief" || s[0].Tasks != 2 || s[0].Grants < 1 || s[0].Failed[cause.NoSurplus.String()] != 1 {
		t.Errorf("%+v", s)
	}
}

// TestCountsAreBounded: reasons and names are text from peers.
func TestCountsAreBounded(t *testing.T) {
	var r refusalCounter
	var s stealCounts
	for k := range 5000 {
		p, reason := PeerID(fmt.Sprint("p", k)), fmt.Sprint("reason ", k)
		r.record(p, cause.Text(reason), 1, time.Duration(k/2)) // two at a time
		s.recordFailure(p, 0, reason)
		s.recordFailure("p0", 0, reason)
	}
	sum, others := uint64(0), uint64(0)
	for _, n := range r.sorted() {
		sum += n.Tasks
		others = max(others, n.Times)
	}
	if len(r.byKey) > 2*maxRefusalKeys+1 || sum != 5000 || others != (5000-2*maxRefusalKeys)/2 {
		t.Errorf("%d tasks in %d counts, %d refusals for other reasons", sum, len(r.byKey), others)
	}
	if len(s.byPeer) > maxStealPeers+1 || len(s.byPeer["p0"].Failed) > maxFailReasons+1 || len(s.byPeer[""].Failed) > maxFailReasons+1 {
		t.Errorf("%d peers, %d reasons", len(s.byPeer), len(s.byPeer["p0"].Failed))
	}
}

// TestLacking: a peer lacks a directory after it has refused a proof, until it proves the directory; a peer that did not answer may have it.
func TestLacking(t *testing.T) {
	w := inDir(t)
	id := w.nodes["home"].allJobs[0].id
	lacks := func() string {
		terms, all, ok := w.nodes["home"].Lacking(id)
		if !ok || terms.Where.Dir == nil {
			t.Errorf("%+v, %v", terms, ok)
		}
		return fmt.Sprint(all)
	}
	if got := lacks(); got != "[]" {
		t.Errorf("asked a moment ago: %v", got)
	}
	w.explore("b", nil)
	if got := lacks(); got != "[{b no such directory}]" {
		t.Errorf("b has refused: %v", got)
	}
	w.pass(20 * time.Second) // a was asked and did not answer; b was asked again, and did not yet
	if got := lacks(); got != "[]" && got != "[{b no such directory}]" {
		t.Errorf("without an answer of a: %v", got)
	}
	w.explore("b", nonce[:])
	if got := lacks(); got != "[]" {
		t.Errorf("b has it now: %v", got)
	}
	if _, _, ok := w.nodes["a"].Lacking(id); ok {
		t.Error("a knows terms of a job of which it has nothing")
	}
}

// TestWhereabouts: the home lists the holders of its tasks, and a holder lists which of them run.
func TestWhereabouts(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 1, "a": 1})
	w.members()
	w.pass(5 * time.Second)
	w.submit("home", 6, Terms{Estimate: time.Minute})
	w.pass(time.Second)
	id := w.nodes["home"].allJobs[0].id
	all := Span{0, 6}
	if got := fmt.Sprint(w.nodes["home"].Whereabouts(id, all)); got != "[{0 home true } {1 a false }]" {
		t.Errorf("at home: %v", got)
	}
	if got := fmt.Sprint(w.nodes["a"].Whereabouts(id, all)); got != "[{1 a true }]" {
		t.Errorf("where it runs: %v", got)
	}
	if got := w.nodes["home"].Whereabouts(id, Span{2, 6}); len(got) > 0 {
		t.Errorf("of those that wait: %v", got)
	}
	w.done("home", time.Minute)
	if got := fmt.Sprint(w.nodes["home"].Whereabouts(id, all)); got != "[{1 a false } {2 home true }]" {
		t.Errorf("after the first: %v", got)
	}
}

// TestWhereaboutsOfWhatWasLentOn: a node that holds tasks for others lists the peers that it lent them to.
func TestWhereaboutsOfWhatWasLentOn(t *testing.T) {
	w, _ := lentOn(t, task.KindFunc)
	all := w.nodes["middle"].Whereabouts(w.nodes["home"].allJobs[0].id, Span{0, 3})
	if got := fmt.Sprint(all); got != "[{0 middle true } {1 thief false } {2 middle false }]" {
		t.Errorf("%v", got)
	}
}

// TestAJobSaysWhatItWaitsFor: for a device, and which tenant has it; for its tenant's ceiling, also when that is too low for it.
func TestAJobSaysWhatItWaitsFor(t *testing.T) {
	lab, err := task.ParseShare("lab=1,max=gpu:2")
	if err != nil {
		t.Fatal(err)
	}
	gpus := func(n int) task.Resources {
		return task.Resources{Named: []task.Need{{Name: task.GPU, Amount: task.Count(n)}}}
	}
	b := newBench(t, Config{Cores: 8, Shares: []task.Share{lab}, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(3), Indices: []int{0, 1, 2}}}})
	b.submit("node", 2, Terms{Name: "holds", Kind: task.KindProc, Needs: gpus(1), As: "lab/vision"})
	b.pass(time.Second)
	b.submit("node", 1, Terms{Name: "another", Kind: task.KindProc, Needs: gpus(1), As: "lab/text"})
	b.submit("node", 1, Terms{Name: "too many", Kind: task.KindProc, Needs: gpus(3), As: "lab"})
	b.pass(time.Second)
	b.submit("node", 1, Terms{Name: "last", Kind: task.KindProc, Needs: gpus(1)})
	b.pass(time.Second)
	b.submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Needs: gpus(1)})
	b.submit("node", 1, Terms{Name: "elsewhere", Kind: task.KindProc, Where: Where{On: []PeerID{"another"}}})
	b.pass(time.Second)
	node := b.nodes["node"]
	for _, j := range node.allJobs {
		want := map[string]string{
			"another":   "gpu: tenant lab is using 2 in the cluster, and its ceiling is 2, held by lab/vision, node/1.1",
			"too many":  "", // it was refused
			"own":       "gpu: 3 of 3 on this node in use by lab/vision, " + node.allJobs[0].id.String() + " and 1 more",
			"elsewhere": "this node cannot run it: the node is not listed in --on; no other node is asking for work",
		}[j.terms.Name]
		got := node.WaitsFor(j.id)
		if (want == "") != (got == nil) || want != "" && !strings.HasPrefix(want, got[0]) {
			t.Errorf("%s waits for %q, want %q", j.terms.Name, got, want)
		}
		if got := node.WaitsToBegin(j.id); got != want {
			t.Errorf("%s has not begun because of %q, want %q", j.terms.Name, got, want)
		}
	}
}

// TestOnlyJobsThatCouldStartWaitForCores checks that a job's own limits do not count as competition for cores.
func TestOnlyJobsThatCouldStartWaitForCores(t *testing.T) {
	for name, c := range map[string]struct {
		tasks uint64
		terms Terms
		want  bool
	}{
		"more tasks than cores":     {3, Terms{}, true},
		"all tasks are running":     {2, Terms{}, false},
		"a limit on running tasks":  {3, Terms{Where: Where{MaxRunning: 1}}, false},
		"a limit on the start rate": {3, Terms{Every: time.Hour}, false},
	} {
		w := newConcert(t, map[PeerID]int{"home": 2})
		w.submit("home", c.tasks, c.terms)
		w.pass(time.Second)
		home := w.nodes["home"]
		if got := home.WaitsForCores(home.allJobs[0].id); got != c.want {
			t.Errorf("%s: WaitsForCores = %v, want %v", name, got, c.want)
		}
	}
}
