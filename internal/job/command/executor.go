// Package command runs operating-system commands for other nodes: it encodes a command, executes it, and encodes its
// result.
//
// # Messages
//
// A Header holds the settings that all commands of a job share, a Body holds one command, and a Result holds its exit
// code or failure. All three are MessagePack arrays with fields at fixed positions, to which a later release may append
// (codec.go). Each decoder first scans the bytes without decoding them, so that a bogus length cannot cause a large
// allocation, and it limits the length of lists. All decoders are fuzzed.
//
// # Directory and environment
//
// A command runs in the header's directory, with exactly the header's environment. The home node has already verified
// that the peer sees the same directory (core.Dir). With Header.Anywhere, the command runs in a scratch directory that
// is removed afterwards. It then gets the declared variables, the executing node's PATH, and HOME and PWD set to that
// directory (message.go). A command for a particular device gets a lasting directory instead (lastingdir.go).
//
// # Results
//
// Every command that ran has a Result, whether or not it failed. Output of up to 12 KiB in total is included in the
// Result. Longer output is sent as the steal outputs Stdout and Stderr. Some failures are the fault of the node
// (MayStartElsewhere): the directory or the program is missing, or filch itself failed. The home node then tries the
// command on another node.
//
// # Deadlines
//
// Each command has a proc.Leash, a deadline that the driver extends while the lease is valid. On Linux the supervisor
// process enforces the deadline, so commands stop on time even if the node is frozen. On other systems the node's own
// timers enforce it. If steal.Run.Sleeps is set, the command is suspended at its deadline and resumes when the deadline
// is extended. A Halt order kills it even while it is suspended, because its task may be running on another node. The
// leash is also used to freeze a command and to take back its resources.
//
// This package exists for filch itself, and is not recommended for other programs.
package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/checkpoint"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/sandbox"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/live"
	"github.com/filchsched/filch/internal/command/peaks"
	"github.com/filchsched/filch/internal/command/pinning"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// An Executor runs commands for a driver. It implements steal.Executor for tasks of kind task.KindProc. Its exported
// fields must be set before the first call of Start. All methods may be called concurrently.
type Executor struct {
	// Host is the name of this machine in results. NewExecutor sets it to the system's host name.
	Host string
	// Socket is the path of the node's control socket, or "" if it has none; see Header.AllowNesting.
	Socket string
	// Warn, if not nil, receives warnings for the user of one of this node's own jobs.
	Warn func(job core.JobID, text string)
	// Has lists the resources, other than cores and memory, that this node offers to tasks.
	Has []task.Supply
	// HasNow, if not nil, replaces Has on a node whose resources can change.
	HasNow func() []task.Supply
	// Users chooses the user that runs each command. If it is nil, commands run as this process's user.
	Users *Users
	// IsLocal reports whether a job of this node was submitted on this machine; see Users.OfJob. If it is nil, all were.
	IsLocal func(core.JobID) bool
	// Peaks, if not nil, records the peak memory use of commands.
	Peaks *peaks.Peaks
	// Confined, if not nil, restricts all commands from other nodes. Otherwise they have the full rights of their
	// users.
	Confined *Confinement
	// Boxes provides the sandboxes for carried commands. If it is nil, such commands cannot start on this node.
	Boxes *sandbox.Sandboxes
	// DialRun, if it is not nil, opens a stream to a run for standard input or live output.
	DialRun func(ctx context.Context, home string, key wire.Key) (io.ReadWriteCloser, error)
	// Names returns the names of nodes, for the FILCH_GANG_HOSTS variable of a command in a gang.
	Names func([]core.PeerID) []string
	// PassOn forwards a command of this node's own jobs to the machine that the job's snapshot came from, if the
	// command needs files outside that snapshot. If it is nil, such a command fails.
	PassOn PassOn
	// StoredHeader, if not nil, returns the header of one of this node's own jobs with the values of Header.Withheld.
	StoredHeader func(core.JobID) []byte
	// Starts guards the commands that belong to one node. If it is nil, such commands cannot start on this node.
	Starts *Starts

	runner *proc.Runner
	log    *slog.Logger
	clock  func() time.Duration

	ctx        context.Context // cancelled by Close
	cancel     context.CancelFunc
	goroutines sync.WaitGroup

	mu            sync.Mutex
	closed        bool
	runningPieces map[core.Piece]*runningPiece
	leashes       map[uint64]*leashGroup
	noticedJob    core.JobID // the last job that firstLimitNotice was called for
}

// A runningPiece is a piece that has started and has not ended.
type runningPiece struct {
	leash        *proc.Leash
	cancel       context.CancelCauseFunc
	startedTasks []*Begun // the tasks that have started, in order; guarded by Executor.mu
	nice         *int     // set by Renice; guarded by Executor.mu
}

// Begun describes a command that has been started on this node.
type Begun struct {
	Printed *proc.Printed // the command's output so far
	Used    *proc.Used    // the command's resource usage
	Attempt core.Attempt
	At      time.Time

	yield        chan struct{} // receives a value for steal.Yield
	dismissed    chan struct{} // receives a value for steal.Dismiss
	waitReason   atomic.Pointer[string]
	isPaused     atomic.Bool
	wasDialogue  bool // the command has had a dialogue with its run (see package live); used only by its own goroutine
	usedNodeDirs bool // the command has started with --node-dir; used only by its own goroutine
}

// Waits returns the reason why the command is still waiting to start or is paused, or "" if it is running.
func (b *Begun) Waits() string {
	if why := b.waitReason.Load(); why != nil {
		return *why
	}
	return ""
}

// setWaits records why the command waits.
func (b *Begun) setWaits(why string) { b.waitReason.Store(&why) }

// setPaused records why the command is paused for the machine that its snapshot came from, or "" if it continues. A
// paused command gives up its cores with setIdle, which may be nil.
func (b *Begun) setPaused(why string, setIdle func(bool)) {
	b.setWaits(why)
	is := why != ""
	if was := b.isPaused.Swap(is); (was || is) && setIdle != nil {
		setIdle(is)
	}
}

// A leashGroup holds the deadline that the driver has set for one key (steal.Run.Leash), and the leashes of the pieces
// that run under that key. A group without pieces is dropped once its deadline has passed.
type leashGroup struct {
	deadline time.Duration
	byPiece  map[core.Piece]*proc.Leash
}

// ErrHalted is the cancellation cause of a command that the driver ordered to stop.
var ErrHalted = errors.New("the job's home node stopped the command")

// NewExecutor returns an executor for encoded commands. If log is nil, messages are discarded. The driver must use
// proc.Clock as its clock.
func NewExecutor(runner *proc.Runner, log *slog.Logger) *Executor {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	x := &Executor{runner: runner, log: log, clock: proc.Clock, runningPieces: make(map[core.Piece]*runningPiece), leashes: make(map[uint64]*leashGroup)}
	x.Host, _ = os.Hostname()
	x.ctx, x.cancel = context.WithCancel(context.Background())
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
	l := x.attachLeash(&r)
	piece := &runningPiece{cancel: cancel, leash: l}
	x.runningPieces[r.Piece] = piece
	begun := !x.closed
	if begun {
		x.goroutines.Go(func() { x.run(ctx, r, piece, l, end) })
		return
	}
	delete(x.runningPieces, r.Piece)
	x.detachLeash(&r)
	go end(endFromResults(r.Piece, nil, "")) // not on the driver's goroutine, which waits for this call
}

func (x *Executor) run(ctx context.Context, r steal.Run, piece *runningPiece, l *proc.Leash, end func(steal.End)) {
	var results []proc.Result
	var made []steal.Output
	for i := r.Piece.Lo; i < r.Piece.Hi && ctx.Err() == nil; i++ {
		if x.clock() >= l.Until() {
			break
		}
		b := &Begun{
			Printed: new(proc.Printed), Used: new(proc.Used), Attempt: r.Piece.Attempt, At: time.Now(),
			yield: make(chan struct{}, 1), dismissed: make(chan struct{}, 1),
		}
		x.mu.Lock()
		piece.startedTasks = append(piece.startedTasks, b)
		piece.applyNice()
		x.mu.Unlock()
		res, files := x.execute(ctx, r, i, l, b)
		x.Peaks.Add(strings.TrimPrefix(r.Terms.Name, "exec "), res.Usage.MaxMemory) // a run names its terms "exec PROGRAM"
		if res.State != task.Cancelled {
			res.Notice = cmp.Or(res.Notice, x.firstLimitNotice(&r))
		}
		res.Notice = strings.TrimSpace(StrayNotice(&res) + "\n" + res.Notice)
		results = append(results, res)
		if files != nil {
			made = append(made, steal.Output{Index: i, Name: Files, Data: files})
		}
	}
	x.mu.Lock()
	delete(x.runningPieces, r.Piece)
	x.detachLeash(&r)
	x.mu.Unlock()
	piece.cancel(nil)
	for _, b := range piece.startedTasks {
		b.Printed.End() // the buffered output is about to be handed over
	}
	e := endFromResults(r.Piece, results, x.Host)
	// The failure of a command in a dialogue, or with --node-dir, is its outcome, because no other node may start it again.
	e.Smell = e.Smell && !piece.startedTasks[0].wasDialogue && !piece.startedTasks[0].usedNodeDirs
	if e.State == task.Cancelled {
		steal.CloseAll(made)
	} else {
		e.Outputs = append(e.Outputs, made...)
	}
	end(e)
}

// firstLimitNotice returns the Result.Notice for a command of r, or "" if the previous command belonged to the same job.
func (x *Executor) firstLimitNotice(r *steal.Run) string {
	x.mu.Lock()
	isFirst := x.noticedJob != r.Piece.Job
	x.noticedJob = r.Piece.Job
	x.mu.Unlock()
	if !isFirst {
		return ""
	}
	return x.runner.LimitNotice(&r.Terms.Needs)
}

// userFor returns the user that runs the commands of r, which by has submitted, or nil for this process's user.
func (x *Executor) userFor(r *steal.Run, by string) (*proc.User, error) {
	if r.From != "" {
		return x.Users.userFor(by, false)
	}
	return x.Users.OfJob(by, x.IsLocal == nil || x.IsLocal(r.Piece.Job))
}

// execute runs one command of a piece. files has the changes that a carried command made, and is nil if there are none.
func (x *Executor) execute(
	ctx context.Context, r steal.Run, index uint64, l *proc.Leash, begun *Begun,
) (res proc.Result, files *proc.Capture) {
	k := index - r.Piece.Lo
	if k >= uint64(len(r.Bodies)) {
		return notStartedResult(fmt.Errorf("this node received %d tasks to run, but only %d command lines for them", r.Piece.Len(), len(r.Bodies))), nil
	}
	h, err := x.headerOf(&r)
	if err != nil {
		return notStartedResult(err), nil
	}
	b, err := DecodeBody(r.Bodies[k])
	if err != nil {
		return notStartedResult(err), nil
	}
	if res, ok := h.refuseWithoutSecret(&b, r.From == ""); ok {
		return res, nil
	}
	defer h.noteWithheld(&res)
	try := int(r.Fails) + 1
	c := h.command(&b, try)
	if c.User, err = x.userFor(&r, h.By); err != nil {
		return notStartedResult(err), nil
	}
	if r.From != "" {
		if err := checkPlaces(&h, &b, c.User); err != nil {
			return notStartedResult(err), nil
		}
	}
	c.Give(&r.Terms.Needs, x.supplies())
	if c.MilliCores == 0 && (r.ReportUse != nil || c.Nice > 0) {
		// Commands without a cgroup share one weight, regardless of their number and their nice values.
		c.MilliCoresRequest = int(max(r.Terms.MeasuredCores, task.One))
	}
	c.Pin = PinningOf(r.Terms.Where.Require)
	c.Measured, c.IsWorker, c.MeasuredJob = r.ReportUse, r.Terms.StartsWorkers(), r.Piece.Job.String()
	c.Leash, c.Printed, c.Used, c.Waits = l, begun.Printed, begun.Used, begun.setWaits
	c.Paused = func(why string) { begun.setPaused(why, r.SetIdle) }
	if size := len(r.Hosts); size > 0 {
		c.Also = append(c.Also, fmt.Sprintf("FILCH_GANG_RANK=%d", index%uint64(size)), fmt.Sprintf("FILCH_GANG_SIZE=%d", size), "FILCH_GANG_HOSTS="+strings.Join(x.Names(r.Hosts), ","))
	}
	c.Joined = h.Carry != nil && h.Carry.Joined
	if x.Confined != nil && r.From != "" {
		if err := x.Confined.apply(&h, &c); err != nil {
			return notStartedResult(err), nil
		}
	}
	h.AllowNesting(&c, x.Socket)
	if b.NodeID != "" {
		if res, ok := x.Starts.savedOutcome(&b, try); ok {
			return res, nil
		}
		settle, err := x.Starts.guard(&c, &b, try, x.Starts.homeOf(ctx, &r, &b, index))
		if err != nil {
			return proc.Result{Start: time.Now(), Outcome: task.Outcome{State: task.Failed, Exit: proc.ExitFilchFailed, Err: err}}, nil
		}
		r.Terms.MayYield, c.ListsStrays = false, true
		defer func(ctx context.Context) {
			settle(&res, restartCause(ctx, &res))
			if files == nil && r.From != "" {
				x.Starts.noteOutcome(r.Piece, &b, try, &res)
			}
		}(ctx)
	}
	x.log.Debug("starting a command", "home", r.Piece.Job.Home, "task", b.Seq, "try", try)
	var pusher *live.Pusher
	if h.Live != nil && r.From != "" && x.DialRun != nil {
		var fail context.CancelCauseFunc
		ctx, fail = context.WithCancelCause(ctx)
		defer fail(nil)
		pusher = live.Push(&c, index, h.Live, func(ctx context.Context) (io.ReadWriteCloser, error) {
			return x.DialRun(ctx, string(r.Piece.Job.Home), h.Live.Key)
		}, fail)
		defer func() {
			why, outcome := restartCause(ctx, &res), &res
			if res.State == task.Cancelled && why == nil {
				outcome = nil
			}
			begun.wasDialogue = pusher.End(outcome)
			if begun.wasDialogue && why != nil {
				res.State, res.Exit, res.Signal = task.Failed, proc.ExitFilchFailed, 0
				res.Err = &proc.Failure{Op: "it would have to start again", Err: why}
			}
		}()
	}
	if h.hasInput() {
		var finishInput func(*proc.Result)
		if ctx, finishInput, err = h.Input.Attach(ctx, &c, x.inputLink(&r, &h)); err != nil {
			return missingInputResult(ctx, err), nil
		}
		defer finishInput(&res)
	}
	if h.Carry == nil && h.Anywhere {
		return x.runAnywhere(ctx, &h, c, b.NodeID != ""), nil
	}
	if h.Carry == nil {
		return h.Run(ctx, x.runner, c), nil
	}
	nodeDirs := machine.NodeDirs(h.Carry.Show)
	if res, ok := CheckNodeDirs(x.Host, nodeDirs, c.User); !ok {
		return res, nil
	}
	if len(nodeDirs) > 0 {
		if x.Confined != nil && r.From != "" {
			return notStartedResult(errors.New("--node-dir needs a node that was started with --accept exec")), nil
		}
		defer func() { begun.usedNodeDirs = forbidRestart(&res, c.Printed) }()
	}
	attempt := checkpoint.Attempt{Job: r.Piece.Job.String(), Incarnation: r.Piece.Attempt.Incarnation, N: r.Piece.Attempt.N}
	if r.From == "" && h.Carry.Away == nil {
		folder.EndHolds(wire.Claimant(h.Carry.Key, index))
		if b.Checkpoint != "" && x.Boxes != nil {
			if res, ok := x.Boxes.AwaitCheckpoint(ctx, &c, sandbox.Place{Home: string(r.Piece.Job.Home), Key: h.Carry.Key, Task: index, Attempt: attempt}); !ok {
				return res, nil
			}
			stopWatching := sandbox.WatchGrace(ctx, &c)
			defer func() {
				if err := stopWatching(&res); err != nil && x.Warn != nil {
					x.Warn(r.Piece.Job, fmt.Sprintf("task %d: its checkpoint may be incomplete: %v", index, err))
				}
			}()
		}
		return h.withLocalDir().Run(ctx, x.runner, c), nil
	}
	if x.Boxes == nil {
		return notStartedResult(errors.New("this node does not run commands that use --carry")), nil
	}
	h.prepareCarried(&c)
	var cold *sandbox.ColdStart
	if r.ReportWait != nil {
		cold = &sandbox.ColdStart{MayYield: r.Terms.MayYield, Report: r.ReportWait, ReportInputs: r.ReportInputs, Yield: begun.yield}
	}
	originMayRun := x.originMayRun(ctx, &r.Terms, h.Carry.Away)
	if b.NodeID != "" {
		originMayRun = func() bool { return false }
	}
	res, files = x.Boxes.Run(ctx, x.runner, c, sandbox.Place{Cold: cold, Home: string(r.Piece.Job.Home), Folder: h.Carry.Folder, Key: h.Carry.Key, Dir: h.Carry.Dir, Path: h.Carry.Root, Env: h.Carry.Env, Input: h.Carry.Input, Short: h.Carry.Short,
		Task: index, OriginMayRun: originMayRun, Checks: h.Carry.Checks, WebAssembly: slices.Contains(r.Terms.Where.Require, task.WebAssembly),
		Repeatable: h.Repeatable || r.Terms.Idempotent, Attempt: attempt, HasCheckpoint: b.Checkpoint != "",
		SetResting: r.SetResting, Dismissed: begun.dismissed, MakeScratch: makeScratch,
		NodeDirs: nodeDirs, Show: h.Carry.Show, Channel: slices.Contains(r.Terms.Where.Require, task.ChannelsLabel)})
	if h.Carry.Away != nil && r.From == "" && x.PassOn != nil && b.NodeID == "" && mustRunAtSnapshotOrigin(&res) {
		return x.runAtSnapshotOrigin(ctx, &r.Terms, h.Carry.Away, Passed{Key: h.Carry.Away.Key, Body: r.Bodies[k], Try: try, Timeout: h.Timeout, Memory: h.Memory, Job: h.Job}, res)
	}
	return res, files
}

// FetchAhead fetches the inputs of a carried command that is waiting for a core, as steal.Config.FetchAhead asks. It ignores
// other tasks.
func FetchAhead(ctx context.Context, boxes *sandbox.Sandboxes, r steal.Run) {
	h, err := DecodeHeader(r.Header)
	if err != nil || h.Carry == nil {
		return
	}
	if b, err := DecodeBody(r.Bodies[0]); err == nil {
		boxes.FetchAhead(ctx, new(h.command(&b, 1)), h.Carry.Key, r.Piece.Lo)
	}
}

// PinningOf returns the proc.Command.Pin for a job that requires the given labels. A job asks for pinning by requiring that
// feature.
func PinningOf(require []string) proc.CPUChooser {
	if !slices.Contains(require, task.PinningLabel) {
		return nil
	}
	return pinning.Local()
}

// restartCause returns why a command that has ended with res needs a restart although this node still holds its task. It
// returns nil if the command has an outcome or was stopped from outside.
func restartCause(ctx context.Context, res *proc.Result) error {
	if later := new(sandbox.Later); res.State == task.Cancelled && ctx.Err() == nil && errors.As(res.Err, &later) {
		return errors.New(later.Cause())
	}
	return nil
}

// notStartedResult returns the result for a command that filch could not start. It counts as a failure of filch, not of
// the command.
func notStartedResult(err error) proc.Result {
	return proc.Result{Start: time.Now(), Outcome: task.Outcome{
		State: task.Failed, Exit: proc.ExitFilchFailed, Err: &proc.Failure{Op: "cannot run a command for another node", Err: err},
	}}
}

// Order implements steal.Executor.
func (x *Executor) Order(p core.Piece, o steal.Order) {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := x.runningPieces[p]
	if r == nil {
		return
	}
	switch o {
	case steal.Halt:
		r.leash.Cut() // so that extending the lease's deadline cannot resume this piece
		r.cancel(ErrHalted)
	case steal.Freeze:
		r.leash.Freeze()
	case steal.Thaw:
		r.leash.Thaw()
	case steal.TakeBack:
		r.leash.TakeBack()
	case steal.Yield:
		for _, b := range r.startedTasks {
			notify(b.yield)
		}
	case steal.Dismiss:
		for _, b := range r.startedTasks {
			notify(b.dismissed)
		}
	}
}

// notify sends a value on c, unless one is waiting there already.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Begun returns the command of a task, or nil if the task is not running on this node. A finished task is still
// returned until its whole piece has ended, because the outcomes of a piece are reported together.
func (x *Executor) Begun(job core.JobID, index uint64) *Begun {
	x.mu.Lock()
	defer x.mu.Unlock()
	for p, r := range x.runningPieces {
		if k := index - p.Lo; p.Job == job && index >= p.Lo && k < uint64(len(r.startedTasks)) {
			return r.startedTasks[k]
		}
	}
	return nil
}

// Waiting returns how many commands of a job are waiting for resources that other programs on this machine use, and the
// reason for one of them.
func (x *Executor) Waiting(job core.JobID) (n int, why string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for p, r := range x.runningPieces {
		if k := len(r.startedTasks); p.Job == job && k > 0 && r.startedTasks[k-1].Waits() != "" {
			n, why = n+1, r.startedTasks[k-1].Waits()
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
		l.deadline = until
		for _, one := range l.byPiece {
			one.Move(until)
		}
		return
	}
	now := x.clock()
	for k, l := range x.leashes { // a short loop: there is one entry for each lease that this node holds
		if len(l.byPiece) == 0 && l.deadline < now {
			delete(x.leashes, k)
		}
	}
	x.leashes[key] = &leashGroup{deadline: until, byPiece: make(map[core.Piece]*proc.Leash)}
}

// attachLeash returns a new leash for a piece that is starting. The deadline of the piece's lease counts as expired
// until the driver has set it. A piece without a lease has no deadline. x.mu must be held.
func (x *Executor) attachLeash(r *steal.Run) *proc.Leash {
	if r.Leash == 0 {
		return proc.NewLeash(proc.Forever)
	}
	l := x.leashes[r.Leash]
	if l == nil {
		l = &leashGroup{deadline: x.clock(), byPiece: make(map[core.Piece]*proc.Leash)}
		x.leashes[r.Leash] = l
	}
	one := proc.NewLeash(l.deadline)
	if r.Sleeps {
		one = proc.NewSleep(l.deadline)
	}
	l.byPiece[r.Piece] = one
	return one
}

func (x *Executor) detachLeash(r *steal.Run) {
	if l := x.leashes[r.Leash]; l != nil {
		delete(l.byPiece, r.Piece)
	}
}

// Close stops the running commands and waits for them to end. Pieces that are started afterwards are cancelled at once.
func (x *Executor) Close() error {
	x.mu.Lock()
	x.closed = true
	x.mu.Unlock()
	x.cancel()
	x.goroutines.Wait()
	return nil
}

// supplies returns the named resources that the node has now.
func (x *Executor) supplies() []task.Supply {
	if x.HasNow != nil {
		return x.HasNow()
	}
	return x.Has
}
