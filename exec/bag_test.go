package exec

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/fair"
)

// TestBagRunsEveryTaskOnce checks that each task of a bag runs exactly once.
func TestBagRunsEveryTaskOnce(t *testing.T) {
	e := newEngine(t, Config{Workers: 3})
	j, _ := e.NewJob(JobConfig{})
	const n = 100_000
	seen := make([]atomic.Int32, n)
	bag := NewBag(j, func(c *Ctx, i int) { seen[i].Add(1) })
	ctx := context.Background()
	for i := range n / 2 {
		if err := bag.Submit(ctx, i); err != nil {
			t.Fatal(err)
		}
	}
	if err := submitRange(ctx, bag, n/2, n); err != nil {
		t.Fatal(err)
	}
	j.Close()
	if err := j.Wait(ctx); err != nil {
		t.Fatal(err)
	}
	for i := range seen {
		if seen[i].Load() != 1 {
			t.Fatalf("task %d ran %d times", i, seen[i].Load())
		}
	}
}

func BenchmarkBagSubmit(b *testing.B) {
	e := newEngine(b, Config{Workers: 2})
	j, _ := e.NewJob(JobConfig{})
	bag := NewBag(j, func(c *Ctx, i int) {})
	ctx := context.Background()
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		bag.Submit(ctx, i)
		i++
	}
	j.Close()
	j.Wait(ctx)
}

// TestSubmitAfterAPieceWasPutBack: a piece that was put back may be the last one in the queue and end before
// the chunk does. The next submission must not extend it.
func TestSubmitAfterAPieceWasPutBack(t *testing.T) {
	e := &Engine{queue: fair.NewQueue(DefaultSlice)}
	j := &Job{e: e, fair: e.queue.Root().NewJob(1024, 0)}
	j.ctx, j.cancel = context.WithCancelCause(context.Background())
	j.inbox.init(1000)
	j.presence.Mark(inboxPlace) // as if announced
	bag := NewBag(j, func(*Ctx, int) {})
	for i := range 100 {
		bag.Submit(t.Context(), i)
	}
	_, p := j.takeFromInbox(1, 100)
	j.putBack(piece{p.chunk, 50, 75}) // thieves have the other tasks
	bag.Submit(t.Context(), 100)
	var got []piece
	for j.inbox.pieces.len() > 0 {
		got = append(got, j.inbox.pieces.popFront())
	}
	if len(got) != 2 || got[0].lo != 50 || got[0].hi != 75 || got[1].lo != 100 || got[1].hi != 101 {
		t.Errorf("each live task is in exactly one place: got %v", got)
	}
}

// TestAChunkIsPutBackOnce: thieves may leave the owner of a span with none of its tasks, and finish them before
// the owner looks.
func TestAChunkIsPutBackOnce(t *testing.T) {
	e := &Engine{queue: fair.NewQueue(DefaultSlice)}
	j := &Job{e: e, fair: e.queue.Root().NewJob(1024, 0)}
	j.inbox.init(10 * chunkLen)
	j.presence.Mark(inboxPlace) // as if announced
	bag := NewBag(j, func(*Ctx, int) {})
	submit := func() *chunk {
		for i := range chunkLen {
			bag.Submit(t.Context(), i)
		}
		return j.inbox.pieces.popFront().chunk
	}
	h := submit()
	h.onEnd(h, chunkLen)                         // the thieves
	h.onEnd(h, 0)                                // the owner
	h.drop(piece{h, chunkLen / 2, chunkLen / 2}) // the owner, if the job is cancelled
	if a, b := submit(), submit(); a == b {
		t.Error("two runs of tasks share the memory of their arguments")
	}
}

// TestFullInboxHoldsSubmittersFromOutsideOnly checks that a full inbox blocks goroutines that submit from outside the
// engine, but never a task.
func TestFullInboxHoldsSubmittersFromOutsideOnly(t *testing.T) {
	noSubstitutes := func() (time.Duration, int, bool) { return 0, 0, false }
	e := newEngine(t, Config{Workers: 1, load: noSubstitutes})
	j := open(t, e, JobConfig{MaxQueued: 10})
	release := make(chan struct{})
	var ran atomic.Int64
	var bag *Bag[int]
	bag = NewBag(j, func(c *Ctx, i int) {
		if i == 0 {
			<-release
			for k := range 1000 {
				if err := bag.Submit(c.Context(), k+1000); err != nil {
					t.Error(err)
				}
			}
		}
		ran.Add(1)
	})
	bag.Submit(t.Context(), 0)
	for i := 1; ; i++ {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		err := bag.Submit(ctx, i)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil || i > 20 {
			t.Fatalf("submission %d: %v", i, err)
		}
	}
	close(release)
	if err := finish(t, j); err != nil {
		t.Fatal(err)
	}
	if ran.Load() < 1010 || ran.Load() > 1030 {
		t.Errorf("%d ran", ran.Load())
	}
}

// TestPutBackPieceIsNotExtendedOverStolenTasks: a piece of the open chunk comes back without its high end,
// which was stolen, to the inbox; the next submission must not extend it.
func TestPutBackPieceIsNotExtendedOverStolenTasks(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	var seen [8]atomic.Int32
	started, release := make(chan struct{}), make(chan struct{})
	NewBag(j, func(*Ctx, int) { close(started); <-release }).Submit(t.Context(), 0)
	<-started // the only worker is busy: the test acts for the others
	bag := NewBag(j, func(_ *Ctx, i int) { seen[i].Add(1) })
	for i := range 6 {
		bag.Submit(t.Context(), i)
	}
	_, p := j.takeFromInbox(1, 6)
	j.putBack(piece{p.chunk, 1, 3}) // as if 0 had run and 3, 4, 5 were stolen
	bag.Submit(t.Context(), 6)
	j.putBack(piece{p.chunk, 3, 6})
	j.putBack(piece{p.chunk, 0, 1})
	j.unitDone()
	close(release)
	end(t, j, nil)
	for i := range 7 {
		if n := seen[i].Load(); n != 1 {
			t.Errorf("task %d ran %d times", i, n)
		}
	}
}

// TestSubmittedTasksRunOnceBesideThieves tests the same with real thieves.
func TestSubmittedTasksRunOnceBesideThieves(t *testing.T) {
	e := newEngine(t, Config{Workers: 4, Slice: 20 * time.Microsecond})
	const jobs, n = 3, 30_000
	for range jobs {
		j := open(t, e, JobConfig{})
		seen := make([]atomic.Int32, n)
		bag := NewBag(j, func(_ *Ctx, i int) {
			seen[i].Add(1)
			if i%100 == 0 {
				runtime.Gosched()
			}
		})
		go func() {
			for i := range n {
				bag.Submit(context.Background(), i)
			}
			j.Close()
		}()
		t.Cleanup(func() {
			for i := range seen {
				if k := seen[i].Load(); k != 1 {
					t.Errorf("task %d ran %d times", i, k)
					return
				}
			}
		})
	}
	soon(t, e, func() {
		for {
			e.mu.Lock()
			left := len(e.jobs)
			e.mu.Unlock()
			if left == 0 {
				return
			}
			runtime.Gosched()
		}
	})
}

// TestSubmittersThatGiveUpLeaveNothing, not even a channel.
func TestSubmittersThatGiveUpLeaveNothing(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{MaxQueued: 1})
	release := make(chan struct{})
	bag := NewBag(j, func(*Ctx, int) { <-release })
	submitRange(t.Context(), bag, 0, 10)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		if err := bag.Submit(gone, 0); !errors.Is(err, context.Canceled) {
			t.Errorf("a submitter from outside did not wait for room: %v", err)
			break
		}
	}
	j.inbox.mu.Lock()
	if n := len(j.inbox.blockedSubmitters); n > 0 {
		t.Errorf("%d waiters are left", n)
	}
	j.inbox.mu.Unlock()
	close(release)
	end(t, j, nil)
}

// TestTaskSubmitsToItsOwnFullBag in every way, with the inbox full and the job closed, on one worker; each
// panic fails only its own task.
func TestTaskSubmitsToItsOwnFullBag(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{MaxQueued: 1})
	var ran atomic.Int64
	var bag *Bag[int]
	closed := make(chan struct{})
	bag = NewBag(j, func(c *Ctx, i int) {
		if i == 0 {
			<-closed
			for k := range 20 {
				if err := bag.Submit(c.Context(), k+1); err != nil {
					t.Error(err)
				}
			}
			if err := submitRange(c.Context(), bag, 100, 200); err != nil {
				t.Error(err)
			}
		}
		if i == 7 {
			panic("seven")
		}
		ran.Add(1)
	})
	bag.Submit(t.Context(), 0)
	j.Close()
	close(closed)
	soon(t, e, func() { <-j.Done() })
	if s := j.Stats(); ran.Load() != 120 || s.Failed != 1 || s.Ran != 121 {
		t.Errorf("%d tasks ran to their end; %+v", ran.Load(), s)
	}
}

// TestTaskSubmitsFromElsewhereToItsFullBag: a task that runs at once runs on the caller's stack, so only the
// stack's own goroutine may start it that way.
func TestTaskSubmitsFromElsewhereToItsFullBag(t *testing.T) {
	for name, elsewhere := range map[string]func(*Ctx, func()){
		"inside Block": func(c *Ctx, submit func()) { c.Block(submit) },
		"on a goroutine": func(_ *Ctx, submit func()) {
			var g sync.WaitGroup
			g.Go(submit)
			g.Wait()
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := unaided(t, Config{Workers: 1})
			j := open(t, e, JobConfig{MaxQueued: 1})
			var ran, astray atomic.Int64
			var bag *Bag[int]
			bag = NewBag(j, func(c *Ctx, i int) {
				ran.Add(1)
				if !c.Current() {
					astray.Add(1)
				}
				if i > 0 {
					return
				}
				ctx := c.Context()
				elsewhere(c, func() {
					for k := range 20 {
						if err := bag.Submit(ctx, k+1); err != nil {
							t.Error(err)
						}
					}
				})
			})
			bag.Submit(t.Context(), 0)
			end(t, j, nil)
			if ran.Load() != 21 || astray.Load() > 0 {
				t.Errorf("%d tasks ran, %d of them where they cannot fork", ran.Load(), astray.Load())
			}
		})
	}
}

// TestGoroutineOfATaskOutlivesTheJob: its later submissions are refused, as they would be lost.
func TestGoroutineOfATaskOutlivesTheJob(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{})
	late := make(chan error, 1)
	var bag *Bag[int]
	bag = NewBag(j, func(c *Ctx, _ int) {
		ctx := c.Context()
		go func() {
			<-j.Done()
			late <- bag.Submit(ctx, 1)
		}()
	})
	bag.Submit(t.Context(), 0)
	end(t, j, nil)
	if err := <-late; !errors.Is(err, ErrJobClosed) {
		t.Errorf("a submission to a job that is over: %v", err)
	}
}

// TestBottomlessSubmissionIsAnError, not the end of the program.
func TestBottomlessSubmissionIsAnError(t *testing.T) {
	e := unaided(t, Config{Workers: 1})
	j := open(t, e, JobConfig{MaxQueued: 1})
	var bag *Bag[int]
	var deep atomic.Int64
	bag = NewBag(j, func(c *Ctx, i int) {
		if err := bag.Submit(c.Context(), i+1); err != nil {
			if !errors.Is(err, ErrTooDeep) {
				t.Error(err)
			}
			deep.Add(1)
			j.Cancel(nil)
		}
	})
	bag.Submit(t.Context(), 0)
	end(t, j, ErrCancelled)
	if deep.Load() == 0 {
		t.Error("no task was too deep")
	}
}
