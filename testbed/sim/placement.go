package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file implements the theme "places". Jobs prefer certain nodes, spread their tasks over racks, need licences and
// have rate limits. Some nodes are reserved for jobs that require their label.

// assignRacks gives each node a rack label, and reserves some nodes other than the homes for jobs that require a GPU.
func (w *world) assignRacks() {
	w.hasPlacement = true
	for k, n := range w.nodes {
		n.labels = append([]string{[]string{"rack=a", "rack=b"}[k%2]}, n.labels...)
		if k >= 2 && w.extraRand.IntN(3) == 0 {
			n.labels = []string{"!gpu", "gpu", "rack=c"}
		}
	}
}

// addPlacementTerms adds a random rate limit, spread key, licence requirement and preference to a job's terms.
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

// licencePool is the cluster-wide resource that each node has for its own jobs.
var licencePool = []task.Supply{{Name: "cluster:licence", Amount: task.Count(2)}}

// checkLicences checks, when a task starts, that a home's running tasks on all nodes need no more licences than it has.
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
					if !r.suspended { // a task on a sleeping machine does not count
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

// checkRate checks, when a task starts, that the job has not started more tasks than its rate allows since its
// submission, by its home's clock. Each restart of the home allows one more start.
func (c *checker) checkRate(f *jobState, x *execution) {
	if f.starts += x.Piece.Len(); f.terms.Every == 0 || f.isLost() {
		return
	}
	lives := uint64(1 + f.home.life - f.homeLife)
	if turns := lives + uint64((f.home.clock()-f.submittedAt+rateSlack*time.Duration(lives))/f.terms.Every); f.starts > turns {
		c.failTask(f, x.Piece.Lo, "rate: %d tasks of %v have started, and there were %d turns", f.starts, f.id, turns)
	}
}

// rateSlack is the time that checkRate adds, because a home may use its permission to start a task late.
const rateSlack = 20 * time.Millisecond

// excludedByReservation reports whether a node is reserved for jobs with a label that this job does not require. It
// deliberately does not use package task, which is the code under test.
func (f *jobState) excludedByReservation(n *node) bool {
	kept := slices.ContainsFunc(n.labels, func(l string) bool {
		of, keeps := strings.CutPrefix(l, "!")
		return keeps && !slices.Contains(f.terms.Where.Require, of)
	})
	return kept && !(n == f.home && f.terms.Kind == task.KindFunc)
}
