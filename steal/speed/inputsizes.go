package speed

import "math"

// This file decides whether the run times of a job's tasks follow the sizes of their inputs. If they do, nodes are
// compared by their time per byte, which tells a slow node from one that has got the large files.

// perByte returns a comparison of the same tasks by their time per byte. ok is false if these times scatter more than
// the run times themselves.
func (c *comparison) perByte(nodes []*jobNode, ref *jobNode) (scaled comparison, ok bool) {
	const roundingError = 1e-9 // inputs of one size must give a tie
	scaled = comparison{base: c.base, caution: c.caution, isPerByte: true}
	scaled.measureScatter()
	return scaled, scaled.misfit(nodes, ref) <= c.misfit(nodes, ref)+roundingError
}

// misfit returns the sum of squares of the differences between tasks that the comparison leaves unexplained. In a small
// job the reference node has too few tasks for that, so the latest task of each node of known speed counts too.
func (c *comparison) misfit(nodes []*jobNode, ref *jobNode) float64 {
	squares := c.squares
	for _, n := range nodes {
		if n != ref && n.prior.Measured && len(n.samples) > 0 {
			miss := c.excess(n.samples[len(n.samples)-1]) - (ref.prior.Log - n.prior.Log)
			squares += miss * miss / 2
		}
	}
	return squares
}

// value returns the logarithm of the time by which a task is compared.
func (c *comparison) value(s logSample) float64 {
	if c.isPerByte {
		return s.log - s.logBytes
	}
	return s.log
}

// WorkPerByte is like Work for one byte of a task's input. ok is also false if the run times do not follow the sizes.
func (j *Job) WorkPerByte() (seconds, scatter float64, ok bool) {
	return math.Exp(j.logWorkPerByte), j.scatterPerByte, j.followsSizes
}
