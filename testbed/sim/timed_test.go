package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// TestTimedJobsStartAtTheirTime: as many tasks as fit start then, whatever else is submitted meanwhile, if tasks take as long as those before them. Until then no core is idle
// beside a task that would end in time.
func TestTimedJobsStartAtTheirTime(t *testing.T) {
	for seed := range uint64(200) {
		if broken := timedWorld(seed); broken != "" {
			t.Errorf("seed %d: %s", seed, broken)
		}
	}
}

func timedWorld(seed uint64) string {
	rng := rand.New(rand.NewPCG(seed, 0x54))
	w := calm(3*seed+1, 1, 1+rng.IntN(6)) // others lack programs
	n, ref := w.nodes[0], uint64(0)
	takes := make([]time.Duration, 5) // of the tasks of each program
	submit := func(program, tasks int, terms core.Terms) {
		ref++
		b := &jobSpec{home: n, ref: ref, behaviors: slices.Repeat([]taskBehavior{{duration: takes[program]}}, tasks)}
		b.terms = terms
		b.terms.Name, b.terms.Kind = fmt.Sprint("p", program), task.KindProc
		w.specs[core.JobID{Seq: ref}] = b
		n.submit(b)
	}
	for program := range takes {
		takes[program] = time.Duration(1+rng.IntN(10000)) * time.Millisecond
		submit(program, 1, core.Terms{})
	}
	w.advance(time.Minute) // all have been measured

	in, wide := time.Duration(2+rng.IntN(20))*time.Second, 1+rng.IntN(n.cores)
	at := w.now + in
	submit(0, 0, core.Terms{Needs: task.Resources{Cores: task.Count(wide)}})
	timed := w.specs[core.JobID{Seq: ref}]
	n.step(core.PauseJob{Job: timed.job, On: true, Why: "later", In: in})
	timed.behaviors = slices.Repeat([]taskBehavior{{duration: time.Second}}, 1+rng.IntN(4))
	for range timed.behaviors {
		w.check.job(timed.job).addTask()
	}
	n.step(core.Extend{Job: timed.job, N: uint64(len(timed.behaviors))})
	promised := min(n.cores/wide, len(timed.behaviors))
	for range 1 + rng.IntN(6) {
		program, tasks, late := rng.IntN(len(takes)), 1+rng.IntN(20), time.Duration(rng.Int64N(int64(in)))
		w.after(late, func() { submit(program, tasks, core.Terms{Nice: int8(rng.IntN(40) - 20)}) })
	}
	for w.now < at-time.Millisecond && w.check.violation == "" {
		w.advance(min(100*time.Millisecond, at-time.Millisecond-w.now))
		if n.coresInUse(nil) >= task.Count(n.cores) {
			continue
		}
		for _, f := range w.check.jobList {
			queued, _, _ := n.core.Counts(f.id)
			if each := w.specs[f.id].behaviors[0].duration; f.id != timed.job && queued > 0 && w.now+each*11/10 < at {
				return fmt.Sprintf("idle: %v before the time of %v, %v of %d cores are in use, and tasks of %v wait", at-w.now, timed.job, n.coresInUse(nil), n.cores, each)
			}
		}
	}
	w.advance(at - w.now)
	n.step(core.PauseJob{Job: timed.job})
	if _, held, _ := n.core.Counts(timed.job); w.check.violation == "" && int(held) < promised {
		return fmt.Sprintf("late: at the time of %v %d of its tasks start, and there is room for %d", timed.job, held, promised)
	}
	w.advance(time.Hour)
	if f, i, any := w.check.firstUnfinished(); any {
		return fmt.Sprintf("task %d of %v has not ended after an hour", i, f.id)
	}
	return w.check.violation
}
