package run

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// buildTools lists the programs that start a project's build commands, possibly through shells or through each other.
var buildTools = []string{"make", "gmake", "ninja", "samu", "cmake", "ctest", "scons", "waf"}

// maxAncestors limits how many ancestor processes outermostBuildDir examines.
const maxAncestors = 64

// outermostBuildDir returns the working directory of the outermost build tool among process pid and its ancestors. It returns
// "" if there is no such tool, or if the system has no /proc.
func outermostBuildDir(pid int) (dir string) {
	for range maxAncestors {
		// The file reads like "77 (make) S 70 77 …": process ID, name, state, parent ID and further fields.
		stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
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
