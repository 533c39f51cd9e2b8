package core

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// This file informs every node how well the jobs that run on it are served in the whole cluster. Only a job's home node
// knows that, so it puts the figures into its acknowledgements, and middles pass them on to their own holders. Tasks
// that a function has spawned count towards their root job, which made the first call (Terms.Root).

// maxJobsPerMessage limits the jobs for which one message reports service or cores.
const maxJobsPerMessage = 16

// A JobService describes how well a job, including the tasks that its calls spawn, is served in the whole cluster.
type JobService struct {
	Job           JobID
	Tenant        string  // the top-level tenant, or empty
	TenantService Service // the service of the tenant, or of all the home node's jobs that have no tenant
	Service       Service // the service of the job itself
	Nice          int8
	Calls         bool // the job's tasks are calls of Go functions
	Spawns        bool // the job's calls spawn further tasks
}

// sharesTenant reports whether two jobs divide one tenant's share between them.
func (a *JobService) sharesTenant(b *JobService) bool {
	return a.Tenant == b.Tenant && (a.Tenant != "" || a.Job.Home == b.Job.Home)
}

// rootJob returns the job that is charged for a task of job id with these terms.
func (t *Terms) rootJob(id JobID) JobID { return cmp.Or(t.Root, id) }

// isDescendant reports whether the tasks were spawned by a call of another job.
func (t *Terms) isDescendant() bool { return t.Root != JobID{} }

// recentRunTime returns how long the job's tasks have recently taken. The estimate for the program does not serve,
// because the program may be a shell.
func (j *job) recentRunTime() (each time.Duration, known bool) {
	if u := &j.usage; u.endedTasks > 0 {
		return max(1, time.Duration(u.runSeconds/u.endedTasks*float64(time.Second)), j.now-u.lastEndAt), true
	}
	return max(1, j.estimator.meanRunTime(&j.terms)), !j.runTimeUnknown()
}

// coresLeased returns the cores that the job holds or is about to hold. Unlike coresHeld it follows new grants at once,
// except for short tasks, most of which wait at their holders.
func (j *job) coresLeased() float64 {
	if each, known := j.recentRunTime(); known && each < busyOfferDelay {
		return j.coresHeld()
	}
	return max(0, float64(j.outstanding)*j.taskCores()+j.usage.descendantCores)
}

// localJobService returns the service of a job of this home node.
func (c *home) localJobService(j *job) JobService {
	return JobService{
		Job: j.id, Tenant: j.usage.account.name, TenantService: c.tenantService(j), Service: encodeService(j.coresHeld() / j.weight()),
		Nice: j.terms.Nice, Calls: j.terms.Kind == task.KindFunc, Spawns: j.usage.spawnsChildren,
	}
}

// jobService returns the service of a job (root), including the tasks that it has spawned: exactly if this is its home
// node, and otherwise as the grantor nearest to the home node has reported it. ok is false if it is not known, or if
// the job does not compete for the cluster.
func (c *Core) jobService(root JobID) (s JobService, ok bool) {
	if root.Home == c.cfg.ID {
		if j := c.jobs[root]; j.competesForShare() {
			return c.localJobService(j), true
		}
		return s, false
	}
	nearest := uint32(math.MaxUint32)
	for _, u := range c.activeUplinks {
		k := slices.IndexFunc(u.jobServices, func(s JobService) bool { return s.Job == root })
		if k < 0 || c.now-u.ackedBeatSentAt > HolderTTL {
			continue
		}
		if hops, _, holds := u.hopsFromHomeRange(root); holds && hops <= nearest {
			s, ok, nearest = u.jobServices[k], true, hops
		}
	}
	return s, ok
}

// rootOf returns the job that is charged for the tasks of job id, which this node has granted: the job that spawned
// them, or else id itself.
func (d *downlink) rootOf(id JobID) JobID {
	if j := d.core.jobs[id]; j != nil {
		return j.terms.rootJob(id)
	}
	for _, u := range d.core.activeUplinks {
		if h := u.findJob(id); h != nil {
			return h.terms.rootJob(id)
		}
	}
	return id
}

// jobServices returns the services of the jobs that are charged for the peer's tasks, for an acknowledgement. To save
// bytes, jobs of this home node are sent without its name.
func (d *downlink) jobServices() (all []JobService) {
	var seen []JobID
	for _, id := range d.jobIDs[:min(len(d.jobIDs), 4*maxJobsPerMessage)] {
		root := d.rootOf(id)
		if len(all) == maxJobsPerMessage || slices.Contains(seen, root) {
			continue
		}
		seen = append(seen, root)
		if s, ok := d.core.jobService(root); ok {
			if s.Job.Home == d.cfg.ID {
				s.Job.Home = ""
			}
			all = append(all, s)
		}
	}
	return all
}

// recordServices stores the services that came with an acknowledgement.
func (u *uplink) recordServices(all []JobService) {
	u.jobServices = append(u.jobServices[:0], all[:min(len(all), maxJobsPerMessage)]...)
	for k := range u.jobServices {
		id := &u.jobServices[k].Job
		id.Home = cmp.Or(id.Home, u.peer)
	}
}

// hopsFromHomeRange considers the unfinished tasks from this grantor that are charged to the job with the ID root. It returns
// the lowest and the highest number of grants between them and that job's home node. ok is false if there are no such
// tasks.
func (u *uplink) hopsFromHomeRange(root JobID) (lowest, highest uint32, ok bool) {
	lowest = math.MaxUint32
	for _, h := range u.jobList {
		if h.terms.rootJob(h.id) != root {
			continue
		}
		for k := range h.slots {
			if q := &h.slots[k]; q.isLive() {
				lowest, highest, ok = min(lowest, q.hopsFromHome), max(highest, q.hopsFromHome), true
			}
		}
	}
	return lowest, highest, ok
}

// uplinkTowardHome returns the grantor that is nearest to the home node of a job, or nil if this node holds no task of
// the job. Spawned tasks travel in all directions, but a task always has more hops than its parent and than the lease
// that it was sub-granted under. Following upstream from node to node therefore ends at the root's home node, and never
// in a cycle.
func (c *holder) uplinkTowardHome(root JobID) (best *uplink) {
	nearest := uint32(math.MaxUint32)
	for _, u := range c.activeUplinks {
		if hops, _, ok := u.hopsFromHomeRange(root); ok && (best == nil || hops < nearest) {
			best, nearest = u, hops
		}
	}
	return best
}

// hopsForSpawnedTask returns Terms.Hops for a task that the job with the ID root has spawned and that this node grants now.
func (c *holder) hopsForSpawnedTask(root JobID) (hops uint32) {
	for _, u := range c.activeUplinks {
		_, highest, _ := u.hopsFromHomeRange(root)
		hops = max(hops, highest)
	}
	return min(hops, math.MaxUint32-1) + 1
}
