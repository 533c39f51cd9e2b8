package proto

import (
	"iter"
	"slices"
	"sort"
)

// A Stretch is an interval of a Spans in which all indices have the same value.
type Stretch[V comparable] struct {
	Span
	Value V
}

// Spans is an interval map from task indices to values. Its stretches are sorted, disjoint and never empty, and
// adjacent stretches with equal values are merged. A million tasks in the same state thus take one Stretch. If every
// other task is out, they take half a million, so stretches are stored in blocks, and a change moves at most two
// blocks.
//
// The zero value is an empty map. A Spans is not safe for concurrent use.
type Spans[V comparable] struct {
	blocks [][]Stretch[V] // the ranges in order, divided into blocks; no block is empty
	size   uint64         // number of indices that have a value
}

// maxStretchesPerBlock is the most ranges in one block of a Spans. A larger block is split.
const maxStretchesPerBlock = 128

// searchBlock returns the position of the first block that ends after i.
func (m *Spans[V]) searchBlock(i uint64) int {
	return sort.Search(len(m.blocks), func(k int) bool { return lastStretch(m.blocks[k]).Hi > i })
}

func lastStretch[V comparable](b []Stretch[V]) *Stretch[V] { return &b[len(b)-1] }

// searchStretch returns the position of the first range in b that ends after i.
func searchStretch[V comparable](b []Stretch[V], i uint64) int {
	return sort.Search(len(b), func(k int) bool { return b[k].Hi > i })
}

// Get returns the value at index i, and whether there is one.
func (m *Spans[V]) Get(i uint64) (v V, ok bool) {
	if k := m.searchBlock(i); k < len(m.blocks) {
		if r := &m.blocks[k][searchStretch(m.blocks[k], i)]; r.Lo <= i {
			return r.Value, true
		}
	}
	return v, false
}

// Len returns the number of indices that have a value.
func (m *Spans[V]) Len() uint64 { return m.size }

// Set sets every index in s to v.
func (m *Spans[V]) Set(s Span, v V) { m.replace(s, Stretch[V]{s, v}) }

// Clear removes the values of all indices in s.
func (m *Spans[V]) Clear(s Span) { m.replace(s) }

// replace replaces the contents of s with at most one range.
func (m *Spans[V]) replace(s Span, with ...Stretch[V]) {
	if s.Lo >= s.Hi {
		return
	}
	// Find the blocks that s touches. A range that ends where s begins counts, because it may be merged.
	from := sort.Search(len(m.blocks), func(k int) bool { return lastStretch(m.blocks[k]).Hi >= s.Lo })
	to := from
	for to < len(m.blocks) && m.blocks[to][0].Lo <= s.Hi {
		to++
	}
	switch {
	case to-from > 1: // s touches several blocks, so merge them into one
		m.blocks[from] = slices.Concat(m.blocks[from:to]...)
		m.blocks = slices.Delete(m.blocks, from+1, to)
	case to == from && from == len(m.blocks) && from > 0:
		from-- // s lies after the last block, so extend that block
	case to == from && from == len(m.blocks):
		m.blocks = append(m.blocks, nil)
	}
	b, grown := replaceInBlock(m.blocks[from], s, with)
	m.size += grown
	if len(b) == 0 {
		m.blocks = slices.Delete(m.blocks, from, from+1)
		return
	}
	m.blocks[from] = b
	for ; len(m.blocks[from]) > maxStretchesPerBlock; from++ {
		b := m.blocks[from]
		half := min(maxStretchesPerBlock, len(b)/2)
		m.blocks = slices.Insert(m.blocks, from+1, slices.Clone(b[half:]))
		m.blocks[from] = b[:half:half]
	}
}

// replaceInBlock replaces the contents of s in block b with at most one range. It returns the new block and the change
// in its number of indices, which wraps around modulo 2^64 if the block has shrunk.
func replaceInBlock[V comparable](b []Stretch[V], s Span, with []Stretch[V]) (_ []Stretch[V], grown uint64) {
	from := searchStretch(b, s.Lo)
	to := from
	var fresh [5]Stretch[V]
	n := 0
	push := func(r Stretch[V]) {
		grown += r.Len()
		if n > 0 && fresh[n-1].Hi == r.Lo && fresh[n-1].Value == r.Value {
			fresh[n-1].Hi = r.Hi
			return
		}
		fresh[n] = r
		n++
	}
	if from > 0 && b[from-1].Hi == s.Lo {
		from--
		push(b[from])
	}
	if to < len(b) && b[to].Lo < s.Lo {
		push(Stretch[V]{Span{b[to].Lo, s.Lo}, b[to].Value})
	}
	for to < len(b) && b[to].Hi <= s.Hi {
		to++
	}
	for _, r := range with {
		push(r)
	}
	if to < len(b) && b[to].Lo <= s.Hi {
		push(Stretch[V]{Span{max(b[to].Lo, s.Hi), b[to].Hi}, b[to].Value})
		to++
	}
	for _, r := range b[from:to] {
		grown -= r.Len()
	}
	return slices.Replace(b, from, to, fresh[:n]...), grown
}

// In returns a copy of the ranges of equal values that overlap s, clipped to s. The caller may modify m while it
// iterates over the result.
func (m *Spans[V]) In(s Span) (in []Stretch[V]) {
	for k := m.searchBlock(s.Lo); k < len(m.blocks); k++ {
		b := m.blocks[k]
		for i := searchStretch(b, s.Lo); i < len(b); i++ {
			both, ok := b[i].Intersect(s)
			if !ok {
				return in
			}
			in = append(in, Stretch[V]{both, b[i].Value})
		}
	}
	return in
}

// Runs yields all ranges of equal values in order. m must not be modified during the iteration.
func (m *Spans[V]) Runs() iter.Seq[Stretch[V]] { return m.StretchesFrom(0) }

// StretchesFrom yields the ranges of equal values that end after i.
func (m *Spans[V]) StretchesFrom(i uint64) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		for k := m.searchBlock(i); k < len(m.blocks); k++ {
			for _, r := range m.blocks[k][searchStretch(m.blocks[k], i):] {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// Count returns the number of indices that have the value v.
func (m *Spans[V]) Count(v V) (n uint64) {
	for r := range m.Runs() {
		if r.Value == v {
			n += r.Len()
		}
	}
	return n
}

// Update replaces each value v in s with f(v). Indices without a value count as having the zero value.
func (m *Spans[V]) Update(s Span, f func(V) V) {
	at := s.Lo
	var zero V
	for _, r := range m.In(s) {
		if at < r.Lo {
			m.Set(Span{at, r.Lo}, f(zero))
		}
		m.Set(r.Span, f(r.Value))
		at = r.Hi
	}
	if at < s.Hi {
		m.Set(Span{at, s.Hi}, f(zero))
	}
}

// Subtract returns the subspans of s that parts does not cover. parts must be sorted.
func (s Span) Subtract(parts []Span) (left []Span) {
	for _, p := range parts {
		both, ok := s.Intersect(p)
		if !ok {
			continue
		}
		if s.Lo < both.Lo {
			left = append(left, Span{s.Lo, both.Lo})
		}
		s.Lo = both.Hi
	}
	if s.Lo < s.Hi {
		left = append(left, s)
	}
	return left
}

// StretchesIn yields the ranges of equal values that overlap s, clipped to s. m must not be modified during the
// iteration.
func (m *Spans[V]) StretchesIn(s Span) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		for r := range m.StretchesFrom(s.Lo) {
			both, ok := r.Intersect(s)
			if !ok || !yield(Stretch[V]{both, r.Value}) {
				return
			}
		}
	}
}

// StretchesWithGaps yields ranges of equal values that cover all of s, with the zero value for indices that have none.
// A nil m counts as empty.
func (m *Spans[V]) StretchesWithGaps(s Span) iter.Seq[Stretch[V]] {
	return func(yield func(Stretch[V]) bool) {
		var none V
		if m != nil {
			for r := range m.StretchesIn(s) {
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
