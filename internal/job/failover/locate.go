package failover

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/copies"
	"github.com/filchsched/filch/internal/job/copies/succession"
	"github.com/filchsched/filch/internal/job/fit"
)

// This file finds a job whose home node is gone. A search covers all jobs of that node, because a listing may ask for
// thousands of them.

// A sighting is what one log says about an ID that its job has or had.
type sighting struct {
	Job       string
	Title     string
	Submitted time.Time
	Next      string // the ID after Job, or "" if the job has not moved
	Latest    string // the newest ID, or "" if the job has not moved
	Moves     int    // how often the job has moved in all

	// Keepers are the nodes that store the replicas of Job. They may be unknown if the job has moved.
	Keepers []string

	// The remaining fields are set only if the job has not moved.
	Delay     time.Duration
	Obstacle  string
	IsDormant bool // see watch.isDormant
	IsBlocked bool // see watch.isBlocked
}

// isAboutToMove reports whether nothing is known to keep a job from moving once its home node has been silent for the
// given time.
func (s *sighting) isAboutToMove(silence time.Duration) bool {
	return s.Delay > 0 && s.Delay <= silence && !s.IsBlocked && !s.IsDormant
}

// sightingsOf returns what this node's logs say about the jobs of the node with the given ID or name.
func (f *Replicas) sightingsOf(home string) (all []sighting) {
	for s := range f.Logs.Statuses() {
		head, aliases := s.Head, s.Head.Aliases()
		known := len(aliases)
		if s.Copy.Decided {
			aliases = append(aliases, copies.Alias{Job: s.Copy.Next})
			head.Moves++
		} else if !s.IsElected {
			continue
		}
		for i, alias := range aliases[:known] {
			if alias.HomeName != home && !strings.HasPrefix(alias.Job, home+"/") {
				continue
			}
			one := sighting{Job: alias.Job, Title: cmp.Or(head.Title, head.Runs), Submitted: head.Submitted, Moves: head.Moves}
			switch alias.Job {
			case head.Job:
				one.Keepers = head.Members
			case head.Of:
				one.Keepers = head.OfMembers
			}
			if last := len(aliases) - 1; i < last {
				one.Next, one.Latest = aliases[i+1].Job, aliases[last].Job
			} else {
				w := f.watchOf(head.Job)
				one.Delay, one.Obstacle, one.IsDormant = head.TakeoverAfter, w.obstacle, w.isDormant()
				one.IsBlocked = w.isBlocked
			}
			all = append(all, one)
		}
	}
	return all
}

// A search holds the members' sightings of one node's jobs.
type search struct {
	turn       chan struct{} // holds a value while the members are asked; guards endedAt and isComplete
	endedAt    time.Time
	isComplete bool                // all live members have answered
	byJob      map[string]sighting // guarded by Replicas.mu; the map itself is never changed
}

// maxSearches limits the nodes for which the results of a search are remembered.
const maxSearches = 256

// lastSearch returns the results of the last search for a node's jobs, or nil.
func (f *Replicas) lastSearch(home string) map[string]sighting {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.searches[home]; s != nil {
		return s.byJob
	}
	return nil
}

// search asks the members about the jobs of the node with the given ID or name, unless it has just done so.
func (f *Replicas) search(home string) map[string]sighting {
	found, _ := f.searchAll(home)
	return found
}

// searchAll is like search, and also reports whether all live members have answered.
func (f *Replicas) searchAll(home string) (found map[string]sighting, isComplete bool) {
	f.mu.Lock()
	s := f.searches[home]
	if s == nil {
		if len(f.searches) == maxSearches {
			clear(f.searches)
		}
		s = &search{turn: make(chan struct{}, 1)}
		f.searches[home] = s
	}
	f.mu.Unlock()
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if time.Since(s.endedAt) < lookupTTL {
		return s.byJob, s.isComplete
	}
	found, s.isComplete = f.collectSightings(home, s.byJob)
	f.mu.Lock()
	defer f.mu.Unlock()
	s.byJob, s.endedAt = found, time.Now()
	return found, s.isComplete
}

// collectSightings returns the newest sighting of each of a node's jobs. The moves in earlier remain true.
// isComplete reports that all live members have answered.
func (f *Replicas) collectSightings(home string, earlier map[string]sighting) (found map[string]sighting, isComplete bool) {
	asked := []string{f.ID}
	for _, m := range f.Members() {
		isOther := !m.Self && m.ID != home && fit.IsMutuallyTrusted(&m)
		if isOther && m.State == control.StateAlive && !m.Release().Differs() {
			asked = append(asked, m.ID)
		}
	}
	found, isComplete = make(map[string]sighting), true
	maps.Copy(found, earlier)
	maps.DeleteFunc(found, func(_ string, s sighting) bool { return s.Latest == "" })
	ctx, cancel := context.WithTimeout(f.ctx, lookupTimeout)
	defer cancel()
	for _, a := range f.askAll(ctx, asked, query{Kind: queryLocate, Home: home}) {
		isComplete = isComplete && a.err == nil
		for _, s := range a.Sightings {
			best, isKnown := found[s.Job]
			if !isKnown || cmp.Or(s.Moves-best.Moves, len(s.Obstacle)-len(best.Obstacle)) > 0 {
				best, s = s, best
			}
			if best.Keepers == nil {
				best.Keepers = s.Keepers
			}
			best.IsDormant, best.IsBlocked = best.IsDormant || s.IsDormant, best.IsBlocked || s.IsBlocked
			found[best.Job] = best
		}
	}
	return found, isComplete
}

// Follow returns the current ID of a job that has been taken over, or "" if it knows of no takeover. name is an ID, or
// NODE/NAME. Follow asks other nodes only if the job's last known home node seems to be gone.
func (f *Replicas) Follow(name string) (current string) {
	if f.Logs == nil {
		return ""
	}
	job := f.resolve(name)
	for range copies.MaxMoves {
		home := copies.HomeOf(job)
		next := f.KnownSuccessor(job)
		if next == "" && home != "" && !f.isAlive(home) {
			next = f.search(home)[job].Latest
		}
		if next == "" {
			break
		}
		job, current = next, next
	}
	return current
}

// KnownSuccessor returns a later ID of a job, or "" if this node has not heard of a takeover. It asks no other node.
func (f *Replicas) KnownSuccessor(job string) string {
	if f.Logs == nil {
		return ""
	}
	return cmp.Or(f.lastSearch(copies.HomeOf(job))[job].Latest, f.Logs.Next(job), f.Files.Remote.Successor(job))
}

// resolve returns the full ID for a name that Follow accepts, or "". The logs remember the names of lost nodes.
func (f *Replicas) resolve(name string) string {
	if id, err := f.ParseJob(name); err == nil {
		return id.String()
	}
	var newest sighting
	if node, rest, ok := strings.Cut(name, "/"); ok && node != "" {
		for _, s := range f.search(node) {
			matches := s.Title == rest || strings.HasSuffix(s.Job, "/"+rest)
			if matches && s.Submitted.After(newest.Submitted) {
				newest = s
			}
		}
	}
	return newest.Job
}

// learnSuccessor finds out whether the job of a log on this node has moved, when the log's own group cannot tell.
func (f *Replicas) learnSuccessor(job string) {
	if next := f.search(copies.HomeOf(job))[job].Next; next != "" {
		f.Logs.NoteSuccessor(job, next)
	}
}

// Outlook describes what will become of a job whose home node does not answer. It returns "" if the job does not move
// by itself. isMoving reports that nothing is known to prevent the takeover.
func (f *Replicas) Outlook(name string) (text string, isMoving bool) {
	s := f.sightingOf(name)
	switch {
	case s.Latest != "":
		return "another node has just taken the job over", true
	case s.Delay == 0:
		return "", false
	}
	obstacle := cmp.Or(s.Obstacle, releaseObstacle(s.Keepers, f.Members()))
	return describeWait(s.Delay, obstacle), obstacle == ""
}

// releaseObstacle explains why a job's replicas cannot take it over, if too few of them have the same protocol number. Otherwise
// it returns "". Unlike sighting.Obstacle, this is known before the first attempt.
func releaseObstacle(keepers []string, members []control.Member) string {
	var reasons []string
	for _, id := range keepers {
		m := control.MemberNamed(members, id)
		if err := m.Release().Err(m.Name); err != nil {
			reasons = append(reasons, err.Error())
		}
	}
	largerGroup := max(len(reasons), len(keepers)-len(reasons))
	if len(reasons) == 0 || succession.CanTakeOver(len(keepers), largerGroup) {
		return ""
	}
	return tooFewReplicasError(reasons).Error()
}

// Want tells the replicas of a job that a user cannot reach it, so that they take it over even if it has finished.
// It returns the job's full ID, or "" if the job does not move by itself.
func (f *Replicas) Want(ctx context.Context, name string) (job string) {
	s := f.sightingOf(name)
	if s.Delay == 0 {
		return s.Latest
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	f.askAll(ctx, s.Keepers, query{Kind: queryWant, Job: s.Job})
	return s.Job
}

func (f *Replicas) sightingOf(name string) sighting {
	if f.Logs != nil {
		if job := f.resolve(name); job != "" {
			return f.search(copies.HomeOf(job))[job]
		}
	}
	return sighting{}
}
