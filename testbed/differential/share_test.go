package differential

import (
	"slices"
	"testing"
)

// TestOnlyReadsAndPlainAppendsShareAFile checks which commands count for the share of remote commands.
func TestOnlyReadsAndPlainAppendsShareAFile(t *testing.T) {
	for _, test := range []struct {
		name           string
		edits, command []Op
		afterwards     bool
		conflict       bool
	}{
		{name: "different files", edits: writes("a", "1"), command: writes("b", "1")},
		{name: "two reads", edits: reads("a", "0"), command: reads("a", "0")},
		{name: "two appends", edits: appends("a", "1"), command: appends("a", "2")},
		{name: "an earlier write", edits: writes("a", "1"), command: writes("a", "2"), afterwards: true},
		{name: "two writes", edits: writes("a", "1"), command: writes("a", "2"), conflict: true},
		{name: "a file that stays open", edits: writes("a", "1")[:2], command: reads("a", "1"), afterwards: true, conflict: true},
		{name: "an append after a read", edits: appends("a", "1"), command: slices.Concat(reads("a", "0"), appends("a", "2")), conflict: true},
		{name: "one lock", edits: locked(writes("a", "1")), command: locked(writes("b", "1")), conflict: true},
	} {
		h := historyOf(events(test.edits), events(test.command), test.afterwards, nil)
		h.Scenario.Programs = [][]Op{test.edits, test.command}
		if got := h.mayConflict(1); got != test.conflict {
			t.Errorf("%s: mayConflict is %t", test.name, got)
		}
	}
}

func TestTheShareFailsBelowNineInTen(t *testing.T) {
	for f, want := range map[fraction]bool{{90, 100}: false, {89, 100}: true, {0, minCommands - 1}: false} {
		if got := (&remoteShare{appending: f}).isTooSmall(); got != want {
			t.Errorf("%v: isTooSmall is %t", f, got)
		}
	}
}
