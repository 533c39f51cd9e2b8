package core

import (
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// This file is the home node's part in reclaiming cores for a job that is far below its share of the cluster, when they
// do not come free by themselves. It only brings the job's tasks to the right machines. The rules of a single machine
// then apply unchanged: the tasks oversubscribe the cores, or the running commands are frozen (oversubscribe.go,
// preempt.go).
//
//  1. A job that has waited for oversubscribeDelay, is below its estimated share and is not catching up invites
//     members.
//  2. A member answers only if a much better served job occupies its cores. It leaves a standing offer that lists the
//     occupants (occupants.go). Idle members and earlier releases ignore the invitation.
//  3. The home node compares its jobs with the occupants, using their current service, and grants tasks.
//
// Oversubscription has two bounds. On each machine, a job starts no more commands than there are cores, and all jobs
// together use at most 1+maxOversubscription times the cores. In the cluster, a job reclaims cores only up to
// maxReclaimRatio of the occupant's service. That bound counts leases, so prefetched tasks count for both jobs. A job
// with a positive nice value reclaims nothing where a less nice job runs.

const (
	// maxReclaimRatio is the fraction of a better served job's service up to which a job takes cores that the better
	// served job occupies. It is low enough that the usual fluctuation of service oversubscribes nothing, and high
	// enough that a job which runs beside another job gets 6/7 of its share of the CPU.
	maxReclaimRatio = 0.75
	// maxReclaimRatioForCalls replaces maxReclaimRatio if one of the jobs has calls that spawn tasks. Spawned tasks
	// share the engine's workers, so nothing is oversubscribed, and reclaiming is the only way in which they compete
	// with queued tasks.
	maxReclaimRatioForCalls = 0.9
	// catchUpWindow is how long a job counts as catching up after its cores have grown by a quarter.
	catchUpWindow = 2 * busyOfferDelay
	// reclaimInvitesPerRound is how many members a job that is far below its share invites at first, and again while
	// that brings cores.
	reclaimInvitesPerRound = 16
	// reclaimInvitesAfterMiss is how many members a job that is far below its share invites after a round that brought no
	// cores.
	reclaimInvitesAfterMiss = 2
	// reclaimJobsPerRound is how many of the newest waiting jobs one round of invitations for occupied cores examines,
	// and how many of the older jobs, which take turns.
	reclaimJobsPerRound = 4
)

// A reclaimer invites busy members to give cores to this node's jobs that are far below their share of the cluster.
type reclaimer struct {
	core           *Core
	nextRoundAt    time.Duration // the earliest time of the next round of invitations
	olderJobCursor int           // the position in Core.waitingJobs of the older job that was examined last
	// memberCursor is the position of the member that was considered last, counted from a place that depends on this
	// node's name.
	memberCursor uint64
}

// A reclaimState records one job's attempts to get cores that better served jobs occupy.
type reclaimState struct {
	waitingSince            time.Duration // when the job began to wait
	remoteCoresAtLastGrowth float64       // the job's cores on other machines at lastGrownAt, or fewer if it has lost some
	lastGrownAt             time.Duration // when remoteCores last grew by a quarter
	invitedAt               time.Duration // when the job last invited members, or 0
	inviteBackoff           time.Duration // the delay between invitedAt and the next invitations
	grantedAt               time.Duration // when a member last got tasks for occupied cores, or 0
}

// beginWait records that the job has waiting tasks again. A job that is reclaiming cores does not wait anew.
func (r *reclaimState) beginWait(now time.Duration) {
	if !r.reclaimedRecently(now) {
		*r = reclaimState{waitingSince: now}
	}
}

// reclaimedRecently reports whether the job has recently been granted a core that another job occupied.
func (r *reclaimState) reclaimedRecently(now time.Duration) bool {
	return r.grantedAt > 0 && now-r.grantedAt < busyOfferTTL
}

// nextInviteCount returns how many members to invite now for a job with a fair share of fair cores. cores is the total
// that the job holds, and remote is the part on other machines. Rounds that bring nothing become smaller and rarer.
func (r *reclaimState) nextInviteCount(now time.Duration, cores, remote, fair float64) int {
	if remote > 1.25*r.remoteCoresAtLastGrowth {
		r.remoteCoresAtLastGrowth, r.lastGrownAt = remote, now
	}
	r.remoteCoresAtLastGrowth = max(0, min(r.remoteCoresAtLastGrowth, remote))
	fruitful := r.invitedAt > 0 && r.grantedAt >= r.invitedAt
	switch {
	case now-r.waitingSince < oversubscribeDelay, cores >= fair:
		return 0
	case !fruitful && (cores >= maxReclaimRatio*fair || now-r.lastGrownAt < catchUpWindow || now < r.invitedAt+r.inviteBackoff):
		return 0
	}
	n := reclaimInvitesAfterMiss
	if fruitful || r.invitedAt == 0 {
		n, r.inviteBackoff = reclaimInvitesPerRound, 0
	}
	r.invitedAt, r.inviteBackoff = now, min(max(2*r.inviteBackoff, minInviteInterval), maxInviteInterval)
	return n
}

// runRoundIfDue runs a round of invitations if one is due. A round examines a bounded number of jobs.
func (r *reclaimer) runRoundIfDue() {
	c := r.core
	if len(c.waitingJobs) == 0 && len(c.descendants.list) == 0 || len(c.cluster.members) < 2 {
		return
	}
	if c.now >= r.nextRoundAt {
		r.nextRoundAt = c.now + minInviteInterval
		older := max(0, len(c.waitingJobs)-reclaimJobsPerRound)
		for _, j := range c.waitingJobs[older:] {
			r.inviteForJob(j)
		}
		for range min(older, reclaimJobsPerRound) {
			r.olderJobCursor = (r.olderJobCursor + 1) % older
			r.inviteForJob(c.waitingJobs[r.olderJobCursor])
		}
		for _, f := range c.descendants.list {
			r.inviteForChildren(f)
		}
	}
	c.wakeAt(r.nextRoundAt)
}

// inviteForJob invites members for the queued tasks of a job, if the job is far below its share.
func (r *reclaimer) inviteForJob(j *job) {
	c := r.core
	if j.paused || j.terms.Gang > 0 || j.terms.Where.Local {
		return
	}
	waiting := min(j.queue.Len(), c.allowedTasks(j))
	if waiting == 0 {
		return
	}
	if j.outstanding == 0 && (c.cores == 0 || c.jobExclusionReason(j) != cause.None) {
		return // ordinary invitations find the first machine for a job that cannot run locally (invite.go)
	}
	if s, ok := c.jobService(j.terms.rootJob(j.id)); ok {
		cores, fair := r.estimateShare(&s)
		n := uint64(j.reclaim.nextInviteCount(c.now, cores, cores-float64(c.coresOfJob(j.id))/float64(task.One), fair))
		r.inviteMembers(&taskSource{terms: &j.terms, job: j}, s, int(min(n, 2*waiting)), j.reclaim.reclaimedRecently(c.now))
	}
}

// inviteForChildren invites members for spawned tasks that wait in the engine's deques. Every node that runs a part of
// the job may do so, so each invites only a few.
func (r *reclaimer) inviteForChildren(f *descendantUsage) {
	if !f.hasWaitingChildren {
		return
	}
	if s, ok := r.core.jobService(f.root); ok {
		s.Spawns = true
		cores, fair := r.estimateShare(&s)
		n := f.reclaim.nextInviteCount(r.core.now, cores, cores, fair/maxReclaimRatio*maxReclaimRatioForCalls)
		r.inviteMembers(&taskSource{terms: &Terms{Kind: task.KindFunc}}, s, min(n, reclaimInvitesPerRound/4), f.reclaim.reclaimedRecently(r.core.now))
	}
}

// estimateShare returns the cores that a job holds and a rough estimate of its share, without visiting the waiting
// jobs. The estimate only decides whether members are invited, so it is the highest of three: an equal share among the
// home nodes that want cores, a share of the cores that another job of the tenant holds, and the service of a job that
// runs on this node.
func (r *reclaimer) estimateShare(s *JobService) (cores, fair float64) {
	c := r.core
	total, j := c.clusterCores(), c.jobs[s.Job]
	if j == nil { // another node is its home, so the figures are per unit of weight
		return s.Service.cores(), total / max(1, c.otherHomesWeight(nil))
	}
	a := j.usage.account
	cores, held, weight := j.coresLeased(), a.coresHeld(), c.accountWeight(a)
	fair = total*weight/(weight+c.otherHomesWeight(a.remoteCores)) - (held - j.coresHeld())
	for _, other := range a.jobsWithCores {
		if other != j {
			fair = max(fair, (other.coresHeld()+cores)*j.weight()/(other.weight()+j.weight()))
		}
	}
	for _, u := range c.activeUplinks {
		for k := range u.jobServices {
			if b := &u.jobServices[k]; c.now-u.ackedBeatSentAt < HolderTTL && !s.sharesTenant(b) {
				fair = max(fair, min(b.TenantService.cores()*weight, total)-(held-j.coresHeld()))
			}
		}
	}
	if fair < j.taskCores() && !j.usage.spawnsChildren {
		return cores, 0
	}
	return cores, fair
}

// inviteMembers sends an invitation to the next n members that may run the tasks and have no pending offer. Unless the
// job is succeeding in reclaiming cores, distant members are invited only as often as thieves try distant home nodes
// that they do not know (rivals.go).
func (r *reclaimer) inviteMembers(src *taskSource, s JobService, n int, succeeds bool) {
	c, members := r.core, r.core.cluster.members
	mayGoFar := n > 0 && (succeeds || c.thief.mayTryStranger(c.now))
	for k := 0; n > 0 && k < len(members); k++ {
		r.memberCursor++
		m := &members[(hashPeerID(c.cfg.ID)+r.memberCursor)%uint64(len(members))]
		if m.Peer == c.cfg.ID || !m.mayRun(src.terms) || src.job != nil && src.excludesPeer(m.Peer) {
			continue
		}
		if d := c.downlinks[m.Peer]; d != nil && d.hasOfferFor(src) {
			continue
		}
		if c.isDistant(m.Level) {
			if !mayGoFar {
				continue
			}
			if !succeeds {
				mayGoFar, c.thief.lastStrangerOfferAt = false, c.now
			}
		}
		c.emit(Send{To: m.Peer, Frame: Frame{Inc: c.cfg.Incarnation, Seq: 1, Msg: Invite{Reclaim: &s}}})
		n--
	}
}

// hasOfferFor reports whether the peer has a pending offer that makes an invitation for the waiting tasks in src
// unnecessary. A busy peer's offer to prefetch tasks does not serve spawned tasks, which leave the engine only for free
// or occupied cores.
func (d *downlink) hasOfferFor(src *taskSource) bool {
	if d.isWaitingForWork() {
		return src.job != nil || d.offers[0].Cores > 0
	}
	return d.hasBusyOffer() && len(d.offers[0].Occupants) > 0
}

// reclaimServiceLimit returns the service up to which job a may take cores that job b occupies, and a's own service on that
// scale. Jobs of one tenant are compared with each other, and otherwise their tenants are.
func (a *JobService) reclaimServiceLimit(b *JobService) (limit, service float64) {
	part := maxReclaimRatio
	if a.Spawns || b.Spawns {
		part = maxReclaimRatioForCalls
	}
	if a.sharesTenant(b) {
		return part * b.Service.cores(), a.Service.cores()
	}
	return part * b.TenantService.cores(), a.TenantService.cores()
}

// reclaimableCores returns how many cores a job may have on a machine where the jobs in occupants are running, and the
// best-served of those jobs that it would take them from. It returns nil if the job may reclaim nothing there.
func (a *JobService) reclaimableCores(occupants []Occupant) (cores task.Amount, from *JobService) {
	most := 0.0
	for k := range occupants {
		o := &occupants[k]
		if o.Job == a.Job {
			continue
		}
		if a.Nice > max(0, o.Nice) {
			return 0, nil
		}
		if limit, service := a.reclaimServiceLimit(&o.JobService); o.Yields > 0 && service < limit {
			if cores = max(cores, o.Yields); limit-service > most {
				most, from = limit-service, &o.JobService
			}
		}
	}
	return cores, from
}

// coresForChildren returns how many more cores the tasks that job a has spawned may have on the machine that made an
// offer.
func (a *JobService) coresForChildren(o *Offer) task.Amount {
	cores, _ := a.reclaimableCores(o.Occupants)
	if k := slices.IndexFunc(o.Occupants, func(x Occupant) bool { return x.Job == a.Job }); k >= 0 {
		cores -= o.Occupants[k].Uses
	}
	return max(0, cores)
}

// reclaimGrantSize returns how many of the waiting tasks in src to grant to a peer with occupied cores, and records the
// grant in the job's reclaimState. has is the number of the job's tasks that the peer already holds.
func (s *grantBuilder) reclaimGrantSize(src *taskSource, has uint64) (n uint64) {
	c, j := s.core, src.job
	if j == nil || len(s.offer.Occupants) == 0 || j.terms.Gang > 0 {
		return 0
	}
	service, ok := c.jobService(j.terms.rootJob(j.id))
	if !ok {
		return 0
	}
	state := &j.reclaim
	if j.terms.isDescendant() {
		service.Spawns = true
		if f := c.descendants.byRoot[service.Job]; f != nil && j.terms.Child {
			state = &f.reclaim
		}
		if len(s.parts) == 0 && service.coresForChildren(s.offer) > 0 {
			n = 1 // grant one spawned task, since it may spread over all cores of the machine
		}
	} else if at := state.waitingSince + oversubscribeDelay; c.now < at {
		c.serveOffersAt(at)
	} else {
		n = s.reclaimTaskLimit(j, &service, has)
	}
	if n > 0 {
		state.grantedAt = c.now
	}
	return n
}

// reclaimTaskLimit returns how many more tasks of a job fit within two bounds: the cores that the jobs on the thief's
// machine yield, and the part of their service that the job may reach in the cluster.
func (s *grantBuilder) reclaimTaskLimit(j *job, service *JobService, has uint64) uint64 {
	account, leased := j.usage.account, j.coresLeased()
	tenantWeight := s.core.accountWeight(account)
	service.Service = encodeService(leased / j.weight())
	service.TenantService = encodeService(account.effectiveCores(max(0, account.coresHeld()-j.coresHeld()+leased)) / tenantWeight)
	cores, from := service.reclaimableCores(s.offer.Occupants)
	if from == nil {
		return 0
	}
	limit, current := service.reclaimServiceLimit(from)
	weight := tenantWeight
	if service.sharesTenant(from) {
		weight = j.weight()
	}
	inCluster := uint64((limit-current)*weight/j.taskCores() + 0.01)

	// Short tasks are sent ahead, because a core would otherwise be idle for a round trip after each of them.
	perCore := uint64(1)
	if each, known := j.recentRunTime(); known {
		perCore = uint64(min(max(busyOfferDelay/each, 1), maxPrefetchPerCore))
	}
	onMachine := perCore * uint64(max(1, cores/j.terms.taskCores()))
	return min(perCore*inCluster, onMachine-min(onMachine, has))
}
