package run

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
)

// TestARunEstimatesARangeOrNothing checks that tasks of equal length yield a range that contains the true remaining
// time, and that a stalled task removes the estimate.
func TestARunEstimatesARangeOrNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer null.Close()
		s := newStatusLine(null, func(parallel.Progress) string { return "" }, false)
		defer s.close()
		drawn := func() (p parallel.Progress) {
			s.update(func(*parallel.Progress) {}, true)
			s.update(func(now *parallel.Progress) { p = *now }, false)
			return p
		}
		s.setTotal(100)
		for range 40 {
			s.taskStarted()
			time.Sleep(time.Second)
			s.recordRunTime(time.Second)
			s.taskEnded(false, true)
		}
		if p := drawn(); p.Least > time.Minute || p.Most < time.Minute || p.Most > 2*time.Minute {
			t.Errorf("a minute is left, not %v to %v", p.Least, p.Most)
		}
		s.taskStarted()
		time.Sleep(time.Minute)
		if p := drawn(); p.Most != 0 {
			t.Errorf("%v to %v, although the pace has changed", p.Least, p.Most)
		}
	})
}

func TestANarrowTerminalStillShowsTheTransfer(t *testing.T) {
	p := parallel.Progress{Total: 8, Done: 6, Remote: 2, WaitingForFiles: 2, Elapsed: 4 * time.Second}
	for width, want := range map[int]string{
		79:  " 75% 6/8, 2 running (2 waiting for files); w2 (7 MB, 0.6 MB/s)",
		120: " 75% 6/8, 2 running (2 waiting for files), 4s; sending files to w2 (7 MB, 0.6 MB/s)",
	} {
		if got := progressWithTransfers(p, "sending files to w2 (7 MB, 0.6 MB/s)", width); got != want {
			t.Errorf("width %d: got %q, want %q", width, got, want)
		}
	}
}
