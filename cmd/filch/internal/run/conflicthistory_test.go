package run

import (
	"testing"
	"time"
)

// TestAProgramThatKeepsConflictingStaysHere checks that a program is pinned to this machine only after two conflicts,
// that other programs are unaffected, and that the pinning ends.
func TestAProgramThatKeepsConflictingStaysHere(t *testing.T) {
	var m conflictHistory
	now, gcov, gcc := time.Now(), programInProject{program: "gcov"}, programInProject{program: "gcc"}
	if m.add(gcov, time.Second, now); m.shouldStayLocal(gcov, now) {
		t.Error("it stays after one conflict")
	}
	m.add(gcov, time.Second, now)
	if !m.shouldStayLocal(gcov, now) || m.shouldStayLocal(gcc, now) || m.shouldStayLocal(gcov, now.Add(time.Hour)) {
		t.Errorf("after two conflicts: %+v", m.streaks)
	}
	if m.reset(gcov); m.shouldStayLocal(gcov, now) {
		t.Error("it stays after its results were accepted")
	}
}
