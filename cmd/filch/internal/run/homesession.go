package run

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/shell"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A post is a job of the run at a home, and the home.Owner of that job. A run has more than one if its node ends. A row belongs to one post at a time, and
// what another one says of the row is ignored.
type post struct {
	client *client
	job    homeJob
	link   *session.Job  // the same; nil: the home is in this process
	next   uint64        // tasks of it. Guarded by feeding
	left   bool          // the home starts nothing more. Guarded by mu
	lost   bool          // rows come back from peers. Guarded by mu
	idle   chan struct{} // closed when no peer has a row any more, nor will
	told   chan core.Effect
	late   sync.WaitGroup // for leases of peers to end
}

// A homeJob is the job at its home: a *home.Stream or a *session.Job.
type homeJob interface {
	Add(past, n uint64) error
	Pause() error
	Cancel() error
}

// joinTimeout bounds how long a run waits for its node: one that
// is there answers within a millisecond.
const joinTimeout = 5 * time.Second

// newPost returns a post without a job. The caller has feeding.
func (c *client) newPost() *post {
	p := &post{client: c, idle: make(chan struct{}), told: make(chan core.Effect, 1)}
	c.posts = append(c.posts, p)
	return p
}

// settleAt makes a job at a node. past, if not nil, is what to take up there again of a job that the run had at the node's earlier process. The caller has feeding.
func (c *client) settleAt(node localHome, past *session.Past) (*post, error) {
	ctx, cancel := context.WithTimeout(context.Background(), joinTimeout)
	defer cancel()
	conn, err := node.Session(ctx)
	if err != nil {
		return nil, err
	}
	terms, header := c.terms(), []byte(nil)
	terms.Where.Local = true
	if c.run.spread != nil {
		terms, header = c.run.spread.terms, c.run.spread.header
	}
	if needs := proc.BeyondKept(terms.Needs); !needs.Equal(&terms.Needs) { // a command around this run has the rest, on this machine
		terms.Needs, terms.Where = needs, core.Where{Local: true}
	}
	terms.Here, terms.Over = uint32(max(1, c.run.jobs)), c.run.plan.setsJobs
	about := session.About{ID: c.id, Job: c.run.options.jobName, Runs: strings.Join(c.run.words, " ")}
	if c.run.options.job.private {
		about.Runs = control.Private
	}
	p := c.newPost()
	if past == nil {
		_, err = session.Open(conn, terms, header, about, p)
	} else {
		_, err = session.Resume(conn, terms, header, about, *past, p)
	}
	if err != nil {
		c.posts = c.posts[:len(c.posts)-1]
		return nil, err
	}
	return p, nil
}

// Opened implements session.Owner.
func (p *post) Opened(j *session.Job) { p.link, p.job = j, j }

// extend adds a row to the job. The caller has feeding.
func (p *post) extend(index uint64) error {
	p.locate(index)
	past := index - p.next
	p.next = index + 1
	if err := p.job.Add(past, 1); err != nil && p.link == nil {
		return err
	}
	return nil // what a node has not got is moved to the next home
}

func (p *post) close() {
	if p.link != nil {
		p.link.Close() // Left has returned then
	}
	p.late.Wait()
}

// Start implements home.Owner. A goroutine executes the next command after its own has ended: that is quicker than a new goroutine.
func (p *post) Start(r core.Run, end func(steal.End)) {
	c := p.client
	c.mu.Lock()
	u := c.open[r.Piece.Lo]
	if u == nil || u.post != p || u.claimed || c.ended {
		c.mu.Unlock()
		f := core.Finished{Piece: r.Piece, State: task.Cancelled, Owner: true}
		if u == nil { // it has had its outcome since the home changed
			f.State = task.Done
		}
		end(steal.End{Finished: f})
		return
	}
	defer c.mu.Unlock()
	u.piece, u.end, u.tries = r.Piece, end, max(u.tries, int(r.Fails))
	if u.failed != nil {
		u.failed.discard()
		u.failed = nil
	}
	if !u.runs {
		u.leash = c.newLeash()
	}
	switch {
	case u.runs: // since an earlier home has started it
	case c.free > 0:
		c.free--
		u.runs = true
		c.started = append(c.started, u)
	default:
		u.runs = true
		c.running.Add(1)
		go c.work(u)
	}
}

var errNotHere = errors.New("the task is no longer part of the run")

// Bodies implements home.Owner. A row that has been described to a peer may run there until its outcome is here. So one that an earlier home has
// started is not: its command runs.
func (p *post) Bodies(s core.Span, most int) ([][]byte, error) {
	leaves := most > 0
	return steal.Bodies(s, max(most, 1), func(index uint64) ([]byte, error) {
		p.client.mu.Lock()
		u := p.client.open[index]
		if u == nil || u.post != p || p.left || p.client.ended || leaves && u.runs && u.end == nil {
			p.client.mu.Unlock()
			return nil, errNotHere
		}
		u.away = u.away || leaves
		p.client.mu.Unlock()
		body, err := p.client.run.body(u.Row)
		if err != nil {
			return nil, err
		}
		if !leaves {
			body.Process, body.Devices = u.used.Process(), u.used.Devices()
		}
		b, err := body.Append(nil)
		if leaves {
			p.client.mu.Lock()
			u.sent, u.limit = int64(len(b)), body.Timeout
			p.client.mu.Unlock()
		}
		return b, err
	})
}

// Ended implements home.Owner.
func (p *post) Ended(e core.Commit, outputs []steal.Output) {
	p.client.mu.Lock()
	u := p.client.open[e.Piece.Lo]
	mine := u != nil && u.post == p
	lost := mine && e.State == task.Cancelled && u.away
	if lost {
		u.away = false
		lost = !p.lost
		p.lost = true
	}
	if mine && u.failed != nil && e.State == task.Failed && p.client.run.spread.names.isHere(e.Host) { // no node can start it: before the next start, which comes at once
		u.failed.counted, u.failed.halts = true, p.client.run.halts(u.failed.exit(p.client.run.options.speaks().lateExit))
	}
	p.client.mu.Unlock()
	if lost {
		p.late.Go(p.retrieve)
	}
	o := outcome{Commit: e, outputs: outputs, row: u, from: p}
	if p.link != nil && p.client.run.spread != nil && p.client.run.spread.terms.Carries {
		o.kept = func() { p.link.Kept(e.Piece.Lo) }
	}
	if mine && p.client.run.spread != nil && e.State != task.Cancelled {
		p.client.run.spread.outcomes.put(o)
	} else {
		o.drop()
	}
}

// retrieve gives the rows to another home that peers had, and have no more. Most come together.
func (p *post) retrieve() {
	if !p.pause(retrieveAfter) {
		return
	}
	p.client.feeding.Lock()
	defer p.client.feeding.Unlock()
	p.client.mu.Lock()
	p.lost = false
	p.client.mu.Unlock()
	if !p.client.hasEnded() {
		p.move(false)
	}
}

// pause waits for a time; false: the run ends before.
func (p *post) pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-p.client.gone:
		return false
	}
}

// Told implements home.Owner.
func (p *post) Told(e core.Effect) {
	select {
	case p.told <- e:
	default:
	}
}

// Idle implements session.Owner.
func (p *post) Idle() {
	select {
	case <-p.idle:
	default:
		close(p.idle)
	}
}

const (
	retrieveAfter = 50 * time.Millisecond
	// seekEvery is how often a run looks whether its node is back.
	seekEvery = 100 * time.Millisecond
	// maxPosts bounds the jobs of a run: after so many it does not return to a node that ends again and again.
	maxPosts = 64
)

// Left implements session.Owner: it gives the rows to another home.
func (p *post) Left(closed bool) {
	p.client.feeding.Lock()
	defer p.client.feeding.Unlock()
	p.client.mu.Lock()
	ended, first := p.client.ended, !p.left
	p.left = true
	p.thaw()
	p.client.mu.Unlock()
	if closed {
		defer p.Idle()
		p.Told(core.Unconfirmed{})
	}
	if ended {
		return
	}
	if closed && len(p.client.run.plan.counted()) > 0 {
		p.client.run.stopper.Stop(errUncounted)
		return
	}
	if first && !p.client.needsNode() {
		if p == p.client.at {
			p.client.run.notice("this machine's node stopped responding: continuing on this machine only")
		}
		p.move(false)
	}
	if closed {
		p.late.Go(p.seek)
	}
}

var errNodeGone = errors.New("this machine's node stopped responding, and the run cannot reach other nodes without it")

// seek has the run return to its node, if that answers again in time. A node that has restarted goes on with the rows that its peers may have. Else these
// start anew at the present home when the peers' lease is over.
func (p *post) seek() {
	end := time.Now().Add(core.LeaseTTL)
	back := false
	for ; !back && time.Now().Before(end); back = p.comeBack() {
		if !p.pause(seekEvery) {
			return
		}
	}
	if len(p.rows(true)) > 0 && !p.pause(time.Until(end)) {
		return
	}
	p.client.feeding.Lock()
	defer p.client.feeding.Unlock()
	if p.client.hasEnded() {
		return
	}
	if !back && p.client.run.spread.needsPeers() {
		p.client.run.stopper.Stop(errNodeGone)
		return
	}
	if n := len(p.rows(true)); n > 0 {
		p.client.run.notice("restarting %d commands that were on other nodes, because this machine's node lost track of them and cannot collect their results", n)
		p.move(true)
	}
}

// comeBack opens the run's jobs at a node that answers again; false: it does not.
func (p *post) comeBack() bool {
	p.client.feeding.Lock()
	defer p.client.feeding.Unlock()
	if p.client.hasEnded() || len(p.client.posts) > maxPosts {
		return false
	}
	if away := p.rows(true); len(away) > 0 {
		past := session.Past{Job: p.link.Number(), Tasks: p.next}
		for _, i := range away {
			past.Out = append(past.Out, core.Span{Lo: i, Hi: i + 1})
		}
		if again, err := p.client.settleAt(p.client.run.node, &past); err == nil { // else it is the same process, which has cancelled the job, or is not back
			again.next = p.next
			p.client.mu.Lock()
			for _, i := range away {
				if u := p.client.open[i]; u != nil && u.post == p {
					u.post = again
				}
			}
			p.client.mu.Unlock()
		}
	}
	if p.client.at != p && p.client.at.link != nil {
		return true // another post has found the node
	}
	at, err := p.client.settleAt(p.client.run.node, &session.Past{})
	if err != nil {
		return false
	}
	old := p.client.at
	p.client.at = at
	if old.link == nil {
		p.client.run.notice("this machine's node is responding again")
	}
	old.moveTo(at, false)
	return true
}

// rows lists those of a post, by index: those that peers may run, or the others.
func (p *post) rows(away bool) (all []uint64) {
	p.client.mu.Lock()
	defer p.client.mu.Unlock()
	for i, u := range p.client.open {
		if u.post == p && u.away == away && !u.claimed {
			all = append(all, i)
		}
	}
	slices.Sort(all)
	return all
}

// move gives rows of a post to a new job where the run has its home now: those that no peer may run, or else these. The caller has feeding.
func (p *post) move(away bool) {
	if p.client.at != p && p.client.at.link != nil {
		if at, err := p.client.settleAt(p.client.run.node, nil); err == nil {
			p.client.at = at
			p.moveTo(at, away)
			return
		}
	}
	if p.client.run.spread.needsPeers() {
		p.client.run.stopper.Stop(errNodeGone)
		return
	}
	if err := p.client.settleHere(); err != nil {
		p.client.run.stopper.Stop(err)
		return
	}
	p.moveTo(p.client.at, away)
}

// moveTo gives them to another post. Commands that run go on: when that home starts their rows, they are meant. The caller has feeding.
func (p *post) moveTo(at *post, away bool) {
	rows := p.rows(away)
	var ends []func()
	p.client.mu.Lock()
	for _, i := range rows {
		u := p.client.open[i]
		if u == nil || u.post != p {
			continue
		}
		if end := u.end; end != nil { // for the former home it has ended
			f := core.Finished{Piece: u.piece, State: task.Cancelled, Owner: true}
			ends = append(ends, func() { end(steal.End{Finished: f}) })
		}
		u.post, u.end, u.away = at, nil, false
	}
	p.client.mu.Unlock()
	if p.link == nil {
		_ = p.job.Cancel() // it halts nothing, since the rows are of another post now
	}
	for _, end := range ends {
		end()
	}
	for _, i := range rows {
		if err := at.extend(i); err != nil {
			p.client.run.stopper.Stop(err)
			return
		}
	}
}

// cancelAll ends all jobs of a run that is cut short. Commands that peers run come to their end first, unless the run is stopped.
func (c *client) cancelAll() {
	c.feeding.Lock()
	posts := slices.Clone(c.posts)
	c.feeding.Unlock()
	var away []*post
	for _, p := range posts {
		p.client.mu.Lock()
		p.thaw()
		p.client.mu.Unlock()
		if p.link != nil && len(p.rows(true)) > 0 {
			away = append(away, p)
			_ = p.job.Pause()
		}
	}
	for _, p := range away {
		select {
		case <-p.idle:
		case <-c.run.stopper.Running.Done():
		}
	}
	for _, p := range posts {
		_ = p.job.Cancel() // a node that is gone starts nothing either
	}
	late := time.NewTimer(stopWithin)
	defer late.Stop()
	for waited := false; len(away) > 0; {
		var impatient chan struct{}
		if waited {
			impatient = c.run.stopper.Impatient
		}
		select {
		case <-impatient:
			return
		case e := <-away[0].told:
			away = away[1:]
			if u, ok := e.(core.Unconfirmed); ok && len(u.Peers) == 0 {
				c.run.notice("this machine's node has stopped: commands of this run on other nodes will stop within %v", core.LeaseTTL)
			} else if ok {
				c.run.notice("could not confirm that all commands have stopped on %s", c.run.spread.names.list(u.Peers))
			}
		case <-late.C:
			if c.run.spread.awaitsFiles(!waited) {
				waited = true
				late.Reset(stopWithin)
				continue
			}
			c.run.notice("some nodes did not confirm within %v that their commands have stopped", stopWithin)
			return
		}
	}
}

// stopWithin is how long a run that is stopped waits for peers to confirm that. What they had is
// stopped all the same when the node sees that we are gone.
const stopWithin = 5 * time.Second

// body is a row as it travels.
func (x *execution) body(row parallel.Row) (*command.Body, error) {
	line := x.inputs.template.Line(row)
	if _, err := x.command(row, line); err != nil {
		return nil, err
	}
	b := &command.Body{Seq: row.Seq, Timeout: x.times.limit()}
	b.Argv, b.Line = x.shell.RemoteCommand(x.variables(&row), shell.WordsOf(x.inputs.template, row, line), line)
	return b, nil
}
