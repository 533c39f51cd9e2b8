package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/job/call"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/node/internal/envelope"
	"github.com/filchsched/filch/steal/core"
)

// Durable makes the calls of a Call, Go or MapSlice survive a restart of the process. They form one job with the given
// name, which is written to disk before any of them starts. The node must have a Config.DataDir.
//
// Repeating the call with the same function, name and arguments attaches to the existing job, even in a later process
// with the same data directory. It returns the recorded outcomes, including failures, and waits for the rest. A call
// that has an outcome does not run again for as long as the node remembers the job.
//
// Two [File] arguments count as the same if their names and contents are equal. The node retains the Files in arguments
// and results for as long as it remembers the job.
//
// If the only nodes that could run the calls are absent, the calls are stored and wait for one of them. They fail with
// [ErrNoCapableNode] only if no node is known to have matched. For a steady stream of values, use [Func.Queue].
//
// Cancelling the context or the Future, or stopping the process, does not cancel the job; use Job.Cancel for that. An
// encoded result may take up to 1 MiB.
//
// A node counts as known to have matched if an earlier durable call of the function had the same selection, or if it
// failed within the last six hours.
func Durable(name string) CallOption { return func(o *callOptions) { o.durableName = name } }

// durableJob returns the existing job for these durable calls, or submits a new one.
func (d *definition) durableJob(ctx context.Context, n *Node, in []any, o *callOptions) (*home.Job, *codecs, error) {
	switch {
	case o.timeout > 0:
		return nil, nil, errors.New("Timeout cannot be combined with Durable: cancel the context to stop waiting, or cancel the job to stop the calls")
	case n.self.dir == "":
		return nil, nil, errors.New("Durable calls need a node with a Config.DataDir")
	}
	o.Title = o.durableName
	t, by, err := d.durableTerms(ctx, n, o)
	if err != nil {
		return nil, nil, n.endedToDraining(err)
	}
	t.Kind, t.Durable = task.KindFunc, true
	s := home.Submission{Title: o.durableName, Terms: t, Header: []byte(t.Name)}
	for i, a := range in {
		b, err := by.args.Append((&envelope.Envelope{}).Append(nil), a)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: cannot encode argument %d of the Durable calls: %w", d.fullName(), i, err)
		}
		s.Bodies = append(s.Bodies, b)
	}
	if j, err := d.findDurableJob(n, by, &s); j != nil || err != nil {
		return j, by, err
	}
	if err := d.retainArgumentFiles(ctx, n, by, &s); err != nil {
		return nil, nil, err
	}
	n.work.durableMu.Lock()
	defer n.work.durableMu.Unlock()
	if j, err := d.findDurableJob(n, by, &s); j != nil || err != nil { // another caller may have submitted it meanwhile
		return j, by, err
	}
	j, err := n.work.table.Submit(ctx, s)
	return j, by, n.endedToDraining(err)
}

// durableTerms is like terms, but accepts calls that only an absent node could run. Gossip forgets such a node after some
// hours and at a restart, so the selections of earlier durable calls count as well.
func (d *definition) durableTerms(ctx context.Context, n *Node, o *callOptions) (core.Terms, *codecs, error) {
	if len(o.On) > 0 {
		o.formerMembers = n.forgottenTargets(d.earlierDurableTerms(n))
	}
	t, by, err := d.terms(ctx, n, o)
	if !errors.Is(err, ErrNoCapableNode) {
		return *t, by, err
	}
	selectsAlike := func(earlier core.Terms) bool {
		a, b := &earlier.Where, &t.Where
		return slices.Equal(a.Require, b.Require) && slices.Equal(a.On, b.On) && slices.Equal(a.Avoid, b.Avoid) && earlier.Needs.Equal(&t.Needs)
	}
	if n.absentMemberFits(t) || slices.ContainsFunc(d.earlierDurableTerms(n), selectsAlike) {
		return *t, by, nil
	}
	return *t, by, err
}

// earlierDurableTerms returns the terms of the function's durable jobs that the node remembers.
func (d *definition) earlierDurableTerms(n *Node) (all []core.Terms) {
	for _, j := range n.work.table.Jobs() {
		if j.Name == d.wireName && j.Kind == task.KindFunc && j.Durable() {
			all = append(all, j.Terms())
		}
	}
	return all
}

// findDurableJob returns the durable job with the title of s, or nil. It fails if that job has different calls.
func (d *definition) findDurableJob(n *Node, by *codecs, s *home.Submission) (*home.Job, error) {
	for _, j := range n.work.table.Jobs() {
		if j.Title != s.Title || j.Kind != task.KindFunc || !j.Durable() {
			continue
		}
		if j.Name != s.Terms.Name || !j.Has(s.Bodies, d.callComparer(by)) {
			return nil, fmt.Errorf("a job named %q already exists with different calls: pass another name to the Durable option", clipForError(s.Title))
		}
		return j, nil
	}
	return nil, nil
}

// durableCall implements Go with the Durable option.
func (d *definition) durableCall(ctx context.Context, n *Node, a any, o *callOptions) *untypedFuture {
	j, by, err := d.durableJob(ctx, n, []any{a}, o)
	if err != nil {
		return failedFuture(err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	f := &untypedFuture{live: &futureExtraState{cancel: cancel, producer: d}}
	n.work.goTracked(func() {
		defer cancel(nil)
		defer f.settle()
		if f.err = n.endedToDraining(waitForJob(ctx, j)); f.err == nil {
			f.live.value, f.err = d.outcomeOf(n, j, by, 0)
		}
	})
	return f
}

// waitForJob waits for a job to finish. Failed tasks do not count as an error.
func waitForJob(ctx context.Context, j *home.Job) error {
	err := j.Wait(ctx)
	switch {
	case errors.As(err, new(*JobError)):
		return nil
	case ctx.Err() != nil && errors.Is(err, context.Cause(ctx)):
		return contextError(ctx)
	}
	return err
}

// outcomeOf returns the result or the error of the job's call with index i.
func (d *definition) outcomeOf(n *Node, j *home.Job, by *codecs, i int) (v any, err error) {
	o, err := j.Outcome(i)
	switch {
	case err != nil:
		return v, err
	case o.State == task.Cancelled:
		return v, ErrCancelled
	case o.State != task.Done:
		return v, d.withDecodedErrors(withNodeName(n, home.Failed(d.wireName, core.PeerID(o.Host), o.Attempt, call.Failure(o.Exit), o.Reason)), o.Result)
	case o.ResultDropped:
		return v, fmt.Errorf("%s: the result is no longer stored, or it exceeds the limit of %d bytes for a Durable call", d.fullName(), home.MaxDurable)
	}
	return d.decodeResult(n, by, o.Result)
}

// durableMapSlice implements MapSlice with the Durable option.
func (d *definition) durableMapSlice(ctx context.Context, n *Node, values sliceValues, o *callOptions) error {
	in := make([]any, values.len())
	for i := range in {
		in[i] = values.argument(i)
	}
	o.Where.MaxRunning = o.inFlightLimit
	j, by, err := d.durableJob(ctx, n, in, o)
	if err != nil {
		return err
	}
	values.prepare()
	if err := waitForJob(ctx, j); err != nil {
		return n.endedToDraining(err)
	}
	for i := range in {
		v, err := d.outcomeOf(n, j, by, i)
		if err != nil {
			return &MapError{Index: i, Err: err}
		}
		values.setResult(i, v)
	}
	return nil
}
