package recorder

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/history"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/node/shelf"
	"github.com/filchsched/filch/steal/core"
)

// This file has the goroutine that looks after what a node remembers of its past, and stores it. No task waits for it.

const (
	activeInterval = 2 * time.Second  // while anything runs or changes
	idleInterval   = 20 * time.Second // else: other programs use the machine, too
	// While tasks run, the files are written every storeInterval. A crash loses that much. Failures, members, and the end of the work are stored
	// after minStoreInterval.
	storeInterval    = 30 * time.Second
	minStoreInterval = 3 * time.Second
)

// The files in the folder dirHistory of the data directory.
const (
	dirHistory     = "history"
	historyVersion = 1

	pageBegun    = "begun"    // since when the node keeps a history
	pageRunning  = "running"  // what ran when the files were written last
	pageFailures = "failures" // see failures.go
	pageMembers  = "members"  // see roster.go
	pageHour     = "hour"     // with "-" and its number since 1970: a history.Sheet
	pageDay      = "day"      // likewise: a history.Tab
)

// A Recorder keeps the past of a node.
type Recorder struct {
	signal Signal
	cpus   proc.CPUMeter // for MachineUse
	failed failedJobs
	roster roster
	meter  gaugeMeter

	// Set before run.
	node         *Config
	historyStart time.Time
	loadProblem  string       // why the stored history is not used; "": it is
	shelf        *shelf.Shelf // nil: nothing is stored

	// Only run uses these, and close after it.
	pendingPages   map[string]any // pages that are to be written; nil: removed
	lastStored     time.Time
	hasRunningPage bool // pageRunning has spans
}

// Config lists what a Recorder needs from its node.
type Config struct {
	ID        string
	Dir       string // the data directory, or "" if nothing is stored
	Supplies  []task.Supply
	InMemory  bool // the node is simulated, so there is no machine to measure
	HideNames bool // the gauge does not name the node's jobs
	Log       *slog.Logger

	Tally    *Tally
	Table    *home.Table
	Runs     *runlist.List
	Cluster  Cluster // nil for a standalone node
	Problems Problems

	// Ask runs a function on the scheduler's state.
	Ask func(context.Context, func(*core.Core)) error
	// ViewJob and ViewTask describe a job and one of its tasks as the control API does.
	ViewJob  func(*home.Job) control.Job
	ViewTask func(*home.Job, home.Outcome) control.Task
	NameOf   func(id string) string
	// HasMoved reports whether another node has taken over a job. That node lists its failures.
	HasMoved func(job string) bool
	// Devices returns the devices that a running piece holds. silent collects the runs that did not answer, so that they
	// are not asked again.
	Devices func(r *history.Running, silent map[core.JobID]bool) []string
}

// Cluster is the part of a gossip.Cluster that a Recorder uses.
type Cluster interface {
	Members() []gossip.Member
	Member(peer.ID) (gossip.Member, bool)
	Watch(context.Context) <-chan gossip.Change
	Stats() gossip.Stats
	SetGauge([]byte)
}

// Problems is the list of problems that filch doctor reports.
type Problems interface {
	Note(about, what string) (changed bool)
	Solve(about string)
}

// New returns a Recorder. The caller calls Restore before any task starts, then Run, and finally Close.
func New(c Config) *Recorder {
	return &Recorder{signal: NewSignal(), node: &c, historyStart: time.Now(), pendingPages: make(map[string]any)}
}

// Stir tells the Recorder that something has begun or ended. It does not block.
func (r *Recorder) Stir() { r.signal.Stir() }

// Restore reads what earlier processes have stored, before anything runs. A node starts whatever is wrong with that.
func (r *Recorder) Restore() {
	n, p := r.node, &r.node.Tally.ledger
	if n.Dir == "" {
		return
	}
	s := shelf.At(filepath.Join(n.Dir, dirHistory), historyVersion)
	pages, err := s.Read()
	if err != nil {
		r.loadProblem = "the node cannot store its history: " + err.Error()
		n.Problems.Note(dirHistory, "cannot be saved: "+err.Error())
		return
	}
	running, started := history.Sheet{}, r.historyStart
	for _, page := range pages {
		if err := r.restorePage(p, page, &running); err != nil {
			n.Log.Warn("skipping a damaged part of the node's task history", "file", page.Path, "err", err)
			if !strings.HasPrefix(page.Name, pageDay) { // that stays, and marks the sums as incomplete
				r.pendingPages[page.Name] = nil
			}
		}
	}
	if r.shelf, r.hasRunningPage = s, len(running.Spans) > 0; r.hasRunningPage {
		p.day.AddLost(&running)
	}
	if r.historyStart.Equal(started) { // none was stored
		r.pendingPages[pageBegun] = r.historyStart
	}
}

func (r *Recorder) restorePage(p *ledger, page shelf.Page, running *history.Sheet) (err error) {
	kind, suffix, _ := strings.Cut(page.Name, "-")
	number, _ := strconv.ParseInt(suffix, 10, 32)
	switch kind {
	case pageBegun:
		r.historyStart, err = shelf.Decode(page, r.historyStart)
	case pageRunning:
		*running, err = shelf.Decode(page, history.Sheet{})
	case pageFailures:
		var all []FailedJob
		all, err = shelf.Decode(page, all)
		r.failed.restore(all)
	case pageMembers:
		var all storedRoster
		all, err = shelf.Decode(page, all)
		r.roster.restore(all, time.Now())
	case pageHour:
		var sheet history.Sheet
		if sheet, err = shelf.Decode(page, sheet); err == nil {
			p.day.Restore(number, &sheet)
		}
	case pageDay:
		var tab history.Tab
		tab, err = shelf.Decode(page, history.Tab{Damaged: true})
		p.accounts.Restore(number, &tab)
	}
	return err
}

// Run looks at the node until ctx is done: often while anything happens, else rarely.
func (r *Recorder) Run(ctx context.Context) error {
	n := r.node
	pause := time.NewTimer(activeInterval)
	defer pause.Stop()
	for {
		idle := !r.signal.Clear() && n.Tally.BusyCores() == 0
		r.meter.measure(ctx, n, r.failed.refresh(ctx, n))
		wake, period := (<-chan struct{})(nil), activeInterval
		if r.storeIfDue(idle) && idle {
			wake, period = r.signal.Wake, idleInterval
		}
		for due := false; !due; wake, period = nil, activeInterval {
			pause.Reset(period)
			select {
			case <-ctx.Done():
				return nil
			case <-pause.C:
				due = true
			case <-wake:
				r.meter.sampleCoreUse(n) // the rest ends here
			}
		}
	}
}

// storeIfDue writes the pages that have changed, if that is due, and reports whether it was. still: nothing runs, and nothing has changed lately.
func (r *Recorder) storeIfDue(idle bool) bool {
	ago := time.Since(r.lastStored)
	if r.shelf == nil || ago < minStoreInterval {
		return r.shelf == nil
	}
	r.writeChanges(idle || ago >= storeInterval)
	return true
}

// writeChanges writes what has changed. Without all it does so only for a change of failures or members. What it cannot write stays pending.
func (r *Recorder) writeChanges(all bool) {
	if failed, ok := r.failed.takeChanges(); ok {
		r.pendingPages[pageFailures], all = failed, true
	}
	if members, ok := r.roster.takeChanges(); ok {
		r.pendingPages[pageMembers], all = members, true
	}
	if !all {
		return
	}
	x := r.node.Tally
	x.mu.Lock()
	hours, days, running := x.ledger.day.Changes(), x.ledger.accounts.Changes(), x.runningSheet()
	x.mu.Unlock()
	addPages(r.pendingPages, pageHour, hours)
	addPages(r.pendingPages, pageDay, days)
	if len(running.Spans) > 0 {
		r.pendingPages[pageRunning] = running
	} else if r.hasRunningPage {
		r.pendingPages[pageRunning] = nil
	}
	if r.hasRunningPage = len(running.Spans) > 0; len(r.pendingPages) == 0 {
		return
	}
	var failure error
	for name, page := range r.pendingPages {
		if err := r.shelf.Write(name, page); err != nil {
			failure = err
		} else {
			delete(r.pendingPages, name)
		}
	}
	if r.lastStored = time.Now(); failure == nil {
		r.node.Problems.Solve(dirHistory)
	} else {
		r.node.Problems.Note(dirHistory, fmt.Sprintf("cannot save the latest entries, so they would be lost on restart: %v", failure))
	}
}

func addPages[T any](to map[string]any, kind string, pages map[int64]*T) {
	for number, page := range pages {
		name := fmt.Sprint(kind, "-", number)
		if to[name] = nil; page != nil {
			to[name] = page
		}
	}
}

// Close stores the rest, after run and the driver have ended.
func (r *Recorder) Close() {
	if r.shelf == nil {
		return
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel() // no question reaches the driver any more
	r.failed.refresh(ended, r.node)
	r.meter.sampleCoreUse(r.node)
	r.writeChanges(true)
}
