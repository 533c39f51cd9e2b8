package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file has worlds in which jobs prefer nodes, are spread over racks and have a rate, and in which some nodes are kept for jobs that require their
// label (theme "places").

// assignRacks gives nodes racks, and keeps some that are no homes for jobs with a GPU.
func (w *world) assignRacks() {
	w.hasPlacement = true
	for k, n := range w.nodes {
		n.labels = append([]string{[]string{"rack=a", "rack=b"}[k%2]}, n.labels...)
		if k >= 2 && w.extraRand.IntN(3) == 0 {
			n.labels = []string{"!gpu", "gpu", "rack=c"}
		}
	}
}

// addPlacementTerms adds to the terms of a job what the home heeds.
func (w *world) addPlacementTerms(t *core.Terms) {
	pick := func(n int) int { return w.extraRand.IntN(n) }
	t.Every = []time.Duration{0, time.Millisecond, 50 * time.Millisecond, 300 * time.Millisecond}[pick(4)]
	t.Spread = []string{"", "", "rack", "none"}[pick(4)]
	if t.Kind == task.KindProc && pick(2) == 0 {
		t.Needs.Named = []task.Need{{Name: licencePool[0].Name, Amount: task.One}}
		t.Keep, t.Idempotent, t.Sleep = false, false, false
	}
	if pick(2) == 0 {
		t.Prefer = []string{[]string{"gpu", "rack=b", "none"}[pick(3)]}
	}
}

// licencePool are what each node has for the whole cluster.
var licencePool = []task.Supply{{Name: "cluster:licence", Amount: task.Count(2)}}

// checkLicences checks at each start that no more tasks run, wherever, than their home has licences.
func (c *checker) checkLicences(x *execution) {
	f := c.job(x.Piece.Job)
	if len(f.terms.Needs.ClusterWide()) == 0 {
		return
	}
	running := 0
	for _, o := range c.jobList {
		if o.home == f.home && len(o.terms.Needs.ClusterWide()) > 0 {
			for k := range o.tasks {
				for _, r := range o.tasks[k].running {
					if !r.suspended { // its machine sleeps
						running++
					}
				}
			}
		}
	}
	if running > 2 {
		c.failTask(f, x.Piece.Lo, "licences: %d of the 2 of %s are in use", running, f.home.name)
	}
}

// checkRate checks at each start that no more have started than turns have passed since the job came, by its home's clock. Each process of a home begins anew.
func (c *checker) checkRate(f *jobState, x *execution) {
	if f.starts += x.Piece.Len(); f.terms.Every == 0 || f.isLost() {
		return
	}
	lives := uint64(1 + f.home.life - f.homeLife)
	if turns := lives + uint64((f.home.clock()-f.submittedAt+rateSlack*time.Duration(lives))/f.terms.Every); f.starts > turns {
		c.failTask(f, x.Piece.Lo, "rate: %d tasks of %v have started, and there were %d turns", f.starts, f.id, turns)
	}
}

// rateSlack is for how long turns may be used up late.
const rateSlack = 20 * time.Millisecond

// excludedByReservation reports whether a node is kept for other jobs than this one. It does not ask package task, which the nodes ask.
func (f *jobState) excludedByReservation(n *node) bool {
	kept := slices.ContainsFunc(n.labels, func(l string) bool {
		of, keeps := strings.CutPrefix(l, "!")
		return keeps && !slices.Contains(f.terms.Where.Require, of)
	})
	return kept && !(n == f.home && f.terms.Kind == task.KindFunc)
}
