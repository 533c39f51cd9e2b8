package core

import (
	"strconv"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A licenceQueue is a node with a free core, on which one job holds the only licence and others wait for it.
type licenceQueue struct {
	*Core
	now time.Duration
}

func newLicenceQueue(jobs int) *licenceQueue {
	has := []task.Supply{{Name: "licence", Amount: task.One}}
	q := &licenceQueue{now: time.Hour}
	q.Core = New(Config{ID: "home", Incarnation: 1, Kinds: []task.Kind{task.KindProc}, Cores: 2, Has: has}, q.now)
	q.handle(Tick{})
	terms := Terms{Name: "licensed", Kind: task.KindProc}
	terms.Needs.Named = []task.Need{{Name: "licence", Amount: task.One}}
	for range jobs {
		q.handle(Submit{Terms: terms, N: 1})
	}
	return q
}

// handle passes an event to the node a millisecond after the last, and returns the pieces that start.
func (q *licenceQueue) handle(ev Event) (started []Piece) {
	q.now += time.Millisecond
	for _, e := range q.Step(q.now, ev) {
		if r, ok := e.(Run); ok {
			started = append(started, r.Piece)
		}
	}
	return started
}

// runOtherTasks runs a job of n tasks that need no licence.
func (q *licenceQueue) runOtherTasks(t testing.TB, n uint64) {
	running := q.handle(Submit{Terms: Terms{Name: "other", Kind: task.KindProc}, N: n})
	for range n {
		if len(running) == 0 {
			t.Fatal("no task runs on the free core")
		}
		running = append(running[1:], q.handle(Finished{Piece: running[0], State: task.Done, Ran: time.Millisecond})...)
	}
}

// TestStepsDoNotVisitAllJobsInALine counts how often a node with a free core looks at a job while the line grows, and while
// other tasks run. The tasks end before the next check for jobs that are owed a core, which visits the whole line.
func TestStepsDoNotVisitAllJobsInALine(t *testing.T) {
	looks := func(jobs int) (submitting, running uint64) {
		q := newLicenceQueue(jobs)
		submitting = q.examinedCount
		q.runOtherTasks(t, 5)
		before := q.examinedCount
		q.runOtherTasks(t, 50)
		return submitting, q.examinedCount - before
	}
	fewSubmitting, fewRunning := looks(100)
	manySubmitting, manyRunning := looks(500)
	if manySubmitting > 6*fewSubmitting {
		t.Errorf("%d looks while 100 jobs are submitted, and %d for 500", fewSubmitting, manySubmitting)
	}
	if manyRunning > fewRunning {
		t.Errorf("other tasks take %d looks beside 100 jobs, and %d beside 500", fewRunning, manyRunning)
	}
}

// BenchmarkTasksBesideALine measures 200 tasks beside so many jobs that wait for a licence.
func BenchmarkTasksBesideALine(b *testing.B) {
	for _, jobs := range []int{100, 1000} {
		b.Run(strconv.Itoa(jobs), func(b *testing.B) {
			q := newLicenceQueue(jobs)
			for b.Loop() {
				q.runOtherTasks(b, 200)
			}
		})
	}
}
