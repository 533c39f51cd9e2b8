package core

import (
	"maps"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file charges a job for the cores that the descendants of its calls hold anywhere in the cluster. Leases do not
// show these cores: children in the engine's deques spread over all workers of a machine without any lease, and a
// child that leaves its machine is leased from its parent's node, not from the home node of the root job.
//
// So each node measures the workers that a root job uses (Spawning), subtracts the root's own leased calls, which the
// home node counts already, and adds the reports of its holders. It sends the sum upstream with its heartbeats.
// Nothing is counted per call or per child, and a job that spawns nothing causes no reports.

// reportLasts is how long a holder's report counts. A holder that holds nothing any more sends no further heartbeat.
const reportLasts = BeatEvery * 3 / 2

// callsPerWorker is how many runs a job may have for each core while it shares the workers with another job's children.
// With only one, none of its calls would be queued when a worker becomes free, and the other job would get that worker.
const callsPerWorker = 2

// Spawning reports how root jobs have used the engine's workers since the last report. The driver sends it about twice
// a second while calls spawn children on this node, and once with an empty list afterwards.
type Spawning struct{ Jobs []WorkerUse }

func (Spawning) event() {}

// A WorkerUse is one root job's use of the engine.
type WorkerUse struct {
	Root    JobID
	Cores   task.Amount // workers that its calls and their descendants held, on average
	Spawns  bool        // its calls have spawned children on this node, or are descendants themselves
	Waiting bool        // children wait in the engine's deques
}

// A JobCores reports how many more cores a root job holds than its own leases show, at the sender and at the nodes that
// report to the sender. The number is negative if leased calls are waiting for their children or for a worker.
type JobCores struct {
	Job   JobID
	Cores task.Amount
}

// families has the root jobs that this node has measurements or reports of.
type families struct {
	c          *Core
	byRoot     map[JobID]*family
	order      []*family
	reportedAt time.Duration // when the engine last reported
	expireAt   time.Duration // when old reports are dropped next
}

// A family holds the measurements and reports about the descendants of one root job.
type family struct {
	root    JobID
	here    bool        // the engine's last report lists the job
	spawns  bool        // as in WorkerUse
	waiting bool        // as in WorkerUse
	cores   task.Amount // as in WorkerUse
	extra   task.Amount // cores, less the cores of the root's own calls
	reports map[PeerID]coresReport
	reclaim reclaimState
}

type coresReport struct {
	cores task.Amount
	at    time.Duration
}

// of returns the family of a root job, and creates it if necessary.
func (fs *families) of(root JobID) *family {
	f := fs.byRoot[root]
	if f == nil {
		if fs.byRoot == nil {
			fs.byRoot = make(map[JobID]*family)
		}
		f = &family{root: root, reports: make(map[PeerID]coresReport), reclaim: reclaimState{since: fs.c.now}}
		fs.byRoot[root], fs.order = f, append(fs.order, f)
	}
	return f
}

// sum returns the cores that the root job holds beyond its leases, on this node and downstream.
func (f *family) sum() task.Amount {
	n := f.extra
	for _, r := range f.reports {
		n += r.cores
	}
	return n
}

// measured takes in a report of the engine.
func (fs *families) measured(ev Spawning) {
	c := fs.c
	fs.reportedAt = c.now
	for _, f := range fs.order {
		f.here, f.spawns, f.waiting, f.cores, f.extra = false, false, false, 0, 0
	}
	for _, use := range ev.Jobs {
		f := fs.of(use.Root)
		f.here, f.spawns, f.waiting, f.cores = true, use.Spawns, use.Waiting, use.Cores
		f.extra = use.Cores - c.coresOfJob(use.Root)
	}
	c.stir()
	fs.update()
}

// engineDivides reports whether calls of a job would share the engine's workers with children of another job. Children
// can use every worker, however few runs their job has, so the calls are owed callsPerWorker runs for each core and
// need not wait for them. The engine then divides the workers by weight, and the machine is not oversubscribed.
func (c *Core) engineDivides(id JobID, t *Terms) bool {
	return t.Kind == task.KindFunc &&
		slices.ContainsFunc(c.families.order, func(f *family) bool { return f.waiting && f.root != id && f.root != t.Root })
}

// reported takes in the reports of a holder's heartbeat, which replace its earlier ones.
func (fs *families) reported(from PeerID, all []JobCores) {
	if len(all) == 0 && len(fs.order) == 0 {
		return
	}
	for _, f := range fs.order {
		delete(f.reports, from)
	}
	const most = demandMost * task.One
	for _, r := range all[:min(len(all), maxJobReports)] {
		fs.of(r.Job).reports[from] = coresReport{min(max(r.Cores, -most), most), fs.c.now}
	}
	fs.update()
}

// due drops old reports from time to time.
func (fs *families) due() {
	if len(fs.order) > 0 && fs.c.comes(&fs.expireAt) {
		fs.update()
	}
}

// update drops old reports, and charges the root jobs of this home node.
func (fs *families) update() {
	c := fs.c
	fs.order = slices.DeleteFunc(fs.order, func(f *family) bool {
		maps.DeleteFunc(f.reports, func(_ PeerID, r coresReport) bool { return c.now-r.at >= reportLasts })
		if j := c.jobs[f.root]; j != nil {
			j.chargeDescendants(f.sum(), f.spawns || !f.here && f.sum() > 0)
		}
		if f.here || len(f.reports) > 0 {
			return false
		}
		delete(fs.byRoot, f.root)
		return true
	})
	if len(fs.order) > 0 {
		fs.expireAt = c.now + reportLasts/3
		c.alarm(fs.expireAt)
	}
}

// chargeDescendants sets the cores that the job holds beyond its leases.
func (j *job) chargeDescendants(cores task.Amount, spawns bool) {
	j.leaveCohort()
	j.usage.descendants, j.usage.spawns = float64(cores)/float64(task.One), j.usage.spawns || spawns
	j.leasesChanged()
}

// reportsFor returns the reports for a heartbeat, which cover the root jobs for which this grantor is upstream.
func (fs *families) reportsFor(u *uplink) (all []JobCores) {
	for _, f := range fs.order {
		if n := f.sum(); n != 0 && len(all) < maxJobReports && f.root.Home != u.cfg.ID && fs.c.upstream(f.root) == u {
			all = append(all, JobCores{f.root, n})
		}
	}
	return all
}

// ChildrenWanted returns how many children of each root job the driver should take out of the engine's deques, because
// peers offer cores that much better served jobs occupy. Appetite includes these children.
func (c *Core) ChildrenWanted() (wanted map[JobID]int) {
	for _, f := range c.families.order {
		if n := c.families.wanted(f); n > 0 {
			if wanted == nil {
				wanted = make(map[JobID]int)
			}
			wanted[f.root] = n
		}
	}
	return wanted
}

// appetite returns the sum of ChildrenWanted.
func (fs *families) appetite() (n int) {
	for _, f := range fs.order {
		n += fs.wanted(f)
	}
	return n
}

// wanted returns how many peers would take a child of a family for their occupied cores, less the children that are
// queued already.
func (fs *families) wanted(f *family) (n int) {
	c := fs.c
	if !f.waiting || c.draining {
		return 0
	}
	s, ok := c.jobService(f.root)
	if !ok {
		return 0
	}
	s.Spawns = true
	for _, d := range c.offering {
		if d.open && !d.cut && d.holdsCores() && s.coresForChildren(&d.offers[0].Offer) > 0 {
			n++
		}
	}
	for _, j := range c.children {
		if n > 0 && j.terms.Root == f.root {
			n -= int(min(j.queue.Len(), uint64(n)))
		}
	}
	return n
}
