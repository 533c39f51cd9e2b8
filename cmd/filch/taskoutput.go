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

// outputPrinter prints what tasks of a job have printed.
type outputPrinter struct {
	link        *jobClient
	tasks       control.Tasks
	states      stateFilter // of tasks whose outputs are printed
	sequencer   *parallel.Sequencer
	liveByIndex map[int]*liveOutput // by index: tasks of which something was printed while they ran
}

// fetchPage returns what follows an earlier answer.
func (o *outputPrinter) fetchPage(ctx context.Context, after int, seen string, pollTimeout time.Duration) (page control.Outputs, err error) {
	err = o.link.callWithReconnect(ctx, func(ctx context.Context) (err error) {
		page, err = o.link.node.Outputs(ctx, o.link.job.ID, o.tasks, after, seen, pollTimeout)
		return err
	})
	return page, err
}

// printAvailable prints the outputs that there are: of tasks that ended, in that order, and then of those that run. It returns how many of the tasks were not done.
func (o *outputPrinter) printAvailable(ctx context.Context) (failed int64, err error) {
	for after, seen, fresh := 0, control.SeenNothing, true; fresh; {
		page, err := o.fetchPage(ctx, after, seen, 0)
		if err != nil {
			return failed, err
		}
		more, err := o.printFinished(page.Outputs)
		failed += more
		fresh = len(page.Outputs) > 0 && !page.Over
		for i := range page.Running {
			if t := &page.Running[i]; err == nil && o.liveByIndex[t.Index] == nil && o.states.matches(control.TaskRunning) { // else it is what was printed in the meantime
				fresh, o.liveByIndex[t.Index] = true, new(liveOutput)
				err = o.sequencer.Put(o.toSequencerOutput(t))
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
func (o *outputPrinter) follow(ctx context.Context, live bool) (failed int64, err error) {
	defer o.link.watchIdleNodes(ctx, func(error) {})()
	seen := ""
	if live {
		seen = control.SeenNothing
	}
	const pollTimeout = time.Minute // the node has a bound of its own
	remaining := o.tasks.Rank(o.link.job.Tasks)
	for after := 0; remaining > 0; {
		page, err := o.fetchPage(ctx, after, seen, pollTimeout)
		if err != nil {
			return failed, err
		}
		more, err := o.printFinished(page.Outputs)
		failed += more
		for i := range page.Running {
			if err == nil {
				err = o.liveOutputFor(&page.Running[i]).write(&page.Running[i])
			}
		}
		if err != nil {
			return failed, err
		}
		if remaining -= len(page.Outputs); page.Over {
			break
		}
		if after = page.After; live && page.Seen != "" { // a node of an earlier release has none
			seen = page.Seen
		}
	}
	if remaining > 0 {
		d, err := o.link.node.Job(ctx, o.link.job.ID, 0, 0)
		if err != nil || d.State != control.JobStuck {
			return failed, err
		}
		o.link.printNotice("%s", d.Waits)
	}
	return failed + int64(remaining), nil
}

// printFinished prints the outputs of tasks that have ended, or what is left of them, and returns how many tasks were not done.
func (o *outputPrinter) printFinished(all []control.Output) (failed int64, err error) {
	for i := range all {
		t := &all[i]
		if t.State != control.TaskDone {
			failed++
		}
		out, r := o.toSequencerOutput(t), o.liveByIndex[t.Index]
		if !o.states.matches(t.State) {
			out = parallel.Output{Seq: out.Seq} // --keep-order waits for each
		}
		if r != nil {
			if r.flush == nil {
				continue // what it had printed so far is there
			}
			if err := r.write(t); err != nil {
				return failed, err
			}
			if err := r.flush(); err != nil {
				return failed, err
			}
			out.Stdout, out.Stderr = nil, nil
		}
		if err := o.sequencer.Put(out); err != nil {
			return failed, err
		}
		delete(o.liveByIndex, t.Index)
	}
	return failed, nil
}

func (o *outputPrinter) toSequencerOutput(t *control.Output) parallel.Output {
	return render.TaskOutput(t, o.tasks.Rank(t.Index)+1)
}

func (o *outputPrinter) liveOutputFor(t *control.Output) *liveOutput {
	r := o.liveByIndex[t.Index]
	if r == nil {
		r = new(liveOutput)
		r.streams[0].w, r.streams[1].w, r.flush = o.sequencer.Live(0, render.TaskOutput(t, 0).Tag)
		o.liveByIndex[t.Index] = r
	}
	return r
}

// A liveOutput is what a task prints while it runs.
type liveOutput struct {
	streams [2]struct {
		w          io.Writer
		hasWritten bool
		isMidLine  bool // what was written last did not end its line
	}
	flush func() error // prints a last line without an end; nil: the output is printed as a whole
}

// write prints what follows. What filch says in between has a line of its own.
func (r *liveOutput) write(t *control.Output) error {
	for i, text := range []string{string(t.Stdout), string(t.Stderr)} {
		s := &r.streams[i]
		if t.Again && s.hasWritten {
			text = render.RestartNotice + text
		}
		if text == "" {
			continue
		}
		missing := t.StdoutMissing+t.StderrMissing > 0
		if s.isMidLine && (t.Again || missing) && strings.HasPrefix(text, "[filch: ") {
			text = "\n" + text
		}
		s.hasWritten, s.isMidLine = true, !strings.HasSuffix(text, "\n")
		if _, err := io.WriteString(s.w, text); err != nil {
			return err
		}
	}
	return nil
}
