package machine

import (
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/carry/pythonenv"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file shares the Python environments that package pythonenv finds.

// environmentPrefix marks a Python environment among the paths that Project.Named returns.
const environmentPrefix = "venv:"

// PythonPaths describes what a project shares because of its Python environments. All lists are sorted.
type PythonPaths struct {
	Readable []string // files and directories that members may read, apart from the secrets in them
	Listed   []string // directories in which members see the names, but not the contents
	Ignored  []string // metadata that has no effect, because a remote command has written it
}

// PythonPaths returns what the project's Python environments add to the project and to the system's directories.
func (p *Project) PythonPaths() (PythonPaths, error) {
	s, err := p.scope()
	if err != nil {
		return PythonPaths{}, err
	}
	for _, prefix := range s.newEnvironments(p.Args) {
		s.addEnvironment(prefix)
	}
	return s.pythonPaths(), nil
}

func (s *projectRules) pythonPaths() (paths PythonPaths) {
	var all pythonenv.Contents
	for _, contents := range s.environments {
		all.Trees = slices.Concat(all.Trees, contents.Trees, contents.Projects)
		all.Ignored = append(all.Ignored, contents.Ignored...)
	}
	isCovered := func(at string) bool {
		return isInSystem(at) || isWithin(s.projectRoot, at) || slices.ContainsFunc(paths.Readable, func(dir string) bool { return isWithin(dir, at) })
	}
	slices.Sort(all.Trees) // a directory then precedes its contents
	for _, at := range all.Trees {
		if !isCovered(at) && s.accessTo(at, modeOf(at))&mayRead != 0 {
			paths.Readable = append(paths.Readable, at)
		}
	}
	paths.Listed = slices.DeleteFunc(slices.Sorted(maps.Keys(s.listedDirs)), isCovered)
	slices.Sort(all.Ignored)
	paths.Ignored = slices.Compact(all.Ignored)
	return paths
}

// pythonReader returns a reader for one examination of the disk.
func (s *projectRules) pythonReader() *pythonenv.Reader {
	resultLinks := sync.OnceValue(loadResultLinks)
	return &pythonenv.Reader{
		Dir: s.dir, ProjectRoot: s.projectRoot, Home: s.home, Getenv: s.vars.get, IsGeneral: s.isGeneral, IsSystem: isInSystem,
		IsWritable: func(file string) bool { return isWithin(s.projectRoot, file) },
		IsResultLink: func(link fs.FileInfo, target string) bool {
			return resultLinks()(fs.FileInfoToDirEntry(link), target)
		},
	}
}

// isInSystem reports whether a path lies in one of the system's directories that members may read.
func isInSystem(at string) bool {
	for up := range ancestors(at) {
		if systemAreas[up]&mayRead != 0 {
			return true
		}
	}
	return false
}

// isGeneral reports whether a directory is too broad to share, or holds the files of unrelated programs.
func (s *projectRules) isGeneral(at string) bool {
	name, isBelowHome := strings.CutPrefix(at, s.home+"/")
	return s.isTooBroad(at) || isBelowHome && (slices.Contains(sharedToolDirs, name) || slices.Contains(documentDirs, name))
}

// documentDirs are the directories below HOME in which desktops keep the user's files.
var documentDirs = []string{"Desktop", "Documents", "Downloads"}

// newEnvironments returns the environments that a command line refers to and that have not been added yet.
func (s *projectRules) newEnvironments(args []string) []string {
	var words []string
	home := strings.NewReplacer("$HOME/", s.home+"/", "${HOME}/", s.home+"/")
	for _, arg := range args {
		arg = home.Replace(arg)
		words = append(words, fragmentsOf(arg)...)
		for _, quoted := range strings.FieldsFunc(arg, isQuote) {
			if strings.Contains(quoted, " ") && strings.Contains(quoted, "/") { // this may be a path with spaces
				words = append(words, quoted)
			}
		}
		if len(words) > maxCommandWordsExamined {
			break
		}
	}
	return slices.DeleteFunc(s.pythonReader().NamedBy(words), func(prefix string) bool {
		_, isKnown := s.environments[prefix]
		return isKnown
	})
}

// addEnvironment lets members read the parts of a Python environment. It returns the paths whose rights have changed.
func (s *projectRules) addEnvironment(prefix string) (changed []string) {
	contents := s.pythonReader().Read(prefix)
	s.environments[prefix] = contents
	trees := slices.Clone(contents.Trees)
	for _, at := range contents.Projects {
		if s.accessTo(at, tree.TypeFile|0o644)&mayRead == 0 && !fileSeemsToHoldCredentials(at) {
			trees = append(trees, at)
		}
	}
	for _, at := range contents.Trees {
		if module, isModule := strings.CutSuffix(at, ".py"); isModule { // its bytecode lies outside the shared path
			cached, _ := filepath.Glob(filepath.Join(filepath.Dir(at), "__pycache__", filepath.Base(module)+".*.pyc"))
			trees = append(trees, cached...)
		}
	}
	slices.Sort(trees) // a directory then precedes its contents, which need no rule of their own
	for _, at := range trees {
		_, rights := s.enclosingArea(at)
		if rights&(mayList|mayRead) != mayList|mayRead && s.mayShareAsCode(at) {
			s.allow(at, mayList|mayRead)
			changed = append(changed, at)
		}
	}
	for _, dir := range contents.Listed {
		if s.accessTo(dir, tree.TypeFolder|0o755)&mayList == 0 && s.mayShareAsCode(dir) {
			s.listedDirs[dir] = true
			changed = append(changed, dir)
		}
	}
	for _, dir := range contents.Scratch {
		if !s.statePaths[dir] && s.mayShareAsCode(dir) {
			s.statePaths[dir], s.emptyStatePaths[dir] = true, true
			changed = append(changed, dir)
		}
	}
	return changed
}

// mayShareAsCode reports whether an environment may make a path readable.
func (s *projectRules) mayShareAsCode(at string) bool {
	top, _ := s.enclosingArea(at)
	isSecret := s.isExcluded(at) || s.isRestricted(at, top, "", isDirectory(at), secretComponentIndex)
	return !isSecret && !s.isGeneral(at) && !isWithin(at, s.projectRoot)
}

// isProgramOfEnvironment reports whether a path is the bin directory of a virtual or conda environment, or a file in it.
func isProgramOfEnvironment(at string) bool {
	if filepath.Base(at) != "bin" {
		at = filepath.Dir(at)
	}
	return filepath.Base(at) == "bin" && pythonenv.IsManaged(filepath.Dir(at))
}
