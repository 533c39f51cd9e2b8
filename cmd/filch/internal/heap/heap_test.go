package heap

import (
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func TestMemoryIsReleasedTwiceAfterEachPeriodOfWork(t *testing.T) {
	const (
		work = "WW.......W..w.......w......" // w is light work, which counts only until the second release
		want = "..R...R...R..R...R........."
	)
	var detector idleDetector
	var allocated uint64
	for i := range len(work) {
		allocated += maxIdleBytes / 10
		switch work[i] {
		case 'W':
			allocated += idleGarbageBytes
		case 'w':
			allocated += maxIdleBytes
		}
		if got := detector.shouldRelease(allocated); got != (want[i] == 'R') {
			t.Errorf("check %d of %q: shouldRelease = %v", i, work, got)
		}
	}
}

var sink []byte

// TestNewWorkEndsAPostponement checks that a node which wakes up is not held to the memory limit of its idle time.
func TestNewWorkEndsAPostponement(t *testing.T) {
	const percent, limit = 150, 1 << 40
	defer debug.SetGCPercent(debug.SetGCPercent(percent))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(limit))
	settings := func() [2]int64 {
		return [2]int64{int64(readMetric("/gc/gogc:percent")), int64(readMetric("/gc/gomemlimit:bytes"))}
	}
	debug.FreeOSMemory()
	var c collector
	c.postpone()
	c.postpone()
	if got := settings(); got[0] != -1 || got[1] >= limit {
		t.Fatalf("GOGC and GOMEMLIMIT are %v while the collection is postponed", got)
	}
	steady.Until(t, "garbage has ended the postponement", func() bool {
		sink = make([]byte, idleGarbageBytes/2)
		runtime.Gosched()
		return !c.isPostponed.Load()
	}, settings)
	if got, want := settings(), [2]int64{percent, limit}; got != want {
		t.Errorf("GOGC and GOMEMLIMIT are %v afterwards, want %v", got, want)
	}
}
