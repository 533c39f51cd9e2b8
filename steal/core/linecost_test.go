package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/fair"
	"github.com/filchsched/filch/exec/task"
)

// A longLine is a node with spare cores, on which a few jobs run and many others wait for a licence or for memory.
type longLine struct {
	*Core
	now     time.Duration
	running []Piece // the tasks that have passed the line
}

// A lineCase gives the terms of each job in a longLine.
type lineCase struct {
	name  string
	terms func(k, jobs int) Terms
}

func needing(licences int, gibibytes int64) Terms {
	terms := Terms{Name: "waiting", Kind: task.KindProc, Needs: task.Resources{Memory: gibibytes << 30}}
	if licences > 0 {
		terms.Needs.Named = []task.Need{{Name: "licence", Amount: task.Count(licences)}}
	}
	return terms
}

var lineCases = []lineCase{
	{"one licence each", func(int, int) Terms { return needing(1, 0) }},
	{"three sizes in turn", func(k, _ int) Terms { return needing(0, int64(2+k%3)) }},
	{"a wide job in the middle", func(k, jobs int) Terms {
		if k == jobs/2 {
			return needing(0, 7)
		}
		return needing(0, 2)
	}},
	{"a licence and two sizes", func(k, _ int) Terms { return needing(1, int64(4+k%2)) }},
}

var fillersInLine = lineCase{"fillers", func(int, int) Terms {
	terms := needing(1, 0)
	terms.Nice, terms.Yield = fair.NiceMax, task.YieldRequeue
	return terms
}}

func newLongLine(test lineCase, jobs int) *longLine {
	has := []task.Supply{{Name: "licence", Amount: task.Count(3)}}
	q := &longLine{now: time.Hour}
	q.Core = New(Config{ID: "home", Incarnation: 1, Kinds: []task.Kind{task.KindProc}, Cores: 4, Memory: 7 << 30, Has: has}, q.now)
	q.handle(Tick{})
	for k := range jobs {
		q.running = append(q.running, q.handle(Submit{Terms: test.terms(k, jobs), N: 1})...)
	}
	return q
}

// handle passes an event to the node a millisecond after the last, and returns the pieces that start.
func (q *longLine) handle(ev Event) (started []Piece) {
	q.now += time.Millisecond
	for _, e := range q.Step(q.now, ev) {
		if r, ok := e.(Run); ok {
			started = append(started, r.Piece)
		}
	}
	return started
}

// finish ends n tasks, beginning with those that are running, and returns the tasks that run afterwards.
func (q *longLine) finish(t testing.TB, running []Piece, n int) []Piece {
	for range n {
		if len(running) == 0 {
			t.Fatal("no task runs on the free cores")
		}
		running = append(running[1:], q.handle(Finished{Piece: running[0], State: task.Done, Ran: time.Millisecond})...)
	}
	return running
}

// runOtherTasks runs a job of n tasks that need only a core.
func (q *longLine) runOtherTasks(t testing.TB, n int) {
	q.finish(t, q.handle(Submit{Terms: Terms{Name: "other", Kind: task.KindProc}, N: uint64(n)}), n)
}

// TestStepsDoNotVisitAllJobsInALine counts how often a node with a free core looks at a job while the line grows, while other
// tasks run, and while the line empties. The other tasks end before the next check for jobs that are owed a core, which visits
// the whole line.
func TestStepsDoNotVisitAllJobsInALine(t *testing.T) {
	for _, test := range lineCases {
		t.Run(test.name, func(t *testing.T) {
			looks := func(jobs int) (submitting, running, emptying uint64) {
				q := newLongLine(test, jobs)
				submitting = q.examinedCount
				q.runOtherTasks(t, 5)
				q.examinedCount = 0
				q.runOtherTasks(t, 50)
				running, q.examinedCount = q.examinedCount, 0
				q.finish(t, q.running, jobs)
				return submitting, running, q.examinedCount
			}
			fewSubmitting, fewRunning, fewEmptying := looks(100)
			manySubmitting, manyRunning, manyEmptying := looks(500)
			if manySubmitting > 6*fewSubmitting {
				t.Errorf("%d looks while 100 jobs are submitted, and %d for 500", fewSubmitting, manySubmitting)
			}
			if manyRunning > fewRunning {
				t.Errorf("other tasks take %d looks beside 100 jobs, and %d beside 500", fewRunning, manyRunning)
			}
			if manyEmptying > 6*fewEmptying {
				t.Errorf("%d looks while 100 jobs run, and %d for 500", fewEmptying, manyEmptying)
			}
		})
	}
}

// TestStepsVisitWaitingFillersOnlyAFewTimes counts the looks at fillers, each of which is passed over for every urgent task.
func TestStepsVisitWaitingFillersOnlyAFewTimes(t *testing.T) {
	looks := func(jobs int) uint64 {
		q := newLongLine(fillersInLine, jobs)
		q.runOtherTasks(t, 20)
		return q.examinedCount
	}
	if few, many := looks(40), looks(200); many > 6*few {
		t.Errorf("%d looks with 40 fillers, and %d with 200", few, many)
	}
}

// BenchmarkTasksBesideALine measures 200 tasks beside so many jobs that wait in a line.
func BenchmarkTasksBesideALine(b *testing.B) {
	for _, test := range append(lineCases, fillersInLine) {
		for _, jobs := range []int{100, 1000} {
			b.Run(fmt.Sprint(test.name, "/", jobs), func(b *testing.B) {
				q := newLongLine(test, jobs)
				for b.Loop() {
					q.runOtherTasks(b, 200)
				}
			})
		}
	}
}
