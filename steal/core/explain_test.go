package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
	"github.com/filchsched/filch/steal/internal/local"
	"github.com/filchsched/filch/steal/internal/proto"
)

// TestExplainTaskNamesPeersAndReasons: it lists every refusal by peer, the estimates behind a grant, and
// why a task waits.
func TestExplainTaskNamesPeersAndReasons(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "a": 1, "b": 1})
	w.Step("home", Members{List: []Member{{Peer: "home"}, {Peer: "a", Level: 3, RTT: 4 * time.Millisecond}, {Peer: "b", Level: 5}}})
	w.Members()
	w.Step("home", Members{List: []Member{{Peer: "home"}, {Peer: "a", Level: 3, RTT: 4 * time.Millisecond}, {Peer: "b", Level: 5}}})
	w.Pass(5 * time.Second)
	w.Submit("home", 4, Terms{Where: Where{Avoid: []PeerID{"b"}}, Estimate: time.Second})
	w.Pass(time.Second)
	home := w.Nodes["home"]
	id := home.Jobs()[0].ID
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
	home.Step(w.Now, PauseJob{Job: id, On: true})
	if p := home.ExplainTask(id, 3); !slices.Equal(p.Waits, []string{ReasonPaused}) {
		t.Errorf("paused: %+v", p.Waits)
	}
	if s := w.Nodes["a"].ExplainTask(id, 0); s.Home || len(s.Attempts) != 1 || s.Attempts[0].State != "running" {
		t.Errorf("where it runs: %+v", s)
	}
}

// TestAHolderExplainsWhyATaskWaits: for a core there, and for peers.
func TestAHolderExplainsWhyATaskWaits(t *testing.T) {
	w, _ := LentOn(t, task.KindFunc)
	id := w.Nodes["home"].Jobs()[0].ID
	s := w.Nodes["middle"].ExplainTask(id, 2)
	if !slices.Equal(s.Waits, []string{"cores: 1 of 1 on this node in use by this job's other tasks", "no other node is asking for work"}) {
		s = w.Nodes["thief"].ExplainTask(id, 2)
	}
	if !slices.Equal(s.Waits, []string{"cores: 1 of 1 on this node in use by this job's other tasks", "no other node is asking for work"}) {
		t.Errorf("%q", s.Waits)
	}
	if s := w.Nodes["middle"].ExplainTask(id, 0); len(s.Waits) > 0 || s.Attempts[0].State != "running" {
		t.Errorf("%+v", s)
	}
}

// TestANodeRemembersWhatItLentOn: after a task has ended, the node that lent it on still lists where the task went, why, and how it
// ended; and it counts how much each peer took for which home.
func TestANodeRemembersWhatItLentOn(t *testing.T) {
	w, _ := LentOn(t, task.KindProc)
	id := w.Nodes["home"].Jobs()[0].ID
	for !Did[JobDone](w, "home") {
		w.Done("middle", time.Second)
		w.Done("thief", time.Second)
		w.Pass(time.Second)
	}
	lent := uint64(0)
	for i := range uint64(3) {
		s := w.Nodes["middle"].ExplainTask(id, i)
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
	given := w.Nodes["middle"].Given()
	if lent == 0 || len(given) != 1 || given[0].To != "thief" || given[0].Home != "home" || given[0].Tasks != lent || given[0].Ran != time.Duration(lent)*time.Second {
		t.Errorf("%d were lent on, counted are %+v", lent, given)
	}
}

func TestStealsAreCountedByVictim(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 2})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 2, Terms{})
	w.Settle()
	w.Done("thief", time.Second)
	w.Know("thief", "home", 2, time.Second)
	w.Pass(3 * time.Second)
	s := w.Nodes["thief"].Steals()
	if len(s) != 1 || s[0].From != "home" || s[0].To != "thief" || s[0].Tasks != 2 || s[0].Grants < 1 || s[0].Failed[cause.NoSurplus.String()] != 1 {
		t.Errorf("%+v", s)
	}
}

// TestLacking: a peer lacks a directory after it has refused a proof, until it proves the directory; a peer that did not answer may have it.
func TestLacking(t *testing.T) {
	w := inDir(t)
	id := w.Nodes["home"].Jobs()[0].ID
	lacks := func() string {
		terms, all, ok := w.Nodes["home"].Lacking(id)
		if !ok || terms.Where.Dir == nil {
			t.Errorf("%+v, %v", terms, ok)
		}
		return fmt.Sprint(all)
	}
	if got := lacks(); got != "[]" {
		t.Errorf("asked a moment ago: %v", got)
	}
	explore(w, "b", nil)
	if got := lacks(); got != "[{b no such directory}]" {
		t.Errorf("b has refused: %v", got)
	}
	w.Pass(20 * time.Second) // a was asked and did not answer; b was asked again, and did not yet
	if got := lacks(); got != "[]" && got != "[{b no such directory}]" {
		t.Errorf("without an answer of a: %v", got)
	}
	explore(w, "b", nonce[:])
	if got := lacks(); got != "[]" {
		t.Errorf("b has it now: %v", got)
	}
	if _, _, ok := w.Nodes["a"].Lacking(id); ok {
		t.Error("a knows terms of a job of which it has nothing")
	}
}

// TestWhereabouts: the home lists the holders of its tasks, and a holder lists which of them run.
func TestWhereabouts(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 1, "a": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 6, Terms{Estimate: time.Minute})
	w.Pass(time.Second)
	id := w.Nodes["home"].Jobs()[0].ID
	all := Span{Lo: 0, Hi: 6}
	if got := fmt.Sprint(w.Nodes["home"].Whereabouts(id, all)); got != "[{0 home true } {1 a false }]" {
		t.Errorf("at home: %v", got)
	}
	if got := fmt.Sprint(w.Nodes["a"].Whereabouts(id, all)); got != "[{1 a true }]" {
		t.Errorf("where it runs: %v", got)
	}
	if got := w.Nodes["home"].Whereabouts(id, Span{Lo: 2, Hi: 6}); len(got) > 0 {
		t.Errorf("of those that wait: %v", got)
	}
	w.Done("home", time.Minute)
	if got := fmt.Sprint(w.Nodes["home"].Whereabouts(id, all)); got != "[{1 a false } {2 home true }]" {
		t.Errorf("after the first: %v", got)
	}
}

// TestWhereaboutsOfWhatWasLentOn: a node that holds tasks for others lists the peers that it lent them to.
func TestWhereaboutsOfWhatWasLentOn(t *testing.T) {
	w, _ := LentOn(t, task.KindFunc)
	all := w.Nodes["middle"].Whereabouts(w.Nodes["home"].Jobs()[0].ID, Span{Lo: 0, Hi: 3})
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
	b := NewBench(t, Config{Cores: 8, Shares: []task.Share{lab}, Has: []task.Supply{{Name: task.GPU, Amount: task.Count(3), Indices: []int{0, 1, 2}}}})
	b.Submit("node", 2, Terms{Name: "holds", Kind: task.KindProc, Needs: gpus(1), As: "lab/vision"})
	b.Pass(time.Second)
	b.Submit("node", 1, Terms{Name: "another", Kind: task.KindProc, Needs: gpus(1), As: "lab/text"})
	b.Submit("node", 1, Terms{Name: "too many", Kind: task.KindProc, Needs: gpus(3), As: "lab"})
	b.Pass(time.Second)
	b.Submit("node", 1, Terms{Name: "last", Kind: task.KindProc, Needs: gpus(1)})
	b.Pass(time.Second)
	b.Submit("node", 1, Terms{Name: "own", Kind: task.KindProc, Needs: gpus(1)})
	b.Submit("node", 1, Terms{Name: "elsewhere", Kind: task.KindProc, Where: Where{On: []PeerID{"another"}}})
	b.Pass(time.Second)
	node := b.Nodes["node"]
	for _, j := range node.Jobs() {
		want := map[string]string{
			"another":   "gpu: tenant lab is using 2 in the cluster, and its ceiling is 2, held by lab/vision, node/1.1",
			"too many":  "", // it was refused
			"own":       "gpu: 3 of 3 on this node in use by lab/vision, " + node.Jobs()[0].ID.String() + " and 1 more",
			"elsewhere": "this node cannot run it: the node is not listed in --on; no other node is asking for work",
		}[j.Terms.Name]
		got := node.WaitsFor(j.ID)
		if (want == "") != (got == nil) || want != "" && !strings.HasPrefix(want, got[0]) {
			t.Errorf("%s waits for %q, want %q", j.Terms.Name, got, want)
		}
		if got := node.WaitsToBegin(j.ID); got != want {
			t.Errorf("%s has not begun because of %q, want %q", j.Terms.Name, got, want)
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
		w := NewConcert(t, map[PeerID]int{"home": 2})
		w.Submit("home", c.tasks, c.terms)
		w.Pass(time.Second)
		home := w.Nodes["home"]
		if got := home.WaitsForCores(home.Jobs()[0].ID); got != c.want {
			t.Errorf("%s: WaitsForCores = %v, want %v", name, got, c.want)
		}
	}
}

// TestExplainTellsWhy: every attempt with its reason, and the refusals by count.
func TestExplainTellsWhy(t *testing.T) {
	w := NewConcert(t, map[PeerID]int{"home": 0, "thief": 1})
	w.Members()
	w.Pass(5 * time.Second)
	w.Submit("home", 1, Terms{Where: Where{Require: []string{"gpu"}}})
	w.Submit("home", 1, Terms{})
	w.Settle()
	home := w.Nodes["home"]
	first := strings.Join(home.Explain(home.Jobs()[0].ID, 0), "\n")
	if !strings.Contains(first, "now queued") || !strings.Contains(first, string(task.BarLabel)) {
		t.Errorf("of what waits:\n%s", first)
	}
	w.Done("thief", time.Second)
	second := strings.Join(home.Explain(home.Jobs()[1].ID, 0), "\n")
	if !strings.Contains(second, "granted to thief") || !strings.Contains(second, "committed from thief") {
		t.Errorf("of what is done:\n%s", second)
	}
}

func TestCommandsFreezeForTheShareOfAnother(t *testing.T) {
	b := NewBench(t, Config{Cores: 4})
	b.Submit("peer", 4, Terms{Name: "long", Kind: task.KindProc, Estimate: time.Second, Yield: task.YieldFreeze})
	b.Pass(5 * time.Second)
	b.Submit("node", 20, Terms{Name: "short", Kind: task.KindProc, Estimate: time.Second})
	b.Pass(proto.OversubscribeDelay - local.OversubscribeInterval)
	if len(b.Frozen) > 0 {
		t.Error("they freeze before the other has waited for its share")
	}
	b.Pass(2 * local.OversubscribeInterval)
	for _, p := range b.Frozen {
		if why := b.Nodes["node"].ExplainTask(p.Job, p.Lo).Waits; !slices.Contains(why, ReasonFrozen("node/1.1")) {
			t.Errorf("%v is frozen, and the reason is %q", p, why)
		}
	}
	for range 10 {
		if long, short := b.Awake("long"), b.Awake("short"); long != 2 || short != 2 {
			t.Fatalf("%d long and %d short ones run on 4 cores, want half each", long, short)
		}
		b.Pass(time.Second)
		b.End("node", "short", time.Second)
		b.Pass(10 * time.Millisecond)
	}
	b.Pass(time.Second)
	if n := b.Awake("long"); n != 4 || len(b.Frozen) > 0 {
		t.Errorf("when the others have ended, %d of 4 run, and %d are frozen", n, len(b.Frozen))
	}
	b.End("node", "long", 9*time.Second)
	b.Pass(time.Second)
	if r := b.Nodes["peer"].Jobs()[0]; r.CommittedCount() != 4 {
		t.Errorf("%d of 4 have an outcome", r.CommittedCount())
	}
}

// TestARefusedProofEndsWithItsJob: a job deletes its proof file when it ends, so a peer may refuse a late challenge
// although it shares the directory. That says nothing about later jobs.
func TestARefusedProofEndsWithItsJob(t *testing.T) {
	w := inDir(t)
	home := w.Nodes["home"]
	w.Step("home", CancelJob{Job: home.Jobs()[0].ID})
	explore(w, "b", nil)
	w.Pass(3 * time.Second)
	w.Submit("home", 20, Terms{Estimate: time.Minute, Where: Where{Dir: &Dir{Path: "/work", File: "later", Nonce: nonce}}})
	w.Settle()
	explore(w, "b", nonce[:])
	jobs := home.Jobs()
	if _, lacks, _ := home.Lacking(jobs[len(jobs)-1].ID); len(lacks) > 0 {
		t.Errorf("b runs %d tasks of the later job, but is said to lack its directory: %v", len(w.Runs["b"]), lacks)
	}
}
