package lease

import (
	"cmp"
	"iter"
	"slices"
	"sort"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file looks up and updates the records of a peer's pieces (holds) by task index, without scanning them all. A
// middle may hold thousands of pieces that end in any order.

// A Hold is the grantor's record of a piece that a peer holds.
type Hold struct {
	proto.Span
	Attempt          proto.Attempt
	epoch            uint64     // the connection in which the piece was granted or last claimed
	grantNumber      uint64     // the grant's number within its connection; 0 if claimed in a Hello
	lane             *leaseLane // this node's own lease on the piece; nil for local jobs
	fenced           bool       // a second running copy of a task could do harm
	Suspect          bool
	StartRecorded    bool           // the task may crash nodes, and its start has been recorded
	KnownStarted     bool           // the piece is known to have started
	redirectedToHome bool           // the outcome may go directly to the job's home node
	GrantedAt        time.Duration  // when the piece was granted
	AdvancedAt       time.Duration  // when the piece was last reported as advancing (core/subtrees.go), or 0
	PrefetchedFrom   uint64         // the tasks from this index on were granted for cores that were not free yet
	RecalledAt       time.Duration  // when the piece was last recalled, or 0
	SubHolders       []proto.PeerID // peers to which the holder has passed the piece on; shared slice
	LimboUntil       time.Duration  // if not 0, the holder has restarted, and its old commands are dead by this time
	stake            *stake         // nil unless the piece is a started command for which the grantor would wait
}

func (d *Downlink) holdsOf(id proto.JobID) []Hold { return d.holdsByJob[id] }

func (d *Downlink) addHold(id proto.JobID, h Hold) {
	l, ok := d.holdsByJob[id]
	if !ok {
		d.jobIDs = append(d.jobIDs, id)
	}
	k, _ := slices.BinarySearchFunc(l, h.Lo, func(o Hold, lo uint64) int {
		if o.Lo <= lo {
			return -1
		}
		return 1
	})
	d.holdsOverlap = d.holdsOverlap || k > 0 && l[k-1].Hi > h.Lo || k < len(l) && l[k].Lo < h.Hi
	d.holdsByJob[id] = slices.Insert(l, k, h)
}

// removeHolds removes and returns the parts within s of the peer's pieces for which match returns true.
func (d *Downlink) removeHolds(id proto.JobID, s proto.Span, match func(*Hold) bool) (out []Hold) {
	l, ok := d.holdsByJob[id]
	if !ok {
		return nil
	}
	from, to := 0, len(l)
	if !d.holdsOverlap {
		from = sort.Search(len(l), func(k int) bool { return l[k].Hi > s.Lo })
		to = from + sort.Search(len(l)-from, func(k int) bool { return l[from+k].Lo >= s.Hi })
	}
	var store [4]Hold
	left := store[:0]
	for k := from; k < to; k++ {
		h := l[k]
		both, meets := h.Intersect(s)
		if !meets || !match(&l[k]) {
			left = append(left, h)
			continue
		}
		part := h
		part.Span = both
		out = append(out, part)
		if h.Lo < both.Lo {
			low := h
			low.Hi = both.Lo
			left = append(left, low)
		}
		if both.Hi < h.Hi {
			h.Lo = both.Hi
			left = append(left, h)
		}
	}
	if len(out) == 0 {
		return nil
	}
	if d.holdsOverlap {
		slices.SortStableFunc(left, func(a, b Hold) int { return cmp.Compare(a.Lo, b.Lo) })
	}
	if l = slices.Replace(l, from, to, left...); len(l) > 0 {
		d.holdsByJob[id] = l
		return out
	}
	delete(d.holdsByJob, id)
	d.jobIDs = slices.DeleteFunc(d.jobIDs, func(o proto.JobID) bool { return o == id })
	d.holdsOverlap = d.holdsOverlap && !d.HoldsNothing()
	return out
}

// confirmHolds records that the peer still has p, although it may have begun a new session.
func (d *Downlink) confirmHolds(p proto.Piece) {
	for _, part := range d.removeHolds(p.Job, p.Span, func(h *Hold) bool { return h.Attempt == p.Attempt }) {
		part.LimboUntil = 0
		d.addHold(p.Job, part)
	}
}

// HoldsNothing reports whether the peer holds no tasks from this node.
func (d *Downlink) HoldsNothing() bool { return len(d.holdsByJob) == 0 }

// HoldsPiece reports whether the peer holds all of a piece.
func (d *Downlink) HoldsPiece(p proto.Piece) bool {
	l := d.holdsOf(p.Job)
	if !d.holdsOverlap {
		k := sort.Search(len(l), func(k int) bool { return l[k].Hi > p.Lo })
		if l = l[k:]; len(l) > 0 && l[0].Attempt == p.Attempt && p.Span.IsWithin(l[0].Span) {
			return true // usually one record covers the whole piece
		}
	}
	var mine []proto.Span
	for _, h := range l {
		if both, ok := h.Intersect(p.Span); ok && h.Attempt == p.Attempt {
			mine = append(mine, both)
		}
	}
	return len(p.Span.Subtract(mine)) == 0
}

// HeldTasks returns the number of a job's tasks that the peer holds.
func (d *Downlink) HeldTasks(id proto.JobID) (n uint64) {
	for _, h := range d.holdsOf(id) {
		n += h.Len()
	}
	return n
}

// recordSubHolder records that a peer already has a piece through another holder's sub-grant. While that attempt is
// live, the peer is not offered a second attempt.
func (l *Ledger) recordSubHolder(p proto.Piece, peer proto.PeerID) {
	for _, d := range l.activeDownlinks {
		if d.peer == peer || !slices.ContainsFunc(d.holdsOf(p.Job), func(h Hold) bool { _, ok := h.Intersect(p.Span); return ok }) {
			continue
		}
		for _, part := range d.removeHolds(p.Job, p.Span, func(*Hold) bool { return true }) {
			part.SubHolders = append(slices.Clip(part.SubHolders), peer)
			d.addHold(p.Job, part)
		}
	}
}

// Entrusted reports whether this node, as grantor, records any part of p as held by the given peer. It is for tests.
func (l *Ledger) Entrusted(to proto.PeerID, p proto.Piece) bool {
	d := l.downlinks[to]
	return d != nil && slices.ContainsFunc(d.holdsByJob[p.Job], func(h Hold) bool {
		_, ok := h.Intersect(p.Span)
		return ok && h.Attempt == p.Attempt
	})
}

// Holds yields copies of the records of a job's pieces that the peer holds, lowest index first.
func (d *Downlink) Holds(id proto.JobID) iter.Seq[Hold] { return slices.Values(d.holdsByJob[id]) }

// HoldAt returns a copy of the first record that covers task i of a job.
func (d *Downlink) HoldAt(id proto.JobID, i uint64) (h Hold, ok bool) {
	for h := range d.Holds(id) {
		if h.Lo <= i && i < h.Hi {
			return h, true
		}
	}
	return h, false
}

// HoldsJob reports whether the peer holds any task of a job.
func (d *Downlink) HoldsJob(id proto.JobID) bool { return len(d.holdsByJob[id]) > 0 }

// Jobs yields the jobs of which the peer holds tasks.
func (d *Downlink) Jobs() iter.Seq[proto.JobID] { return slices.Values(d.jobIDs) }

// MarkAdvancing records that a piece is a subtree that makes progress, and reports whether the peer holds it.
func (d *Downlink) MarkAdvancing(p proto.Piece, now time.Duration) (isHeld bool) {
	holds := d.holdsOf(p.Job)
	for k := range holds {
		if _, overlaps := holds[k].Intersect(p.Span); overlaps && holds[k].Attempt == p.Attempt {
			holds[k].AdvancedAt, isHeld = now, true
		}
	}
	return isHeld
}
