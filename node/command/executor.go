// Package command runs operating-system commands for other nodes: it encodes a command, executes
// it, and encodes its result.
//
// # Words
//
// A Header holds what all commands of a job share, a Body the single command, a
// Result its exit code or failure. All three are msgpack arrays with fixed places for their fields; a
// newer filch may append fields (codec.go). Every decoder first walks over the bytes
// without decoding them, so that no length in them can be too large, and limits the
// counts; every decoder is fuzzed.
//
// # Where a command runs
//
// A command runs in the directory and with the environment of the header, and no other variables. The home
// has checked before that the directory is the same one on the peer
// (core.Dir). With Header.Anywhere it runs in a scratch directory, made for it and
// removed afterwards, with the variables that were declared for it, the executing node's
// PATH, and HOME and PWD naming the directory (words.go).
//
// # Ends
//
// A command that ran has a Result, failed or not, and its output: within the Result up
// to 12 KiB together, else as the outputs Stdout and Stderr of package steal. Some failures
// count against the node (MayStartElsewhere): its directory or program is missing there, or filch itself failed.
// Home then tries the command on another node.
//
// # Deadlines
//
// A command's leash is a proc.Leash: where there is a supervisor, which is on Linux, that
// process keeps the deadline, and a node that is frozen does not prolong the lives of its
// commands. Elsewhere the node's own timers do. A run that Sleeps is stopped at the end of its leash, and
// goes on when that is moved. Halt ends it in its sleep: its task may run elsewhere. The same leash freezes a command, and takes back what it uses.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/peaks"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// An Executor runs commands for a driver. It implements steal.Executor for tasks of kind
// task.KindProc. All methods may be called concurrently.
type Executor struct {
	// Host is the name of this machine in results. It is set before the
	// first Start; NewExecutor sets the system's host name.
	Host string
	// Has is what this node has for tasks beside cores and memory. It is set like Host.
	Has []task.Supply
	// Users chooses the user that runs each command; nil: this process's user. It is set like Host.
	Users *Users
	// Peaks get the memory that commands have used; nil: it is not recorded. It is set like Host.
	Peaks *peaks.Peaks
	// Confined are all commands of other nodes; nil: they may do what their users may. It is set like Host.
	Confined *Confinement
	// Boxes are where commands run that carry their files; nil: they cannot start here. It is set like Host.
	Boxes *carry.Sandboxes
	// Names returns the names of nodes, which a command in a gang learns. It is set like Host.
	Names func([]core.PeerID) []string
	// PassOn is for commands of this node's jobs that need more than their snapshot; nil: they fail. It is set like Host.
	PassOn PassOn

	runner *proc.Runner
	log    *slog.Logger
	clock  func() time.Duration

	ctx   context.Context // ends with Close
	end   context.CancelFunc
	group sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	runs    map[core.Piece]*running
	leashes map[uint64]*leash
}

// running is a piece that has not ended.
type running struct {
	leash  *proc.Leash
	cancel context.CancelCauseFunc
	begun  []*Begun // its tasks that have begun, in order; guarded by Executor.mu
}

// Begun is a command that runs here.
type Begun struct {
	Printed *proc.Printed // what it has printed so far
	Used    *proc.Used    // what it uses
	Attempt core.Attempt
	At      time.Time

	waits atomic.Pointer[string]
}

// Waits returns for what a command that has not started yet waits here; "": it runs.
func (b *Begun) Waits() string {
	if why := b.waits.Load(); why != nil {
		return *why
	}
	return ""
}

// A leash is the deadline that the driver sets under a number. One without a running command is forgotten
// when it is over.
type leash struct {
	until time.Duration
	of    map[core.Piece]*proc.Leash
}

// ErrHalted is the cause of the end of a command that the driver halted.
var ErrHalted = errors.New("the job's home node stopped the command")

// NewExecutor returns an executor for encoded tasks of other homes. A nil log discards. The
// driver's clock has to be proc.Clock.
func NewExecutor(runner *proc.Runner, log *slog.Logger) *Executor {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	x := &Executor{runner: runner, log: log, clock: proc.Clock, runs: make(map[core.Piece]*running), leashes: make(map[uint64]*leash)}
	x.Host, _ = os.Hostname()
	x.ctx, x.end = context.WithCancel(context.Background())
	return x
}

// Wants implements steal.Executor.
func (x *Executor) Wants(core.JobID) bool { return true }

// Start implements steal.Executor. Each piece has a goroutine, and its commands run one after the
// other.
func (x *Executor) Start(r steal.Run, end func(steal.End)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	ctx, cancel := context.WithCancelCause(x.ctx)
	l := x.hold(&r)
	piece := &running{cancel: cancel, leash: l}
	x.runs[r.Piece] = piece
	begun := !x.closed
	if begun {
		x.group.Go(func() { x.run(ctx, r, piece, l, end) })
		return
	}
	delete(x.runs, r.Piece)
	x.unhold(&r)
	go end(endOf(r.Piece, nil, "")) // not on the driver's goroutine, which waits for this call
}

func (x *Executor) run(ctx context.Context, r steal.Run, piece *running, l *proc.Leash, end func(steal.End)) {
	var results []proc.Result
	var made []steal.Output
	for i := r.Piece.Lo; i < r.Piece.Hi && ctx.Err() == nil; i++ {
		if x.clock() >= l.Until() {
			break
		}
		b := &Begun{Printed: new(proc.Printed), Used: new(proc.Used), Attempt: r.Piece.Attempt, At: time.Now()}
		x.mu.Lock()
		piece.begun = append(piece.begun, b)
		x.mu.Unlock()
		res, files := x.execute(ctx, r, i, l, b)
		x.Peaks.Add(strings.TrimPrefix(r.Terms.Name, "exec "), res.Usage.MaxMemory) // the name that a run gives its terms
		results = append(results, res)
		if files != nil {
			made = append(made, steal.Output{Index: i, Name: Files, Data: files})
		}
	}
	x.mu.Lock()
	delete(x.runs, r.Piece)
	x.unhold(&r)
	x.mu.Unlock()
	piece.cancel(nil)
	for _, b := range piece.begun {
		b.Printed.End() // the captures go away
	}
	e := endOf(r.Piece, results, x.Host)
	if e.State == task.Cancelled {
		steal.CloseAll(made)
	} else {
		e.Outputs = append(e.Outputs, made...)
	}
	end(e)
}

// execute runs one command of a piece. files is what it changed in the folder that it carries; nil: nothing.
func (x *Executor) execute(
	ctx context.Context, r steal.Run, index uint64, l *proc.Leash, begun *Begun,
) (res proc.Result, files *proc.Capture) {
	k := index - r.Piece.Lo
	if k >= uint64(len(r.Bodies)) {
		return unfit(fmt.Errorf("this node received %d tasks to run, but only %d command lines for them", r.Piece.Len(), len(r.Bodies))), nil
	}
	h, err := DecodeHeader(r.Header)
	if err != nil {
		return unfit(err), nil
	}
	b, err := DecodeBody(r.Bodies[k])
	if err != nil {
		return unfit(err), nil
	}
	try := int(r.Fails) + 1
	c := h.command(&b, try)
	if c.User, err = x.Users.of(h.By, r.From == ""); err != nil {
		return unfit(err), nil
	}
	c.Give(&r.Terms.Needs, x.Has)
	c.Leash, c.Printed, c.Used, c.Waits = l, begun.Printed, begun.Used, func(why string) { begun.waits.Store(&why) }
	if size := len(r.Hosts); size > 0 {
		c.Also = append(c.Also, fmt.Sprintf("FILCH_GANG_RANK=%d", index%uint64(size)), fmt.Sprintf("FILCH_GANG_SIZE=%d", size), "FILCH_GANG_HOSTS="+strings.Join(x.Names(r.Hosts), ","))
	}
	c.Joined = h.Carry != nil && h.Carry.Joined
	if x.Confined != nil && r.From != "" {
		if err := x.Confined.apply(&h, &c); err != nil {
			return unfit(err), nil
		}
	}
	x.log.Debug("starting a command", "home", r.Piece.Job.Home, "task", b.Seq, "try", try)
	if h.Carry == nil {
		return h.Run(ctx, x.runner, c), nil
	}
	if r.From == "" && h.Carry.Away == nil {
		return h.atHome().Run(ctx, x.runner, c), nil
	}
	if x.Boxes == nil {
		return unfit(errors.New("this node does not run commands that use --carry")), nil
	}
	leave, err := h.carried(&c)
	if err != nil {
		return unfit(err), nil
	}
	defer leave()
	res, files = x.Boxes.Run(ctx, x.runner, c, carry.Place{Home: string(r.Piece.Job.Home), Folder: h.Carry.Folder, Key: h.Carry.Key, Dir: h.Carry.Dir, Path: h.Carry.Root, Env: h.Carry.Env, Input: h.Carry.Input, Short: h.Carry.Short, Shows: h.Carry.Shows,
		Task: index, Checks: h.Carry.Checks, WebAssembly: slices.Contains(r.Terms.Where.Require, task.WebAssembly)})
	if h.Carry.Away != nil && r.From == "" && x.PassOn != nil && needsOrigin(&res) {
		return x.passOn(ctx, &r.Terms, h.Carry.Away, Passed{Key: h.Carry.Away.Key, Body: r.Bodies[k], Try: try, Timeout: h.Timeout, Memory: h.Memory}, res)
	}
	return res, files
}

// unfit returns the result of a command that was never started: a failure of filch,
// not of the command.
func unfit(err error) proc.Result {
	return proc.Result{Start: time.Now(), Outcome: task.Outcome{
		State: task.Failed, Exit: proc.ExitFilchFailed, Err: &proc.Failure{Op: "cannot run a command for another node", Err: err},
	}}
}

// Order implements steal.Executor.
func (x *Executor) Order(p core.Piece, o steal.Order) {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := x.runs[p]
	if r == nil {
		return
	}
	switch o {
	case steal.Halt:
		r.leash.Cut() // before the leash is moved, for the other runs on it
		r.cancel(ErrHalted)
	case steal.Freeze:
		r.leash.Freeze()
	case steal.Thaw:
		r.leash.Thaw()
	case steal.TakeBack:
		r.leash.TakeBack()
	}
}

// Begun returns the command of a task; nil: it does not run here. Of a piece with several tasks it also returns those that have ended, until the piece has: their
// outcomes leave together.
func (x *Executor) Begun(job core.JobID, index uint64) *Begun {
	x.mu.Lock()
	defer x.mu.Unlock()
	for p, r := range x.runs {
		if k := index - p.Lo; p.Job == job && index >= p.Lo && k < uint64(len(r.begun)) {
			return r.begun[k]
		}
	}
	return nil
}

// Waiting returns how many commands of a job wait here for what other programs of this machine have, and for what the
// last one does.
func (x *Executor) Waiting(job core.JobID) (n int, why string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for p, r := range x.runs {
		if k := len(r.begun); p.Job == job && k > 0 && r.begun[k-1].Waits() != "" {
			n, why = n+1, r.begun[k-1].Waits()
		}
	}
	return n, why
}

// Leash implements steal.Executor.
func (x *Executor) Leash(key uint64, until time.Duration) {
	if key == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if l := x.leashes[key]; l != nil {
		l.until = until
		for _, one := range l.of {
			one.Move(until)
		}
		return
	}
	now := x.clock()
	for k, l := range x.leashes { // as many as this node holds leases: few
		if len(l.of) == 0 && l.until < now {
			delete(x.leashes, k)
		}
	}
	x.leashes[key] = &leash{until: until, of: make(map[core.Piece]*proc.Leash)}
}

// hold returns the leash of a run that begins. The caller has the lock. A leash is over until the driver has
// set its length; that of a run without a lease never is.
func (x *Executor) hold(r *steal.Run) *proc.Leash {
	if r.Leash == 0 {
		return proc.NewLeash(proc.Forever)
	}
	l := x.leashes[r.Leash]
	if l == nil {
		l = &leash{until: x.clock(), of: make(map[core.Piece]*proc.Leash)}
		x.leashes[r.Leash] = l
	}
	one := proc.NewLeash(l.until)
	if r.Sleeps {
		one = proc.NewSleep(l.until)
	}
	l.of[r.Piece] = one
	return one
}

func (x *Executor) unhold(r *steal.Run) {
	if l := x.leashes[r.Leash]; l != nil {
		delete(l.of, r.Piece)
	}
}

// Close ends the running commands and returns when they have ended. Later starts end at once.
func (x *Executor) Close() error {
	x.mu.Lock()
	x.closed = true
	x.mu.Unlock()
	x.end()
	x.group.Wait()
	return nil
}
