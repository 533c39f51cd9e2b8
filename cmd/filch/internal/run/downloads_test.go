package run

import (
	"testing"
	"time"
)

func TestLongDownloadsAreDescribed(t *testing.T) {
	var p downloadTracker
	begun := time.Unix(1e9, 0)
	at := func(seconds float64) time.Time { return begun.Add(time.Duration(seconds * float64(time.Second))) }
	want := map[int]string{
		2:  "",
		4:  "sending files to brief (8 MB, 2.0 MB/s), slow (4 MB, 1.0 MB/s)",
		10: "sending files to slow (10 MB, 1.0 MB/s)",
		20: "sending files to slow (15 MB, 0.5 MB/s)",
		24: "",
	}
	for second := 1; second <= 24; second++ {
		from, now := at(float64(second-1)), at(float64(second))
		switch {
		case second <= 10:
			p.recordChunk("slow", 1e6, from, now)
		case second <= 20:
			p.recordChunk("slow", 0.5e6, from, now)
		}
		if second <= 4 {
			p.recordChunk("brief", 2e6, from, now)
		}
		p.recordChunk("warm", 45e3, from, now)
		if text, ok := want[second]; ok && p.describe(now) != text {
			t.Errorf("after %d s: got %q, want %q", second, p.describe(now), text)
		}
	}
}
