package follower

import (
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/steal/core"
	stealing "github.com/filchsched/filch/steal/wire"
)

const (
	// batchDelay is how long changes of the membership are collected before they are told:
	// a rack that boots is one change. Telling them takes longer in a larger cluster, so more are collected there.
	batchDelay          = 50 * time.Millisecond
	batchDelayPerMember = 10 * time.Millisecond
	maxBatchDelay       = 2 * time.Second
	// refreshInterval is how often news of those that have work are told again while there are
	// any: they change all the time and their change is no event, and what is too old is
	// not believed.
	refreshInterval = 2 * time.Second
	// scanDelayPerMember is the least time between two looks at the members, for each of them. A look takes some microseconds for each, and
	// in a large cluster there is always news.
	scanDelayPerMember = 100 * time.Microsecond
)

// Run reports to the driver which members there are, where, and which of them have work to give away.
func (f *follower) Run(ctx context.Context) error {
	changes := f.cluster.Watch(ctx)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	stopped := true // the timer is
	var at time.Time
	sooner := func(after time.Duration) {
		now := time.Now()
		after = max(after, f.nextScan.Sub(now))
		if t := now.Add(after); stopped || t.Before(at) {
			at, stopped = t, false
			timer.Reset(after)
		}
	}
	settled := time.NewTimer(time.Hour)
	settled.Stop()
	defer settled.Stop()
	members := true
	sooner(0)
	for {
		select {
		case c, more := <-changes:
			if !more {
				return nil
			}
			if c.What&(gossipcore.ChangedState|gossipcore.ChangedRecord|gossipcore.ChangedLevel) != 0 {
				members = true
				f.reportDeparture(c)
				f.onChange()
				sooner(min(batchDelay+time.Duration(max(len(f.known)-maxSmallCluster, 0))*batchDelayPerMember, maxBatchDelay))
			}
			if f.concernsWork(c) {
				sooner(0)
			}
		case <-settled.C:
			members = true
			sooner(0)
		case <-timer.C:
			stopped = true
			if f.report(members) {
				sooner(refreshInterval)
			}
			if members && !f.settling.until.IsZero() {
				settled.Reset(time.Until(f.settling.until))
			}
			members = false
		}
	}
}

// A follower turns members into events.
type follower struct {
	cluster  Cluster
	send     func(...core.Event) error
	onChange func()

	departed      map[peer.ID]bool         // that were told to have left
	known         map[peer.ID]cachedMember // as told last
	hadCandidates bool                     // the last look found members with work to give away
	hadUses       bool                     // the driver was told of some
	nextScan      time.Time                // when the next look may be
	settling      settling
}

// Cluster is the part of a gossip.Cluster that a Follower reads.
type Cluster interface {
	Members() []gossip.Member
	Member(peer.ID) (gossip.Member, bool)
	Uses() []gossipcore.MemberUse
	Watch(context.Context) <-chan gossip.Change
}

// New returns a Follower that passes its events to tell. It calls changed, which must not block, whenever the
// state, record or distance of a member changes.
func New(c Cluster, tell func(...core.Event) error, changed func()) *follower {
	return &follower{cluster: c, send: tell, onChange: changed, departed: make(map[peer.ID]bool)}
}

// An announcer is a member with what follows from its announcement.
type cachedMember struct {
	record *gossipcore.Record
	core.Member
}

// report reports to the driver what has changed. It returns whether the news have to be told again after a while.
func (f *follower) report(members bool) bool {
	all := f.cluster.Members()
	if members {
		f.reportMembers(all)
	}
	candidates, uses := f.reportCandidates(all), f.reportTenantUse()
	f.hadCandidates = candidates
	f.nextScan = time.Now().Add(time.Duration(len(all)) * scanDelayPerMember)
	return candidates || uses
}

// concernsWork reports whether a change may mean that work has appeared or gone, which the driver should learn at once.
func (f *follower) concernsWork(c gossip.Change) bool {
	if c.What&gossipcore.ChangedUses != 0 {
		return true
	}
	if c.What&gossipcore.ChangedStanding == 0 {
		return false
	}
	m, _ := f.cluster.Member(c.ID)
	return f.hadCandidates || m.News.Standing&gossipcore.Surplus != 0
}

// reportDeparture reports a member that has left to the driver, once. One that failed may come back with
// all it had.
func (f *follower) reportDeparture(c gossip.Change) {
	m, ok := f.cluster.Member(c.ID)
	switch {
	case !ok:
		delete(f.departed, c.ID)
	case m.State != gossipcore.Left:
		delete(f.departed, c.ID)
	case !f.departed[c.ID] && !m.Self:
		f.departed[c.ID] = true
		_ = f.send(core.Left{Peer: core.PeerID(c.ID.String())})
	}
}

// reportMembers reports the members to the driver, this node included.
func (f *follower) reportMembers(all []gossip.Member) {
	list, known := make([]core.Member, 0, len(all)), make(map[peer.ID]cachedMember, len(all))
	changed := false // a member has come or moved
	for _, m := range all {
		if !m.State.Present() && !m.Self || Conflict(m.Record) != "" {
			continue // no tasks can go there
		}
		a, ok := f.known[m.ID]
		if !ok || a.record != m.Record {
			a = cachedMember{m.Record, core.Member{Peer: core.PeerID(m.ID.String()), Place: placeOf(m),
				Labels: fit.Labels(m.Labels, "", "")}}
			if m.Record != nil {
				a.Labels = fit.Labels(m.Labels, m.Record.OS, m.Record.Arch)
				a.Kinds, a.Cores, a.Has = fit.Kinds(m.Record.Kinds), int32(m.Record.Cores), task.ParseSupplies(m.Record.Has)
			}
		}
		changed = changed || !ok || a.Place != f.known[m.ID].Place
		a.Level, a.RTT = uint8(m.Level), m.RTT
		list, known[m.ID] = append(list, a.Member), a
	}
	now := time.Now()
	if changed || len(known) != len(f.known) {
		f.settling.recordChange(now, len(list))
	}
	f.known = known
	if f.settling.isActive(now) {
		_ = f.send(core.SettlingMembers{List: list})
		return
	}
	_ = f.send(core.Members{List: list})
}

// reportCandidates reports the members that have work to give away to the driver, the latest news first, and returns
// whether there are any.
func (f *follower) reportCandidates(all []gossip.Member) bool {
	var list []core.Candidate
	for _, m := range all {
		if m.Self || !m.State.Present() || !m.Heard || m.News.Standing&gossipcore.Surplus == 0 {
			continue
		}
		list = append(list, core.Candidate{
			Peer: core.PeerID(m.ID.String()), Level: uint8(m.Level), Surplus: max(m.News.Queued, time.Millisecond), Age: m.News.Age, RTT: m.RTT,
			Home: m.News.Standing&gossipcore.Working != 0,
		})
	}
	if len(list) == 0 {
		return false
	}
	slices.SortStableFunc(list, func(a, b core.Candidate) int { return int(a.Age - b.Age) })
	_ = f.send(core.Candidates{List: list})
	return true
}

// reportTenantUse reports to the driver what other nodes' jobs hold below ceilings of tenants, and returns whether there is any.
func (f *follower) reportTenantUse() bool {
	var list []core.HomeUse
	for _, u := range f.cluster.Uses() {
		use := core.Use{Ceiling: u.Of, Held: task.Amount(min(u.Held, core.MaxUse)), Next: task.Amount(min(u.Next, core.MaxUse)), Idle: u.Idle}
		list = append(list, core.HomeUse{Home: core.PeerID(peer.ID(u.ID).String()), Use: use})
	}
	if f.hadUses || len(list) > 0 {
		_ = f.send(core.UsedElsewhere{List: list})
	}
	f.hadUses = len(list) > 0
	return f.hadUses
}

// placeOf is where a member sits: zone, rack and host, as far as it says so.
func placeOf(m gossip.Member) string {
	host := ""
	if m.Record != nil {
		host = string(m.Record.Host.Boot[:])
		if m.Record.Host == (gossipcore.HostID{}) {
			host = m.ID.String()
		}
	}
	return m.Labels["zone"] + "/" + m.Labels["rack"] + "/" + host
}

// firstReleaseVersions are the versions of members that announce none: those of the first release.
var firstReleaseVersions = stealing.Versions{Oldest: 2, Newest: 2}

// VersionsOf returns the versions of the stealing protocol that a member has announced; r is nil for one that has announced
// nothing yet.
func VersionsOf(r *gossipcore.Record) (unknown stealing.Versions) {
	switch {
	case r == nil:
		return unknown
	case r.Stealing == gossipcore.VersionRange{}:
		return firstReleaseVersions
	}
	return stealing.Versions(r.Stealing)
}

// Conflict returns why this node and a member cannot take tasks from each other: there is no version that both speak; "" if there is.
func Conflict(r *gossipcore.Record) string {
	if _, err := stealing.Spoken.With(VersionsOf(r)); err != nil {
		return err.Error()
	}
	return ""
}
