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

// coresReportTTL is how long a holder's report counts. A holder that holds nothing any more sends no further heartbeat.
const coresReportTTL = BeatEvery * 3 / 2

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

// descendantTracker tracks the root jobs for which this node has measurements or reports.
type descendantTracker struct {
	core             *Core
	byRoot           map[JobID]*descendantUsage
	list             []*descendantUsage
	engineReportedAt time.Duration // when the engine last reported
	expireAt         time.Duration // when old reports are dropped next
}

// A descendantUsage holds the measurements and reports about the descendants of one root job.
type descendantUsage struct {
	root               JobID
	runsLocally        bool        // the engine's last report lists the job
	spawnsChildren     bool        // as in WorkerUse
	hasWaitingChildren bool        // as in WorkerUse
	workerCores        task.Amount // as in WorkerUse
	extraCores         task.Amount // workerCores, less the cores of the root's own calls
	holderReports      map[PeerID]coresReport
	reclaim            reclaimState
}

type coresReport struct {
	cores      task.Amount
	receivedAt time.Duration
}

// ensureRoot returns the record of a root job, and creates it if necessary.
func (fs *descendantTracker) ensureRoot(root JobID) *descendantUsage {
	f := fs.byRoot[root]
	if f == nil {
		if fs.byRoot == nil {
			fs.byRoot = make(map[JobID]*descendantUsage)
		}
		f = &descendantUsage{root: root, holderReports: make(map[PeerID]coresReport), reclaim: reclaimState{waitingSince: fs.core.now}}
		fs.byRoot[root], fs.list = f, append(fs.list, f)
	}
	return f
}

// totalExtraCores returns the cores that the root job holds beyond its leases, on this node and downstream.
func (f *descendantUsage) totalExtraCores() task.Amount {
	n := f.extraCores
	for _, r := range f.holderReports {
		n += r.cores
	}
	return n
}

// handleSpawning records the engine's report of its workers.
func (fs *descendantTracker) handleSpawning(ev Spawning) {
	c := fs.core
	fs.engineReportedAt = c.now
	for _, f := range fs.list {
		f.runsLocally, f.spawnsChildren, f.hasWaitingChildren, f.workerCores, f.extraCores = false, false, false, 0, 0
	}
	for _, use := range ev.Jobs {
		f := fs.ensureRoot(use.Root)
		f.runsLocally, f.spawnsChildren, f.hasWaitingChildren, f.workerCores = true, use.Spawns, use.Waiting, use.Cores
		f.extraCores = use.Cores - c.coresOfJob(use.Root)
	}
	c.recheckEntitlement()
	fs.pruneAndCharge()
}

// sharesWorkers reports whether calls of a job would share the engine's workers with children of another job. Children
// can use every worker, however few runs their job has, so the calls are owed callsPerWorker runs for each core and
// need not wait for them. The engine then divides the workers by weight, and the machine is not oversubscribed.
func (c *Core) sharesWorkers(id JobID, t *Terms) bool {
	return t.Kind == task.KindFunc &&
		slices.ContainsFunc(c.descendants.list, func(f *descendantUsage) bool { return f.hasWaitingChildren && f.root != id && f.root != t.Root })
}

// recordReports records the reports in a holder's heartbeat, which replace its earlier ones.
func (fs *descendantTracker) recordReports(from PeerID, all []JobCores) {
	if len(all) == 0 && len(fs.list) == 0 {
		return
	}
	for _, f := range fs.list {
		delete(f.holderReports, from)
	}
	const most = maxDemand * task.One
	for _, r := range all[:min(len(all), maxJobReports)] {
		fs.ensureRoot(r.Job).holderReports[from] = coresReport{min(max(r.Cores, -most), most), fs.core.now}
	}
	fs.pruneAndCharge()
}

// checkExpiry drops old reports from time to time.
func (fs *descendantTracker) checkExpiry() {
	if len(fs.list) > 0 && fs.core.consumeDeadline(&fs.expireAt) {
		fs.pruneAndCharge()
	}
}

// pruneAndCharge drops old reports, and charges the root jobs of this home node.
func (fs *descendantTracker) pruneAndCharge() {
	c := fs.core
	fs.list = slices.DeleteFunc(fs.list, func(f *descendantUsage) bool {
		maps.DeleteFunc(f.holderReports, func(_ PeerID, r coresReport) bool { return c.now-r.receivedAt >= coresReportTTL })
		if j := c.jobs[f.root]; j != nil {
			j.chargeDescendants(f.totalExtraCores(), f.spawnsChildren || !f.runsLocally && f.totalExtraCores() > 0)
		}
		if f.runsLocally || len(f.holderReports) > 0 {
			return false
		}
		delete(fs.byRoot, f.root)
		return true
	})
	if len(fs.list) > 0 {
		fs.expireAt = c.now + coresReportTTL/3
		c.wakeAt(fs.expireAt)
	}
}

// chargeDescendants sets the cores that the job holds beyond its leases.
func (j *job) chargeDescendants(cores task.Amount, spawns bool) {
	j.leaveCohort()
	j.usage.descendantCores, j.usage.spawnsChildren = float64(cores)/float64(task.One), j.usage.spawnsChildren || spawns
	j.leasesChanged()
}

// reportsFor returns the reports for a heartbeat, which cover the root jobs for which this grantor is upstream.
func (fs *descendantTracker) reportsFor(u *uplink) (all []JobCores) {
	for _, f := range fs.list {
		if n := f.totalExtraCores(); n != 0 && len(all) < maxJobReports && f.root.Home != u.cfg.ID && fs.core.uplinkTowardHome(f.root) == u {
			all = append(all, JobCores{f.root, n})
		}
	}
	return all
}

// ChildrenWanted returns how many children of each root job the driver should take out of the engine's deques, because
// peers offer cores that much better served jobs occupy. Appetite includes these children.
func (c *Core) ChildrenWanted() (wanted map[JobID]int) {
	for _, f := range c.descendants.list {
		if n := c.descendants.childrenWanted(f); n > 0 {
			if wanted == nil {
				wanted = make(map[JobID]int)
			}
			wanted[f.root] = n
		}
	}
	return wanted
}

// totalChildrenWanted returns the sum of ChildrenWanted.
func (fs *descendantTracker) totalChildrenWanted() (n int) {
	for _, f := range fs.list {
		n += fs.childrenWanted(f)
	}
	return n
}

// childrenWanted returns how many peers would take a child of a root job for their occupied cores, less the children
// that are queued already.
func (fs *descendantTracker) childrenWanted(f *descendantUsage) (n int) {
	c := fs.core
	if !f.hasWaitingChildren || c.draining {
		return 0
	}
	s, ok := c.jobService(f.root)
	if !ok {
		return 0
	}
	s.Spawns = true
	for _, d := range c.offeringPeers {
		if d.epochOpen && !d.disconnected && d.hasBusyOffer() && s.coresForChildren(&d.offers[0].Offer) > 0 {
			n++
		}
	}
	for _, j := range c.childJobs {
		if n > 0 && j.terms.Root == f.root {
			n -= int(min(j.queue.Len(), uint64(n)))
		}
	}
	return n
}
