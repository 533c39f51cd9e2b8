package heap

import (
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func TestMemoryIsReleasedTwiceAfterEachPeriodOfWork(t *testing.T) {
	const (
		work = "WW.......W..W......"
		want = "..R...R...R..R...R."
	)
	var detector idleDetector
	var allocated uint64
	for i := range len(work) {
		allocated += maxIdleBytes / 10
		if work[i] == 'W' {
			allocated += maxIdleBytes
		}
		if got := detector.shouldRelease(allocated); got != (want[i] == 'R') {
			t.Errorf("check %d of %q: shouldRelease = %v", i, work, got)
		}
	}
}
