package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A client is a run as the owner of its jobs. Its rows go to a home, which decides when there is a core for one. The client
// then executes the row's command and writes its output, and only then notifies the home: while the output is not read, no
// further commands start.
//
// The home is the node of this machine if there is one, so that all runs and the node's other work share its cores, and peers of that node may
// run commands, too. If the node ends, or there is none, the home is in this process. It gets all rows that have no outcome and that no peer can have. A command
// that runs by then goes on; when the new home starts its row, that is this command. Rows that a peer may run follow when the peer's lease is over.
type client struct {
	run           *execution
	maxUnfinished int            // rows that may be read ahead
	feedRoom      chan struct{}  // has a value when rows may be read again
	workers       sync.WaitGroup // goroutines that execute commands
	allDone       chan struct{}  // closed when all rows have their outcomes
	noMoreStarts  chan struct{}  // closed when the home starts nothing more
	closed        chan struct{}  // closed when the run is over
	id            core.PeerID    // of the run, for its node

	feedMu         sync.Mutex     // guards what follows; before mu
	currentSession *homeSession   // gets new rows
	sessions       []*homeSession // that and the former ones
	jobTable       *home.Table
	inProcessHome  *steal.Local // drives the home in this process; nil: there is none
	delayedRows    []uint64     // rows that --delay keeps from the home, by index
	delayElapsed   bool         // the home may have the next one at once

	mu            sync.Mutex                // guards what follows
	unfinished    map[uint64]*unfinishedRow // rows without an outcome, by index in the job, which is the row's number less 1
	inputDone     bool                      // no more rows come
	hasOutcome    bool                      // one has its outcome
	startsStopped bool                      // nothing more starts
	readyRows     []*unfinishedRow          // that a goroutine of those that are free will execute
	freeWorkers   int                       // goroutines that tell the home of an end, and will look for the next start
}

// A sessionDialer is a node that can be the home of a run: a *control.Client.
type sessionDialer interface {
	Session(context.Context) (net.Conn, error)
}

// An underway row has no outcome.
type unfinishedRow struct {
	parallel.Row
	session        *homeSession       // that has it; nil: --delay keeps it
	failedAttempts int                // that have failed
	isRunning      bool               // its command, here
	sentToPeer     bool               // a peer may run it: it has been described
	outcomeClaimed bool               // its outcome is being written
	reportEnd      func(steal.End)    // tells the home that started it; nil: none has
	piece          core.Piece         // as the home calls it
	cancel         context.CancelFunc // ends its command; nil: it cannot have an outcome from elsewhere
	leash          *proc.Leash        // stops its command for others; nil: the job does not allow that
	usage          *proc.Used         // what its command uses
	preemptedBy    *homeSession       // has taken back what its command used
	startFailure   *finishedTask      // it could not start here; its home looks for another node
	bytesSent      int64              // bytes that left for a peer
	remoteTimeout  time.Duration      // its time-out there
	releaseFiles   func()             // the files that it names need not travel any more
}

// maxReadAhead is how many rows are read ahead of those that have ended: enough for peers to take many
// at once, and each is a few hundred bytes.
const maxReadAhead = 4096

// readAheadLimit is how many rows may be under way.
func (x *execution) readAheadLimit() int {
	if x.plan.needsTotal() {
		return maxReadAheadForTotal
	}
	return maxReadAhead
}

func newClient(x *execution) *client {
	return &client{
		run: x, maxUnfinished: x.readAheadLimit(), id: session.NewID(), delayElapsed: true, unfinished: make(map[uint64]*unfinishedRow),
		feedRoom: make(chan struct{}, 1), allDone: make(chan struct{}), noMoreStarts: make(chan struct{}), closed: make(chan struct{}),
	}
}

// runRows runs the command of every row, and returns when none runs any more.
func (x *execution) runRows() error {
	defer x.warnOfForeignNodes()()
	size := x.capacity(x.maxJobs)
	if n := x.plan.needs; x.distributor == nil && (n.CoresOrOne() > size.Cores || size.Memory > 0 && n.Memory > size.Memory) {
		return fmt.Errorf("no command can ever start: each needs %v, but only %v are available (see --cores, --mem and --jobs)", n, size)
	}
	if name := x.plan.needs.Lacking(x.namedResources()); x.distributor == nil && name != "" {
		return fmt.Errorf("no command can ever start: each needs %v, but this machine does not have enough %s (see --need, and \"filch up --has\")", x.plan.needs, name)
	}
	if all := x.plan.clusterResources(); len(all) > 0 && x.node == nil {
		return fmt.Errorf("--need %s=%v: a cluster-wide resource requires a node, and this run is not using one: start a node with \"filch up\", or omit --local", all[0].Name, all[0].Amount)
	}
	c := newClient(x)
	if err := c.openFirstSession(); err != nil {
		return err
	}
	defer c.close()
	defer c.watchCPUs()()
	defer x.gates.suspender.Watch()()
	defer c.listOnSignal()()
	if x.distributor != nil {
		defer x.distributor.start(c)()
	}
	return c.feedAndWait()
}

// openFirstSession makes the job, at the node of this machine if there is one.
func (c *client) openFirstSession() error {
	c.feedMu.Lock()
	defer c.feedMu.Unlock()
	if c.run.node != nil {
		h, err := c.openNodeSession(c.run.node, nil)
		if err == nil {
			c.currentSession = h
			return nil
		}
		why := "(if the node runs an earlier release of filch, restart it)"
		if refusal := new(control.Error); errors.As(err, &refusal) && refusal.Reason == control.ReasonForbidden {
			why = "(use \"filch submit\" to run commands through that node)"
		}
		if c.needsNode() {
			return fmt.Errorf("%w %s", err, why)
		}
		c.run.notice("commands run on this machine only, and may compete for cores with the node's own tasks: %v %s", err, why)
	}
	return c.openInProcessSession()
}

// inProcessHomeID is the name of a home in this process.
const inProcessHomeID = "here"

// inProcessTerms are those at a home in this process.
func (c *client) inProcessTerms() core.Terms {
	if c.run.distributor != nil {
		t := c.run.distributor.terms
		t.Where = core.Where{}
		return t
	}
	t := c.run.plan.terms
	t.Name, t.Kind, t.Where = "exec "+c.run.publicProgramName(), task.KindProc, core.Where{}
	t.Needs, t.Yield = c.run.plan.needs, c.run.yieldPolicy()
	if t.Needs.CoresOrOne() < task.One {
		t.Here = uint32(c.run.maxJobs) // more may fit into the cores
	}
	return t
}

// openInProcessSession makes a job at a home in this process, for new rows. The caller has feeding.
func (c *client) openInProcessSession() error {
	if c.inProcessHome == nil {
		size := c.run.capacity(c.run.maxJobs)
		c.jobTable = home.New(nil)
		c.inProcessHome = steal.NewLocal(core.Config{ID: inProcessHomeID, Incarnation: 1, Cores: size.Cores.Ceil(), Memory: size.Memory, Has: c.run.namedResources()}, home.Owners{Table: c.jobTable}, c.jobTable)
		c.jobTable.Begin(c.inProcessHome)
	}
	h := c.newSession()
	job, err := c.jobTable.Stream(context.Background(), c.inProcessTerms(), nil, h)
	if err != nil {
		return err
	}
	h.job, c.currentSession = job, h
	return nil
}

// resize follows a change of what --jobs means.
func (c *client) resize(jobs int) {
	c.feedMu.Lock()
	defer c.feedMu.Unlock()
	if c.inProcessHome != nil {
		_ = c.inProcessHome.Tell(core.Resize{Cores: c.run.capacity(jobs).Cores.Ceil()})
	}
}

// close ends the connections with nodes, and the home in this process.
func (c *client) close() {
	c.stopStarting()
	close(c.closed)
	c.feedMu.Lock()
	posts := c.sessions
	c.feedMu.Unlock()
	for _, h := range posts {
		h.close()
	}
	if c.inProcessHome != nil { // no post makes one any more
		c.inProcessHome.Close()
	}
}

// run feeds the home and waits until every row has its outcome or the run is cut short. What then runs comes to its
// end, unless the run is stopped, which ends it.
func (c *client) feedAndWait() error {
	defer c.workers.Wait()
	fed := make(chan error, 1)
	go func() { fed <- c.feedAll() }() // may wait for input that never comes, and is left behind then
	var err error
	select {
	case err = <-fed:
	case <-c.run.stopper.Feeding.Done():
	}
	c.endFeed()
	select {
	case <-c.allDone:
		close(c.noMoreStarts) // a second copy of a row may wait for that
		return err
	case <-c.run.stopper.Feeding.Done():
	}
	c.stopStarting()
	c.cancelAll()
	close(c.noMoreStarts)
	c.workers.Wait()
	c.run.distributor.flushOutcomes()
	for _, u := range c.unfinished { // no other goroutine changes it any more
		c.run.skipOutput(u.Row)
	}
	return err
}

// stopStarting has no further command start.
func (c *client) stopStarting() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.startsStopped = true
}

// hasStoppedStarting reports whether nothing more starts. No home is made then, since leave would not close it. The caller has feeding.
func (c *client) hasStoppedStarting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.startsStopped
}

// addRow waits for room and gives a row to the home.
func (c *client) addRow(row parallel.Row) error {
	c.mu.Lock()
	for len(c.unfinished) >= c.maxUnfinished && !c.inputDone {
		c.mu.Unlock()
		select {
		case <-c.feedRoom:
		case <-c.run.stopper.Feeding.Done():
		}
		c.mu.Lock()
	}
	c.mu.Unlock()
	drop, err := c.run.shareRowFiles(row)
	if err != nil {
		return err
	}
	c.feedMu.Lock()
	defer c.feedMu.Unlock()
	c.mu.Lock()
	fed := c.inputDone
	u := &unfinishedRow{Row: row, session: c.currentSession, releaseFiles: drop, usage: new(proc.Used)}
	if c.run.gates.pacer.interval > 0 {
		u.session = nil
	}
	if !fed {
		c.unfinished[row.Seq-1] = u
	}
	c.mu.Unlock()
	if fed {
		return context.Cause(c.run.stopper.Feeding)
	}
	if u.session != nil {
		return c.currentSession.addRow(row.Seq - 1)
	}
	c.delayedRows = append(c.delayedRows, row.Seq-1)
	if c.delayElapsed {
		return c.releaseDelayedRow()
	}
	return nil
}

// endFeed says that no more rows come.
func (c *client) endFeed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inputDone = true; len(c.unfinished) == 0 {
		close(c.allDone)
	}
}

// removeRow makes room for another row. The caller has mu.
func (c *client) removeRow(u *unfinishedRow) {
	if c.unfinished[u.Seq-1] != u {
		return
	}
	delete(c.unfinished, u.Seq-1)
	u.releaseFiles()
	u.Free()
	c.run.distributor.forgetRowFiles(u.Seq - 1)
	c.hasOutcome = true
	if len(c.unfinished) == 0 && c.inputDone {
		close(c.allDone)
	}
	if len(c.unfinished) == c.maxUnfinished/2 {
		select {
		case c.feedRoom <- struct{}{}:
		default:
		}
	}
}

// newestRow is the index of the row that was added last and has no outcome; false: there is none.
func (c *client) newestRow() (index uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.unfinished {
		index, ok = max(index, i), true
	}
	return index, ok
}

func (c *client) hasAnyOutcome() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hasOutcome
}

// runWorker executes the command of a row, and then those for which there is a core by then.
func (c *client) runWorker(u *unfinishedRow) {
	defer c.workers.Done()
	for u != nil {
		f := c.executeRow(u)
		end, anew := c.finishAttempt(u, &f)
		if anew {
			continue
		}
		if end != nil {
			end(steal.End{Finished: f})
		}
		c.mu.Lock()
		if n := len(c.readyRows); n > 0 {
			u, c.readyRows = c.readyRows[n-1], c.readyRows[:n-1]
		} else {
			u = nil
			c.freeWorkers--
		}
		c.mu.Unlock()
	}
}

// finishAttempt takes in that a row's command has ended, and returns what tells the home; nil: it has not started the row. The caller has a place among
// those that are free then. anew: the command runs again at once, since another home has started it than the one that took back what it used.
func (c *client) finishAttempt(u *unfinishedRow, f *core.Finished) (end func(steal.End), anew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if taker := u.preemptedBy; taker != nil {
		u.preemptedBy = nil
		if f.State == 0 && u.reportEnd != nil && u.session != taker && !c.startsStopped {
			u.leash = c.newLeash()
			return nil, true
		}
	}
	f.Piece, f.Owner = u.piece, true
	end, u.reportEnd, u.isRunning, u.cancel = u.reportEnd, nil, false, nil
	c.freeWorkers++
	if f.Again || f.Smell || f.State == 0 {
		f.State = cmp.Or(f.State, task.Cancelled)
		return end, false
	}
	c.removeRow(u)
	return end, false
}

// claimOutcome has one outcome of a row be written, if it has several.
func (c *client) claimOutcome(u *unfinishedRow) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := !u.outcomeClaimed
	u.outcomeClaimed = true
	return first
}

// executeRow runs the command of a row, for which there is a core, and prints what it left. It returns what the home is to
// know; without a state the command did not start, because the run ends, or has its outcome from elsewhere.
func (c *client) executeRow(u *unfinishedRow) (end core.Finished) {
	if _, halted := c.run.halted(); halted || !c.run.gates.pacer.wait(c.run.stopper.Feeding) || !c.run.gates.throttle.Wait(c.run.stopper.Feeding) {
		<-c.noMoreStarts // or the home would start the row again
		return end
	}
	if c.run.gates.pacer.interval > 0 && u.failedAttempts == 0 {
		c.scheduleNextRow()
	}
	f := finishedTask{row: u.Row, attempts: u.failedAttempts + 1, leash: u.leash, usage: u.usage}
	if u.Stdin != nil && !u.Part { // the command reads a part from its file
		f.bytesSent = u.Stdin.Len()
	}
	if c.run.slots != nil {
		f.row.Slot = c.run.slots.Acquire(c.run.preferredSlot(f.row.Seq))
		defer c.run.slots.Release(f.row.Slot)
		if err := c.run.inputs.reevaluateWithSlot(&f.row); err != nil {
			c.run.stopper.Stop(err)
		}
	}
	ctx := c.run.stopper.Running
	if c.run.distributor != nil {
		c.mu.Lock()
		ctx, u.cancel = context.WithCancel(ctx)
		stop := u.cancel
		c.mu.Unlock()
		defer stop()
	}
	again, elsewhere := c.runAttempt(ctx, &f)
	end = core.Finished{State: f.result.State, Exit: int32(f.result.Exit), Ran: f.result.Wall, Again: again, Smell: elsewhere}
	switch {
	case errors.Is(f.result.Err, proc.ErrTakenBack): // it starts again, and half an output is of no use
		discardOutput(f.result)
		return core.Finished{}
	case elsewhere:
		end.Reason = command.Why(&f.result)
		c.mu.Lock()
		u.startFailure = &f
		c.mu.Unlock()
	case again:
		discardOutput(f.result)
		u.failedAttempts++
	case f.result.State == task.Cancelled && ctx.Err() != nil && c.run.stopper.Running.Err() == nil: // it has its outcome from a peer
		discardOutput(f.result)
		return core.Finished{}
	case f.result.State == task.Cancelled: // the run is over; half an output is of no use
		discardOutput(f.result)
		c.run.skipOutput(f.row)
	case !c.claimOutcome(u): // a peer was quicker
		discardOutput(f.result)
		return core.Finished{}
	default:
		if err := c.commitLocal(u, f, end); err != nil {
			c.run.stopper.Stop(err)
		}
	}
	return end
}

// runAttempt runs the command of a row once, and tells whether it is to be tried again. elsewhere: it could not start, and its home looks for another node.
func (c *client) runAttempt(ctx context.Context, f *finishedTask) (again, elsewhere bool) {
	c.run.status.taskStarted()
	f.commandLine = c.run.inputs.template.Line(f.row)
	if f.attempts == 1 && c.run.options.terminal.interactive {
		yes, err := c.run.gates.prompter.confirm(f.commandLine, c.run.stderr)
		if err != nil {
			c.run.stopper.Stop(err)
		}
		if f.skipped = !yes; f.skipped {
			f.result = notStartedResult(err)
			c.run.status.taskEnded(true, true)
			return false, false
		}
	} else if f.attempts == 1 {
		c.run.echoCommand(f.commandLine)
	}
	cmd, err := c.run.buildCommand(f.row, f.commandLine)
	if err != nil {
		f.result = notStartedResult(err)
	} else {
		cmd.Attempt.N = uint32(f.attempts)
		c.run.attemptOnce(ctx, cmd, f)
		if c.run.plan.removesTemplateCopies {
			c.run.inputs.removeTemplateCopies(f.row)
		}
		elsewhere = c.run.distributor != nil && f.result.State == task.Failed && command.MayStartElsewhere(&f.result, true) && c.run.stopper.Feeding.Err() == nil &&
			(c.run.options.stdin == nil || errors.As(f.result.Err, new(*proc.StartError))) // else it may have read our standard input
		again = !elsewhere && f.result.State == task.Failed && f.attempts != c.run.options.job.retries && c.run.stopper.Feeding.Err() == nil
	}
	over := !again && !elsewhere
	if over && f.result.State != task.Cancelled {
		c.run.status.recordRunTime(f.result.Wall)
	}
	c.run.status.taskEnded(f.result.State == task.Failed && over, f.result.State != task.Cancelled && over)
	return again, elsewhere
}
