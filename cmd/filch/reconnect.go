package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/node/control"
)

// A jobLink asks a node about one of its jobs. If the node ends and the job survives that, the link waits for the node's next start and asks
// again. Its questions must not change anything when they are asked twice.
type jobLink struct {
	node   *control.Client
	verb   string        // the user's, for notices
	name   string        // of the job, as the user wrote it
	job    control.Job   // as it was last seen; its ID is the whole one, which means the same job to any later start of the node
	within time.Duration // how long the node may be away
	notify io.Writer
}

const (
	// restartWithin is how long a verb that follows a job waits for the job's node: an upgrade by hand takes minutes.
	restartWithin = 5 * time.Minute
	// lookForRestart is the pause between two attempts to reach the node.
	lookForRestart = 200 * time.Millisecond
)

// linkJob finds a job at a node for a verb. It waits for a job that its node does not have yet after a restart.
func linkJob(ctx context.Context, node *control.Client, verb string, job picked, notices io.Writer) (*jobLink, error) {
	l := &jobLink{node: node, verb: verb, name: job.name, within: restartWithin, notify: notices}
	if j := job.listed; j != nil && j.State != control.JobMoved && j.State != control.JobLost && j.State != control.JobCutOff {
		l.job = *j // asking again would take a request for each of thousands of jobs
		return l, nil
	}
	l.job.ID = job.id
	for told := false; ; told = true {
		d, err := node.Job(ctx, job.id, 0, 0)
		refusal := new(control.Error)
		if !errors.As(err, &refusal) || refusal.Status != http.StatusServiceUnavailable {
			l.job = d.Job
			return l, err
		}
		if !told {
			l.say("%s: waiting up to %v", refusal.Message, l.within)
		}
		if err := l.awaitNode(ctx); err != nil {
			return l, err
		}
	}
}

// say prints a notice about the job.
func (l *jobLink) say(format string, args ...any) {
	fmt.Fprintf(l.notify, "filch: %s: %s: %s\n", l.verb, l.name, fmt.Sprintf(format, args...))
}

// ask calls question until the node has answered it. The error is that of question, or says that the node did not come back or does not know the job any
// more. Each time the node is away, the user gets one notice.
func (l *jobLink) ask(ctx context.Context, question func(context.Context) error) error {
	for restarted := false; ; restarted = true {
		err := question(ctx)
		switch {
		case restarted && errors.As(err, new(*control.Error)) && !cli.IsNodeAway(err):
			return fmt.Errorf("the node was restarted and no longer has the job: %w", err)
		case !cli.IsNodeAway(err) || ctx.Err() != nil:
			return err
		case !l.job.Durable:
			return fmt.Errorf("the job was lost when its node stopped, because it was stored only in memory: %w", err)
		}
		l.say("the node does not respond: waiting up to %v for it to come back (the job survives a restart)", l.within)
		if err := l.awaitNode(ctx); err != nil {
			return err
		}
	}
}

// awaitNode returns when the job's node answers again and is not about to end.
func (l *jobLink) awaitNode(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, l.within)
	defer cancel()
	for last := error(nil); ; {
		select {
		case <-waiting.Done():
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if refusal := new(control.Error); errors.As(last, &refusal) { // a node answers, and cannot ask the job's
				return fmt.Errorf("gave up after %v: %w", l.within, refusal)
			}
			return fmt.Errorf("the node did not come back within %v: start it with \"filch up\" to resume the job", l.within)
		case <-time.After(lookForRestart):
		}
		const beyond = math.MaxInt32 // no task ends after so many
		if _, err := l.node.Outputs(waiting, l.job.ID, nil, beyond, "", 0); !cli.IsNodeAway(err) {
			return nil
		} else if waiting.Err() == nil {
			last = err
		}
	}
}
