package core

import (
	"iter"
	"math/bits"
)

// This file implements data locality. The driver reports which files a job's tasks read and which peers have them (the
// Inputs event). A thief first gets the tasks for which it has all files, then the tasks for which no peer has the
// files, and last the tasks that another peer could start at once. The home node has all files, so it begins with the
// tasks for which no peer has them. Missing files must be transferred before a task can start; see share.sooner.
//
// Locality affects only order and cost: a task that the best peer does not take can go to any other peer. A peer that
// has the files (Part.Here) does not sub-grant the task until it has waited for one task's run time, because nodes that
// finish at the same time would otherwise swap tasks. A peer gets no more tasks than it has free cores if it has not
// yet reported its files, or if another peer has the tasks' files.

// inputs records the input files of a job's tasks. A task's entry is kept until the task has an outcome.
type inputs struct {
	size    Spans[uint8] // bit length of the total size of a task's files
	at      []located    // one per peer, in order of first mention
	located Spans[bool]  // tasks for which some peer has the files
}

// A located set holds the tasks for which a peer has all files.
type located struct {
	peer PeerID
	has  Spans[bool]
	said bool // the peer's report is complete
}

// Files describes the files that each task of a span reads, in addition to its arguments. The Core does not modify its
// slices.
type Files struct {
	Span
	Bytes int64 // total size for one task
	// At lists the peers that have all the files. In a final entry with an empty span, it lists the peers that have
	// finished reporting.
	At []PeerID
}

func (c *Core) inputs(ev Inputs) {
	if j := c.jobs[ev.Job]; j != nil {
		j.learnFiles(ev.Files)
		c.serveSoon() // for peers that had not finished reporting
	}
}

func (j *job) learnFiles(all []Files) {
	if j.inputs == nil && len(all) > 0 {
		j.leaveCohort()
		j.inputs = new(inputs)
	}
	in := j.inputs
	for _, f := range all {
		in.forget(f.Span)
		in.size.Set(f.Span, uint8(bits.Len64(uint64(max(0, f.Bytes)))))
		for _, p := range f.At {
			l := in.of(p)
			l.has.Set(f.Span, true)
			l.said = l.said || f.Len() == 0
			in.located.Set(f.Span, true)
		}
		for _, r := range j.state.In(f.Span) {
			if r.Value == taskCommitted {
				in.forget(r.Span)
			}
		}
	}
}

// find returns the set of a peer, or nil if the peer has reported nothing. in may be nil.
func (in *inputs) find(p PeerID) *located {
	if in != nil {
		for k := range in.at {
			if in.at[k].peer == p {
				return &in.at[k]
			}
		}
	}
	return nil
}

// of returns the set of a peer, creating it if necessary.
func (in *inputs) of(p PeerID) *located {
	if l := in.find(p); l != nil {
		return l
	}
	in.at = append(in.at, located{peer: p})
	return &in.at[len(in.at)-1]
}

// knows reports whether the peer has reported which files it has. It returns true if in is nil, since no report is
// needed then.
func (in *inputs) knows(p PeerID) bool {
	if in == nil {
		return true
	}
	l := in.find(p)
	return l != nil && l.said
}

// isAt reports whether a peer has the files of task i. in may be nil.
func (in *inputs) isAt(p PeerID, i uint64) bool {
	l := in.find(p)
	if l == nil {
		return false
	}
	has, _ := l.has.Get(i)
	return has
}

// forget deletes the entries for the tasks in s. in may be nil.
func (in *inputs) forget(s Span) {
	if in == nil {
		return
	}
	in.size.Clear(s)
	in.located.Clear(s)
	for k := range in.at {
		in.at[k].has.Clear(s)
	}
}

// A lacking is a span of queued tasks, with the number of bytes per task that a peer lacks.
type lacking struct {
	Span
	bytes     int64
	elsewhere bool // another peer has the files
}

// queuedFor yields a job's queued tasks: first the tasks that suit peer p best, and otherwise in index order. An empty
// p means this home node.
func (j *job) queuedFor(p PeerID) iter.Seq[lacking] {
	return func(yield func(lacking) bool) {
		if j.terms.Gang > 0 {
			s, _ := j.nextGang()
			for _, r := range j.queue.In(s) {
				if !yield(lacking{Span: r.Span}) {
					break
				}
			}
			return
		}
		in := j.inputs
		if in == nil {
			for r := range j.queue.Runs() {
				if !yield(lacking{Span: r.Span}) {
					return
				}
			}
			return
		}
		var has *Spans[bool]
		if l := in.find(p); l != nil {
			has = &l.has
			for r := range has.Runs() {
				for s := range j.queue.within(r.Span) {
					if !yield(lacking{Span: s.Span}) {
						return
					}
				}
			}
		}
		for _, elsewhere := range []bool{false, true} {
			for r := range j.queue.Runs() {
				for s := range in.located.parts(r.Span) {
					if s.Value != elsewhere {
						continue
					}
					if !in.lacked(s, has, yield) {
						return
					}
				}
			}
		}
	}
}

// lacked yields the tasks of s, a stretch of in.located, that are not in has, split by file size. It returns false if
// yield does.
func (in *inputs) lacked(s Stretch[bool], has *Spans[bool], yield func(lacking) bool) bool {
	for r := range has.parts(s.Span) {
		if r.Value {
			continue
		}
		for size := range in.size.parts(r.Span) {
			if !yield(lacking{size.Span, 3 << size.Value >> 2, s.Value}) {
				return false
			}
		}
	}
	return true
}

// within yields the stretches that overlap s, clipped to s. m must not be modified during the iteration.
func (m *Spans[V]) within(s Span) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		for r := range m.runsFrom(s.Lo) {
			both, ok := r.meet(s)
			if !ok || !yield(Stretch[V]{both, r.Value}) {
				return
			}
		}
	}
}

// parts yields stretches that cover all of s, with the zero value for indices that have none. A nil m counts as empty.
func (m *Spans[V]) parts(s Span) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		var none V
		if m != nil {
			for r := range m.within(s) {
				if s.Lo < r.Lo && !yield(Stretch[V]{Span{s.Lo, r.Lo}, none}) || !yield(r) {
					return
				}
				s.Lo = r.Hi
			}
		}
		if s.Lo < s.Hi {
			yield(Stretch[V]{s, none})
		}
	}
}
