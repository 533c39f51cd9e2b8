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
	run     *execution
	most    int            // rows that may be read ahead
	room    chan struct{}  // has a value when rows may be read again
	running sync.WaitGroup // goroutines that execute commands
	over    chan struct{}  // closed when all rows have their outcomes
	ending  chan struct{}  // closed when the home starts nothing more
	gone    chan struct{}  // closed when the run is over
	id      core.PeerID    // of the run, for its node

	feeding sync.Mutex // guards what follows; before mu
	at      *post      // gets new rows
	posts   []*post    // that and the former ones
	table   *home.Table
	own     *steal.Local // drives the home in this process; nil: there is none
	held    []uint64     // rows that --delay keeps from the home, by index
	due     bool         // the home may have the next one at once

	mu      sync.Mutex           // guards what follows
	open    map[uint64]*underway // rows without an outcome, by index in the job, which is the row's number less 1
	fed     bool                 // no more rows come
	some    bool                 // one has its outcome
	ended   bool                 // nothing more starts
	started []*underway          // that a goroutine of those that are free will execute
	free    int                  // goroutines that tell the home of an end, and will look for the next start
}

// A localHome is a node that can be the home of a run: a *control.Client.
type localHome interface {
	Session(context.Context) (net.Conn, error)
}

// An underway row has no outcome.
type underway struct {
	parallel.Row
	post    *post              // that has it; nil: --delay keeps it
	tries   int                // that have failed
	runs    bool               // its command, here
	away    bool               // a peer may run it: it has been described
	claimed bool               // its outcome is being written
	end     func(steal.End)    // tells the home that started it; nil: none has
	piece   core.Piece         // as the home calls it
	stop    context.CancelFunc // ends its command; nil: it cannot have an outcome from elsewhere
	leash   *proc.Leash        // stops its command for others; nil: the job does not allow that
	used    *proc.Used         // what its command uses
	taker   *post              // has taken back what its command used
	failed  *finished          // it could not start here; its home looks for another node
	sent    int64              // bytes that left for a peer
	limit   time.Duration      // its time-out there
	drop    func()             // the files that it names need not travel any more
}

// maxAhead is how many rows are read ahead of those that have ended: enough for peers to take many
// at once, and each is a few hundred bytes.
const maxAhead = 4096

// ahead is how many rows may be under way.
func (x *execution) ahead() int {
	if x.plan.wantsTotal() {
		return manyQueued
	}
	return maxAhead
}

func newClient(x *execution) *client {
	return &client{
		run: x, most: x.ahead(), id: session.NewID(), due: true, open: make(map[uint64]*underway),
		room: make(chan struct{}, 1), over: make(chan struct{}), ending: make(chan struct{}), gone: make(chan struct{}),
	}
}

// runRows runs the command of every row, and returns when none runs any more.
func (x *execution) runRows() error {
	defer x.nameStrangers()()
	size := x.capacity(x.jobs)
	if n := x.plan.needs; x.spread == nil && (n.CoresOrOne() > size.Cores || size.Memory > 0 && n.Memory > size.Memory) {
		return fmt.Errorf("no command can ever start: each needs %v, but only %v are available (see --cores, --mem and --jobs)", n, size)
	}
	if name := x.plan.needs.Lacking(x.supplies()); x.spread == nil && name != "" {
		return fmt.Errorf("no command can ever start: each needs %v, but this machine does not have enough %s (see --need, and \"filch up --has\")", x.plan.needs, name)
	}
	if all := x.plan.counted(); len(all) > 0 && x.node == nil {
		return fmt.Errorf("--need %s=%v: a cluster-wide resource requires a node, and this run is not using one: start a node with \"filch up\", or omit --local", all[0].Name, all[0].Amount)
	}
	c := newClient(x)
	if err := c.enter(); err != nil {
		return err
	}
	defer c.leave()
	defer c.followCPUs()()
	defer x.gates.suspender.Watch()()
	defer c.listOnSignal()()
	if x.spread != nil {
		defer x.spread.follow(c)()
	}
	return c.feedAndWait()
}

// enter makes the job, at the node of this machine if there is one.
func (c *client) enter() error {
	c.feeding.Lock()
	defer c.feeding.Unlock()
	if c.run.node != nil {
		p, err := c.settleAt(c.run.node, nil)
		if err == nil {
			c.at = p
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
	return c.settleHere()
}

// ownHome is the name of a home in this process.
const ownHome = "here"

// terms are those at a home in this process.
func (c *client) terms() core.Terms {
	if c.run.spread != nil {
		t := c.run.spread.terms
		t.Where = core.Where{}
		return t
	}
	t := c.run.plan.asks
	t.Name, t.Kind, t.Where = "exec "+c.run.shownProgram(), task.KindProc, core.Where{}
	t.Needs, t.Yield = c.run.plan.needs, c.run.yields()
	if t.Needs.CoresOrOne() < task.One {
		t.Here = uint32(c.run.jobs) // more may fit into the cores
	}
	return t
}

// settleHere makes a job at a home in this process, for new rows. The caller has feeding.
func (c *client) settleHere() error {
	if c.own == nil {
		size := c.run.capacity(c.run.jobs)
		c.table = home.New(nil)
		c.own = steal.NewLocal(core.Config{ID: ownHome, Incarnation: 1, Cores: size.Cores.Ceil(), Memory: size.Memory, Has: c.run.supplies()}, home.Owners{Table: c.table}, c.table)
		c.table.Begin(c.own)
	}
	p := c.newPost()
	job, err := c.table.Stream(context.Background(), c.terms(), nil, p)
	if err != nil {
		return err
	}
	p.job, c.at = job, p
	return nil
}

// resize follows a change of what --jobs means.
func (c *client) resize(jobs int) {
	c.feeding.Lock()
	defer c.feeding.Unlock()
	if c.own != nil {
		_ = c.own.Tell(core.Resize{Cores: c.run.capacity(jobs).Cores.Ceil()})
	}
}

// leave ends the connections with nodes, and the home in this process.
func (c *client) leave() {
	c.end()
	close(c.gone)
	c.feeding.Lock()
	posts := c.posts
	c.feeding.Unlock()
	for _, p := range posts {
		p.close()
	}
	if c.own != nil { // no post makes one any more
		c.own.Close()
	}
}

// run feeds the home and waits until every row has its outcome or the run is cut short. What then runs comes to its
// end, unless the run is stopped, which ends it.
func (c *client) feedAndWait() error {
	defer c.running.Wait()
	fed := make(chan error, 1)
	go func() { fed <- c.feedAll() }() // may wait for input that never comes, and is left behind then
	var err error
	select {
	case err = <-fed:
	case <-c.run.stopper.Feeding.Done():
	}
	c.endFeed()
	select {
	case <-c.over:
		close(c.ending) // a second copy of a row may wait for that
		return err
	case <-c.run.stopper.Feeding.Done():
	}
	c.end()
	c.cancelAll()
	close(c.ending)
	c.running.Wait()
	c.run.spread.settled()
	for _, u := range c.open { // no other goroutine changes it any more
		c.run.pass(u.Row)
	}
	return err
}

// end has no further command start.
func (c *client) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
}

// hasEnded reports whether nothing more starts. No home is made then, since leave would not close it. The caller has feeding.
func (c *client) hasEnded() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended
}

// add waits for room and gives a row to the home.
func (c *client) add(row parallel.Row) error {
	c.mu.Lock()
	for len(c.open) >= c.most && !c.fed {
		c.mu.Unlock()
		select {
		case <-c.room:
		case <-c.run.stopper.Feeding.Done():
		}
		c.mu.Lock()
	}
	c.mu.Unlock()
	drop, err := c.run.files(row)
	if err != nil {
		return err
	}
	c.feeding.Lock()
	defer c.feeding.Unlock()
	c.mu.Lock()
	fed := c.fed
	u := &underway{Row: row, post: c.at, drop: drop, used: new(proc.Used)}
	if c.run.gates.pace.every > 0 {
		u.post = nil
	}
	if !fed {
		c.open[row.Seq-1] = u
	}
	c.mu.Unlock()
	if fed {
		return context.Cause(c.run.stopper.Feeding)
	}
	if u.post != nil {
		return c.at.extend(row.Seq - 1)
	}
	c.held = append(c.held, row.Seq-1)
	if c.due {
		return c.giveHeld()
	}
	return nil
}

// endFeed says that no more rows come.
func (c *client) endFeed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fed = true; len(c.open) == 0 {
		close(c.over)
	}
}

// forget makes room for another row. The caller has mu.
func (c *client) forget(u *underway) {
	if c.open[u.Seq-1] != u {
		return
	}
	delete(c.open, u.Seq-1)
	u.drop()
	u.Free()
	c.run.spread.unlocate(u.Seq - 1)
	c.some = true
	if len(c.open) == 0 && c.fed {
		close(c.over)
	}
	if len(c.open) == c.most/2 {
		select {
		case c.room <- struct{}{}:
		default:
		}
	}
}

// newest is the index of the row that was added last and has no outcome; false: there is none.
func (c *client) newest() (index uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.open {
		index, ok = max(index, i), true
	}
	return index, ok
}

func (c *client) anyEnded() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.some
}

// work executes the command of a row, and then those for which there is a core by then.
func (c *client) work(u *underway) {
	defer c.running.Done()
	for u != nil {
		f := c.execute(u)
		end, anew := c.settle(u, &f)
		if anew {
			continue
		}
		if end != nil {
			end(steal.End{Finished: f})
		}
		c.mu.Lock()
		if n := len(c.started); n > 0 {
			u, c.started = c.started[n-1], c.started[:n-1]
		} else {
			u = nil
			c.free--
		}
		c.mu.Unlock()
	}
}

// settle takes in that a row's command has ended, and returns what tells the home; nil: it has not started the row. The caller has a place among
// those that are free then. anew: the command runs again at once, since another home has started it than the one that took back what it used.
func (c *client) settle(u *underway, f *core.Finished) (end func(steal.End), anew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if taker := u.taker; taker != nil {
		u.taker = nil
		if f.State == 0 && u.end != nil && u.post != taker && !c.ended {
			u.leash = c.newLeash()
			return nil, true
		}
	}
	f.Piece, f.Owner = u.piece, true
	end, u.end, u.runs, u.stop = u.end, nil, false, nil
	c.free++
	if f.Again || f.Smell || f.State == 0 {
		f.State = cmp.Or(f.State, task.Cancelled)
		return end, false
	}
	c.forget(u)
	return end, false
}

// claim has one outcome of a row be written, if it has several.
func (c *client) claim(u *underway) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := !u.claimed
	u.claimed = true
	return first
}

// execute runs the command of a row, for which there is a core, and prints what it left. It returns what the home is to
// know; without a state the command did not start, because the run ends, or has its outcome from elsewhere.
func (c *client) execute(u *underway) (end core.Finished) {
	if _, halted := c.run.halted(); halted || !c.run.gates.pace.wait(c.run.stopper.Feeding) || !c.run.gates.throttle.Wait(c.run.stopper.Feeding) {
		<-c.ending // or the home would start the row again
		return end
	}
	if c.run.gates.pace.every > 0 && u.tries == 0 {
		c.delayNext()
	}
	f := finished{row: u.Row, attempts: u.tries + 1, leash: u.leash, used: u.used}
	if u.Stdin != nil && !u.Part { // the command reads a part from its file
		f.sent = u.Stdin.Len()
	}
	if c.run.slots != nil {
		f.row.Slot = c.run.slots.Acquire(c.run.wishedSlot(f.row.Seq))
		defer c.run.slots.Release(f.row.Slot)
		if err := c.run.inputs.renew(&f.row); err != nil {
			c.run.stopper.Stop(err)
		}
	}
	ctx := c.run.stopper.Running
	if c.run.spread != nil {
		c.mu.Lock()
		ctx, u.stop = context.WithCancel(ctx)
		stop := u.stop
		c.mu.Unlock()
		defer stop()
	}
	again, elsewhere := c.try(ctx, &f)
	end = core.Finished{State: f.result.State, Exit: int32(f.result.Exit), Ran: f.result.Wall, Again: again, Smell: elsewhere}
	switch {
	case errors.Is(f.result.Err, proc.ErrTakenBack): // it starts again, and half an output is of no use
		discard(f.result)
		return core.Finished{}
	case elsewhere:
		end.Reason = command.Why(&f.result)
		c.mu.Lock()
		u.failed = &f
		c.mu.Unlock()
	case again:
		discard(f.result)
		u.tries++
	case f.result.State == task.Cancelled && ctx.Err() != nil && c.run.stopper.Running.Err() == nil: // it has its outcome from a peer
		discard(f.result)
		return core.Finished{}
	case f.result.State == task.Cancelled: // the run is over; half an output is of no use
		discard(f.result)
		c.run.pass(f.row)
	case !c.claim(u): // a peer was quicker
		discard(f.result)
		return core.Finished{}
	default:
		if err := c.commitHere(u, f, end); err != nil {
			c.run.stopper.Stop(err)
		}
	}
	return end
}

// try runs the command of a row once, and tells whether it is to be tried again. elsewhere: it could not start, and its home looks for another node.
func (c *client) try(ctx context.Context, f *finished) (again, elsewhere bool) {
	c.run.status.started()
	f.line = c.run.inputs.template.Line(f.row)
	if f.attempts == 1 && c.run.options.terminal.interactive {
		yes, err := c.run.gates.asker.ask(f.line, c.run.errors)
		if err != nil {
			c.run.stopper.Stop(err)
		}
		if f.skipped = !yes; f.skipped {
			f.result = unmade(err)
			c.run.status.ended(true, true)
			return false, false
		}
	} else if f.attempts == 1 {
		c.run.announce(f.line)
	}
	cmd, err := c.run.command(f.row, f.line)
	if err != nil {
		f.result = unmade(err)
	} else {
		cmd.Attempt.N = uint32(f.attempts)
		c.run.attemptOnce(ctx, cmd, f)
		if c.run.plan.cleanup {
			c.run.inputs.removeCopies(f.row)
		}
		elsewhere = c.run.spread != nil && f.result.State == task.Failed && command.MayStartElsewhere(&f.result, true) && c.run.stopper.Feeding.Err() == nil &&
			(c.run.options.stdin == nil || errors.As(f.result.Err, new(*proc.StartError))) // else it may have read our standard input
		again = !elsewhere && f.result.State == task.Failed && f.attempts != c.run.options.job.retries && c.run.stopper.Feeding.Err() == nil
	}
	over := !again && !elsewhere
	if over && f.result.State != task.Cancelled {
		c.run.status.took(f.result.Wall)
	}
	c.run.status.ended(f.result.State == task.Failed && over, f.result.State != task.Cancelled && over)
	return again, elsewhere
}
