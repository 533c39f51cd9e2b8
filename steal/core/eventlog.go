package core

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// A logKind is a kind of event in a task's life.
type logKind uint8

const (
	logGranted logKind = iota + 1
	logStarted
	logEnded
	logFailed
	logRefused
	logAdopted
	logCommitted
	logCancelled
	logPaused
	logResumed
	logSubGranted
)

func (k logKind) String() string {
	return [...]string{"-", "granted to", "started at", "ended at", "failed at", "refused by", "adopted from", "committed from", "cancelled", "paused", "resumed", "lent on to"}[k]
}

// A logEntry is one event in an eventLog. It covers a span, so that a log grows with the number of events and not with
// the number of tasks.
type logEntry struct {
	Span
	At      time.Duration
	Kind    logKind
	Attempt Attempt
	Peer    PeerID
	Why     string
	Choice  Choice
	Ended   task.State // the state of the task's outcome, if the event records one
}

// maxLogEntries is the default limit on the entries of one eventLog. The oldest are discarded first.
const maxLogEntries = 1024

// An eventLog records what has happened to a job's tasks, for ExplainTask.
type eventLog struct {
	maxEntries   int        // the limit on entries, if it is greater than maxLogEntries
	entries      []logEntry // the events; the slice becomes a ring buffer once it is full
	nextIndex    int
	droppedCount uint64
	refusals     refusalCounter
}

func (j *job) logEvent(e logEntry) { j.log.record(j.now, e) }

func (s *eventLog) record(now time.Duration, e logEntry) {
	e.At = now
	if len(s.entries) < max(maxLogEntries, s.maxEntries) {
		s.entries = append(s.entries, e)
		return
	}
	s.entries[s.nextIndex] = e
	s.nextIndex = (s.nextIndex + 1) % len(s.entries)
	s.droppedCount++
}

// linesForTask returns the events that concern a task, in order.
func (s *eventLog) linesForTask(index uint64) (lines []Line) {
	for e := range s.allEntries() {
		if e.Lo <= index && index < e.Hi {
			lines = append(lines, e.toLine())
		}
	}
	return lines
}

// allEntries yields the entries in order.
func (s *eventLog) allEntries() iter.Seq[*logEntry] {
	return func(yield func(*logEntry) bool) {
		for k := range s.entries {
			if !yield(&s.entries[(s.nextIndex+k)%len(s.entries)]) {
				return
			}
		}
	}
}

func (e *logEntry) toLine() Line {
	what := e.Kind.String()
	if e.Peer == "" { // a cancelled task has no host
		what = strings.TrimSuffix(what, " from")
	}
	return Line{e.At, what, e.Span, e.Attempt, e.Peer, e.Why, e.Choice, e.Ended}
}

// remoteJobLogs holds the event logs of other home nodes' jobs that passed through this node: where their pieces were
// sub-granted, how these ended, and which peers were refused. Runs on this node are recorded by the job's home node.
type remoteJobLogs struct {
	byJob       map[JobID]*eventLog
	oldestFirst []JobID // the jobs in the order in which their logs were created
}

// maxRemoteJobLogs limits the logs in remoteJobLogs, which take up to 170 KB each. Most jobs pass through quickly and have
// few entries.
const maxRemoteJobLogs = 64

// ensureLog returns the event log of a job, creating it if necessary. At the limit it evicts the oldest log, preferring
// jobs that this node no longer holds according to the here function.
func (p *remoteJobLogs) ensureLog(id JobID, here func(JobID) bool) *eventLog {
	if s := p.byJob[id]; s != nil {
		return s
	}
	if p.byJob == nil {
		p.byJob = make(map[JobID]*eventLog)
	}
	if len(p.oldestFirst) == maxRemoteJobLogs {
		k := max(0, slices.IndexFunc(p.oldestFirst, func(o JobID) bool { return !here(o) }))
		delete(p.byJob, p.oldestFirst[k])
		p.oldestFirst = slices.Delete(p.oldestFirst, k, k+1)
	}
	s := new(eventLog)
	p.byJob[id] = s
	p.oldestFirst = append(p.oldestFirst, id)
	return s
}

// remoteJobLog returns the event log of another home node's job.
func (c *Core) remoteJobLog(id JobID) *eventLog { return c.remoteJobLogs.ensureLog(id, c.holdsTasksOf) }

// holdsTasksOf reports whether this node holds any task of a job.
func (c *holder) holdsTasksOf(id JobID) bool {
	return slices.ContainsFunc(c.activeUplinks, func(u *uplink) bool { return u.findJob(id) != nil })
}

// logRemoteJobEvent records an event for a piece of another home node's job.
func (c *Core) logRemoteJobEvent(p Piece, kind logKind, peer PeerID, why string, choice Choice) {
	c.remoteJobLog(p.Job).record(c.now, logEntry{Kind: kind, Span: p.Span, Attempt: p.Attempt, Peer: peer, Why: why, Choice: choice})
}

// Holding reports whether this node holds any part of p from the given grantor, in any state. It is for tests that
// compare both ends of a channel.
func (c *holder) Holding(from PeerID, p Piece) bool {
	if u := c.uplinks[from]; u != nil {
		if h := u.findJob(p.Job); h != nil {
			for k := range h.slots {
				if _, ok := h.slots[k].intersect(p.Span); ok && h.slots[k].attempt == p.Attempt {
					return true
				}
			}
		}
	}
	return false
}

// Entrusted reports whether this node, as grantor, records any part of p as held by the given peer. It is for tests.
func (c *grantor) Entrusted(to PeerID, p Piece) bool {
	d := c.downlinks[to]
	return d != nil && slices.ContainsFunc(d.holdsByJob[p.Job], func(h hold) bool {
		_, ok := h.intersect(p.Span)
		return ok && h.attempt == p.Attempt
	})
}

// Knows reports whether this home node still remembers a job.
func (c *home) Knows(id JobID) bool { return c.jobs[id] != nil }

// Out returns the number of live attempts at a task of a local job.
func (c *home) Out(id JobID, index uint64) int {
	j := c.jobs[id]
	if j == nil {
		return 0
	}
	return c.liveAttempts(j, index)
}

// Held returns the number of tasks that this node holds for other nodes. For a home node that this node has given up
// on, it counts only sub-granted tasks, which would end together with this node.
func (c *holder) Held() (n uint64) {
	for _, u := range c.activeUplinks {
		for _, h := range u.jobList {
			for k := range h.slots {
				if !u.abandoned || h.slots[k].state == ClaimSub {
					n += h.slots[k].Len()
				}
			}
		}
	}
	return n
}

// Surplus returns the estimated run time of the waiting tasks that peers may steal, which the node announces by gossip.
func (c *Core) Surplus() time.Duration {
	_, sum, _ := c.surplus()
	sum += c.children.hiddenSurplus()
	if sum < minLargeSurplus && len(c.jobs) == 0 && c.extraAnswerTimeout() > 0 {
		return 0 // an overloaded node does not announce the few tasks that it has prefetched (lag.go)
	}
	return sum
}

// refusalCounter counts refusals by peer and reason. The zero value is empty.
type refusalCounter struct{ byKey map[refusalKey]refusalSum }

type refusalSum struct {
	taskCount, refusalCount uint64
	lastAt                  time.Duration // time of the last refusal; several refusals at one time count once
}

type refusalKey struct {
	peer   PeerID
	reason cause.Cause
}

// maxRefusalKeys limits the refusal counters of a job. Beyond it, peers are no longer distinguished, and beyond twice
// as many, neither are reasons.
const maxRefusalKeys = 256

func (r *refusalCounter) record(p PeerID, reason cause.Cause, tasks uint64, now time.Duration) {
	if r.byKey == nil {
		r.byKey = make(map[refusalKey]refusalSum)
	}
	k := refusalKey{p, reason}
	if _, old := r.byKey[k]; !old && len(r.byKey) >= maxRefusalKeys {
		k.peer = ""
		if _, old := r.byKey[k]; !old && len(r.byKey) >= 2*maxRefusalKeys {
			k.reason = cause.Text("other reasons")
		}
	}
	sum := r.byKey[k]
	if sum.refusalCount == 0 || sum.lastAt != now {
		sum.refusalCount, sum.lastAt = sum.refusalCount+1, now
	}
	sum.taskCount += tasks
	r.byKey[k] = sum
}

// sorted returns the counts, most frequent first.
func (r *refusalCounter) sorted() (all []RefusalCount) {
	for k, n := range r.byKey {
		all = append(all, RefusalCount{k.peer, k.reason.String(), n.taskCount, n.refusalCount})
	}
	slices.SortFunc(all, func(a, b RefusalCount) int {
		return cmp.Or(cmp.Compare(b.Times, a.Times), cmp.Compare(a.Peer, b.Peer), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}

// resultText formats the result of a task for display.
func (o *Commit) resultText() string { return formatResult(o.State, o.Exit, o.Reason) }

func (x *Exception) resultText() string { return formatResult(x.State, x.Exit, x.Reason) }

func formatResult(s task.State, exit int32, reason cause.Cause) string {
	text := s.String()
	if exit != 0 {
		text += fmt.Sprintf(", exit %d", exit)
	}
	if reason != cause.None && reason != cause.Cancelled {
		text += ": " + reason.String()
	}
	return text
}
