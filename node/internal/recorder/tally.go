package recorder

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/history"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// Tally is the steal.Executor of a node: it counts what goes through it to the one that executes, runs
// that execute their own tasks included.
type Tally struct {
	steal.Executor
	self     core.PeerID
	onChange func() // something began or ended; must not block

	busyCores     atomic.Int64               // that runs hold
	functionCores atomic.Int64               // the part of cores that functions hold
	NodeCores     func() int                 // cores of the node; set before the first Start
	Runs          *runlist.List              // of this machine; set before the first Start
	OwnJob        func(core.JobID) *home.Job // of this home, or nil; likewise
	epoch         time.Time                  // from which recent counts

	mu            sync.Mutex
	nextStart     chan struct{}       // see NextStart; nil: nothing waits; guarded by mu
	recent        history.Log         // guarded by mu
	ledger        ledger              // guarded by mu
	runningByKind map[task.Kind]int64 // that run; guarded by mu
	endCounts     map[EndKey]uint64   // guarded by mu
	stolen        map[Source]*Stolen  // guarded by mu; at most maxSources, and overflowSource
	stolenSeq     uint64              // ends of tasks of other homes; guarded by mu
}

// An EndKey is a kind of task and the state in which it ended here, for tasks of any home.
type EndKey struct {
	Kind  task.Kind
	State task.State
}

// A Source names the home of tasks that ran here, and the node that granted them: the home itself, or an earlier
// holder.
type Source struct{ Home, From core.PeerID }

// Stolen is what was run here for another home.
type Stolen struct {
	Tasks, Failed uint64
	Ran           time.Duration
	lastSeq       uint64     // when, counted in ends
	lastJob       core.JobID // the last one
	Job, Runs     string     // what people call it, and what it runs
	Direct        bool       // it came from its home, or from the node of the run that is
}

// maxSources bounds the homes that are told apart: each run of a command line is one of its own. What was run for
// those that gave no work for longest is kept as one sum, under overflowSource.
const maxSources = 256

var overflowSource = Source{}

var _ steal.Executor = (*Tally)(nil)

// NewTally returns a Tally that passes all work on to another executor. It calls stir, which must not block, whenever a
// piece begins or ends.
func NewTally(self core.PeerID, to steal.Executor, stir func()) *Tally {
	return &Tally{
		Executor: to, self: self, onChange: stir, NodeCores: func() int { return 1 }, Runs: new(runlist.List), OwnJob: func(core.JobID) *home.Job { return nil }, epoch: time.Now(),
		runningByKind: make(map[task.Kind]int64), endCounts: make(map[EndKey]uint64), stolen: make(map[Source]*Stolen),
	}
}

// NextStart returns a channel that is closed when a run next takes the first core. Call it before busy, so that no start is missed.
func (x *Tally) NextStart() <-chan struct{} {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.nextStart == nil {
		x.nextStart = make(chan struct{})
	}
	return x.nextStart
}

// Start implements steal.Executor.
func (x *Tally) Start(r steal.Run, end func(steal.End)) {
	kind, cores, n := r.Terms.Kind, int64(r.Terms.Needs.CoresOrOne()), int64(r.Piece.Len())
	first := x.busyCores.Add(cores) == cores
	if kind == task.KindFunc {
		x.functionCores.Add(cores)
	}
	x.mu.Lock()
	if first && x.nextStart != nil {
		close(x.nextStart)
		x.nextStart = nil
	}
	x.runningByKind[kind] += n
	running := x.recordStart(&r)
	x.mu.Unlock()
	x.onChange()
	x.Executor.Start(r, func(e steal.End) {
		x.busyCores.Add(-cores)
		if kind == task.KindFunc {
			x.functionCores.Add(-cores)
		}
		x.countEnd(&r, &e, running)
		end(e)
		x.onChange()
	})
}

// countEnd takes in the end of a run, which may be of fewer tasks than were started.
func (x *Tally) countEnd(r *steal.Run, e *steal.End, running *history.Running) {
	kind := r.Terms.Kind
	x.mu.Lock()
	defer x.mu.Unlock()
	x.recordEnd(running, e)
	x.runningByKind[kind] -= int64(r.Piece.Len())
	n, failed := e.Piece.Len(), uint64(len(e.Exceptions))
	if e.State == task.Failed {
		failed = n
	}
	if e.State == task.Cancelled {
		x.endCounts[EndKey{kind, task.Cancelled}] += n
		return
	}
	x.endCounts[EndKey{kind, task.Failed}] += failed
	x.endCounts[EndKey{kind, task.Done}] += n - failed
	if home := e.Piece.Job.Home; home != x.self {
		t := x.touchSource(Source{home, r.From})
		t.Tasks += n
		t.Failed += failed
		t.Ran += e.Ran
		t.Direct = r.Depth <= 1 || session.IsRun(home) && r.Depth == 2
		if t.Runs = r.Terms.Name; t.lastJob != e.Piece.Job {
			t.lastJob, t.Job = e.Piece.Job, jobName(r)
		}
	}
}

// jobName is what people call the job of a run; "" if it is not told. It takes the header apart, so it is
// asked once a job, or little more.
func jobName(r *steal.Run) string {
	if r.Terms.Kind != task.KindProc {
		return ""
	}
	h, err := command.DecodeHeader(r.Header)
	if err != nil {
		return ""
	}
	return h.Job
}

// touchSource is the count of a key. x.mu is held.
func (x *Tally) touchSource(k Source) *Stolen {
	t := x.stolen[k]
	if t == nil {
		if len(x.stolen) >= maxSources {
			x.evictOldestSource()
		}
		t = new(Stolen)
		x.stolen[k] = t
	}
	x.stolenSeq++
	t.lastSeq = x.stolenSeq
	return t
}

// evictOldestSource adds the home that gave no work for longest to overflowSource. x.mu is held.
func (x *Tally) evictOldestSource() {
	oldest := overflowSource
	for k, t := range x.stolen {
		if k != overflowSource && (oldest == overflowSource || t.lastSeq < x.stolen[oldest].lastSeq) {
			oldest = k
		}
	}
	sum, t := x.stolen[overflowSource], x.stolen[oldest]
	if sum == nil {
		sum = new(Stolen)
		x.stolen[overflowSource] = sum
	}
	sum.Tasks += t.Tasks
	sum.Failed += t.Failed
	sum.Ran += t.Ran
	delete(x.stolen, oldest)
}

// BusyCores is how many cores runs hold. A part of one counts as one.
func (x *Tally) BusyCores() int { return task.Amount(x.busyCores.Load()).Ceil() }

// Stolen is what was run here for others.
func (x *Tally) Stolen() map[Source]Stolen {
	x.mu.Lock()
	defer x.mu.Unlock()
	all := make(map[Source]Stolen, len(x.stolen))
	for k, t := range x.stolen {
		all[k] = *t
	}
	return all
}

// Counts are how many tasks run and how many ended in what, whosever they are.
func (x *Tally) Counts() (running map[task.Kind]int64, ended map[EndKey]uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	running, ended = make(map[task.Kind]int64), make(map[EndKey]uint64)
	for _, k := range []task.Kind{task.KindFunc, task.KindProc} { // there before their first task
		running[k] = 0
		for _, s := range []task.State{task.Done, task.Failed, task.Cancelled} {
			ended[EndKey{k, s}] = 0
		}
	}
	maps.Copy(running, x.runningByKind)
	maps.Copy(ended, x.endCounts)
	return running, ended
}

// FunctionCores is how many cores functions hold. A part of one counts as one.
func (x *Tally) FunctionCores() int { return task.Amount(x.functionCores.Load()).Ceil() }

// maxAttempts is how many finished attempts one answer has. With their columns they take about 8 KiB.
const maxAttempts = 256

// recordStart records the start of a piece. x.mu is held.
func (x *Tally) recordStart(r *steal.Run) *history.Running {
	runs := strings.TrimPrefix(r.Terms.Name, "exec ") // the name that a run gives its terms
	about := func() history.Job { return x.describeJob(r, runs) }
	running := x.recent.Begin(time.Since(x.epoch), r.Piece.Job, about, r.Piece.Span, r.Terms.Needs.CoresOrOne().Ceil(), x.NodeCores())
	needs := &r.Terms.Needs
	running.Cores, running.GPUs, running.Named = float64(needs.CoresOrOne())/float64(task.One), float64(needs.Of(task.GPU).Ceil()), len(needs.Named) > 0
	if r.Terms.Kind == task.KindProc && runs != control.Private {
		running.Bodies = r.Bodies
	}
	return running
}

// describeJob describes the job of a run to the history. Of a private one that is the name.
func (x *Tally) describeJob(r *steal.Run, runs string) history.Job {
	j := history.Job{Runs: runs}
	if r.Terms.Kind == task.KindProc && r.Header != nil {
		if h, err := command.DecodeHeader(r.Header); err == nil {
			j.Name, j.User = h.Job, command.NameOf(h.By)
		}
	} else if run, ok := x.Runs.ByJob(r.Piece.Job); ok { // it executes its own tasks
		j.Name, j.User = run.Name, run.User
	} else if own := x.OwnJob(r.Piece.Job); own != nil {
		j.Name = own.Title
	}
	if j.Tenant = r.Terms.As; runs == control.Private {
		j.User, j.Tenant = "", ""
	}
	return j
}

// recordEnd records the end of a piece. x.mu is held.
func (x *Tally) recordEnd(running *history.Running, e *steal.End) {
	state, exit := e.State, int(e.Exit)
	for _, one := range e.Exceptions {
		if one.State == task.Failed {
			state, exit = one.State, int(one.Exit)
		}
	}
	at := time.Now()
	x.ledger.recordEnd(running, e, at.Sub(x.epoch), sinceUnixEpoch(at))
	x.recent.End(running, at.Sub(x.epoch), e.Piece.Span, state, exit)
}

// Recent returns what runs, the oldest first, and what ran, with the time at which that held.
func (x *Tally) Recent() (now time.Duration, running []history.Running, ended []history.Attempt) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now, running = time.Since(x.epoch), x.recent.Running()
	slices.SortFunc(running, func(a, b history.Running) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), slices.CompareFunc(a.Rows, b.Rows, func(a, b history.Rows) int { return a.First - b.First }))
	})
	return now, running, x.recent.Lately(now, maxAttempts)
}
