package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// An outcome is the result of a row that the home has reported and that the run has not written yet. The row either ran
// on a peer or could not start anywhere.
type outcome struct {
	core.Commit
	outputs []steal.Output
	row     *unfinishedRow
	session *homeSession // the session that reported the outcome
	// ack tells the home that the task's files are in place, so that the next task may start. It is nil if the home
	// needs no acknowledgement.
	ack func()
}

// An outcomeQueue buffers outcomes between the home, which must not block, and the output sequencer, which may. Its
// length is bounded by the number of unfinished rows.
type outcomeQueue struct {
	mu       sync.Mutex
	nonEmpty sync.Cond
	queue    []outcome
	closed   bool
}

func (q *outcomeQueue) init() { q.nonEmpty.L = &q.mu }

func (q *outcomeQueue) put(o outcome) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		o.release()
		return
	}
	q.queue = append(q.queue, o)
	q.nonEmpty.Signal()
}

// takeAll waits for outcomes and returns all queued ones in order of arrival. The second result is false once the queue
// is closed.
func (q *outcomeQueue) takeAll() ([]outcome, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.queue) == 0 && !q.closed {
		q.nonEmpty.Wait()
	}
	all := q.queue
	q.queue = nil
	return all, !q.closed
}

func (q *outcomeQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.nonEmpty.Signal()
}

// acknowledge tells the home that the command's files are in place, or never will be. Only the first call has an
// effect.
func (o *outcome) acknowledge() {
	if o.ack != nil {
		o.ack()
		o.ack = nil
	}
}

// release acknowledges the outcome and closes its remaining outputs.
func (o *outcome) release() {
	o.acknowledge()
	for _, out := range o.outputs {
		out.Data.Close()
	}
}

// commitLoop writes the queued outcomes one at a time, until the queue is closed.
func (d *distributor) commitLoop(c *client) {
	for more := true; more; {
		var all []outcome
		all, more = d.outcomes.takeAll()
		for k := range all {
			o := &all[k]
			if o.State == task.Cancelled || !c.claimOutcome(o.row) {
				o.release()
				continue
			}
			if d.run.stopper.OutputCtx.Err() != nil {
				d.run.skipOutput(o.row.Row)
			} else if err := d.commitOutcome(c, o); errors.Is(err, errDiscarded) {
				o.release()
				continue
			} else if err != nil {
				d.run.stopper.Stop(err)
			}
			o.release()
			c.mu.Lock()
			c.removeRow(o.row)
			c.mu.Unlock()
		}
	}
}

// errDiscarded reports that an outcome was not written, because its row runs again.
var errDiscarded = errors.New("the outcome was discarded")

// commitOutcome applies the file changes of one outcome, and then prints and records it. It returns errDiscarded if the
// row has to run again.
func (d *distributor) commitOutcome(c *client, o *outcome) error {
	c.mu.Lock()
	u := *o.row
	o.row.startFailure = nil
	c.mu.Unlock()
	host := d.nodeNames.nameOf(o.Host)
	if u.startFailure != nil && host == joblogLocalHost { // no node could start the command
		f := *u.startFailure
		f.attempts, f.nodeJob = max(1, int(o.Fails)), u.session.nodeJob
		d.run.statusLine.taskStarted()
		d.run.statusLine.taskEnded(true, true)
		return d.run.commit(f)
	}
	if u.startFailure != nil {
		u.startFailure.discardOutput()
	}
	f := finishedTask{row: u.Row, commandLine: d.run.inputs.Template.Line(u.Row), attempts: max(1, int(o.Fails)), host: host, nodeJob: u.session.nodeJob}
	if o.State == task.Done {
		f.attempts = int(o.Fails) + 1
	}
	index := u.Seq - 1
	r, err := o.decodeResult(index)
	if err != nil {
		r = command.Result{State: task.Failed, Exit: proc.ExitFilchFailed, Reason: cause.Text(fmt.Sprintf("task %d: %v", u.Seq, err)), Start: time.Now()}
	}
	discarded, applyErr := d.applyChanges(c, o, u.Row, r.State)
	if applyErr != nil || r.State != task.Done || o.Fails > 0 {
		d.mayHaveLeftFiles.Store(true)
	}
	if discarded {
		return errDiscarded
	}
	if host != joblogLocalHost {
		d.hasRemoteOutcome.Store(true)
	}
	d.run.noteFromMachine(host, r.Notice)
	d.run.echoCommand(f.commandLine)
	f.result = proc.Result{
		Outcome: task.Outcome{State: r.State, Exit: r.Exit, Signal: r.Signal, Wall: r.Wall, Usage: r.Usage},
		Start:   r.Start,
	}
	f.failureDetail, f.timedOut, f.bytesSent = r.Detail, r.Detail == command.Timeout, u.bytesSent
	missing := r.Exit == proc.ExitNotFound || r.Exit == proc.ExitNotExecutable
	if missing {
		r.Reason = cmp.Or(r.Reason, o.Reason)
	}
	switch reason := d.carry.failureReasonToShow(r.Reason.String()); {
	case reason == "":
	case r.Reason.Is(cause.NoRlimits) && f.host != joblogLocalHost:
		f.result.Err = errors.New(strings.Replace(reason, "this node", f.host, 1))
	case r.Exit == proc.ExitNotFound && d.run.shell.IsMissing(r.Reason):
		f.result.Err = fmt.Errorf("%s does not have %s, the shell of this run: install it on that machine, choose another shell with PARALLEL_SHELL, or exclude that node with --avoid", f.host, d.run.shell.Name)
	case missing:
		f.result.Err = errors.New(command.NotStartedAt(f.host, r.Exit, reason, "here"))
	default:
		f.result.Err = errors.New(reason)
	}
	f.omitted = r.Omitted
	f.stdout, f.stderr = o.takeStream(index, command.Stdout, r.Stdout), o.takeStream(index, command.Stderr, r.Stderr)
	if applyErr != nil {
		f.result.State, f.result.Exit, f.result.Err = task.Failed, proc.ExitFilchFailed, wire.PrintableError(applyErr)
	}
	// Acknowledge before printing the output, which may block. With --each, the next node must wait for the decision of --halt.
	if len(d.terms.Each) == 0 {
		o.acknowledge()
	}
	if f.timedOut {
		f.result.Err = fmt.Errorf("task %d %w: %s", u.Seq, timeoutError{u.remoteTimeout}, abbreviate(f.commandLine))
	} else {
		d.run.timeouts.recordRunTime(r.Wall)
	}
	d.run.statusLine.taskStarted()
	d.run.statusLine.recordRunTime(r.Wall)
	d.run.statusLine.taskEnded(r.State == task.Failed, true)
	return d.run.commit(f)
}

// decodeResult decodes the result that the executing node reported for the task with the given index, and checks that
// the task's output has arrived completely.
func (o *outcome) decodeResult(index uint64) (r command.Result, err error) {
	k := index - o.Piece.Lo
	if k >= uint64(len(o.Values)) {
		return r, errors.New(cmp.Or(o.Reason.String(), "the node that ran the task did not report how it ended"))
	}
	if r, err = command.DecodeResult(o.Values[k]); err != nil || r.Inline {
		return r, err
	}
	for name, want := range map[uint8]int64{command.Stdout: r.OutLen, command.Stderr: r.ErrLen} {
		found := int64(0)
		for _, out := range o.outputs {
			if out.Index != index || out.Name != name {
				continue
			}
			found = out.Data.Len()
			if c, ok := out.Data.(*proc.Capture); ok && c.Err() != nil {
				return r, c.Err()
			}
		}
		if found != want && o.Reason != cause.None {
			return r, errors.New(o.Reason.String())
		}
		if found != want {
			return r, fmt.Errorf("the task's output is incomplete: only %d of %d bytes arrived", found, want)
		}
	}
	return r, nil
}

// takeStream removes the named output of a task from o and returns it. If o has no such output, it returns a stream of
// inline. The caller must close the stream.
func (o *outcome) takeStream(index uint64, name uint8, inline []byte) outputStream {
	for k, out := range o.outputs {
		if out.Index == index && out.Name == name {
			o.outputs = append(o.outputs[:k:k], o.outputs[k+1:]...)
			return outputStream{out.Data}
		}
	}
	return outputStream{inlineBlob(inline)}
}

// An outputStream adapts a steal.Blob to the parallel.Stream interface, so that it can be printed.
type outputStream struct{ steal.Blob }

// WriteTo implements parallel.Stream.
func (s outputStream) WriteTo(w io.Writer) (int64, error) {
	if b, ok := s.Blob.(inlineBlob); ok {
		if len(b) == 0 {
			return 0, nil
		}
		n, err := w.Write(b)
		return int64(n), err
	}
	if capture, ok := s.Blob.(*proc.Capture); ok {
		return capture.WriteTo(w)
	}
	return io.Copy(w, s.Reader())
}

// An inlineBlob is a steal.Blob for short output that is stored in memory.
type inlineBlob []byte

func (b inlineBlob) Len() int64 { return int64(len(b)) }

func (b inlineBlob) Reader() io.Reader { return strings.NewReader(string(b)) }

func (b inlineBlob) Close() error { return nil }

// joblogLocalHost stands for this machine in the job log, as in GNU parallel.
const joblogLocalHost = ":"

// nodeNames translates node IDs into names for messages and the job log.
type nodeNames struct {
	mu          sync.Mutex
	cluster     *clusterAccess
	byID        map[core.PeerID]string
	refreshedAt time.Time
}

// nameRefreshInterval is the minimum time between two requests for the member list, and also the timeout of such a
// request.
const nameRefreshInterval = time.Second

func (n *nodeNames) init(c *clusterAccess) {
	n.cluster, n.byID = c, make(map[core.PeerID]string)
	n.indexMembers()
}

func (n *nodeNames) indexMembers() {
	for _, m := range n.cluster.members {
		if m.Name != "" {
			n.byID[core.PeerID(m.ID)] = m.Name
		}
	}
}

// isLocal reports whether the peer ID p refers to this machine.
func (n *nodeNames) isLocal(p core.PeerID) bool {
	return p == "" || p == inProcessHomeID || p == core.PeerID(n.cluster.node.ID)
}

// nameOf returns the name of a peer, its ID if the name is unknown, or joblogLocalHost for this machine.
func (n *nodeNames) nameOf(p core.PeerID) string {
	if n.isLocal(p) {
		return joblogLocalHost
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if name := n.byID[p]; name != "" {
		return name
	}
	if time.Since(n.refreshedAt) > nameRefreshInterval { // the peer may have joined recently
		n.refreshedAt = time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), nameRefreshInterval)
		defer cancel()
		if all, err := n.cluster.client.Members(ctx); err == nil {
			n.cluster.members = all
			n.indexMembers()
		}
	}
	if name := n.byID[p]; name != "" {
		return name
	}
	return string(p)
}

func (n *nodeNames) joinNames(peers []core.PeerID) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var all []string
	for _, p := range peers {
		name := n.byID[p]
		if name == "" {
			name = string(p)
		}
		all = append(all, name)
	}
	return strings.Join(all, ", ")
}

// commitIfUnrunnable records the outcome of a row that a Perl expression skips, or for which no command can be built,
// so that such a row never reaches a peer. failed reports whether it has done so.
func (x *execution) commitIfUnrunnable(row parallel.Row) (failed bool, err error) {
	if isAway, err := x.commitIfAway(row); isAway {
		return true, err
	}
	f := finishedTask{row: row, attempts: 1, skipped: x.inputs.Template.Skips(row)}
	if x.distributor == nil && !f.skipped {
		return false, nil // without peers, an invalid row fails when its turn comes
	}
	f.commandLine = x.inputs.Template.Line(row)
	if _, why := x.buildCommand(row, f.commandLine); f.skipped {
		f.result = notStartedResult(nil)
	} else if why != nil {
		f.result = notStartedResult(why)
	} else {
		return false, nil
	}
	x.statusLine.taskStarted()
	x.statusLine.taskEnded(true, true)
	return true, x.commit(f)
}
