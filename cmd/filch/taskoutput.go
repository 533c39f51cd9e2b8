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

// An outputPrinter fetches the output of a job's tasks from the node and prints it, for "filch logs" and "filch
// attach".
type outputPrinter struct {
	client      *jobClient
	tasks       control.Tasks
	states      stateFilter // only tasks in these states are printed
	sequencer   *parallel.Sequencer
	liveByIndex map[int]*liveOutput // tasks with output that was printed while they ran, by task index
}

// fetchPage returns the next page of output. after and seen are the cursors from the previous page; see
// control.Client.Outputs.
func (o *outputPrinter) fetchPage(ctx context.Context, after int, seen string, pollTimeout time.Duration) (page control.Outputs, err error) {
	err = o.client.callWithReconnect(ctx, func(ctx context.Context) (err error) {
		page, err = o.client.node.Outputs(ctx, o.client.job.ID, o.tasks, after, seen, pollTimeout)
		return err
	})
	return page, err
}

// printAvailable prints the output that exists now, without waiting for more. Finished tasks come first, in the order
// in which they finished, followed by running tasks. It returns the number of tasks that failed or were cancelled.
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
			// Print each running task only once. Later pages contain just the output that it has written since.
			if t := &page.Running[i]; err == nil && o.liveByIndex[t.Index] == nil && o.states.matches(control.TaskRunning) {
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

// follow prints output until all selected tasks have finished. If live is set, it prints output while the commands run;
// otherwise it prints each task's output when the task finishes. It returns the number of tasks that did not succeed.
func (o *outputPrinter) follow(ctx context.Context, live bool) (failed int64, err error) {
	defer o.client.explainIdleNodes(ctx, func(error) {})()
	seen := ""
	if live {
		seen = control.SeenNothing
	}
	const pollTimeout = time.Minute // the node applies a shorter limit of its own
	remaining := o.tasks.Rank(o.client.job.Tasks)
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
		// Nodes of earlier releases return no Seen cursor.
		if after = page.After; live && page.Seen != "" {
			seen = page.Seen
		}
	}
	if remaining > 0 {
		d, err := o.client.node.Job(ctx, o.client.job.ID, 0, 0)
		if err != nil || d.State != control.JobStuck {
			return failed, err
		}
		o.client.printNotice("%s", d.Waits)
	}
	return failed + int64(remaining), nil
}

// printFinished prints the output of finished tasks, except for any part that was printed while they ran. It returns
// the number of these tasks that failed or were cancelled.
func (o *outputPrinter) printFinished(all []control.Output) (failed int64, err error) {
	for i := range all {
		t := &all[i]
		if t.State != control.TaskDone {
			failed++
		}
		out, r := o.toSequencerOutput(t), o.liveByIndex[t.Index]
		if !o.states.matches(t.State) {
			// Send an empty output, because with --keep-order the sequencer waits for every task.
			out = parallel.Output{Seq: out.Seq}
		}
		if r != nil {
			if r.flush == nil {
				continue // printAvailable already printed this task's output so far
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

// toSequencerOutput converts a task's output, and numbers it by the task's position among the selected tasks.
func (o *outputPrinter) toSequencerOutput(t *control.Output) parallel.Output {
	return render.TaskOutput(t, o.tasks.Rank(t.Index)+1)
}

// liveOutputFor returns the liveOutput of a running task, and creates it on first use.
func (o *outputPrinter) liveOutputFor(t *control.Output) *liveOutput {
	r := o.liveByIndex[t.Index]
	if r == nil {
		r = new(liveOutput)
		r.streams[0].w, r.streams[1].w, r.flush = o.sequencer.Live(0, render.TaskOutput(t, 0).Tag)
		o.liveByIndex[t.Index] = r
	}
	return r
}

// A liveOutput prints the standard output and standard error of one task while the task runs.
type liveOutput struct {
	streams [2]struct {
		w          io.Writer
		hasWritten bool
		isMidLine  bool // the last write did not end with a newline
	}
	// flush prints a final line that lacks a newline. It is nil if the output was printed in one piece instead of live.
	flush func() error
}

// write prints the next part of the task's output. Notices from filch about a restart or missing output start on a new
// line.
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
