package core

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A storyKind is a kind of event in a task's life.
type storyKind uint8

const (
	storyGranted storyKind = iota + 1
	storyStarted
	storyEnded
	storyFailed
	storyRefused
	storyAdopted
	storyCommitted
	storyCancelled
	storyPaused
	storyResumed
	storyLent
)

func (k storyKind) String() string {
	return [...]string{"-", "granted to", "started at", "ended at", "failed at", "refused by", "adopted from", "committed from", "cancelled", "paused", "resumed", "lent on to"}[k]
}

// An entry is one event in a story. It covers a span, so that a story grows with the number of events and not with the
// number of tasks.
type entry struct {
	Span
	At      time.Duration
	Kind    storyKind
	Attempt Attempt
	Peer    PeerID
	Why     string
	Choice  Choice
	Ended   task.State // state of the outcome, for a commit
}

// maxStory is the default limit on the entries of one story. The oldest are discarded first.
const maxStory = 1024

// A story is the event log of a job, which is kept for ExplainTask.
type story struct {
	most      int     // limit on lines, if greater than maxStory
	lines     []entry // a ring buffer once it is full
	next      int
	forgotten uint64
	refusals  refusals
}

func (j *job) tell(e entry) { j.story.tell(j.now, e) }

func (s *story) tell(now time.Duration, e entry) {
	e.At = now
	if len(s.lines) < max(maxStory, s.most) {
		s.lines = append(s.lines, e)
		return
	}
	s.lines[s.next] = e
	s.next = (s.next + 1) % len(s.lines)
	s.forgotten++
}

// of returns the events that concern a task, in order.
func (s *story) of(index uint64) (lines []Line) {
	for e := range s.all() {
		if e.Lo <= index && index < e.Hi {
			lines = append(lines, e.line())
		}
	}
	return lines
}

// all yields the entries in order.
func (s *story) all() iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		for k := range s.lines {
			if !yield(&s.lines[(s.next+k)%len(s.lines)]) {
				return
			}
		}
	}
}

func (e *entry) line() Line {
	what := e.Kind.String()
	if e.Peer == "" { // a cancelled task has no host
		what = strings.TrimSuffix(what, " from")
	}
	return Line{e.At, what, e.Span, e.Attempt, e.Peer, e.Why, e.Choice, e.Ended}
}

// passing holds the stories of other home nodes' jobs that passed through this node: where their pieces were
// sub-granted, how these ended, and which peers were refused. Runs on this node are recorded by the job's home node.
type passing struct {
	by    map[JobID]*story
	order []JobID // oldest story first
}

// maxPassing limits the stories in passing, which take up to 170 KB each. Most jobs pass through quickly and have few
// entries.
const maxPassing = 64

// of returns the story of a job, creating it if necessary. At the limit it evicts the oldest story, preferring jobs
// that this node no longer holds according to the here function.
func (p *passing) of(id JobID, here func(JobID) bool) *story {
	if s := p.by[id]; s != nil {
		return s
	}
	if p.by == nil {
		p.by = make(map[JobID]*story)
	}
	if len(p.order) == maxPassing {
		k := max(0, slices.IndexFunc(p.order, func(o JobID) bool { return !here(o) }))
		delete(p.by, p.order[k])
		p.order = slices.Delete(p.order, k, k+1)
	}
	s := new(story)
	p.by[id] = s
	p.order = append(p.order, id)
	return s
}

// passes returns the story of another home node's job.
func (c *Core) passes(id JobID) *story { return c.passing.of(id, c.holdsAny) }

// holdsAny reports whether this node holds any task of a job.
func (c *holder) holdsAny(id JobID) bool {
	return slices.ContainsFunc(c.upOrder, func(u *uplink) bool { return u.held(id) != nil })
}

// pass records an event for a piece of another home node's job.
func (c *Core) pass(p Piece, kind storyKind, peer PeerID, why string, choice Choice) {
	c.passes(p.Job).tell(c.now, entry{Kind: kind, Span: p.Span, Attempt: p.Attempt, Peer: peer, Why: why, Choice: choice})
}

// Holding reports whether this node holds any part of p from the given grantor, in any state. It is for tests that
// compare both ends of a channel.
func (c *holder) Holding(from PeerID, p Piece) bool {
	if u := c.ups[from]; u != nil {
		if h := u.held(p.Job); h != nil {
			for k := range h.slots {
				if _, ok := h.slots[k].meet(p.Span); ok && h.slots[k].attempt == p.Attempt {
					return true
				}
			}
		}
	}
	return false
}

// Entrusted reports whether this node, as grantor, records any part of p as held by the given peer. It is for tests.
func (c *grantor) Entrusted(to PeerID, p Piece) bool {
	d := c.downs[to]
	return d != nil && slices.ContainsFunc(d.jobs[p.Job], func(h hold) bool {
		_, ok := h.meet(p.Span)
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
	return c.live(j, index)
}

// Held returns the number of tasks that this node holds for other nodes. For an abandoned home node it counts only
// sub-granted tasks, which would end together with this node.
func (c *holder) Held() (n uint64) {
	for _, u := range c.upOrder {
		for _, h := range u.order {
			for k := range h.slots {
				if !u.away || h.slots[k].state == ClaimSub {
					n += h.slots[k].Len()
				}
			}
		}
	}
	return n
}

// Surplus returns the estimated run time of the waiting tasks that peers may steal, for load news.
func (c *Core) Surplus() time.Duration {
	_, sum, _ := c.surplus()
	if sum < muchFrom && len(c.jobs) == 0 && c.strain() > 0 {
		return 0 // see strain.go
	}
	return sum
}

// refusals counts refusals by peer and reason. The zero value is empty.
type refusals struct{ by map[refusalKey]refusalSum }

type refusalSum struct {
	tasks, times uint64
	last         time.Duration // time of the last refusal; several refusals at one time count once
}

type refusalKey struct {
	peer   PeerID
	reason string
}

// maxRefusalKeys limits the refusal counters of a job. Beyond it, peers are no longer distinguished, and beyond twice
// as many, neither are reasons.
const maxRefusalKeys = 256

func (r *refusals) count(p PeerID, reason string, tasks uint64, now time.Duration) {
	if r.by == nil {
		r.by = make(map[refusalKey]refusalSum)
	}
	k := refusalKey{p, reason}
	if _, old := r.by[k]; !old && len(r.by) >= maxRefusalKeys {
		k.peer = ""
		if _, old := r.by[k]; !old && len(r.by) >= 2*maxRefusalKeys {
			k.reason = "other reasons"
		}
	}
	sum := r.by[k]
	if sum.times == 0 || sum.last != now {
		sum.times, sum.last = sum.times+1, now
	}
	sum.tasks += tasks
	r.by[k] = sum
}

// list returns the counts, most frequent first.
func (r *refusals) list() (all []RefusalCount) {
	for k, n := range r.by {
		all = append(all, RefusalCount{k.peer, k.reason, n.tasks, n.times})
	}
	slices.SortFunc(all, func(a, b RefusalCount) int {
		return cmp.Or(cmp.Compare(b.Times, a.Times), cmp.Compare(a.Peer, b.Peer), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}

// rewordings pairs each reason that nodes recognise by its text with the words for users. Released nodes send and
// compare these texts, so the texts themselves cannot change.
var rewordings = [...][2]string{
	{Undescribed, "cannot fetch the task from its home node"},
	{AtHome, "the command needs something that only the submitting machine has"},
	{Away, "available only on the machine that submitted the job"},
	{reasonBusyHere, "the node already has another attempt of the task"},
	{reasonNoRoom, "the node had already received other work"},
	{reasonTaken, "its resources were reclaimed for a tenant that is below its fair share"},
	{reasonScarce, "the machine is low on memory"},
	{reasonLacks, "earlier tasks of this job could not start on the node"},
}

// Reword returns a reason for display, with the fixed texts of the protocol replaced by plainer ones.
func Reword(reason string) string {
	for _, r := range rewordings {
		reason = strings.ReplaceAll(reason, r[0], r[1])
	}
	return reason
}

// ended formats the result of a task for display.
func (o *Commit) ended() string { return ended(o.State, o.Exit, o.Reason) }

func (x *Exception) ended() string { return ended(x.State, x.Exit, x.Reason) }

func ended(s task.State, exit int32, reason string) string {
	text := s.String()
	if exit != 0 {
		text += fmt.Sprintf(", exit %d", exit)
	}
	if reason != "" && reason != text {
		text += ": " + reason
	}
	return text
}
