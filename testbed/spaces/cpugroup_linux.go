package spaces

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A CPUGroup is the directory of a control group, of version 1 or 2, that has the cpu controller.
type CPUGroup string

// NewCPUGroup creates a control group that is removed when the test ends. It returns "" if that is not possible.
func NewCPUGroup(t *testing.T) CPUGroup {
	t.Helper()
	root := "/sys/fs/cgroup/cpu" // version 1
	if enabled, _ := os.ReadFile("/sys/fs/cgroup/cgroup.subtree_control"); slices.Contains(strings.Fields(string(enabled)), "cpu") {
		root = "/sys/fs/cgroup"
	} else if _, err := os.Stat(filepath.Join(root, "cpu.cfs_quota_us")); err != nil {
		return ""
	}
	dir, err := os.MkdirTemp(root, "filch-test-")
	if err != nil {
		t.Log(err)
		return ""
	}
	t.Cleanup(func() { removeGroup(t, dir) })
	return CPUGroup(dir)
}

// Write writes a value to one of the group's files.
func (g CPUGroup) Write(file string, value any) error {
	return os.WriteFile(filepath.Join(string(g), file), fmt.Append(nil, value), 0o600)
}

// Limit limits the group's processes to the given part of a core. Zero lifts the limit.
func (g CPUGroup) Limit(t *testing.T, cores float64) {
	t.Helper()
	const period = 100_000 // in microseconds
	quotaV1, quotaV2 := "-1", "max"
	if cores > 0 {
		quotaV1 = fmt.Sprint(int(cores * period))
		quotaV2 = quotaV1
	}
	var err error
	if _, missing := os.Stat(filepath.Join(string(g), "cpu.max")); missing == nil {
		err = g.Write("cpu.max", fmt.Sprint(quotaV2, " ", period))
	} else {
		err = errors.Join(g.Write("cpu.cfs_period_us", period), g.Write("cpu.cfs_quota_us", quotaV1))
	}
	if err != nil {
		t.Fatal(err)
	}
}
