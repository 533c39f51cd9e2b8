//go:build linux

package carry

import (
	"testing"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// TestNamesDoNotMakeAListTooLong: peers read no longer one, and have files with the same contents then.
func TestNamesDoNotMakeAListTooLong(t *testing.T) {
	names := map[store.Inode][]string{{}: {"a", "b", "c"}}
	for _, n := range []int{maxEntries - 2, maxEntries - 1} {
		if all := appendHardLinks(make([]view.Entry, n), names); len(all) != maxEntries && len(all) != n || len(all) > maxEntries {
			t.Errorf("%d entries become %d", n, len(all))
		}
	}
}
