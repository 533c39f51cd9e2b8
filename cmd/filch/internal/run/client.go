package run

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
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
