package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/selector"
	"github.com/filchsched/filch/internal/control"
)

// A jobClient sends requests about one job to a node. If the node stops and the job is durable, the client waits for
// the node to restart and retries. Its requests must therefore be idempotent.
type jobClient struct {
	node           *control.Client
	verb           string // the verb that the user ran, for notices
	jobDisplayName string // the job as the user named it, for notices
	// job is the last known state of the job. It has the full ID, which stays valid across restarts of the node.
	job            control.Job
	restartTimeout time.Duration // how long to wait for the node to come back
	notices        io.Writer

	hasOutcome bool // job had already ended when the client was created

	printedWarnings sync.Map // the lines of control.Job.Warning that the user has seen
}

const (
	// nodeRestartTimeout is how long a verb that follows a job waits for the job's node to come back. It allows for a
	// manual upgrade, which can take minutes.
	nodeRestartTimeout = 5 * time.Minute
	// reconnectInterval is the delay between attempts to reach the node.
	reconnectInterval = 200 * time.Millisecond
)

// newJobClient looks up a job and returns a client for it. If the node has just restarted and cannot serve the job yet,
// or if the job is about to move to another node, newJobClient waits.
func newJobClient(ctx context.Context, node *control.Client, verb string, job selector.Job, notices io.Writer) (*jobClient, error) {
	return newJobClientUntil(ctx, ctx, node, verb, job, notices)
}

// newJobClientUntil is like newJobClient, but waits only until timeoutCtx, which must be derived from ctx, is done. It
// asks for the job at least once.
func newJobClientUntil(ctx, timeoutCtx context.Context, node *control.Client, verb string, job selector.Job, notices io.Writer) (*jobClient, error) {
	l := &jobClient{node: node, verb: verb, jobDisplayName: job.Name, restartTimeout: nodeRestartTimeout, notices: notices}
	if j := job.ListEntry; j != nil && isAtHome(j) {
		// Reuse the list entry, to avoid one request for each of possibly thousands of jobs.
		l.job, l.hasOutcome = *j, j.Ended != nil
		return l, nil
	}
	l.job.ID = job.ID
	for notified := false; ; notified = true {
		d, err := node.Job(ctx, job.ID, 0, 0)
		refusal := new(control.Error)
		isMoving := control.CodeOf(err) == control.CodeMoving
		if !errors.As(err, &refusal) || refusal.Status != http.StatusServiceUnavailable && !isMoving {
			l.job, l.hasOutcome = d.Job, d.Ended != nil && isAtHome(&d.Job)
			return l, job.WithHomeName(err)
		}
		if !notified && isMoving {
			l.printNotice("%s: %s", refusal.Message, refusal.Hint)
		} else if !notified {
			l.printNotice("%s: waiting up to %v", refusal.Message, l.restartTimeout)
		}
		if err := l.waitForNode(timeoutCtx); err != nil {
			return l, err
		}
	}
}

// isAtHome reports whether the node that has described a job is in charge of it.
func isAtHome(j *control.Job) bool {
	return j.State != control.JobMoved && j.State != control.JobLost && j.State != control.JobCutOff
}

// printNotice prints a line about the job, prefixed with the verb and the job's name.
func (l *jobClient) printNotice(format string, args ...any) {
	fmt.Fprintf(l.notices, "filch: %s: %s: %s\n", l.verb, l.jobDisplayName, fmt.Sprintf(format, args...))
}

// callWithReconnect calls request, and calls it again whenever the node has come back from an outage. It prints one
// notice for each outage. It returns the error of request, or an error that explains that the node did not come back or
// lost the job.
func (l *jobClient) callWithReconnect(ctx context.Context, request func(context.Context) error) error {
	for restarted := false; ; restarted = true {
		err := request(ctx)
		switch {
		case restarted && errors.As(err, new(*control.Error)) && !cli.IsNodeUnavailable(err):
			return fmt.Errorf("the node was restarted and no longer has the job: %w", err)
		case !cli.IsNodeUnavailable(err) || ctx.Err() != nil:
			return err
		case !l.job.Durable:
			return fmt.Errorf("the job was lost when its node stopped, because it was stored only in memory: %w", err)
		}
		if refusal := new(control.Error); errors.As(err, &refusal) && refusal.Code == control.CodeMoving {
			l.printNotice("%s: %s", refusal.Message, refusal.Hint)
		} else {
			l.printNotice("the node does not respond: waiting up to %v for it to come back (the job survives a restart)", l.restartTimeout)
		}
		if err := l.waitForNode(ctx); err != nil {
			return err
		}
	}
}

// waitForNode polls until the job's node answers and is not shutting down. It gives up after l.restartTimeout, not
// counting the time in which another node is expected to take the job over.
func (l *jobClient) waitForNode(ctx context.Context) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(l.restartTimeout, cancel)
	defer timeout.Stop()
	for last := error(nil); ; {
		select {
		case <-waiting.Done():
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			// The local node may be answering, but unable to reach the job's home node.
			if refusal := new(control.Error); errors.As(last, &refusal) {
				return fmt.Errorf("gave up after %v: %w", l.restartTimeout, refusal)
			}
			return fmt.Errorf("the node did not come back within %v: start it with \"filch up\" to resume the job", l.restartTimeout)
		case <-time.After(reconnectInterval):
		}
		const pastLastTask = math.MaxInt32 // a cursor that matches no output, so the probe returns no data
		switch _, err := l.node.Outputs(waiting, l.job.ID, nil, pastLastTask, "", 0); {
		case waiting.Err() != nil:
		case !cli.IsNodeUnavailable(err):
			return nil
		case control.CodeOf(err) == control.CodeMoving:
			timeout.Reset(l.restartTimeout)
		default:
			last = err
		}
	}
}
