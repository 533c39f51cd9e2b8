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
type homeSession struct {
	client         *client
	job            homeJob
	nodeJob        *session.Job  // the same; nil: the home is in this process
	nextIndex      uint64        // tasks of it. Guarded by feeding
	homeStopped    bool          // the home starts nothing more. Guarded by mu
	reclaimPending bool          // rows come back from peers. Guarded by mu
	peersIdle      chan struct{} // closed when no peer has a row any more, nor will
	cancelReplies  chan core.Effect
	recovery       sync.WaitGroup // for leases of peers to end
}

// A homeJob is the job at its home: a *home.Stream or a *session.Job.
type homeJob interface {
	Add(past, n uint64) error
	Pause() error
	Cancel() error
}

// nodeRequestTimeout bounds how long a run waits for its node: one that
// is there answers within a millisecond.
const nodeRequestTimeout = 5 * time.Second

// newSession returns a post without a job. The caller has feeding.
func (c *client) newSession() *homeSession {
	h := &homeSession{client: c, peersIdle: make(chan struct{}), cancelReplies: make(chan core.Effect, 1)}
	c.sessions = append(c.sessions, h)
	return h
}

// openNodeSession makes a job at a node. past, if not nil, is what to take up there again of a job that the run had at the node's earlier process. The caller has feeding.
func (c *client) openNodeSession(node sessionDialer, past *session.Past) (*homeSession, error) {
	ctx, cancel := context.WithTimeout(context.Background(), nodeRequestTimeout)
	defer cancel()
	conn, err := node.Session(ctx)
	if err != nil {
		return nil, err
	}
	terms, header := c.inProcessTerms(), []byte(nil)
	terms.Where.Local = true
	if c.run.distributor != nil {
		terms, header = c.run.distributor.terms, c.run.distributor.encodedHeader
	}
	if needs := proc.BeyondKept(terms.Needs); !needs.Equal(&terms.Needs) { // a command around this run has the rest, on this machine
		terms.Needs, terms.Where = needs, core.Where{Local: true}
	}
	terms.Here, terms.Over = uint32(max(1, c.run.maxJobs)), c.run.plan.setsJobs
	about := session.About{ID: c.id, Job: c.run.options.jobName, Runs: strings.Join(c.run.commandWords, " ")}
	if c.run.options.job.private {
		about.Runs = control.Private
	}
	h := c.newSession()
	if past == nil {
		_, err = session.Open(conn, terms, header, about, h)
	} else {
		_, err = session.Resume(conn, terms, header, about, *past, h)
	}
	if err != nil {
		c.sessions = c.sessions[:len(c.sessions)-1]
		return nil, err
	}
	return h, nil
}

// Opened implements session.Owner.
func (h *homeSession) Opened(j *session.Job) { h.nodeJob, h.job = j, j }

// addRow adds a row to the job. The caller has feeding.
func (h *homeSession) addRow(index uint64) error {
	h.announceRowFiles(index)
	past := index - h.nextIndex
	h.nextIndex = index + 1
	if err := h.job.Add(past, 1); err != nil && h.nodeJob == nil {
		return err
	}
	return nil // what a node has not got is moved to the next home
}

func (h *homeSession) close() {
	if h.nodeJob != nil {
		h.nodeJob.Close() // Left has returned then
	}
	h.recovery.Wait()
}

// Start implements home.Owner. A goroutine executes the next command after its own has ended: that is quicker than a new goroutine.
func (h *homeSession) Start(r core.Run, end func(steal.End)) {
	c := h.client
	c.mu.Lock()
	u := c.unfinished[r.Piece.Lo]
	if u == nil || u.session != h || u.outcomeClaimed || c.startsStopped {
		c.mu.Unlock()
		f := core.Finished{Piece: r.Piece, State: task.Cancelled, Owner: true}
		if u == nil { // it has had its outcome since the home changed
			f.State = task.Done
		}
		end(steal.End{Finished: f})
		return
	}
	defer c.mu.Unlock()
	u.piece, u.reportEnd, u.failedAttempts = r.Piece, end, max(u.failedAttempts, int(r.Fails))
	if u.startFailure != nil {
		u.startFailure.discardOutput()
		u.startFailure = nil
	}
	if !u.isRunning {
		u.leash = c.newLeash()
	}
	switch {
	case u.isRunning: // since an earlier home has started it
	case c.freeWorkers > 0:
		c.freeWorkers--
		u.isRunning = true
		c.readyRows = append(c.readyRows, u)
	default:
		u.isRunning = true
		c.workers.Add(1)
		go c.runWorker(u)
	}
}

var errRowGone = errors.New("the task is no longer part of the run")

// Bodies implements home.Owner. A row that has been described to a peer may run there until its outcome is here. So one that an earlier home has
// started is not: its command runs.
func (h *homeSession) Bodies(s core.Span, most int) ([][]byte, error) {
	leaves := most > 0
	return steal.Bodies(s, max(most, 1), func(index uint64) ([]byte, error) {
		h.client.mu.Lock()
		u := h.client.unfinished[index]
		if u == nil || u.session != h || h.homeStopped || h.client.startsStopped || leaves && u.isRunning && u.reportEnd == nil {
			h.client.mu.Unlock()
			return nil, errRowGone
		}
		u.sentToPeer = u.sentToPeer || leaves
		h.client.mu.Unlock()
		body, err := h.client.run.remoteBody(u.Row)
		if err != nil {
			return nil, err
		}
		if !leaves {
			body.Process, body.Devices = u.usage.Process(), u.usage.Devices()
		}
		b, err := body.Append(nil)
		if leaves {
			h.client.mu.Lock()
			u.bytesSent, u.remoteTimeout = int64(len(b)), body.Timeout
			h.client.mu.Unlock()
		}
		return b, err
	})
}

// Ended implements home.Owner.
func (h *homeSession) Ended(e core.Commit, outputs []steal.Output) {
	h.client.mu.Lock()
	u := h.client.unfinished[e.Piece.Lo]
	mine := u != nil && u.session == h
	lost := mine && e.State == task.Cancelled && u.sentToPeer
	if lost {
		u.sentToPeer = false
		lost = !h.reclaimPending
		h.reclaimPending = true
	}
	if mine && u.startFailure != nil && e.State == task.Failed && h.client.run.distributor.nodeNames.isLocal(e.Host) { // no node can start it: before the next start, which comes at once
		u.startFailure.countedForHalt, u.startFailure.triggersHalt = true, h.client.run.countForHalt(u.startFailure.exitCode(h.client.run.options.activeDialect().timeoutExitCode))
	}
	h.client.mu.Unlock()
	if lost {
		h.recovery.Go(h.reclaimRows)
	}
	o := outcome{Commit: e, outputs: outputs, row: u, session: h}
	if h.nodeJob != nil && h.client.run.distributor != nil && h.client.run.distributor.terms.Carries {
		o.ack = func() { h.nodeJob.Kept(e.Piece.Lo) }
	}
	if mine && h.client.run.distributor != nil && e.State != task.Cancelled {
		h.client.run.distributor.outcomes.put(o)
	} else {
		o.release()
	}
}

// Told implements home.Owner.
func (h *homeSession) Told(e core.Effect) {
	select {
	case h.cancelReplies <- e:
	default:
	}
}

// Idle implements session.Owner.
func (h *homeSession) Idle() {
	select {
	case <-h.peersIdle:
	default:
		close(h.peersIdle)
	}
}

// cancelAll ends all jobs of a run that is cut short. Commands that peers run come to their end first, unless the run is stopped.
func (c *client) cancelAll() {
	c.feedMu.Lock()
	posts := slices.Clone(c.sessions)
	c.feedMu.Unlock()
	var away []*homeSession
	for _, h := range posts {
		h.client.mu.Lock()
		h.thawAll()
		h.client.mu.Unlock()
		if h.nodeJob != nil && len(h.rowIndexes(true)) > 0 {
			away = append(away, h)
			_ = h.job.Pause()
		}
	}
	for _, h := range away {
		select {
		case <-h.peersIdle:
		case <-c.run.stopper.Running.Done():
		}
	}
	for _, h := range posts {
		_ = h.job.Cancel() // a node that is gone starts nothing either
	}
	late := time.NewTimer(stopConfirmTimeout)
	defer late.Stop()
	for waited := false; len(away) > 0; {
		var impatient chan struct{}
		if waited {
			impatient = c.run.stopper.Impatient
		}
		select {
		case <-impatient:
			return
		case e := <-away[0].cancelReplies:
			away = away[1:]
			if u, ok := e.(core.Unconfirmed); ok && len(u.Peers) == 0 {
				c.run.notice("this machine's node has stopped: commands of this run on other nodes will stop within %v", core.LeaseTTL)
			} else if ok {
				c.run.notice("could not confirm that all commands have stopped on %s", c.run.distributor.nodeNames.joinNames(u.Peers))
			}
		case <-late.C:
			if c.run.distributor.hasPendingFiles(!waited) {
				waited = true
				late.Reset(stopConfirmTimeout)
				continue
			}
			c.run.notice("some nodes did not confirm within %v that their commands have stopped", stopConfirmTimeout)
			return
		}
	}
}

// stopConfirmTimeout is how long a run that is stopped waits for peers to confirm that. What they had is
// stopped all the same when the node sees that we are gone.
const stopConfirmTimeout = 5 * time.Second

// remoteBody is a row as it travels.
func (x *execution) remoteBody(row parallel.Row) (*command.Body, error) {
	line := x.inputs.template.Line(row)
	if _, err := x.buildCommand(row, line); err != nil {
		return nil, err
	}
	b := &command.Body{Seq: row.Seq, Timeout: x.timeouts.limit()}
	b.Argv, b.Line = x.shell.RemoteCommand(x.rowEnv(&row), shell.WordsOf(x.inputs.template, row, line), line)
	return b, nil
}
