package run

import (
	"testing"
	"time"
)

// TestAProgramThatKeepsConflictingStaysHere checks that this takes two conflicts, spares other programs, and ends.
func TestAProgramThatKeepsConflictingStaysHere(t *testing.T) {
	var m conflictMemory
	now, gcov, gcc := time.Now(), programInProject{program: "gcov"}, programInProject{program: "gcc"}
	if m.add(gcov, time.Second, now); m.staysHere(gcov, now) {
		t.Error("it stays after one conflict")
	}
	m.add(gcov, time.Second, now)
	if !m.staysHere(gcov, now) || m.staysHere(gcc, now) || m.staysHere(gcov, now.Add(time.Hour)) {
		t.Errorf("after two conflicts: %+v", m.streaks)
	}
	if m.forget(gcov); m.staysHere(gcov, now) {
		t.Error("it stays after its results were accepted")
	}
}
