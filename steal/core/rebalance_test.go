package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// TestWhatWaitsElsewhereIsAskedFor: one peer has taken all tasks, since they were expected to be short. Another has an idle core, and its
// offer lies at home, which has nothing left.
func TestWhatWaitsElsewhereIsAskedFor(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "busy": 1, "idle": 0})
	w.members()
	w.step("idle", Members{[]Member{{Peer: "home"}, {Peer: "idle"}}}) // it does not know the busy peer
	w.pass(5 * time.Second)
	work := Terms{Kind: task.KindProc, Estimate: time.Millisecond} // commands: no second attempts
	w.submit("home", 100, work)                                    // the busy peer has learned to ask for many
	w.settle()
	for w.done("busy", time.Millisecond) > 0 {
	}
	w.submit("home", 5, work)
	w.settle()
	if here, there := w.nodes["home"].allJobs[1].queue.Len(), w.nodes["busy"].uplinks["home"].unstartedTasks(); here != 0 || there < 2 {
		t.Fatalf("%d tasks wait at home, %d at the peer", here, there)
	}
	w.step("idle", Resize{Cores: 1})
	w.pass(3 * rebalanceInterval)
	if len(w.runs["idle"]) != 1 {
		t.Errorf("a core is idle beside tasks that wait\n%v", w)
	}
	recalls := len(messages[Recall](w, "home", "busy"))
	w.pass(time.Minute)
	if n := len(messages[Recall](w, "home", "busy")) - recalls; n > 0 {
		t.Errorf("%d tasks more are asked for, with no core idle", n)
	}
}

// TestRunningTasksAreNotAskedBack: a middle passes on that a task that it lent has started.
func TestRunningTasksAreNotAskedBack(t *testing.T) {
	for _, kind := range []task.Kind{task.KindFunc, task.KindProc} {
		w, _ := lentOn(t, kind)
		w.step("home", Resize{Cores: 3})
		w.pass(10 * time.Second)
		w.recallsStop(t, "home", "middle")
	}
}

// TestOneCoreAsksForOneTask, however many peers hold some.
func TestOneCoreAsksForOneTask(t *testing.T) {
	nodes := map[PeerID]int{"home": 0}
	for k := range 10 {
		nodes[PeerID(fmt.Sprint("n", k))] = 1
	}
	w := newConcert(t, nodes)
	w.submit("home", 60, Terms{Kind: task.KindProc, Estimate: 10 * time.Millisecond})
	for _, id := range w.order[1:] {
		w.nodes[id].uplinkTo("home").stealWindow = 6
		w.know(id, "home", 0, time.Minute)
	}
	w.pass(2 * time.Second)
	w.step("home", Resize{Cores: 1})
	w.pass(3 * time.Second)
	asked := uint64(0)
	for _, id := range w.order[1:] {
		for _, m := range messages[Recall](w, "home", id) {
			for _, p := range m.Pieces {
				asked += p.Len()
			}
		}
	}
	if len(w.runs["home"]) != 1 || asked > 2 {
		t.Errorf("%d tasks are asked back for one core, and %d run", asked, len(w.runs["home"]))
	}
}

// TestNothingIsAskedBackForAPeerThatCannotRunIt: the idle peer does not have the directory.
func TestNothingIsAskedBackForAPeerThatCannotRunIt(t *testing.T) {
	w := newConcert(t, map[PeerID]int{"home": 0, "has": 1, "lacks": 1})
	w.members()
	w.nodes["has"].uplinkTo("home").stealWindow = 50
	w.pass(10 * time.Second)
	dir := &Dir{Path: "/d", File: "f"}
	w.submit("home", 6, Terms{Kind: task.KindProc, Estimate: time.Millisecond, Where: Where{Dir: dir}})
	w.settle()
	w.proves(5*time.Second, dir, "has")
	before := len(messages[Recall](w, "home", "has"))
	w.proves(time.Minute, dir, "has")
	if n := len(messages[Recall](w, "home", "has")) - before; n > 5 {
		t.Errorf("%d recalls in a minute", n)
	}
}

// proves lets time pass while only one node has the directory.
func (w *concert) proves(d time.Duration, dir *Dir, has PeerID) {
	for end := w.now + d; w.now < end; {
		w.pass(100 * time.Millisecond)
		for _, id := range w.order {
			did := w.did[id]
			w.did[id] = nil
			for _, e := range did {
				if p, ok := e.(Prove); ok {
					a := Proved{Peer: p.Peer, Job: p.Job, Refused: cause.Text("not there")}
					if id == has {
						a.Refused, a.MAC = cause.None, ProveDir(dir.Nonce[:], p.Job, id)
					}
					w.step(id, a)
				}
			}
		}
		w.settle()
	}
}
