package home_test

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/steal/core"
)

// series are n tasks that are what prefix says, with their index.
func series(prefix string, n int) home.Submission {
	s := durable()
	s.Series = &home.Series{N: n, Record: []byte(prefix)}
	describeSeries(&s)
	return s
}

func describeSeries(s *home.Submission) {
	if s.Series != nil {
		s.Series.Make = func(i int) ([]byte, error) { return fmt.Append(nil, string(s.Series.Record), i), nil }
	}
}

// TestTasksWaitForOthers, one along the other or after all of them, also over restarts. What waits for a task that failed says so, and goes on when the task has
// run again.
func TestTasksWaitForOthers(t *testing.T) {
	var good atomic.Bool
	run := func(_ core.JobID, _, body []byte) ([]byte, error) {
		if string(body) == "bad" && !good.Load() {
			return nil, errors.New("no good")
		}
		return nil, nil
	}
	l := newLog()
	table, _ := restart(t, l)
	end := begin(t, table, core.Config{Incarnation: 1}, run)
	submit := func(s home.Submission) *home.Job {
		t.Helper()
		j, err := table.Submit(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	fetch := submit(durable("a", "bad", "c"))
	stack := series("s", 3)
	stack.After = []home.Link{{Job: fetch.ID, Along: true}}
	along := submit(stack)
	mosaic := durable("m")
	mosaic.After = []home.Link{{Job: along.ID}}
	last := submit(mosaic)
	check := func() {
		t.Helper()
		if err := last.Await(t.Context()); err != nil {
			t.Fatal(err)
		}
		why, stuck := last.Links()
		if c := along.Counts(); !stuck || c != (home.JobCounts{Done: 2}) ||
			!strings.Contains(why, `1 of 3 tasks of test (1.1) did not succeed: run "filch retry `+fetch.ID.String()+`"`) {
			t.Errorf("stuck: %v, %q; along: %+v", stuck, why, c)
		}
	}
	check()
	end()
	table, restored := restart(t, l)
	if w := restored[1].Withheld; len(w) != 1 || w[0] != (core.Span{Lo: 1, Hi: 2}) || len(restored[2].Withheld) != 1 {
		t.Errorf("after a restart %v waits", w)
	}
	end = begin(t, table, core.Config{Incarnation: 2, Restored: restored}, run)
	fetch, along, last = table.Job(fetch.ID), table.Job(along.ID), table.Job(last.ID)
	check()
	good.Store(true)
	again := durable("bad")
	again.Again = &home.Again{Job: fetch.ID, Tasks: []core.Span{{Lo: 1, Hi: 2}}}
	submit(again)
	if err := last.Wait(t.Context()); err != nil || !fetch.Anew(1) {
		t.Errorf("%v; the failed task has run: %v", err, fetch.Anew(1))
	}
	if o, _ := fetch.Outcome(1); o.State != task.Failed {
		t.Errorf("its first outcome is %v", o.State)
	}
	end()
	if _, restored = restart(t, l); len(restored) != 4 || len(restored[1].Withheld)+len(restored[2].Withheld) > 0 {
		t.Errorf("when all has ended: %+v", restored)
	}
}

// TestAMillionTasksThatWaitAreOneRecord, in memory and on disk.
func TestAMillionTasksThatWaitAreOneRecord(t *testing.T) {
	l := newLog()
	table, _ := restart(t, l)
	release := make(chan struct{})
	begin(t, table, core.Config{Incarnation: 1}, func(core.JobID, []byte, []byte) ([]byte, error) { <-release; return nil, nil })
	defer close(release)
	first, err := table.Submit(t.Context(), durable("a"))
	if err != nil {
		t.Fatal(err)
	}
	used := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	memory := used()
	disk, _ := l.Size()
	s := series("s", defaults.MaxJobTasks)
	s.After = []home.Link{{Job: first.ID}}
	j, err := table.Submit(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	written, _ := l.Size()
	if more := used() - memory; more > 1<<20 || written-disk > 1<<10 {
		t.Errorf("%d waiting tasks take %d bytes of memory and %d of the disk", j.N, more, written-disk)
	}
	if b, err := table.Body(nil, j.ID, 999_999); err != nil || string(b) != "s999999" {
		t.Errorf("%q, %v", b, err)
	}
}

// TestATaskRunsAnewOnce: while the retry of a retry runs, neither of the jobs before it has the task run once more, and what waits for it is not stuck.
func TestATaskRunsAnewOnce(t *testing.T) {
	release := make(chan struct{})
	table, _ := restart(t, newLog())
	begin(t, table, core.Config{Incarnation: 1}, func(_ core.JobID, header, _ []byte) ([]byte, error) {
		if string(header) == "slow" {
			<-release
		}
		return nil, errors.New("no good")
	})
	submit := func(s home.Submission) *home.Job {
		t.Helper()
		j, err := table.Submit(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	first := submit(durable("a", "b"))
	next := durable("c")
	next.After = []home.Link{{Job: first.ID}}
	waits := submit(next)
	again := func(of *home.Job, index uint64, header string) *home.Job {
		s := durable("b")
		s.Header, s.Again = []byte(header), &home.Again{Job: of.ID, Tasks: []core.Span{{Lo: index, Hi: index + 1}}}
		return submit(s)
	}
	_ = first.Wait(t.Context())
	second := again(first, 1, "")
	_ = second.Wait(t.Context())
	if first.Anew(1) || second.Anew(0) {
		t.Error("a task that has failed twice cannot run again")
	}
	third := again(second, 0, "slow")
	if !first.Anew(1) || !second.Anew(0) || first.Anew(0) {
		t.Errorf("while it runs: %v, %v; another one: %v", first.Anew(1), second.Anew(0), first.Anew(0))
	}
	if why, _ := waits.Links(); !strings.Contains(why, "1 of 2 tasks of") {
		t.Errorf("what waits says %q", why)
	}
	release <- struct{}{}
	_ = third.Wait(t.Context())
	fourth := again(first, 1, "slow")
	if !second.Anew(0) {
		t.Error("the first job's retry does not count for its earlier retry")
	}
	release <- struct{}{}
	_ = fourth.Wait(t.Context())
}

// TestAskingAboutAWaitingJobDoesNotWalkItsChain, which would make a list of all jobs take the square of their number.
func TestAskingAboutAWaitingJobDoesNotWalkItsChain(t *testing.T) {
	table, _ := restart(t, newLog())
	beginUnchecked(t, table, core.Config{Incarnation: 1}, func(core.JobID, []byte, []byte) ([]byte, error) { return nil, errors.New("no good") })
	var chain []*home.Job
	for i := range 300 {
		s := durable("a")
		if i > 0 {
			s.After = []home.Link{{Job: chain[i-1].ID, Along: true}}
		}
		j, err := table.Submit(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		chain = append(chain, j)
	}
	if err := chain[299].Await(t.Context()); err != nil {
		t.Fatal(err)
	}
	allocations := func(j *home.Job) float64 { return testing.AllocsPerRun(100, func() { j.Links() }) }
	if near, far := allocations(chain[1]), allocations(chain[299]); far > near+100 {
		t.Errorf("the second job takes %v allocations, and the last one %v", near, far)
	}
}
