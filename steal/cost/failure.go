package cost

// This file learns from calls that fail. A node on which a function fails at once answers sooner than any other, so
// neither run times nor overdue calls count against it. But a call also fails if its input is bad, and then the node is
// not to blame. A node is therefore avoided only if several calls in a row, or a large share of its calls, have failed.
// If the function fails on every node, they all have the same penalty, and their order stays as it was.

const (
	maxFailureStreak   = 3    // the number of consecutive failures that is still put down to bad inputs
	maxFailureRate     = 0.35 // the share of failures that is still put down to bad inputs
	failureRateWindow  = 20.0 // calls over which the share of failures is averaged
	failingNodePenalty = 100  // the factor on the total time of a node on which the function fails
)

// failureStats records how often a function fails on one node.
type failureStats struct {
	streak int     // the number of failures since the last result
	rate   float64 // discounted share of the calls that failed
}

func (s *failureStats) observeFailure() {
	s.streak++
	s.rate += (1 - s.rate) / failureRateWindow
}

// observeResult learns from a call that has succeeded. After a successful probe the node gets calls again, but a few
// more failures are enough to give it up once more.
func (s *failureStats) observeResult(isProbe bool) {
	if s.streak = 0; isProbe {
		s.rate = min(s.rate, maxFailureRate)
	}
	s.rate -= s.rate / failureRateWindow
}

// blamesNode reports whether the failures are too many to be put down to bad inputs.
func (s *failureStats) blamesNode() bool {
	return s.streak > maxFailureStreak || s.rate > maxFailureRate
}

// addPenalty raises the estimate for a node on which the function fails.
func (s *failureStats) addPenalty(e *costParts) {
	if s.blamesNode() {
		e.overdue = e.overdue.Add(uncertainDist(failingNodePenalty*e.total().Mean, unansweredStdDev))
	}
}
