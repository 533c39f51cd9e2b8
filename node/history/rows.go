package history

import "math/bits"

const (
	wordBits = 64
	maxRows  = 1 << 16
)

// rows tracks which rows of the view are occupied by attempts. There may be more rows than cores while tasks hold
// fractions of a core.
type rows struct {
	taken []uint64 // one bit per row
	most  int      // the highest number of cores or rows in use so far
}

func (r *rows) grow(to int) {
	r.most = max(r.most, to)
	for len(r.taken)*wordBits < r.most {
		r.taken = append(r.taken, 0)
	}
}

func (r *rows) has(k int) bool { return r.taken[k/wordBits]>>(k%wordBits)&1 != 0 }

// take occupies n free rows and appends them to all. It uses the first gap of that size among the node's cores, or else
// the lowest free rows.
func (r *rows) take(all []Rows, n, cores int) []Rows {
	n, cores = min(n, maxRows/2), min(cores, maxRows/2)
	r.grow(cores)
	if n > 1 {
		for k, free := 0, 0; k < cores; k++ {
			if free++; r.has(k) {
				free = 0
			}
			if free == n {
				return append(all, r.mark(k+1-n, n))
			}
		}
	}
	for ; n > 0; n-- {
		k := r.lowest()
		if k == maxRows { // too many tasks share cores, so the rest are not drawn
			return all
		}
		r.mark(k, 1)
		if last := len(all) - 1; last >= 0 && all[last].First+all[last].N == k {
			all[last].N++
		} else {
			all = append(all, Rows{k, 1})
		}
	}
	return all
}

// lowest returns the first free row, or maxRows if there is none.
func (r *rows) lowest() int {
	for w, word := range r.taken {
		if word != ^uint64(0) {
			return w*wordBits + bits.TrailingZeros64(^word)
		}
	}
	return min(len(r.taken)*wordBits, maxRows)
}

func (r *rows) mark(first, n int) Rows {
	r.grow(first + n)
	for k := first; k < first+n; k++ {
		r.taken[k/wordBits] |= 1 << (k % wordBits)
	}
	return Rows{first, n}
}

func (r *rows) free(all []Rows) {
	for _, g := range all {
		for k := g.First; k < g.First+g.N; k++ {
			r.taken[k/wordBits] &^= 1 << (k % wordBits)
		}
	}
}
