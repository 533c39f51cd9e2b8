package core

import (
	"cmp"
	"slices"
	"sort"
)

// This file looks up and updates the records of a peer's pieces (holds) by task index, without scanning them all. A
// middle may hold thousands of pieces that end in any order.

func (d *downlink) holdsOf(id JobID) []hold { return d.holdsByJob[id] }

func (d *downlink) addHold(id JobID, h hold) {
	l, ok := d.holdsByJob[id]
	if !ok {
		d.jobIDs = append(d.jobIDs, id)
	}
	k, _ := slices.BinarySearchFunc(l, h.Lo, func(o hold, lo uint64) int {
		if o.Lo <= lo {
			return -1
		}
		return 1
	})
	d.holdsOverlap = d.holdsOverlap || k > 0 && l[k-1].Hi > h.Lo || k < len(l) && l[k].Lo < h.Hi
	d.holdsByJob[id] = slices.Insert(l, k, h)
}

// removeHolds removes and returns the parts within s of the peer's pieces for which match returns true.
func (d *downlink) removeHolds(id JobID, s Span, match func(*hold) bool) (out []hold) {
	l, ok := d.holdsByJob[id]
	if !ok {
		return nil
	}
	from, to := 0, len(l)
	if !d.holdsOverlap {
		from = sort.Search(len(l), func(k int) bool { return l[k].Hi > s.Lo })
		to = from + sort.Search(len(l)-from, func(k int) bool { return l[from+k].Lo >= s.Hi })
	}
	var store [4]hold
	left := store[:0]
	for k := from; k < to; k++ {
		h := l[k]
		both, meets := h.intersect(s)
		if !meets || !match(&h) {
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
		slices.SortStableFunc(left, func(a, b hold) int { return cmp.Compare(a.Lo, b.Lo) })
	}
	if l = slices.Replace(l, from, to, left...); len(l) > 0 {
		d.holdsByJob[id] = l
		return out
	}
	delete(d.holdsByJob, id)
	d.jobIDs = slices.DeleteFunc(d.jobIDs, func(o JobID) bool { return o == id })
	d.holdsOverlap = d.holdsOverlap && !d.holdsNothing()
	return out
}

func (d *downlink) holdsNothing() bool { return len(d.holdsByJob) == 0 }

// holdsPiece reports whether the peer holds all of a piece.
func (d *downlink) holdsPiece(p Piece) bool {
	l := d.holdsOf(p.Job)
	if !d.holdsOverlap {
		k := sort.Search(len(l), func(k int) bool { return l[k].Hi > p.Lo })
		if l = l[k:]; len(l) > 0 && l[0].attempt == p.Attempt && p.Span.isWithin(l[0].Span) {
			return true // usually one record covers the whole piece
		}
	}
	var mine []Span
	for _, h := range l {
		if both, ok := h.intersect(p.Span); ok && h.attempt == p.Attempt {
			mine = append(mine, both)
		}
	}
	return len(p.Span.subtract(mine)) == 0
}
