package node

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/node/history"
	"github.com/filchsched/filch/node/shelf"
)

// This file has the goroutine that looks after what a node remembers of its past, and stores it. No task waits for it.

const (
	lookPeriod = 2 * time.Second  // while anything runs or changes
	restPeriod = 20 * time.Second // else: other programs use the machine, too
	// While tasks run, the files are written every storePeriod. A crash loses that much. Failures, members, and the end of the work are stored
	// after storeGap.
	storePeriod = 30 * time.Second
	storeGap    = 3 * time.Second
)

// The files in the folder dirHistory of the data directory.
const (
	dirHistory     = "history"
	historyVersion = 1

	pageBegun    = "begun"    // since when the node keeps a history
	pageRunning  = "running"  // what ran when the files were written last
	pageFailures = "failures" // see failed.go
	pageMembers  = "members"  // see roster.go
	pageHour     = "hour"     // with "-" and its number since 1970: a history.Sheet
	pageDay      = "day"      // likewise: a history.Tab
)

// A recorder keeps the past of a node.
type recorder struct {
	stirrer
	failed failedJobs
	roster roster
	meter  meter

	// Set before run.
	node    *Node
	begun   time.Time
	foreign string       // why the stored history is not used; "": it is
	shelf   *shelf.Shelf // nil: nothing is stored

	// Only run uses these, and close after it.
	pending    map[string]any // pages that are to be written; nil: removed
	stored     time.Time
	wasRunning bool // pageRunning has spans
}

func newRecorder(n *Node) *recorder {
	return &recorder{stirrer: newStirrer(), node: n, begun: time.Now(), pending: make(map[string]any)}
}

// restore reads what earlier processes have stored, before anything runs. A node starts whatever is wrong with that.
func (r *recorder) restore(p *past) {
	n := r.node
	if n.self.dir == "" {
		return
	}
	s := shelf.At(filepath.Join(n.self.dir, dirHistory), historyVersion)
	pages, err := s.Read()
	if err != nil {
		r.foreign = "the node cannot store its history: " + err.Error()
		n.problems.note(dirHistory, "cannot be saved: "+err.Error())
		return
	}
	running, started := history.Sheet{}, r.begun
	for _, page := range pages {
		if err := r.restorePage(p, page, &running); err != nil {
			n.log.Warn("skipping a damaged part of the node's task history", "file", page.Path, "err", err)
			if !strings.HasPrefix(page.Name, pageDay) { // that stays, and marks the sums as incomplete
				r.pending[page.Name] = nil
			}
		}
	}
	if r.shelf, r.wasRunning = s, len(running.Spans) > 0; r.wasRunning {
		p.day.AddLost(&running)
	}
	if r.begun.Equal(started) { // none was stored
		r.pending[pageBegun] = r.begun
	}
}

func (r *recorder) restorePage(p *past, page shelf.Page, running *history.Sheet) (err error) {
	kind, suffix, _ := strings.Cut(page.Name, "-")
	number, _ := strconv.ParseInt(suffix, 10, 32)
	switch kind {
	case pageBegun:
		r.begun, err = shelf.Decode(page, r.begun)
	case pageRunning:
		*running, err = shelf.Decode(page, history.Sheet{})
	case pageFailures:
		var all []failedJob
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

// run looks at the node until ctx is done: often while anything happens, else rarely.
func (r *recorder) run(ctx context.Context) error {
	n := r.node
	pause := time.NewTimer(lookPeriod)
	defer pause.Stop()
	for {
		still := !r.stirred.Swap(false) && n.work.exec.busy() == 0
		r.meter.look(ctx, n, r.failed.refresh(ctx, n))
		wake, period := (<-chan struct{})(nil), lookPeriod
		if r.store(still) && still {
			wake, period = r.wake, restPeriod
		}
		for due := false; !due; wake, period = nil, lookPeriod {
			pause.Reset(period)
			select {
			case <-ctx.Done():
				return nil
			case <-pause.C:
				due = true
			case <-wake:
				r.meter.share(n) // the rest ends here
			}
		}
	}
}

// store writes the pages that have changed, if that is due, and reports whether it was. still: nothing runs, and nothing has changed lately.
func (r *recorder) store(still bool) bool {
	ago := time.Since(r.stored)
	if r.shelf == nil || ago < storeGap {
		return r.shelf == nil
	}
	r.write(still || ago >= storePeriod)
	return true
}

// write writes what has changed. Without all it does so only for a change of failures or members. What it cannot write stays pending.
func (r *recorder) write(all bool) {
	if failed, ok := r.failed.stored(); ok {
		r.pending[pageFailures], all = failed, true
	}
	if members, ok := r.roster.stored(); ok {
		r.pending[pageMembers], all = members, true
	}
	if !all {
		return
	}
	x := r.node.work.exec
	x.mu.Lock()
	hours, days, running := x.past.day.Changes(), x.past.accounts.Changes(), x.unfinished()
	x.mu.Unlock()
	addPages(r.pending, pageHour, hours)
	addPages(r.pending, pageDay, days)
	if len(running.Spans) > 0 {
		r.pending[pageRunning] = running
	} else if r.wasRunning {
		r.pending[pageRunning] = nil
	}
	if r.wasRunning = len(running.Spans) > 0; len(r.pending) == 0 {
		return
	}
	var failure error
	for name, page := range r.pending {
		if err := r.shelf.Write(name, page); err != nil {
			failure = err
		} else {
			delete(r.pending, name)
		}
	}
	if r.stored = time.Now(); failure == nil {
		r.node.problems.solve(dirHistory)
	} else {
		r.node.problems.note(dirHistory, fmt.Sprintf("cannot save the latest entries, so they would be lost on restart: %v", failure))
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

// close stores the rest, after run and the driver have ended.
func (r *recorder) close() {
	if r.shelf == nil {
		return
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel() // no question reaches the driver any more
	r.failed.refresh(ended, r.node)
	r.meter.share(r.node)
	r.write(true)
}
