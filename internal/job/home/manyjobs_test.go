package home_test

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/steal/core"
)

// submitUnrunnable submits n jobs that never start, because the node lacks a label.
func submitUnrunnable(t *testing.T, table *home.Table, n int, later bool) (jobs []*home.Job) {
	t.Helper()
	for range n {
		s := command("a")
		s.Terms.Where.Require, s.Later = []string{"gpu=yes"}, later
		j, err := table.Submit(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		jobs = append(jobs, j)
	}
	return jobs
}

func TestJobsThatStartLaterCountAgainstTheLimit(t *testing.T) {
	table := home.New(nil)
	table.Begin(new(recorder))
	jobs := submitUnrunnable(t, table, defaults.MaxNodeJobs, true)
	s := command("a")
	s.Later = true
	if _, err := table.Submit(t.Context(), s); !errors.Is(err, home.ErrTooMany) {
		t.Errorf("one job beyond the limit: %v", err)
	}
	table.Withdraw(jobs[0])
	if err := table.Start(jobs[1]); err != nil {
		t.Fatal(err)
	}
	if one, two := table.CheckRoom(1), table.CheckRoom(2); one != nil || !errors.Is(two, home.ErrTooMany) {
		t.Errorf("after one job was withdrawn, room for one: %v; for two: %v", one, two)
	}
}

func TestCancelAllAnswersForMoreJobsThanAreRemembered(t *testing.T) {
	table := home.New(nil)
	beginUnchecked(t, table, core.Config{Incarnation: 1}, nil)
	jobs := submitUnrunnable(t, table, 20, false)
	cancelAll(t, table, jobs...)
	jobs = append(jobs, submitUnrunnable(t, table, home.MaxFinished, false)...)
	answers, err := table.CancelAll(t.Context(), jobs)
	if err != nil {
		t.Fatal(err)
	}
	for k, a := range answers {
		if !a.Stopped {
			t.Fatalf("job %d: %+v", k, a)
		}
	}
	if n := len(table.Jobs()); n != home.MaxFinished {
		t.Errorf("%d jobs are remembered, want %d", n, home.MaxFinished)
	}
}

// cancelAll cancels jobs and waits until they have ended.
func cancelAll(t *testing.T, table *home.Table, jobs ...*home.Job) {
	t.Helper()
	if _, err := table.CancelAll(t.Context(), jobs); err != nil {
		t.Fatal(err)
	}
	for _, j := range jobs {
		<-j.Done()
	}
}

// TestJobsAreForgottenInTheOrderInWhichTheyEnded has a long job that outlasts more short jobs than the table remembers.
// Its outcome must still be there when it ends, also if the node restarts before the next job is forgotten.
func TestJobsAreForgottenInTheOrderInWhichTheyEnded(t *testing.T) {
	l := newLog()
	table, _ := restart(t, l)
	end := beginUnchecked(t, table, core.Config{Incarnation: 1}, nil)
	submitDurable := func() *home.Job {
		s := durable("a")
		s.Terms.Where.Require = []string{"gpu=yes"}
		j, err := table.Submit(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	long, short := submitDurable(), submitDurable()
	cancelAll(t, table, short)
	cancelAll(t, table, submitUnrunnable(t, table, home.MaxFinished-2, false)...)
	cancelAll(t, table, long)
	saved := newLog()
	if err := table.Snapshot(); err != nil {
		t.Fatal(err)
	}
	saved.records = slices.Clone(l.records)
	check := func(when string, moreJobs int) {
		t.Helper()
		cancelAll(t, table, submitUnrunnable(t, table, moreJobs, false)...)
		if hasLong, hasShort := table.Job(long.ID) != nil, table.Job(short.ID) != nil; !hasLong || hasShort {
			t.Errorf("%s: the long job is remembered: %v; the short one: %v", when, hasLong, hasShort)
		}
	}
	check("before a restart", 1)
	end()
	table, _ = restart(t, saved)
	beginUnchecked(t, table, core.Config{Incarnation: 2}, nil)
	check("after a restart", home.MaxFinished-1)
}

// TestAllUnfinishedJobsAreRememberedWhenTheyEnd guards what "filch wait all" and job files of the largest size rely on.
func TestAllUnfinishedJobsAreRememberedWhenTheyEnd(t *testing.T) {
	table := home.New(nil)
	beginUnchecked(t, table, core.Config{Incarnation: 1}, nil)
	cancelAll(t, table, submitUnrunnable(t, table, defaults.MaxNodeJobs, false)...)
	if n := len(table.Jobs()); n != defaults.MaxNodeJobs {
		t.Errorf("%d of %d jobs are remembered", n, defaults.MaxNodeJobs)
	}
}

func TestTheOutcomeOfOneTaskTakesLittleMemory(t *testing.T) {
	table := newTable(t, nil)
	jobs := submitUnrunnable(t, table, 100, false)
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	if _, err := table.CancelAll(t.Context(), jobs); err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if each := (int64(after.HeapAlloc) - int64(before.HeapAlloc)) / int64(len(jobs)); each > 16<<10 {
		t.Errorf("a job of one task has grown by %d bytes with its outcome", each)
	}
	runtime.KeepAlive(jobs)
}

func TestASeriesWithoutARecordIsStoredTaskByTask(t *testing.T) {
	l := newLog()
	table, _ := restart(t, l)
	end := begin(t, table, core.Config{Incarnation: 1}, echo)
	body := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", 30_000)) } // enough for several records
	s := durable()
	s.Series = &home.Series{N: 100, Size: 100 * 30_000, Make: func(i int) ([]byte, error) { return []byte(body(i)), nil }}
	j, err := table.Submit(t.Context(), s)
	if err == nil {
		err = errors.Join(j.Wait(t.Context()), table.Snapshot())
	}
	if err != nil {
		t.Fatal(err)
	}
	end()
	table, _ = restart(t, l)
	for i := range 100 {
		if got, err := table.Body(nil, j.ID, uint64(i)); err != nil || string(got) != body(i) {
			t.Fatalf("after a restart task %d is %.20q, %v", i, got, err)
		}
	}
}

// submitSized submits a job that never starts, and whose arguments count as the given part of MaxAllBodies.
func submitSized(t *testing.T, table *home.Table, percent int64) (*home.Job, error) {
	s := series("s", 1)
	s.Terms.Durable = false
	s.Terms.Where.Require, s.Series.Size = []string{"gpu=yes"}, home.MaxAllBodies*percent/100
	return table.Submit(t.Context(), s)
}

// TestFinishedJobsMakeRoomForALargeOne, but only if it then fits.
func TestFinishedJobsMakeRoomForALargeOne(t *testing.T) {
	table := home.New(nil)
	beginUnchecked(t, table, core.Config{Incarnation: 1}, nil)
	finished, err := submitSized(t, table, 30)
	_, err2 := submitSized(t, table, 10)
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	cancelAll(t, table, finished)
	if _, err := submitSized(t, table, 95); !errors.Is(err, home.ErrTooMany) || table.Job(finished.ID) == nil {
		t.Errorf("a job that cannot fit got %v, and %d jobs remain", err, len(table.Jobs()))
	}
	if _, err := submitSized(t, table, 80); err != nil {
		t.Errorf("only a finished job was in the way: %v", err)
	}
}

func TestSiblingsThatCanNeverFitAreTooLarge(t *testing.T) {
	table := home.New(nil)
	beginUnchecked(t, table, core.Config{Incarnation: 1}, nil)
	first, err := submitSized(t, table, 60)
	if err != nil {
		t.Fatal(err)
	}
	_, err = submitSized(t, table, 60)
	if alone := home.WithSiblings(err, nil); !errors.Is(alone, home.ErrTooMany) || errors.Is(alone, home.ErrTooLarge) {
		t.Errorf("a job that can wait for another request got %v", alone)
	}
	if together := home.WithSiblings(err, []*home.Job{first}); !errors.Is(together, home.ErrTooLarge) {
		t.Errorf("two jobs of one request got %v", together)
	}
}
