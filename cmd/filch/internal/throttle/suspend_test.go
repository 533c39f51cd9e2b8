package throttle

import "testing"

// TestSuspender checks that the newest commands are suspended while memory is low, that one always runs, and that all
// resume when enough memory is free.
func TestSuspender(t *testing.T) {
	s := &Suspender{minFreeBytes: 100}
	ends := make([]func(), 4)
	for i := range ends {
		_, ends[i] = s.Begin()
	}
	for _, step := range []struct {
		free int64
		want int
	}{{1000, 4}, {150, 3}, {150, 2}, {50, 1}, {50, 1}, {1000, 2}, {1000, 3}} {
		if s.adjustToFreeMemory(step.free); s.runningCount != step.want {
			t.Fatalf("with %d bytes free %d commands run, want %d", step.free, s.runningCount, step.want)
		}
	}
	s.adjustToFreeMemory(50)
	ends[0]() // end the only running command
	if s.runningCount != 1 || len(s.leashes) != 3 {
		t.Errorf("after the end of the oldest %d of %d commands run, want 1 of 3", s.runningCount, len(s.leashes))
	}
	if _, end := s.Begin(); s.runningCount != 1 {
		t.Error("a command starts beside stopped ones")
	} else {
		end()
	}
	for _, end := range ends[1:] {
		end()
	}
	if s.runningCount != 0 || len(s.leashes) != 0 {
		t.Errorf("at the end there are %d, and %d run", len(s.leashes), s.runningCount)
	}
}
