package core

import (
	"iter"
	"math/bits"
)

// This file implements data locality. The driver reports which files a job's tasks read and which peers have them (the
// Inputs event). A thief first gets the tasks for which it has all files, then the tasks for which no peer has the
// files, and last the tasks that another peer could start at once. The home node has all files, so it begins with the
// tasks for which no peer has them. Missing files must be transferred before a task can start; see
// grantBuilder.tasksSoonerAtThief.
//
// Locality affects only order and cost: a task that the best peer does not take can go to any other peer. A peer that
// has the files (Part.Here) does not sub-grant the task until it has waited for one task's run time, because nodes that
// finish at the same time would otherwise swap tasks. A peer gets no more tasks than it has free cores if it has not
// yet reported its files, or if another peer has the tasks' files.

// inputFiles records the input files of a job's tasks. A task's entry is kept until the task has an outcome.
type inputFiles struct {
	sizeBitLengths Spans[uint8] // the bit length of the total size of each task's files
	byPeer         []peerInputs // the tasks for which each peer has the files, in order of the peers' first mention
	atSomePeer     Spans[bool]  // tasks for which some peer has the files
}

// A peerInputs set holds the tasks for which a peer has all files.
type peerInputs struct {
	peer           PeerID
	tasksWithFiles Spans[bool]
	reportComplete bool // the peer has finished reporting which files it has
}

// Files describes the files that each task of a span reads, in addition to its arguments. The Core does not modify its
// slices.
type Files struct {
	Span
	Bytes int64 // the total size of one task's files
	// At lists the peers that have all the files. In a final entry with an empty span, it lists the peers that have
	// finished reporting.
	At []PeerID
	// IsShared says that the files are in a shared directory. Only their size counts then (inputsizes.go).
	IsShared bool
}

func (c *Core) handleInputs(ev Inputs) {
	if j := c.jobs[ev.Job]; j != nil {
		j.recordInputFiles(ev.Files)
		c.serveOffersSoon() // answer the peers that had not finished reporting their files
	}
}

func (j *job) recordInputFiles(all []Files) {
	j.recordInputSizes(all)
	for _, f := range all {
		if f.IsShared {
			continue
		}
		if j.inputs == nil {
			j.leaveCohort()
			j.inputs = new(inputFiles)
		}
		in := j.inputs
		in.forget(f.Span)
		in.sizeBitLengths.Set(f.Span, uint8(bits.Len64(uint64(max(0, f.Bytes)))))
		for _, p := range f.At {
			l := in.ensurePeer(p)
			l.tasksWithFiles.Set(f.Span, true)
			l.reportComplete = l.reportComplete || f.Len() == 0
			in.atSomePeer.Set(f.Span, true)
		}
		for _, r := range j.state.In(f.Span) {
			if r.Value == taskCommitted {
				in.forget(r.Span)
			}
		}
	}
}

// findPeer returns the record of the files that a peer has, or nil if the peer has reported nothing. in may be nil.
func (in *inputFiles) findPeer(p PeerID) *peerInputs {
	if in != nil {
		for k := range in.byPeer {
			if in.byPeer[k].peer == p {
				return &in.byPeer[k]
			}
		}
	}
	return nil
}

// ensurePeer returns the record of the files that a peer has, creating it if necessary.
func (in *inputFiles) ensurePeer(p PeerID) *peerInputs {
	if l := in.findPeer(p); l != nil {
		return l
	}
	in.byPeer = append(in.byPeer, peerInputs{peer: p})
	return &in.byPeer[len(in.byPeer)-1]
}

// hasPeerReported reports whether the peer has reported which files it has. It returns true if in is nil, since no
// report is needed then.
func (in *inputFiles) hasPeerReported(p PeerID) bool {
	if in == nil {
		return true
	}
	l := in.findPeer(p)
	return l != nil && l.reportComplete
}

// peerHasFiles reports whether a peer has the files of task i. in may be nil.
func (in *inputFiles) peerHasFiles(p PeerID, i uint64) bool {
	l := in.findPeer(p)
	if l == nil {
		return false
	}
	has, _ := l.tasksWithFiles.Get(i)
	return has
}

// forget deletes the entries for the tasks in s. in may be nil.
func (in *inputFiles) forget(s Span) {
	if in == nil {
		return
	}
	in.sizeBitLengths.Clear(s)
	in.atSomePeer.Clear(s)
	for k := range in.byPeer {
		in.byPeer[k].tasksWithFiles.Clear(s)
	}
}

// A queuedSpan is a span of queued tasks, with the number of bytes per task that a peer lacks.
type queuedSpan struct {
	Span
	missingBytes   int64
	filesElsewhere bool // another peer has the files
}

// queuedSpansFor yields a job's queued tasks: first the tasks that suit peer p best, and otherwise in index order. An
// empty p means this home node.
func (j *job) queuedSpansFor(p PeerID) iter.Seq[queuedSpan] {
	return func(yield func(queuedSpan) bool) {
		if j.terms.Gang > 0 {
			s, _ := j.nextGang()
			for _, r := range j.queue.In(s) {
				if !yield(queuedSpan{Span: r.Span}) {
					break
				}
			}
			return
		}
		in := j.inputs
		if in == nil {
			for r := range j.queue.Runs() {
				if !yield(queuedSpan{Span: r.Span}) {
					return
				}
			}
			return
		}
		var has *Spans[bool]
		if l := in.findPeer(p); l != nil {
			has = &l.tasksWithFiles
			for r := range has.Runs() {
				for s := range j.queue.stretchesIn(r.Span) {
					if !yield(queuedSpan{Span: s.Span}) {
						return
					}
				}
			}
		}
		for _, elsewhere := range []bool{false, true} {
			for r := range j.queue.Runs() {
				for s := range in.atSomePeer.stretchesWithGaps(r.Span) {
					if s.Value != elsewhere {
						continue
					}
					if !in.yieldSpansLackingFiles(s, has, yield) {
						return
					}
				}
			}
		}
	}
}

// yieldSpansLackingFiles yields the tasks of s, a range from in.atSomePeer, that are not in has, split by file size. It returns
// false if yield does.
func (in *inputFiles) yieldSpansLackingFiles(s Stretch[bool], has *Spans[bool], yield func(queuedSpan) bool) bool {
	for r := range has.stretchesWithGaps(s.Span) {
		if r.Value {
			continue
		}
		for size := range in.sizeBitLengths.stretchesWithGaps(r.Span) {
			if !yield(queuedSpan{size.Span, 3 << size.Value >> 2, s.Value}) {
				return false
			}
		}
	}
	return true
}

// stretchesIn yields the ranges of equal values that overlap s, clipped to s. m must not be modified during the
// iteration.
func (m *Spans[V]) stretchesIn(s Span) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		for r := range m.stretchesFrom(s.Lo) {
			both, ok := r.intersect(s)
			if !ok || !yield(Stretch[V]{both, r.Value}) {
				return
			}
		}
	}
}

// stretchesWithGaps yields ranges of equal values that cover all of s, with the zero value for indices that have none.
// A nil m counts as empty.
func (m *Spans[V]) stretchesWithGaps(s Span) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		var none V
		if m != nil {
			for r := range m.stretchesIn(s) {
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
