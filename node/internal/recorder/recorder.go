package recorder

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/internal/base/shelf"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/history"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/steal/core"
)

// This file has the background goroutine that measures the node and saves its history. No task waits for it.

const (
	activeInterval = 2 * time.Second  // between measurements while tasks run or anything changes
	idleInterval   = 20 * time.Second // between measurements otherwise, since other programs also use the machine
	// While tasks run, the history is saved every saveInterval, so a crash loses at most that much. New failures,
	// changes of members, and the end of all work are saved sooner, but at least minSaveInterval after the last write.
	saveInterval    = 30 * time.Second
	minSaveInterval = 3 * time.Second
)

// The history is stored in the subdirectory dirHistory of the data directory. Each of its files is called a page.
const (
	dirHistory     = "history"
	historyVersion = 1

	pageHistoryStart = "begun"    // the time at which the node's history begins
	pageRunning      = "running"  // the tasks that were running at the last write
	pageFailures     = "failures" // the jobs with recent failures; see failures.go
	pageMembers      = "members"  // the members that the node has seen; see roster.go
	pageProcess      = "process"  // whether the node is running, and its crashes; see crashes.go
	pageHour         = "hour"     // the attempts of one hour (history.Sheet); the suffix "-N" counts hours since 1970
	pageDay          = "day"      // the usage of one day (history.Tab); the suffix "-N" counts days since 1970
)

// A Recorder measures a node's load, and stores its history, failed jobs and known members.
type Recorder struct {
	signal Signal
	cpus   proc.CPUMeter // measures the machine's CPU use for MachineUse
	failed failedJobs
	roster roster
	meter  gaugeMeter

	// These fields are set before Run is called.
	node           *Config
	historyStart   time.Time
	process        processRecord
	restoreProblem string       // why the stored history cannot be used; "" if it can
	historyFiles   *shelf.Shelf // writes the history's files; nil if nothing is stored

	// Only Run uses these fields, and Close after Run has returned.
	pendingPages   map[string]any // the history files to write, by name; a nil value deletes the file
	lastSavedAt    time.Time
	hasRunningPage bool // whether the stored list of running tasks (pageRunning) has any entries
}

// Config lists what a Recorder needs from its node.
type Config struct {
	ID        string
	Dir       string // the data directory, or "" if nothing is stored
	Supplies  func() []task.Supply
	InMemory  bool        // the node is simulated, so there is no machine to measure
	HideNames func() bool // reports whether the announced load summary omits the names of jobs; not called without Cluster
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
	// HasMoved reports whether another node has taken over a job. That node then lists the job's failures.
	HasMoved func(job string) bool
	// Devices returns the devices that a running piece uses. silent collects the runs that did not answer, so that they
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

// Stir notifies the Recorder that something has started or ended. It does not block.
func (r *Recorder) Stir() { r.signal.Stir() }

// Restore reads the history that earlier processes stored. Call it before any task starts. It reports problems instead
// of returning an error, because a damaged history must not keep the node from starting.
func (r *Recorder) Restore() {
	n, p := r.node, &r.node.Tally.ledger
	if n.Dir == "" {
		return
	}
	s := shelf.At(filepath.Join(n.Dir, dirHistory), historyVersion)
	pages, err := s.Read()
	if err != nil {
		r.restoreProblem = "the node cannot store its history: " + err.Error()
		n.Problems.Note(dirHistory, "cannot be saved: "+err.Error())
		return
	}
	running, started := history.Sheet{}, r.historyStart
	for _, page := range pages {
		if err := r.restorePage(p, page, &running); err != nil {
			n.Log.Warn("skipping a damaged part of the node's task history", "file", page.Path, "err", err)
			if !strings.HasPrefix(page.Name, pageDay) { // keep a damaged day, to mark the totals as incomplete
				r.pendingPages[page.Name] = nil
			}
		}
	}
	if r.historyFiles, r.hasRunningPage = s, len(running.Spans) > 0; r.hasRunningPage {
		p.day.AddLost(&running)
	}
	r.process.noteStart(time.Now())
	r.pendingPages[pageProcess] = r.process
	if r.historyStart.Equal(started) { // no start time was stored
		r.pendingPages[pageHistoryStart] = r.historyStart
	}
}

func (r *Recorder) restorePage(p *ledger, page shelf.Page, running *history.Sheet) (err error) {
	kind, suffix, _ := strings.Cut(page.Name, "-")
	number, _ := strconv.ParseInt(suffix, 10, 32)
	switch kind {
	case pageHistoryStart:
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
	case pageProcess:
		r.process, err = shelf.Decode(page, processRecord{})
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

// idleRoundsPerCheck is how many measurements of an idle node share one check of its failed jobs. While the node is idle,
// these can only expire or be taken over.
const idleRoundsPerCheck = 15

// Run measures the node and saves its history until ctx is done. It does so every activeInterval while the node is
// busy, and every idleInterval otherwise.
func (r *Recorder) Run(ctx context.Context) error {
	n := r.node
	pause := time.NewTimer(activeInterval)
	defer pause.Stop()
	var failed []FailedJob
	for idleRounds := 0; ; idleRounds++ {
		idle := !r.signal.Clear() && n.Tally.BusyCores() == 0
		if !idle {
			idleRounds = 0
		}
		if idleRounds <= 1 || idleRounds%idleRoundsPerCheck == 0 && slices.ContainsFunc(failed, n.isObsolete) {
			failed = r.failed.refresh(ctx, n)
		}
		r.meter.measure(ctx, n, failed)
		wake, period := (<-chan struct{})(nil), activeInterval
		if r.saveIfDue(idle) && idle {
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
				r.meter.sampleCoreUse(n) // close the idle period, so that it does not dilute the next sample
			}
		}
	}
}

// saveIfDue writes the history files that are due. If the node is idle, all changes are due. It returns false if the
// last write was too recent, so that the caller has to try again soon.
func (r *Recorder) saveIfDue(idle bool) bool {
	ago := time.Since(r.lastSavedAt)
	if r.historyFiles == nil || ago < minSaveInterval {
		return r.historyFiles == nil
	}
	r.writeChanges(idle || ago >= saveInterval)
	return true
}

// writeChanges writes the history files that have changed. If all is false, it writes only if the failures or the
// members have changed. Files that cannot be written remain pending.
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
	hours, days, running := x.ledger.day.Changes(), x.ledger.accounts.Changes(), x.runningHistoryEntries()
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
		if err := r.historyFiles.Write(name, page); err != nil {
			failure = err
		} else {
			delete(r.pendingPages, name)
		}
	}
	if r.lastSavedAt = time.Now(); failure == nil {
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

// Close saves the remaining changes. Call it after Run has returned and the scheduler has stopped.
func (r *Recorder) Close() {
	if r.historyFiles == nil {
		return
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel() // the scheduler has stopped, so queries to it must fail at once
	r.failed.refresh(ended, r.node)
	r.meter.sampleCoreUse(r.node)
	r.pendingPages[pageProcess] = processRecord{Crashes: r.process.Crashes}
	r.writeChanges(true)
}
