//go:build amd64 || arm64

package gid

import "testing"

// TestThisGoShowsLocks: if it does not, Locked reads stack traces, and short regions of package exec get slower.
func TestThisGoShowsLocks(t *testing.T) {
	if lockedWordIndex() < 0 {
		t.Error("no word of a g follows its locks, or several do")
	}
}
