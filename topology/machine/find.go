package machine

import (
	"fmt"
	"io/fs"
	"path"
)

// maxRootDepth is how many levels of directories Find searches for a copy of a machine's sys and proc, because archives
// tend to wrap them in a directory or two.
const maxRootDepth = 3

// Find returns the root of the machine description in fsys. That is either fsys itself or the only subdirectory, at
// most two levels down, that holds such a description.
func Find(fsys fs.FS) (fs.FS, error) {
	level := []string{"."}
	for range maxRootDepth {
		var found, next []string
		for _, dir := range level {
			if isMachine(fsys, dir) {
				found = append(found, dir)
				continue
			}
			for _, name := range (machineFS{fsys}).listDir(dir) {
				if sub := path.Join(dir, name); name[0] != '.' && (machineFS{fsys}).isDir(sub) {
					next = append(next, sub)
				}
			}
		}
		switch {
		case len(found) == 1:
			return fs.Sub(fsys, found[0])
		case len(found) > 1:
			return nil, fmt.Errorf("the directory contains the hardware descriptions of several machines (%s, %s); give the path of one", found[0], found[1])
		case len(next) > maxCandidates:
			next = next[:maxCandidates]
		}
		level = next
	}
	return nil, fmt.Errorf("the directory contains no %s and no proc/cpuinfo", cpuDir)
}

// maxCandidates limits the directories that Find examines at each depth, so that a wrong directory is refused quickly.
const maxCandidates = 256

func isMachine(fsys fs.FS, dir string) bool {
	t := machineFS{fsys}
	return t.isDir(path.Join(dir, cpuDir)) || t.exists(dir, "proc/cpuinfo")
}

func (t machineFS) isDir(name string) bool {
	info, err := fs.Stat(t.fsys, name)
	return err == nil && info.IsDir()
}
