// Package locality implements data locality. The driver reports which files a job's tasks read and which peers have them
// (the Inputs event). A thief gets the tasks in this order:
//
//  1. The tasks whose files it has.
//  2. Those whose files are in its rack, and then in its zone. A peer counts here only if it is nearer to the thief than the
//     home node, which has all files.
//  3. The tasks for which no peer has the files. The home node begins with these.
//  4. The tasks that another peer could start at once.
//
// Missing files must be transferred before a task can start; see tasksSoonerAtThief in core/grantrules.go.
//
// Locality affects only the order within a job, and the cost: a task that the best peer does not take can go to any other
// peer. A peer that has the files (Part.Here) does not sub-grant the task until it has waited for one task's run time,
// because nodes that finish at the same time would otherwise swap tasks. A peer gets no more tasks than it has free cores if
// it has not yet reported its files, or if the tasks are of the fourth kind.
package locality

import (
	"cmp"
	"iter"
	"math"
	"math/bits"

	"github.com/filchsched/filch/steal/internal/proto"
)

// Inputs records the input files of a job's tasks. A task's entry is kept until the task has an outcome.
type Inputs struct {
	sizes          proto.Spans[int64] // the rounded total size of each task's files
	byPeer         []peerInputs       // the tasks for which each peer has the files, in order of the peers' first mention
	atSomePeer     proto.Spans[bool]  // tasks for which a peer that may run them has the files
	needsNoReports bool
}

// A peerInputs set holds the tasks for which a peer has the files.
type peerInputs struct {
	peer           proto.PeerID
	tasksWithFiles proto.Spans[bool]
	missingBytes   proto.Spans[int64] // rounded; only for the tasks for which the peer has some files, but not all
	reportComplete bool               // the peer has finished reporting which files it has
}

// A Nearness says where the files of a task are, as seen from a thief. Greater is nearer.
type Nearness uint8

// These are the values of Nearness.
const (
	NoNearerThanHome Nearness = iota
	InZone
	InRack
	OnThief
)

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
	if in == nil || in.needsNoReports {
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
	in.sizes.Clear(s)
	in.atSomePeer.Clear(s)
	for k := range in.byPeer {
		in.byPeer[k].tasksWithFiles.Clear(s)
		in.byPeer[k].missingBytes.Clear(s)
	}
}

// roundSize rounds a size up by at most an eighth, so that tasks with similar files share a span.
func roundSize(bytes int64) int64 {
	bytes = min(max(bytes, 0), 1<<62)
	step := int64(1) << max(0, bits.Len64(uint64(bytes))-4)
	return (bytes + step - 1) / step * step
}

// Record replaces what is known about the files of some tasks. mayRun reports whether a peer could get the tasks.
func (in *Inputs) Record(f *proto.Files, mayRun func(proto.PeerID) bool) {
	in.Forget(f.Span)
	in.sizes.Set(f.Span, roundSize(f.Bytes))
	in.needsNoReports = in.needsNoReports || f.NeedsNoReports
	for _, p := range f.At {
		l := in.ensurePeer(p)
		l.tasksWithFiles.Set(f.Span, true)
		l.reportComplete = l.reportComplete || f.Len() == 0
		if mayRun(p) {
			in.atSomePeer.Set(f.Span, true)
		}
	}
	for _, part := range f.Partly {
		in.ensurePeer(part.Peer).missingBytes.Set(f.Span, roundSize(part.MissingBytes))
	}
}

// A QueuedSpan is a span of queued tasks, with the place of their files as seen from a thief.
type QueuedSpan struct {
	proto.Span
	MissingBytes   int64 // the bytes per task that would have to come from the home node
	Nearness       Nearness
	FilesElsewhere bool // another peer has the files, and is no nearer to the thief than the home node
}

// YieldInOrderFor yields the queued tasks in the order in which peer p should get them. nearnessOf returns where another
// peer is, as seen from p. queuedIn lists the queued tasks of a span.
func (in *Inputs) YieldInOrderFor(p proto.PeerID, nearnessOf func(proto.PeerID) Nearness, queuedIn func(proto.Span) iter.Seq[proto.Stretch[bool]], yield func(QueuedSpan) bool) {
	o := ordering{queuedIn: queuedIn, yield: yield}
	var ownMissing *proto.Spans[int64]
	if own := in.findPeer(p); own != nil {
		ownMissing = &own.missingBytes
		if !o.yieldTasksOf(own, OnThief) {
			return
		}
	}
	for _, nearness := range []Nearness{InRack, InZone} {
		for k := range in.byPeer {
			other := &in.byPeer[k]
			if other.peer != p && other.tasksWithFiles.Len() > 0 && nearnessOf(other.peer) == nearness && !o.yieldTasksOf(other, nearness) {
				return
			}
		}
	}
	for _, elsewhere := range []bool{false, true} {
		yieldWithSizes := func(s proto.Span) bool {
			for size := range in.sizes.StretchesWithGaps(s) {
				for missing := range ownMissing.StretchesWithGaps(size.Span) {
					if !yield(QueuedSpan{Span: missing.Span, MissingBytes: cmp.Or(missing.Value, size.Value), FilesElsewhere: elsewhere}) {
						return false
					}
				}
			}
			return true
		}
		for r := range queuedIn(proto.Span{Lo: 0, Hi: math.MaxUint64}) {
			for s := range in.atSomePeer.StretchesWithGaps(r.Span) {
				if s.Value == elsewhere && !yieldWithout(s.Span, o.visited, yieldWithSizes) {
					return
				}
			}
		}
	}
}

// An ordering is the state of one call of YieldInOrderFor.
type ordering struct {
	queuedIn func(proto.Span) iter.Seq[proto.Stretch[bool]]
	yield    func(QueuedSpan) bool
	visited  []*peerInputs // the peers whose tasks have been yielded
}

// yieldTasksOf yields the queued tasks for which a peer has the files, except those that were yielded before. It returns
// false if yield does.
func (o *ordering) yieldTasksOf(source *peerInputs, nearness Nearness) bool {
	yieldWithSizes := func(s proto.Span) bool {
		for missing := range source.missingBytes.StretchesWithGaps(s) {
			if !o.yield(QueuedSpan{Span: missing.Span, MissingBytes: missing.Value, Nearness: nearness}) {
				return false
			}
		}
		return true
	}
	for r := range source.tasksWithFiles.Runs() {
		for s := range o.queuedIn(r.Span) {
			if !yieldWithout(s.Span, o.visited, yieldWithSizes) {
				return false
			}
		}
	}
	o.visited = append(o.visited, source)
	return true
}

// yieldWithout yields the tasks of s for which none of the peers has the files. It returns false if yield does.
func yieldWithout(s proto.Span, peers []*peerInputs, yield func(proto.Span) bool) bool {
	if len(peers) == 0 {
		return yield(s)
	}
	for r := range peers[0].tasksWithFiles.StretchesWithGaps(s) {
		if !r.Value && !yieldWithout(r.Span, peers[1:], yield) {
			return false
		}
	}
	return true
}
