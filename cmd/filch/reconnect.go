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

// A jobClient asks a node about one of its jobs. If the node ends and the job survives that, the link waits for the node's next start and asks
// again. Its questions must not change anything when they are asked twice.
type jobClient struct {
	node           *control.Client
	verb           string        // the user's, for notices
	name           string        // of the job, as the user wrote it
	job            control.Job   // as it was last seen; its ID is the whole one, which means the same job to any later start of the node
	restartTimeout time.Duration // how long the node may be away
	notices        io.Writer
}

const (
	// nodeRestartTimeout is how long a verb that follows a job waits for the job's node: an upgrade by hand takes minutes.
	nodeRestartTimeout = 5 * time.Minute
	// reconnectInterval is the pause between two attempts to reach the node.
	reconnectInterval = 200 * time.Millisecond
)

// newJobClient finds a job at a node for a verb. It waits for a job that its node does not have yet after a restart.
func newJobClient(ctx context.Context, node *control.Client, verb string, job selectedJob, notices io.Writer) (*jobClient, error) {
	l := &jobClient{node: node, verb: verb, name: job.name, restartTimeout: nodeRestartTimeout, notices: notices}
	if j := job.listEntry; j != nil && j.State != control.JobMoved && j.State != control.JobLost && j.State != control.JobCutOff {
		l.job = *j // asking again would take a request for each of thousands of jobs
		return l, nil
	}
	l.job.ID = job.id
	for notified := false; ; notified = true {
		d, err := node.Job(ctx, job.id, 0, 0)
		refusal := new(control.Error)
		if !errors.As(err, &refusal) || refusal.Status != http.StatusServiceUnavailable {
			l.job = d.Job
			return l, err
		}
		if !notified {
			l.printNotice("%s: waiting up to %v", refusal.Message, l.restartTimeout)
		}
		if err := l.waitForNode(ctx); err != nil {
			return l, err
		}
	}
}

// printNotice prints a notice about the job.
func (l *jobClient) printNotice(format string, args ...any) {
	fmt.Fprintf(l.notices, "filch: %s: %s: %s\n", l.verb, l.name, fmt.Sprintf(format, args...))
}

// callWithReconnect calls question until the node has answered it. The error is that of question, or says that the node did not come back or does not know the job any
// more. Each time the node is away, the user gets one notice.
func (l *jobClient) callWithReconnect(ctx context.Context, request func(context.Context) error) error {
	for restarted := false; ; restarted = true {
		err := request(ctx)
		switch {
		case restarted && errors.As(err, new(*control.Error)) && !cli.IsNodeAway(err):
			return fmt.Errorf("the node was restarted and no longer has the job: %w", err)
		case !cli.IsNodeAway(err) || ctx.Err() != nil:
			return err
		case !l.job.Durable:
			return fmt.Errorf("the job was lost when its node stopped, because it was stored only in memory: %w", err)
		}
		l.printNotice("the node does not respond: waiting up to %v for it to come back (the job survives a restart)", l.restartTimeout)
		if err := l.waitForNode(ctx); err != nil {
			return err
		}
	}
}

// waitForNode returns when the job's node answers again and is not about to end.
func (l *jobClient) waitForNode(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, l.restartTimeout)
	defer cancel()
	for last := error(nil); ; {
		select {
		case <-waiting.Done():
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if refusal := new(control.Error); errors.As(last, &refusal) { // a node answers, and cannot ask the job's
				return fmt.Errorf("gave up after %v: %w", l.restartTimeout, refusal)
			}
			return fmt.Errorf("the node did not come back within %v: start it with \"filch up\" to resume the job", l.restartTimeout)
		case <-time.After(reconnectInterval):
		}
		const pastLastTask = math.MaxInt32 // no task ends after so many
		if _, err := l.node.Outputs(waiting, l.job.ID, nil, pastLastTask, "", 0); !cli.IsNodeAway(err) {
			return nil
		} else if waiting.Err() == nil {
			last = err
		}
	}
}
