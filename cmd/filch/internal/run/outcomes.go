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

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// An outcome is what a row ended in, by its home, that has not been written yet: at a peer, or where it could not start.
type outcome struct {
	core.Commit
	outputs []steal.Output
	row     *underway
	from    *post  // has reported it
	kept    func() // tells the home that the files are in their folder, so that the next task may start; nil: it does not need to know
}

// outcomes wait between the home, which must not wait, and the sequencer, which may have to:
// they are as many as rows under way at most.
type outcomes struct {
	mu     sync.Mutex
	some   sync.Cond
	queue  []outcome
	closed bool
}

func (q *outcomes) init() { q.some.L = &q.mu }

func (q *outcomes) put(o outcome) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		o.drop()
		return
	}
	q.queue = append(q.queue, o)
	q.some.Signal()
}

// take returns what has come, in order; false after close.
func (q *outcomes) take() ([]outcome, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.queue) == 0 && !q.closed {
		q.some.Wait()
	}
	all := q.queue
	q.queue = nil
	return all, !q.closed
}

func (q *outcomes) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.some.Signal()
}

// isHome tells the home once that what the command has made is in its folder, or never will be.
func (o *outcome) isHome() {
	if o.kept != nil {
		o.kept()
		o.kept = nil
	}
}

func (o *outcome) drop() {
	o.isHome()
	for _, out := range o.outputs {
		out.Data.Close()
	}
}

// settleAll writes every outcome, one by one.
func (s *spread) settleAll(c *client) {
	for more := true; more; {
		var all []outcome
		all, more = s.outcomes.take()
		for k := range all {
			o := &all[k]
			if o.State == task.Cancelled || !c.claim(o.row) {
				o.drop()
				continue
			}
			if s.run.stopper.Writing.Err() != nil {
				s.run.pass(o.row.Row)
			} else if err := s.settle(c, o); errors.Is(err, errDiscarded) {
				o.drop()
				continue
			} else if err != nil {
				s.run.stopper.Stop(err)
			}
			o.drop()
			c.mu.Lock()
			c.forget(o.row)
			c.mu.Unlock()
		}
	}
}

// errDiscarded reports that an outcome was not written, because its row runs again.
var errDiscarded = errors.New("the outcome was discarded")

// settle writes one outcome.
func (s *spread) settle(c *client, o *outcome) error {
	c.mu.Lock()
	u := *o.row
	o.row.failed = nil
	c.mu.Unlock()
	host := s.names.of(o.Host)
	if u.failed != nil && host == hereHost { // no node can start it
		f := *u.failed
		f.attempts, f.link = max(1, int(o.Fails)), u.post.link
		s.run.status.started()
		s.run.status.ended(true, true)
		return s.run.commit(f)
	}
	if u.failed != nil {
		u.failed.discard()
	}
	f := finished{row: u.Row, line: s.run.inputs.template.Line(u.Row), attempts: max(1, int(o.Fails)), host: host, link: u.post.link}
	if o.State == task.Done {
		f.attempts = int(o.Fails) + 1
	}
	index := u.Seq - 1
	r, err := o.result(index)
	if err != nil {
		r = command.Result{State: task.Failed, Exit: proc.ExitFilchFailed, Reason: fmt.Sprintf("task %d: %v", u.Seq, err), Start: time.Now()}
	}
	discarded, notTaken := s.take(c, o, index, r.State)
	if discarded {
		return errDiscarded
	}
	s.run.announce(f.line)
	f.result = proc.Result{
		Outcome: task.Outcome{State: r.State, Exit: r.Exit, Signal: r.Signal, Wall: r.Wall, Usage: r.Usage},
		Start:   r.Start,
	}
	f.detail, f.late, f.sent = r.Detail, r.Detail == command.Timeout, u.sent
	missing := r.Exit == proc.ExitNotFound || r.Exit == proc.ExitNotExecutable
	if missing {
		r.Reason = cmp.Or(r.Reason, o.Reason)
	}
	if r.Reason = s.carried.hint(r.Reason); r.Reason != "" {
		f.result.Err = errors.New(core.Reword(r.Reason))
		if strings.Contains(r.Reason, command.NoDir) {
			f.result.Err = fmt.Errorf("%s runs an earlier release of filch, which does not support --carry: upgrade it, or exclude it with --avoid", f.host)
		} else if s.run.shell.IsMissing(r.Reason) {
			f.result.Err = fmt.Errorf("%s does not have %s, the shell of this run: install it on that machine, choose another shell with PARALLEL_SHELL, or exclude that node with --avoid", f.host, s.run.shell.Name)
		} else if missing {
			f.result.Err = errors.New(command.NotStartedAt(f.host, r.Reason, "here"))
		}
	}
	f.stdout, f.stderr = o.stream(index, command.Stdout, r.Stdout), o.stream(index, command.Stderr, r.Stderr)
	if notTaken != nil {
		f.result.State, f.result.Exit, f.result.Err = task.Failed, proc.ExitFilchFailed, carry.PrintableError(notTaken)
	}
	o.isHome() // before the output is printed, which may have to wait
	if f.late {
		f.result.Err = fmt.Errorf("task %d %w: %s", u.Seq, timedOut{u.limit}, abbreviated(f.line))
	} else {
		s.run.times.observe(r.Wall)
	}
	s.run.status.started()
	s.run.status.took(r.Wall)
	s.run.status.ended(r.State == task.Failed, true)
	return s.run.commit(f)
}

// result is what the task ended in, as the node that ran it tells.
func (o *outcome) result(index uint64) (r command.Result, err error) {
	k := index - o.Piece.Lo
	if k >= uint64(len(o.Values)) {
		if o.Reason == "" {
			o.Reason = "the node that ran the task did not report how it ended"
		}
		return r, errors.New(o.Reason)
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
		if found != want && o.Reason != "" {
			return r, errors.New(o.Reason)
		}
		if found != want {
			return r, fmt.Errorf("the task's output is incomplete: only %d of %d bytes arrived", found, want)
		}
	}
	return r, nil
}

// stream is an output of a task, which the caller then owns.
func (o *outcome) stream(index uint64, name uint8, inline []byte) outputStream {
	for k, out := range o.outputs {
		if out.Index == index && out.Name == name {
			o.outputs = append(o.outputs[:k:k], o.outputs[k+1:]...)
			return outputStream{out.Data}
		}
	}
	return outputStream{inlineBlob(inline)}
}

// An outputStream is a long or short output in the form that is printed.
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
	return io.Copy(w, s.Reader())
}

type inlineBlob []byte

func (b inlineBlob) Len() int64 { return int64(len(b)) }

func (b inlineBlob) Reader() io.Reader { return strings.NewReader(string(b)) }

func (b inlineBlob) Close() error { return nil }

// hereHost is this machine in the job log.
const hereHost = ":"

// names are those of nodes, for people.
type names struct {
	mu      sync.Mutex
	cluster *localCluster
	known   map[core.PeerID]string
	asked   time.Time
}

// askEvery bounds how often the node is asked for names.
const askEvery = time.Second

func (n *names) init(c *localCluster) {
	n.cluster, n.known = c, make(map[core.PeerID]string)
	n.learn()
}

func (n *names) learn() {
	for _, m := range n.cluster.members {
		if m.Name != "" {
			n.known[core.PeerID(m.ID)] = m.Name
		}
	}
}

// isHere reports whether a peer is this machine.
func (n *names) isHere(p core.PeerID) bool {
	return p == "" || p == ownHome || p == core.PeerID(n.cluster.node.ID)
}

// of is the name of a peer; that of this machine is ":".
func (n *names) of(p core.PeerID) string {
	if n.isHere(p) {
		return hereHost
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if name := n.known[p]; name != "" {
		return name
	}
	if time.Since(n.asked) > askEvery { // a new member
		n.asked = time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), askEvery)
		defer cancel()
		if all, err := n.cluster.client.Members(ctx); err == nil {
			n.cluster.members = all
			n.learn()
		}
	}
	if name := n.known[p]; name != "" {
		return name
	}
	return string(p)
}

func (n *names) list(peers []core.PeerID) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var all []string
	for _, p := range peers {
		name := n.known[p]
		if name == "" {
			name = string(p)
		}
		all = append(all, name)
	}
	return strings.Join(all, ", ")
}
