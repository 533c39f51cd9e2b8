package core

import (
	"cmp"
	"hash/fnv"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/feature"
)

// This file sums the service of jobs by tenant. A tenant that Config.Shares declares has its weight once in the whole
// cluster, however many home nodes have its jobs. These nodes report in their load news how many cores they hold for
// the tenant, as they do for ceilings (ceilings.go).
//
// A home node counts each other home node with at most as many cores as it holds itself. The node that holds most
// therefore reports the tenant's true service, and a node that holds less reports less and catches up. A node that
// wants few cores, or cannot use them, leaves the rest of the tenant's share to the remaining nodes.
//
// Two simpler rules were rejected. If all home nodes reported the plain sum, nothing would divide the share between
// them, and old news would make them overshoot in turn. If each took an equal part of the weight, the tenant would lose
// the part of a home node that has little to do.

// A tenantAccount sums the service of one top-level tenant's jobs at this home node. Jobs without a tenant share the
// account with the empty name.
type tenantAccount struct {
	*stepContext
	name          string
	weight        float64 // the tenant's weight in Config.Shares, or 0 if none is given
	jobCount      int     // number of jobs that refer to the account, including finished jobs
	jobsWithCores []*job  // jobs that hold cores or did recently; jobs that only wait are never visited
	heaviestJob   *job    // the active job with the highest weight, or nil; see home.accountWeight

	gossipKey   uint32            // the key of the tenant in gossip; 0 if Config.Shares does not declare the tenant
	remoteCores []remoteHomeCores // the cores that other home nodes hold for a declared tenant

	cachedCores float64       // the cached result of coresHeld
	cachedAt    time.Duration // when cachedCores was computed
	cacheStale  bool          // a lease on the tenant's tasks has begun or ended since cachedAt
}

// A remoteHomeCores is the number of cores that another home node holds for a tenant.
type remoteHomeCores struct {
	home  PeerID
	cores float64
}

// openConfiguredAccounts opens the accounts of the tenants in Config.Shares. They stay open without jobs.
func (c *home) openConfiguredAccounts() {
	for _, s := range c.cfg.Shares {
		name, _, nested := strings.Cut(s.Tenant, "/")
		if name == task.OwnTenant || name == task.PeersTenant {
			continue
		}
		a := c.accountFor(name)
		if a.gossipKey == 0 {
			h := fnv.New32a()
			// Hashed like the gossip key of a tenant's resource limit, with an empty resource name.
			h.Write([]byte(name + "\x00"))
			a.gossipKey, c.configuredAccounts = max(1, h.Sum32()), append(c.configuredAccounts, a)
		}
		if !nested {
			a.weight = s.Weight
		}
	}
}

// accountFor returns the account of a top-level tenant, and opens it if there is none.
func (c *home) accountFor(name string) *tenantAccount {
	if c.accounts[name] == nil {
		c.accounts[name] = &tenantAccount{stepContext: c.stepContext, name: name}
	}
	return c.accounts[name]
}

// attachToAccount attaches a new job to the account of its tenant.
func (c *home) attachToAccount(j *job) {
	name, _, _ := strings.Cut(j.terms.As, "/")
	a := c.accountFor(name)
	a.jobCount++
	j.usage.account = a
}

// detachFromAccount detaches a job that the home node forgets.
func (c *home) detachFromAccount(j *job) {
	a := j.usage.account
	if a.jobCount--; a.jobCount == 0 && a.gossipKey == 0 {
		delete(c.accounts, a.name)
	}
	if j.usage.inAccountList {
		a.jobsWithCores, a.cacheStale = slices.DeleteFunc(a.jobsWithCores, func(o *job) bool { return o == j }), true
	}
}

// noteLeasesChanged notifies the job's account that the number of its leased tasks has changed.
func (j *job) noteLeasesChanged() {
	a := j.usage.account
	a.cacheStale = true
	if !j.usage.inAccountList && j.competesForShare() {
		j.usage.inAccountList, a.jobsWithCores = true, append(a.jobsWithCores, j)
	}
}

// markActive notifies the job's account that the job has tasks to run.
func (j *job) markActive() {
	if a := j.usage.account; a.heaviestJob != nil && j.competesForShare() && j.terms.Nice < a.heaviestJob.terms.Nice {
		a.heaviestJob = j
	}
}

// coresHeld returns the cores that the account's active jobs hold in the cluster.
func (a *tenantAccount) coresHeld() float64 {
	if !a.cacheStale && a.cachedAt == a.now {
		return a.cachedCores
	}
	a.cachedCores, a.cachedAt, a.cacheStale = 0, a.now, false
	a.jobsWithCores = slices.DeleteFunc(a.jobsWithCores, func(j *job) bool {
		n := 0.0
		if j.isActive() {
			n = j.coresHeld()
		}
		a.cachedCores += n
		j.usage.inAccountList = j.outstanding > 0 || n > 0.001
		return !j.usage.inAccountList
	})
	return a.cachedCores
}

// accountWeight returns the weight of an account. A tenant has its declared weight, or 1. Jobs without a tenant
// together weigh as much as the heaviest of them, but at most 1, so a nice value can yield cores to other home nodes
// and never takes any from them.
func (c *home) accountWeight(a *tenantAccount) float64 {
	if a.name != "" {
		return cmp.Or(a.weight, 1)
	}
	if a.heaviestJob == nil || !a.heaviestJob.isActive() {
		a.heaviestJob = nil
		for _, list := range [][]*job{a.jobsWithCores, c.representativeQueue} {
			for _, j := range list {
				if a.heaviestJob != nil && a.heaviestJob.terms.Nice <= 0 {
					break
				}
				if j.usage.account == a && j.competesForShare() && j.isActive() && (a.heaviestJob == nil || j.terms.Nice < a.heaviestJob.terms.Nice) {
					a.heaviestJob = j
				}
			}
		}
	}
	if a.heaviestJob == nil {
		return 1
	}
	return min(1, a.heaviestJob.weight())
}

// effectiveCores returns the cores that count for the tenant when its jobs at this home node hold own cores.
func (a *tenantAccount) effectiveCores(own float64) float64 {
	sum := own
	for _, o := range a.remoteCores {
		sum += min(own, o.cores)
	}
	return sum
}

// appendTenantUses appends to all the cores that this home node holds for each tenant in Config.Shares, up to a length
// of MaxUses. The amounts are rounded, so that the figures which the node gossips do not change with every task.
func (c *home) appendTenantUses(all []Use) []Use {
	for _, a := range c.configuredAccounts {
		if held := math.Round(a.coresHeld() * float64(task.One) / tenantUseGranularity); held > 0 && len(all) < MaxUses {
			all = append(all, Use{Ceiling: a.gossipKey, Held: task.Amount(held * tenantUseGranularity)})
		}
	}
	return all
}

// tenantUseGranularity is the unit to which appendTenantUses rounds.
const tenantUseGranularity = float64(task.One) / 2

// setRemoteTenantUse replaces the record of the cores that other home nodes hold for declared tenants.
func (c *home) setRemoteTenantUse(list []HomeUse) {
	for _, a := range c.configuredAccounts {
		a.remoteCores = a.remoteCores[:0]
		for _, u := range list {
			if u.Ceiling == a.gossipKey && u.Home != c.cfg.ID && u.Held > 0 {
				a.remoteCores = append(a.remoteCores, remoteHomeCores{u.Home, float64(u.Held) / float64(task.One)})
			}
		}
	}
}

// localPartOfTenantWeight returns the part of a tenant's weight that falls to this home node, in proportion to the cores that it
// holds for the tenant.
func (c *home) localPartOfTenantWeight(a *tenantAccount) float64 {
	own := max(1, a.coresHeld())
	return c.accountWeight(a) * own / a.effectiveCores(own)
}

// totalWeight returns the sum of the local weights of the accounts that hold cores.
func (c *home) totalWeight() Weight {
	sum := uint64(0) // an integer, so that the order of the map does not matter
	for _, a := range c.accounts {
		if a.coresHeld() > 0 {
			sum += uint64(min(math.Ceil(1000*c.localPartOfTenantWeight(a)), math.MaxUint32))
		}
	}
	if sum == 1000 {
		return 0
	}
	return Weight(min(sum, math.MaxUint32))
}

// tenantService returns the service of the job's account.
func (c *home) tenantService(j *job) Service {
	a := j.usage.account
	return encodeService(a.effectiveCores(a.coresHeld()) / c.accountWeight(a))
}

// marginalService returns the service that the job's tenant would have halfway to its next core. It is compared with
// the limit of a thief's offer (Offer.Below), so that two home nodes with almost equal service do not trade a core back
// and forth.
func (c *home) marginalService(j *job) Service {
	a := j.usage.account
	held := a.coresHeld()
	return encodeService(j.serviceDiscount() * a.effectiveCores(held+min(held, 0.5)) / c.accountWeight(a))
}

// competingService returns the service with which a job competes for thieves.
func (c *home) competingService(j *job) Service {
	a := j.usage.account
	return encodeService(j.serviceDiscount() * a.effectiveCores(a.coresHeld()) / c.accountWeight(a))
}

// serviceDiscount returns the factor by which a job that only some machines can run (isConfined) lowers the service of
// its tenant's account when it competes for thieves. It leaves out the cores that make the account's other jobs better
// served than this job will be halfway to its next core. Without the discount, the other jobs would take the account's
// whole share on machines that this job cannot use, and its own machines would never see a reason to work for this home
// node. The other jobs compete with the full service, so they give up as many cores as this job gains. If they cannot,
// this job still gains no more than its own part of the account's share.
func (j *job) serviceDiscount() float64 {
	a := j.usage.account
	if !j.isConfined() || a.coresHeld() == 0 {
		return 1
	}
	level, counted := (j.coresHeld()+j.taskCores()/2)/j.weight(), 0.0
	for _, other := range a.jobsWithCores {
		if other.isActive() {
			counted += min(other.coresHeld(), level*other.weight())
		}
	}
	return counted / a.cachedCores
}

// isConfined reports whether the job's placement or its need for devices may keep it from some machines. Features
// do not count, because all machines have them except during an upgrade. Neither does the label of nodes without views,
// which nearly every carried job avoids.
func (j *job) isConfined() bool {
	w := &j.terms.Where
	needsLabel := slices.ContainsFunc(w.Require, func(label string) bool { return !feature.IsLabel(label) })
	avoidsNodes := slices.ContainsFunc(w.Avoid, func(p PeerID) bool { return !task.IsNoViewLabel(string(p)) })
	return needsLabel || avoidsNodes || len(w.On)+len(j.terms.Needs.Named) > 0
}
