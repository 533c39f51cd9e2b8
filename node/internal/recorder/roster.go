package recorder

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/history"
	"github.com/filchsched/filch/node/internal/gauge"
	"github.com/filchsched/filch/steal/core"
)

// This file remembers members for longer than gossip does, and across restarts. That lets the node report lost members,
// and name the members that are missing from a cluster-wide total.

const (
	maxFormerMembers = 4096 // departed members to remember; the earliest to depart are dropped first
	maxLostNodes     = 1024 // records of members that failed in the last day; the latest are retained
	formerMemberTTL  = history.Days * 24 * time.Hour
	maxSmallCluster  = 16 // members up to which every arrival is saved at once
)

// A roster lists the other members that a node has seen. It is safe for concurrent use.
type roster struct {
	mu      sync.Mutex
	byID    map[string]control.Acquaintance // guarded by mu, like the fields below
	lost    []control.LostNode              // the members that have failed in the last day, oldest first
	changed bool                            // whether byID or lost has changed since the last call of takeChanges
}

// A storedRoster is the JSON form of the list of members that a node has seen.
type storedRoster struct {
	Members []control.Acquaintance `json:"members"`
	Lost    []control.LostNode     `json:"lost"`
}

// restore loads the list of members that an earlier process stored. Members that were present then count as departed
// from now on, until they are seen again.
func (r *roster) restore(s storedRoster, now time.Time) {
	r.byID, r.lost = make(map[string]control.Acquaintance), s.Lost
	for _, m := range s.Members {
		if m.Gone.IsZero() {
			m.Gone = now
		}
		r.byID[m.ID] = m
	}
}

// follow records changes of the cluster's members until ctx is done, and calls changed after each change that should
// be saved soon. In a large cluster only departures are that urgent, because a rack that boots changes all the time.
func (r *roster) follow(ctx context.Context, c Cluster, changed func()) error {
	changes := c.Watch(ctx)
	for _, m := range c.Members() {
		r.observe(&m, time.Now())
	}
	for change := range changes {
		if change.What&(gossipcore.ChangedState|gossipcore.ChangedRecord) == 0 {
			continue
		}
		m, ok := c.Member(change.ID)
		if !ok && r.hasDeparted(change.ID.String()) {
			continue // nothing needs saving, and waking the recorder would scan all jobs
		}
		if !ok { // the member was expelled, or gossip has dropped it
			m = gossip.Member{ID: change.ID}
		}
		if r.observe(&m, time.Now()); !m.State.Present() || c.Stats().Present <= maxSmallCluster {
			changed()
		}
	}
	return nil
}

// hasDeparted reports whether a member is already known to have left or failed.
func (r *roster) hasDeparted(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.byID[id].Gone.IsZero()
}

// observe records the state of a member. A zero m.State means that gossip has dropped the member.
func (r *roster) observe(m *gossip.Member, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := m.ID.String()
	was, known := r.byID[id]
	if m.Self || !known && m.State == 0 {
		return
	}
	is := control.Acquaintance{ID: id, Name: cmp.Or(m.Name, was.Name), Restarted: was.Restarted}
	if m.State.Present() && m.Record != nil {
		is.Incarnation = m.Record.Incarnation
		if was.Incarnation != 0 && was.Incarnation != is.Incarnation {
			is.Restarted = now
		}
	} else if m.State.Present() {
		is.Incarnation = was.Incarnation
	}
	if !m.State.Present() {
		is.Gone, is.Clean = cmp.Or(was.Gone, now.Add(-m.Since).Round(0)), was.Clean
	}
	if m.State == gossipcore.Left {
		reading, ok := gauge.Decode(m.Gauge)
		// A node that has announced no load summary was a member only for seconds or for one run, so it has no failures
		// to report.
		is.Clean = len(m.Gauge) == 0 || ok && reading.Failed == 0
	}
	if r.byID == nil {
		r.byID = make(map[string]control.Acquaintance)
	}
	r.byID[id], r.changed = is, r.changed || is != was
	switch open := slices.IndexFunc(r.lost, func(l control.LostNode) bool { return l.NodeID == id && l.Back == nil }); {
	case open < 0 && m.State == gossipcore.Failed:
		r.lost, r.changed = append(r.lost, lostNode(m, is, now)), true
	case open >= 0 && m.State.Present():
		r.lost[open].Back, r.lost[open].Jobs, r.lost[open].MoreJobs, r.changed = &now, []control.Job{}, 0, true
	case open >= 0 && m.State == gossipcore.Left: // the member left cleanly, but that news arrived late
		r.lost, r.changed = slices.Delete(r.lost, open, open+1), true
	}
	if !is.Gone.IsZero() {
		r.forgetOld(now)
	}
}

// lostNode describes a member that has failed, with the jobs that it announced last.
func lostNode(m *gossip.Member, is control.Acquaintance, now time.Time) control.LostNode {
	l := control.LostNode{Node: cmp.Or(is.Name, is.ID), NodeID: is.ID, At: now.Add(-m.Since), Jobs: []control.Job{}}
	reading, _ := gauge.Decode(m.Gauge) // if the member announced no load summary, reading lists no jobs
	for _, j := range reading.Jobs {
		v := control.Job{ID: core.JobID{Home: core.PeerID(is.ID), Seq: j.Seq}.String(), Name: j.Name, State: control.JobRunning, Tasks: j.Tasks, Done: j.Done, Failed: j.Failed}
		if j.Ended {
			v.State = control.JobFailed
		}
		l.Jobs = append(l.Jobs, v)
	}
	if l.MoreJobs = reading.More; reading.Open == 0 && m.Marks&gossipcore.Working != 0 {
		// The flag for unfinished jobs (Working) spreads faster than the load summary, which may therefore lack a job.
		l.MoreJobs++
	}
	return l
}

// forgetOld removes old entries about departed and failed members, to keep both lists within their limits. The caller
// must hold r.mu.
func (r *roster) forgetOld(now time.Time) {
	r.lost = slices.DeleteFunc(r.lost, func(l control.LostNode) bool { return now.Sub(*cmp.Or(l.Back, &l.At)) >= failureTTL })
	r.lost = r.lost[max(0, len(r.lost)-maxLostNodes):]
	var longest control.Acquaintance
	gone := 0
	for _, m := range r.byID {
		switch {
		case m.Gone.IsZero():
		case now.Sub(m.Gone) >= formerMemberTTL:
			delete(r.byID, m.ID)
		default:
			if gone++; gone == 1 || m.Gone.Before(longest.Gone) {
				longest = m
			}
		}
	}
	if gone > maxFormerMembers { // at most one member is added between calls, so one removal is enough
		delete(r.byID, longest.ID)
	}
}

// name returns the last known name of a member, or "" if it is unknown.
func (r *roster) name(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id].Name
}

// snapshot returns a copy of the lists of known and of failed members.
func (r *roster) snapshot() storedRoster {
	r.mu.Lock()
	defer r.mu.Unlock()
	return storedRoster{slices.Collect(maps.Values(r.byID)), slices.Clone(r.lost)}
}

// takeChanges returns a copy of the lists of known and of failed members if they have changed since the last call.
// Otherwise ok is false.
func (r *roster) takeChanges() (s storedRoster, ok bool) {
	r.mu.Lock()
	ok, r.changed = r.changed, false
	r.mu.Unlock()
	if ok {
		s = r.snapshot()
	}
	return s, ok
}

// FollowMembers keeps the list of the members that the node has seen up to date until ctx is done. Only a node with a
// cluster calls it.
func (r *Recorder) FollowMembers(ctx context.Context) error {
	return r.roster.follow(ctx, r.node.Cluster, r.Stir)
}

// KnownMembers returns the other members that the node has seen, and those that were lost in the last day.
func (r *Recorder) KnownMembers() ([]control.Acquaintance, []control.LostNode) {
	s := r.roster.snapshot()
	return s.Members, s.Lost
}

// MemberName returns the last known name of a member, or "" if it is unknown.
func (r *Recorder) MemberName(id string) string { return r.roster.name(id) }
