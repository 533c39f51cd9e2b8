package run

import (
	"slices"
	"testing"
	"time"
)

// TestANodeThatFetchesForLongIsNamedOnce checks that a long download causes one notice, and that occasional short
// downloads cause none.
func TestANodeThatFetchesForLongIsNamedOnce(t *testing.T) {
	var lines []string
	p := downloadTracker{notify: func(line string) { lines = append(lines, line) }}
	begun := time.Now()
	for i := range 10 {
		at := begun.Add(time.Duration(i) * 4 * time.Second)
		p.recordChunk("slow", 4_000_000, at, at.Add(2500*time.Millisecond))
		p.recordChunk("other", 4_000_000, at, at.Add(time.Second))
	}
	if want := []string{"slow is downloading programs from this machine: 8 MB so far"}; !slices.Equal(lines, want) {
		t.Errorf("%q, want %q", lines, want)
	}
}
