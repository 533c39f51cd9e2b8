package gossip

import (
	"testing"
	"time"
)

// TestTheShortestOfTheLastTripsCounts: one slow answer does not change the distance; as many
// as are kept do; small differences are not reported.
func TestTheShortestOfTheLastTripsCounts(t *testing.T) {
	const ms = time.Millisecond
	var x rttSamples
	for i, step := range []struct{ measured, told time.Duration }{
		{40 * ms, 40 * ms}, {10 * ms, 10 * ms}, {90 * ms, 0}, {10500 * time.Microsecond, 0}, {9 * ms, 0}, {8 * ms, 8 * ms},
		{50 * ms, 0}, {50 * ms, 0}, {50 * ms, 0}, {50 * ms, 50 * ms},
	} {
		if got, news := x.add(step.measured); got != step.told || news != (step.told != 0) {
			t.Errorf("step %d: after %v %v is told, want %v", i, step.measured, got, step.told)
		}
	}
}
