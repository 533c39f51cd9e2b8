package machine

import (
	"slices"

	"golang.org/x/sys/unix"
)

// isInOtherDataDir reports whether a file lies in a data directory that the rules were not told about, and outside the paths
// that the user has named there. It remembers nothing, because a node may create its directory at any time.
func (r *rules) isInOtherDataDir(at string) bool {
	if _, rights := r.enclosingArea(at); rights&mayRead != 0 && rights&(mayWrite|readOnly) == 0 && r.namedAncestor(at) == "" && !r.showAll {
		return false // installed files are the most numerous, and are not examined
	}
	var dirs []string
	for up := range ancestors(at) {
		if up != at && !r.dataDirs[up] {
			dirs = append(dirs, up)
		}
		if _, isArea := r.areas[up]; isArea || r.namedPathCounts[up] > 0 {
			break
		}
	}
	for group := range slices.Chunk(dirs, dirsPerBase) {
		if includesDataDir(group) {
			return true
		}
	}
	return false
}

// dirsPerBase is how many ancestors of a deep file are examined through one open directory. Otherwise the kernel would walk
// from the root to each of them, which takes time that grows with the square of the depth.
const dirsPerBase = 16

// includesDataDir reports whether IsDataDir is true for one of dirs. The last of them must contain the others.
func includesDataDir(dirs []string) bool {
	if top := dirs[len(dirs)-1]; len(dirs) == dirsPerBase {
		if base, err := unix.Open(top, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err == nil {
			defer unix.Close(base)
			return slices.ContainsFunc(dirs, func(dir string) bool { return isDataDirAt(base, "./"+dir[len(top):]) })
		}
	}
	return slices.ContainsFunc(dirs, IsDataDir)
}
