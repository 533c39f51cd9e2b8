package spaces

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// NewMemoryGroup creates a control group, of version 1 or 2, whose processes may use limit bytes of memory. It returns
// the group's directory, or "" if it cannot create one. The group is removed when the test ends.
func NewMemoryGroup(t *testing.T, limit int64) string {
	t.Helper()
	parent, limitFile := memoryHierarchy()
	if parent == "" {
		return ""
	}
	dir, err := os.MkdirTemp(parent, "filch-test-")
	if err != nil {
		t.Log(err)
		return ""
	}
	t.Cleanup(func() { removeGroup(t, dir) })
	if err := os.WriteFile(filepath.Join(dir, limitFile), fmt.Append(nil, limit), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// memoryHierarchy returns the directory for new groups, and the name of the file that limits a group's memory. In
// version 1 that directory is the test's own group, whose limit thus still applies. Version 2 allows no such children.
func memoryHierarchy() (parent, limitFile string) {
	enabled, _ := os.ReadFile("/sys/fs/cgroup/cgroup.subtree_control")
	if slices.Contains(strings.Fields(string(enabled)), "memory") {
		return "/sys/fs/cgroup", "memory.max"
	}
	groups, _ := os.ReadFile("/proc/self/cgroup")
	_, rest, _ := strings.Cut(string(groups), ":memory:")
	own, _, _ := strings.Cut(rest, "\n")
	const root = "/sys/fs/cgroup/memory"
	for _, dir := range []string{root + own, root} { // a container sees its own group as the root
		if _, err := os.Stat(filepath.Join(dir, "memory.limit_in_bytes")); err == nil {
			return dir, "memory.limit_in_bytes"
		}
	}
	return "", ""
}

// removeGroup removes a control group and the groups that a node has created in it, once their processes have exited.
func removeGroup(t *testing.T, dir string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if entry.IsDir() {
			removeGroup(t, filepath.Join(dir, entry.Name()))
		}
	}
	var err error
	removed := steady.Poll(func() bool {
		err = os.Remove(dir)
		return err == nil || os.IsNotExist(err)
	})
	if !removed {
		t.Error(err)
	}
}
