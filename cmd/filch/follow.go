package main

import (
	"context"
	"io"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/control"
)

// outputs prints what tasks of a job have printed.
type outputs struct {
	link    *jobLink
	tasks   control.Tasks
	states  stateList // of tasks whose outputs are printed
	to      *parallel.Sequencer
	running map[int]*runningOutput // by index: tasks of which something was printed while they ran
}

// ask returns what follows an earlier answer.
func (o *outputs) ask(ctx context.Context, after int, seen string, patience time.Duration) (page control.Outputs, err error) {
	err = o.link.ask(ctx, func(ctx context.Context) (err error) {
		page, err = o.link.node.Outputs(ctx, o.link.job.ID, o.tasks, after, seen, patience)
		return err
	})
	return page, err
}

// soFar prints the outputs that there are: of tasks that ended, in that order, and then of those that run. It returns how many of the tasks were not done.
func (o *outputs) soFar(ctx context.Context) (failed int64, err error) {
	for after, seen, fresh := 0, control.SeenNothing, true; fresh; {
		page, err := o.ask(ctx, after, seen, 0)
		if err != nil {
			return failed, err
		}
		more, err := o.ended(page.Outputs)
		failed += more
		fresh = len(page.Outputs) > 0 && !page.Over
		for i := range page.Running {
			if t := &page.Running[i]; err == nil && o.running[t.Index] == nil && o.states.has(control.TaskRunning) { // else it is what was printed in the meantime
				fresh, o.running[t.Index] = true, new(runningOutput)
				err = o.to.Put(o.printed(t))
			}
		}
		if err != nil {
			return failed, err
		}
		after, seen = page.After, page.Seen
	}
	return failed, nil
}

// follow prints outputs until all tasks have ended: each as a whole then, or live, while its command runs. It returns how many of the tasks were
// not done.
func (o *outputs) follow(ctx context.Context, live bool) (failed int64, err error) {
	defer o.link.watchIdle(ctx, func(error) {})()
	seen := ""
	if live {
		seen = control.SeenNothing
	}
	const patience = time.Minute // the node has a bound of its own
	left := o.tasks.Rank(o.link.job.Tasks)
	for after := 0; left > 0; {
		page, err := o.ask(ctx, after, seen, patience)
		if err != nil {
			return failed, err
		}
		more, err := o.ended(page.Outputs)
		failed += more
		for i := range page.Running {
			if err == nil {
				err = o.runningOf(&page.Running[i]).add(&page.Running[i])
			}
		}
		if err != nil {
			return failed, err
		}
		if left -= len(page.Outputs); page.Over {
			break
		}
		if after = page.After; live && page.Seen != "" { // a node of an earlier release has none
			seen = page.Seen
		}
	}
	if left > 0 {
		d, err := o.link.node.Job(ctx, o.link.job.ID, 0, 0)
		if err != nil || d.State != control.JobStuck {
			return failed, err
		}
		o.link.say("%s", d.Waits)
	}
	return failed + int64(left), nil
}

// ended prints the outputs of tasks that have ended, or what is left of them, and returns how many tasks were not done.
func (o *outputs) ended(all []control.Output) (failed int64, err error) {
	for i := range all {
		t := &all[i]
		if t.State != control.TaskDone {
			failed++
		}
		out, r := o.printed(t), o.running[t.Index]
		if !o.states.has(t.State) {
			out = parallel.Output{Seq: out.Seq} // --keep-order waits for each
		}
		if r != nil {
			if r.finish == nil {
				continue // what it had printed so far is there
			}
			if err := r.add(t); err != nil {
				return failed, err
			}
			if err := r.finish(); err != nil {
				return failed, err
			}
			out.Stdout, out.Stderr = nil, nil
		}
		if err := o.to.Put(out); err != nil {
			return failed, err
		}
		delete(o.running, t.Index)
	}
	return failed, nil
}

func (o *outputs) printed(t *control.Output) parallel.Output {
	return render.TaskOutput(t, o.tasks.Rank(t.Index)+1)
}

func (o *outputs) runningOf(t *control.Output) *runningOutput {
	r := o.running[t.Index]
	if r == nil {
		r = new(runningOutput)
		r.streams[0].to, r.streams[1].to, r.finish = o.to.Live(0, render.TaskOutput(t, 0).Tag)
		o.running[t.Index] = r
	}
	return r
}

// A runningOutput is what a task prints while it runs.
type runningOutput struct {
	streams [2]struct {
		to     io.Writer
		begun  bool
		inLine bool // what was written last did not end its line
	}
	finish func() error // prints a last line without an end; nil: the output is printed as a whole
}

// add prints what follows. What filch says in between has a line of its own.
func (r *runningOutput) add(t *control.Output) error {
	for i, text := range []string{string(t.Stdout), string(t.Stderr)} {
		s := &r.streams[i]
		if t.Again && s.begun {
			text = render.RestartNotice + text
		}
		if text == "" {
			continue
		}
		missing := t.StdoutMissing+t.StderrMissing > 0
		if s.inLine && (t.Again || missing) && strings.HasPrefix(text, "[filch: ") {
			text = "\n" + text
		}
		s.begun, s.inLine = true, !strings.HasSuffix(text, "\n")
		if _, err := io.WriteString(s.to, text); err != nil {
			return err
		}
	}
	return nil
}
