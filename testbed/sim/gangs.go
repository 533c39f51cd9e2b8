package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has worlds in which tasks start in gangs (theme "gangs"): two homes may want the same cores, and members are lost.

// gangTerms makes the tasks of a job commands that start in gangs of two or three. There are cores for one at least.
func (w *world) gangTerms(t core.Terms) core.Terms {
	cores := 0
	for _, n := range w.nodes {
		if n.alive {
			cores += n.cores
		}
	}
	g := core.Terms{Name: t.Name, Kind: task.KindProc, Retries: t.Retries, Durable: t.Durable, Gang: uint32(max(1, min(cores, 2+w.extraRand.IntN(2))))}
	if w.extraRand.IntN(3) == 0 {
		g.Where.MaxRunning = g.Gang + 1
	}
	return g
}

const (
	// maxGangSkew is how far apart the members of a gang start if nothing is wrong: a message and its answer over the longest lines.
	maxGangSkew = 2 * time.Second
	// maxPartialGangTime is for how long a part of a gang may run: until a lease is over here, twice if the home suspects itself, and its end has gone to the others.
	maxPartialGangTime = 3 * core.LeaseTTL
)

// checkGang checks, some time after a member of a gang has started, that the others have, too. With faults the member may have been stopped instead.
func (c *checker) checkGang(f *jobState, x *execution) {
	size := uint64(f.terms.Gang)
	if size == 0 {
		return
	}
	t := &f.tasks[x.Piece.Lo]
	t.startTimes = append(t.startTimes, c.w.now)
	within, calm := maxPartialGangTime, c.w.faults == 0
	if calm {
		within = maxGangSkew
	}
	c.w.after(within, func() {
		if c.w.faults > 0 && (calm || x.ended || x.halting || x.suspended || x.n.frozen || f.home.frozen) || f.cancelAccepted || f.isLost() {
			return
		}
		first := x.Piece.Lo / size * size
		for i := first; i < min(first+size, uint64(len(f.tasks))); i++ {
			if !f.tasks[i].cancelledAlone && !slices.ContainsFunc(f.tasks[i].startTimes, func(at time.Duration) bool { return max(at-x.startedAt, x.startedAt-at) <= within }) {
				c.failTask(f, i, "gang: %v has run at %s without task %d for %v", x.Piece, x.n.name, i, within)
			}
		}
	})
}

// failedWithGang reports whether a task has failed since its gang could not start again as a whole.
func (f *jobState) failedWithGang(e *core.Commit) bool {
	return f.terms.Gang > 0 && e.State == task.Failed && strings.Contains(e.Reason, "the gang cannot be restarted")
}
