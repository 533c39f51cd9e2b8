package folder

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file stores trails at the home, with one path on each line. A program has a long trail for each project, and a short
// one that all projects share. The long trail of python3 in one project would make another fetch the wrong packages.

const (
	// trailDir is the directory with the trails, relative to the user's cache directory.
	trailDir = "filch/programs"
	// These constants limit the paths in the trail of a project, and in the shared trail.
	maxProjectTrailPaths, maxSharedTrailPaths = 20_000, 2000
)

// trailFile returns the file with the trail of a program in a project, or with its shared trail if project is "". It returns
// "" if there can be no such trail.
func trailFile(program, project string) string {
	name, isOfProject := strings.CutPrefix(program, "./")
	cache, err := os.UserCacheDir()
	if err != nil || !wire.ProgramNameRegexp().MatchString(name) || isOfProject && project == "" {
		return ""
	}
	if project != "" {
		sum := sha256.Sum256([]byte(project + "\x00" + program))
		name += "@" + hex.EncodeToString(sum[:8])
	}
	return filepath.Join(cache, trailDir, name)
}

func loadTrail(file string) []string {
	text, _ := os.ReadFile(file) // an error means that no paths are recorded yet
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' })
}

// project returns the directory under which the Folder's trails are recorded.
func (f *Folder) project() string {
	if m, ok := f.machine.(*machine.Machine); ok && m.Project() != "" {
		return m.Project()
	}
	return f.dir
}

// trailFor returns the paths that a command of a program will probably access. A snapshot has one such list for all
// programs.
func (f *Folder) trailFor(program string) wire.Trail {
	if s := f.servedSnapshot(); s != nil {
		return wire.Trail{Paths: s.Trail}
	}
	if paths := loadTrail(trailFile(program, f.project())); len(paths) > 0 {
		return wire.Trail{Paths: paths, IsOfProject: true}
	}
	return wire.Trail{Paths: loadTrail(trailFile(program, ""))}
}

// trailMu serializes the updates of the files with trails.
var trailMu sync.Mutex

// extendTrail adds the installed paths among news to the trails of a program.
func (f *Folder) extendTrail(program string, news []wire.PathValue) {
	if f.servedSnapshot() != nil {
		return // the record belongs to the machine that the snapshot was taken from
	}
	var paths []string
	for _, k := range news {
		file, _, _, _ := wire.ParseBlockPath(k.Path)
		if !strings.Contains(k.Path, "\n") && path.IsAbs(file) && f.machine.IsInstalled(path.Clean(file)) {
			paths = append(paths, k.Path)
		}
	}
	trailMu.Lock()
	defer trailMu.Unlock()
	extendTrailFile(trailFile(program, f.project()), paths, maxProjectTrailPaths)
	extendTrailFile(trailFile(program, ""), slices.DeleteFunc(paths, wire.IsBlockPath), maxSharedTrailPaths)
}

// extendTrailFile appends the new ones among paths to a trail, until it has most. It ignores errors, because peers can also
// request one file after another. Blocks leave half of the room to files, from which a partial snapshot is chosen.
func extendTrailFile(at string, paths []string, most int) {
	all := loadTrail(at)
	before, has := len(all), make(map[string]bool)
	for _, path := range all {
		has[path] = true
	}
	for _, path := range paths {
		limit := most
		if wire.IsBlockPath(path) {
			limit = most / 2
		}
		if !has[path] && len(all) < limit {
			has[path], all = true, append(all, path)
		}
	}
	if at == "" || len(all) == before || os.MkdirAll(filepath.Dir(at), 0o700) != nil {
		return
	}
	file, err := os.CreateTemp(filepath.Dir(at), ".new-")
	if err != nil {
		return
	}
	_, err = file.WriteString(strings.Join(all, "\n") + "\n")
	if errors.Join(err, file.Close()) != nil || os.Rename(file.Name(), at) != nil {
		os.Remove(file.Name())
	}
}

// workDirChain returns the working directory of the commands and all its ancestors, each with a trailing slash. It
// looks them up, so that each appears in its parent's listing even if that listing hides other names.
func (f *Folder) workDirChain() (all []string) {
	for at := filepath.Join(f.dir, f.Dir()); ; at = filepath.Dir(at) {
		all = append(all, strings.TrimSuffix(at, "/")+"/")
		_, _ = f.machine.Look(at)
		if filepath.Dir(at) == at {
			return all
		}
	}
}
