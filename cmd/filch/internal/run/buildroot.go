package run

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// buildTools are programs that start the commands of a project, perhaps by way of shells and of each other.
var buildTools = []string{"make", "gmake", "ninja", "samu", "cmake", "ctest", "scons", "waf"}

// maxAncestors bounds how far up a builder is looked for.
const maxAncestors = 64

// buildRoot returns where the uppermost builder runs from which a process descends; "": it descends from none, or this system does not say.
func buildRoot(pid int) (dir string) {
	for range maxAncestors {
		stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat")) // such as "77 (make) S 70 77 …"
		open, end := strings.IndexByte(string(stat), '('), strings.LastIndexByte(string(stat), ')')
		if err != nil || open < 0 || end < open {
			return dir
		}
		if slices.Contains(buildTools, string(stat[open+1:end])) {
			if at, err := os.Readlink(filepath.Join("/proc", strconv.Itoa(pid), "cwd")); err == nil {
				dir = at
			}
		}
		fields := strings.Fields(string(stat[end+1:]))
		if len(fields) < 2 {
			return dir
		}
		if pid, err = strconv.Atoi(fields[1]); err != nil || pid <= 1 {
			return dir
		}
	}
	return dir
}
