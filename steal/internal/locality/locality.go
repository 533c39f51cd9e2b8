// Package locality implements data locality. The driver reports which files a job's tasks read and which peers have them
// (the Inputs event). A thief first gets the tasks for which it has all files, then the tasks for which no peer has the
// files, and last the tasks that another peer could start at once. The home node has all files, so it begins with the
// tasks for which no peer has them. Missing files must be transferred before a task can start; see tasksSoonerAtThief in
// core/grantrules.go.
//
// Locality affects only order and cost: a task that the best peer does not take can go to any other peer. A peer that
// has the files (Part.Here) does not sub-grant the task until it has waited for one task's run time, because nodes that
// finish at the same time would otherwise swap tasks. A peer gets no more tasks than it has free cores if it has not
// yet reported its files, or if another peer has the tasks' files.
package locality

import (
	"iter"
	"math"
	"math/bits"

	"github.com/filchsched/filch/steal/internal/proto"
)

// Inputs records the input files of a job's tasks. A task's entry is kept until the task has an outcome.
type Inputs struct {
	sizeBitLengths proto.Spans[uint8] // the bit length of the total size of each task's files
	byPeer         []peerInputs       // the tasks for which each peer has the files, in order of the peers' first mention
	atSomePeer     proto.Spans[bool]  // tasks for which some peer has the files
}

// A peerInputs set holds the tasks for which a peer has all files.
type peerInputs struct {
	peer           proto.PeerID
	tasksWithFiles proto.Spans[bool]
	reportComplete bool // the peer has finished reporting which files it has
}

// findPeer returns the record of the files that a peer has, or nil if the peer has reported nothing. in may be nil.
func (in *Inputs) findPeer(p proto.PeerID) *peerInputs {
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
func (in *Inputs) ensurePeer(p proto.PeerID) *peerInputs {
	if l := in.findPeer(p); l != nil {
		return l
	}
	in.byPeer = append(in.byPeer, peerInputs{peer: p})
	return &in.byPeer[len(in.byPeer)-1]
}

// HasPeerReported reports whether the peer has reported which files it has. It returns true if in is nil, since no
// report is needed then.
func (in *Inputs) HasPeerReported(p proto.PeerID) bool {
	if in == nil {
		return true
	}
	l := in.findPeer(p)
	return l != nil && l.reportComplete
}

// PeerHasFiles reports whether a peer has the files of task i. in may be nil.
func (in *Inputs) PeerHasFiles(p proto.PeerID, i uint64) bool {
	l := in.findPeer(p)
	if l == nil {
		return false
	}
	has, _ := l.tasksWithFiles.Get(i)
	return has
}

// Forget deletes the entries for the tasks in s. in may be nil.
func (in *Inputs) Forget(s proto.Span) {
	if in == nil {
		return
	}
	in.sizeBitLengths.Clear(s)
	in.atSomePeer.Clear(s)
	for k := range in.byPeer {
		in.byPeer[k].tasksWithFiles.Clear(s)
	}
}

// A QueuedSpan is a span of queued tasks, with the number of bytes per task that a peer lacks.
type QueuedSpan struct {
	proto.Span
	MissingBytes   int64
	FilesElsewhere bool // another peer has the files
}

// yieldSpansLackingFiles yields the tasks of s, a range from in.atSomePeer, that are not in has, split by file size. It
// returns false if yield does.
func (in *Inputs) yieldSpansLackingFiles(s proto.Stretch[bool], has *proto.Spans[bool], yield func(QueuedSpan) bool) bool {
	for r := range has.StretchesWithGaps(s.Span) {
		if r.Value {
			continue
		}
		for size := range in.sizeBitLengths.StretchesWithGaps(r.Span) {
			if !yield(QueuedSpan{size.Span, 3 << size.Value >> 2, s.Value}) {
				return false
			}
		}
	}
	return true
}

// Record replaces what is known about the files of some tasks.
func (in *Inputs) Record(f *proto.Files) {
	in.Forget(f.Span)
	in.sizeBitLengths.Set(f.Span, uint8(bits.Len64(uint64(max(0, f.Bytes)))))
	for _, p := range f.At {
		l := in.ensurePeer(p)
		l.tasksWithFiles.Set(f.Span, true)
		l.reportComplete = l.reportComplete || f.Len() == 0
		in.atSomePeer.Set(f.Span, true)
	}
}

// YieldInOrderFor yields the queued tasks in the order in which peer p should get them. queuedIn lists those of a span.
func (in *Inputs) YieldInOrderFor(p proto.PeerID, queuedIn func(proto.Span) iter.Seq[proto.Stretch[bool]], yield func(QueuedSpan) bool) {
	var has *proto.Spans[bool]
	if l := in.findPeer(p); l != nil {
		has = &l.tasksWithFiles
		for r := range has.Runs() {
			for s := range queuedIn(r.Span) {
				if !yield(QueuedSpan{Span: s.Span}) {
					return
				}
			}
		}
	}
	for _, elsewhere := range []bool{false, true} {
		for r := range queuedIn(proto.Span{Lo: 0, Hi: math.MaxUint64}) {
			for s := range in.atSomePeer.StretchesWithGaps(r.Span) {
				if s.Value == elsewhere && !in.yieldSpansLackingFiles(s, has, yield) {
					return
				}
			}
		}
	}
}
