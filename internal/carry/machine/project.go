package machine

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/filchsched/filch/internal/carry/pythonenv"
)

// A Project holds the user's settings that determine which files a run shares.
type Project struct {
	Dir   string   // the commands' working directory
	Above string   // an ancestor of Dir in the project, such as where make was started; may be ""
	Env   []string // the commands' environment, or nil for this process's; used to locate programs
	Args  []string // the command line; other machines may read and change the paths in it
	Show  []string // more paths that other machines may read and change; "all" means everything; see ReadOnly and State
	Never []string // paths that are never shared, even if the user names them

	// DataDirs are the data directories of nodes. Only the paths inside them that the user names are shared.
	DataDirs []string

	// OnlyPublicSystem withholds the files in system directories that not every user of this machine may read, as is
	// always done in /etc. It is for snapshots, which copy these directories even if no command opens them.
	OnlyPublicSystem bool
}

// readOnlyPrefix marks the results of ReadOnly.
const readOnlyPrefix = "read-only:"

// ReadOnly returns the entry of Project.Show that lets other machines read a path, but not change it.
func ReadOnly(path string) string { return readOnlyPrefix + path }

// HasReadOnly reports whether show, a value of Project.Show, has a result of ReadOnly.
func HasReadOnly(show []string) bool {
	return slices.ContainsFunc(show, func(entry string) bool { return strings.HasPrefix(entry, readOnlyPrefix) })
}

// nodeDirPrefix marks the results of NodeDir.
const nodeDirPrefix = "node-dir:"

// NodeDir returns the entry of Project.Show that leaves an absolute path to the node that runs a command. Nothing below this path is
// shared.
func NodeDir(path string) string { return nodeDirPrefix + path }

// NodeDirs returns the paths of the results of NodeDir in show, in sorted order.
func NodeDirs(show []string) (dirs []string) {
	for _, entry := range show {
		if dir, ok := strings.CutPrefix(entry, nodeDirPrefix); ok && filepath.IsAbs(dir) && filepath.Clean(dir) != "/" {
			dirs = append(dirs, filepath.Clean(dir))
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// runMarkPrefix begins the results of RunMark.
const runMarkPrefix = "run:"

// RunMark returns an entry for a job's copy of Project.Show that differs from the entries of every other run.
func RunMark(runKey []byte) string { return fmt.Sprintf("%s%x", runMarkPrefix, sha256.Sum256(runKey)) }

// IsMark reports whether filch has added an entry of Project.Show for its own purposes, so that no flag stands for it.
func IsMark(entry string) bool {
	return strings.HasPrefix(entry, runMarkPrefix) || strings.HasPrefix(entry, environmentPrefix+"/")
}

// CheckWithoutView returns an error if a job in directory mode has a value of Project.Show that only a Machine can enforce.
func CheckWithoutView(show []string) error {
	const problem = " works only if commands see this whole machine: omit it, or omit --send, --fetch and FILCH_VIEW, and use your own node"
	switch {
	case HasReadOnly(show):
		return errors.New("--allow-read" + problem)
	case HasState(show):
		return errors.New("--allow-state" + problem)
	}
	return nil
}

// Named returns Show, plus the paths in Args that members could not otherwise read and change. Use the result as Show
// to reopen the Project when Args is no longer available.
func (p *Project) Named(ctx context.Context) ([]string, error) {
	s, err := p.cachedScope(ctx)
	if err != nil {
		return nil, err
	}
	all := slices.Clone(p.Show)
	all = append(all, s.namedPaths(p.Args)...)
	for _, prefix := range s.newEnvironments(p.Args) {
		all = append(all, environmentPrefix+prefix)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// Fingerprint returns a text that is equal for two Projects only if they have the same access rules. It ignores Args; see
// Named.
func (p *Project) Fingerprint(ctx context.Context) (string, error) {
	s, err := p.cachedScope(ctx)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%q %#v", s.projectRoot, *s.rules), nil // maps are printed in the order of their keys
}

// projectRules combines the access rules for a project with its location.
type projectRules struct {
	*rules
	home        string // the user's home directory, or ""
	dir         string // the commands' working directory
	projectRoot string // the root directory of the project, or "" if there is none
	runtimeDir  string // where programs keep the sockets and locks of the user's session
	agentSocket string // the value of SSH_AUTH_SOCK
	models      modelCache

	vars         *variables                    // the commands' environment variables
	environments map[string]pythonenv.Contents // the Python environments that addEnvironment has added, by their prefixes
}

// scope examines the disk to compute the paths that other machines may read and change. It does not add the targets of
// the project's symbolic links.
func (p *Project) scope() (s projectRules, err error) {
	env := p.Env
	if env == nil {
		env = os.Environ()
	}
	vars := newVariables(env)
	if filepath.IsAbs(vars.get("HOME")) {
		s.home = realPath(vars.get("HOME"))
	}
	if s.dir, err = filepath.Abs(p.Dir); err == nil {
		s.dir, err = filepath.EvalSymlinks(s.dir)
	}
	if err != nil {
		return s, fmt.Errorf("cannot resolve the commands' working directory: %w", err)
	}
	s.rules, s.vars, s.environments = newRules(s.home), vars, make(map[string]pythonenv.Contents)
	userName := cmp.Or(vars.get("LOGNAME"), vars.get("USER"))
	if u, err := user.LookupId(strconv.Itoa(os.Geteuid())); err == nil { // Java accesses this directory at startup
		at := "/tmp/hsperfdata_" + u.Username
		s.areas[at], s.toolCacheDirs[at] = perMachine|mayList, true
		userName = cmp.Or(userName, u.Username)
	}
	s.areas[telemetrySession], s.toolCacheDirs[telemetrySession] = perMachine|mayList, true
	s.shareHomeLinkTargets()
	for _, at := range p.Never {
		s.excluded[realPath(at)] = true
	}
	for _, at := range p.DataDirs {
		if at != "" {
			s.dataDirs[realPath(at)] = true
		}
	}
	if enclosingDir(s.dataDirs, filepath.Dir(s.dir)) != "" { // the user has chosen to work inside a data directory
		s.namedPathCounts[s.dir]++
	}
	s.addProjectRoot(realPath(p.Above))
	s.addPrivateCaches(userName, vars)
	s.findSession(vars)
	for _, at := range filepath.SplitList(vars.get("PATH")) {
		if filepath.IsAbs(at) {
			s.shareProgramDir(realPath(at), true)
		}
	}
	for _, name := range slices.Concat(pythonPrefixVars, programDirVars) {
		for _, at := range filepath.SplitList(vars.get(name)) {
			at = realPath(at)
			if filepath.IsAbs(at) && !(slices.Contains(pythonPrefixVars, name) && s.isGeneral(at)) {
				s.shareProgramDir(at, false)
			}
		}
	}
	var readOnlyPaths []string
	environments := s.pythonReader().Ambient()
	for _, show := range p.Show {
		switch {
		case show == "all":
			s.showAll = true
		case strings.HasPrefix(show, environmentPrefix+"/"):
			environments = append(environments, strings.TrimPrefix(show, environmentPrefix))
		case strings.HasPrefix(show, nodeDirPrefix):
			s.excluded[realPath(strings.TrimPrefix(show, nodeDirPrefix))] = true
		case strings.HasPrefix(show, statePrefix):
			at := s.absolute(strings.TrimPrefix(show, statePrefix))
			if s.isTooBroad(realPath(at)) {
				return s, fmt.Errorf("--allow-state %s: results in this directory would be lost: name the program's own paths in it", at)
			}
			s.addState(at)
		case strings.HasPrefix(show, readOnlyPrefix):
			readOnlyPaths = append(readOnlyPaths, realPath(s.absolute(strings.TrimPrefix(show, readOnlyPrefix))))
		default:
			s.namedPathCounts[realPath(s.absolute(show))]++
		}
	}
	slices.Sort(environments)
	for _, prefix := range slices.Compact(environments) {
		s.addEnvironment(prefix)
	}
	if p.OnlyPublicSystem {
		s.restrictSystemToPublic()
	}
	for _, at := range readOnlyPaths {
		s.shareReadOnly(at, s.projectRoot)
	}
	s.hideMovedLogins(vars)
	s.findModelCache(vars)
	return s, nil
}

// restrictSystemToPublic adds publicOnly to the areas in system directories, except for those of the project and of a
// home directory such as /opt/ann.
func (s *projectRules) restrictSystemToPublic() {
	for at, rights := range s.areas {
		if rights&mayWrite != 0 {
			continue
		}
		for up := range ancestors(at) {
			if systemAreas[up]&mayRead != 0 {
				s.areas[at] |= publicOnly
			} else if up == s.home {
				break
			}
		}
	}
}

// ResolveShown returns the form that Machine.Show needs of an absolute path.
func ResolveShown(at string) string { return realPath(at) }

// pythonPrefixVars are the environment variables that name the prefix of a Python, which may be a directory such as ~/.local.
var pythonPrefixVars = []string{"VIRTUAL_ENV", "CONDA_PREFIX", "PYTHONHOME"}

// programDirVars are the other environment variables that name directories with programs or packages.
var programDirVars = []string{"PYENV_ROOT", "PYTHONPATH", "LD_LIBRARY_PATH", "PERL5LIB", "R_LIBS", "R_LIBS_USER", "GOROOT", "GOMODCACHE", "CARGO_HOME",
	"RUSTUP_HOME", "NVM_DIR", "NODE_PATH", "JAVA_HOME", "GEM_HOME", "GEM_PATH", "JULIA_DEPOT_PATH"}

// absolute resolves a word of a command line to an absolute path, as the commands would.
func (s *projectRules) absolute(word string) string {
	if rest, ok := strings.CutPrefix(word, "~/"); ok {
		return filepath.Join(s.home, rest)
	}
	if filepath.IsAbs(word) {
		return filepath.Clean(word)
	}
	return filepath.Join(s.dir, word)
}

// realPath resolves the symbolic links in the part of a path that exists.
func realPath(at string) string {
	at = filepath.Clean(at)
	if to, err := filepath.EvalSymlinks(at); err == nil {
		return to
	}
	if up := filepath.Dir(at); up != at {
		return filepath.Join(realPath(up), filepath.Base(at))
	}
	return at
}

// shareHomeLinkTargets finds the shared paths below HOME that are symbolic links, and gives each target the rights of its
// link. Settings are often links into another directory.
func (s *projectRules) shareHomeLinkTargets() {
	for _, at := range slices.Sorted(maps.Keys(s.areas)) {
		if at == s.home || !isWithin(s.home, at) {
			continue
		}
		if _, err := os.Lstat(at); err != nil { // most paths do not exist, and EvalSymlinks would examine each of their elements
			continue
		}
		if to, err := filepath.EvalSymlinks(at); err == nil && to != at && !s.isTooBroad(to) && !s.isSecret(to) {
			rights := s.areas[at]
			s.allow(to, rights)
			s.toolCacheDirs[to] = s.toolCacheDirs[at]
		}
	}
}

// isSecret reports whether a path is hidden from members unless the user names it.
func (s *projectRules) isSecret(at string) bool {
	top, _ := s.enclosingArea(at)
	return s.isExcluded(at) || s.isRestricted(at, top, "", true, secretComponentIndex) || s.isRestricted(at, top, "", false, secretComponentIndex)
}

// isTooBroad reports whether a directory contains the user's home directory, or is shared by all users.
func (s *projectRules) isTooBroad(at string) bool {
	_, shared := systemAreas[at]
	return shared || isWithin(at, s.home) || slices.Contains([]string{"/", "/home", "/root", "/var", "/run", "/mnt", "/media", "/srv"}, at)
}

// addProjectRoot finds the project's root and shares it. The root is the git work tree that contains the working
// directory, or else the working directory itself. If above contains that root, it takes its place. A directory that is
// too broad is never the root.
func (s *projectRules) addProjectRoot(above string) {
	for at := s.dir; !s.isTooBroad(at) && s.projectRoot == ""; at = filepath.Dir(at) {
		info, err := os.Lstat(filepath.Join(at, ".git"))
		if err != nil || !isOwnedByUser(info) {
			continue
		}
		s.projectRoot = at
		if info.IsDir() {
			break
		}
		common := gitCommonDir(at)
		if super, _, ok := strings.Cut(common, "/.git/modules/"); ok && isWithin(super, at) && !s.isTooBroad(super) {
			s.projectRoot = super // at is a submodule
		} else if common != "" && !s.isTooBroad(common) && !s.isSecret(common) {
			s.allow(common, mayList|mayRead|mayWrite)
		}
	}
	if s.projectRoot == "" && !s.isTooBroad(s.dir) && !s.isSecret(s.dir) {
		s.projectRoot = s.dir
	}
	if s.projectRoot != "" && filepath.IsAbs(above) && isWithin(above, s.projectRoot) && !s.isTooBroad(above) && !s.isSecret(above) {
		s.projectRoot = above
	}
	if s.projectRoot != "" {
		s.allow(s.projectRoot, mayList|mayRead|mayWrite)
	}
}

// gitCommonDir returns the repository of a work tree in which .git is a file, or "" if there is none.
func gitCommonDir(tree string) string {
	follow := func(dir, file, prefix string) string {
		text, err := os.ReadFile(filepath.Join(dir, file))
		to, ok := strings.CutPrefix(strings.TrimSpace(string(text)), prefix)
		if err != nil || !ok || len(text) > 4096 {
			return ""
		}
		if !filepath.IsAbs(to) {
			to = filepath.Join(dir, to)
		}
		return realPath(to)
	}
	at := follow(tree, ".git", "gitdir: ")
	if common := follow(at, "commondir", ""); common != "" {
		at = common
	}
	for _, name := range []string{"HEAD", "objects", "refs"} {
		if _, err := os.Lstat(filepath.Join(at, name)); at == "" || err != nil {
			return ""
		}
	}
	return at
}

// shareProgramDir lets members read a directory with programs or packages. If path is set, the directory is in PATH:
// members may then also read the installation that it belongs to, and may not change the directory.
func (s *projectRules) shareProgramDir(at string, path bool) {
	if s.isTooBroad(at) || isWithin(at, s.projectRoot) || s.isSecret(at) {
		return
	}
	s.allow(at, mayList|mayRead)
	if !path {
		return
	}
	s.searchPathDirs[foldPath(at)] = true
	s.addLinkedPrograms(at)
	up := filepath.Dir(at)
	if name := filepath.Base(at); name != "bin" && name != "sbin" || s.isGeneral(up) {
		return
	}
	for _, beside := range []string{"lib", "lib64", "libexec"} {
		if _, err := os.Stat(filepath.Join(up, beside)); err == nil {
			s.shareProgramDir(up, false)
			return
		}
	}
}

// addLinkedPrograms lets members read the programs below HOME that the symbolic links in a PATH directory point to.
func (s *projectRules) addLinkedPrograms(dir string) {
	if !isWithin(s.home, dir) {
		return
	}
	all, _ := os.ReadDir(dir)
	for _, d := range all {
		if d.Type() != fs.ModeSymlink {
			continue
		}
		to, err := filepath.EvalSymlinks(filepath.Join(dir, d.Name()))
		if err != nil || !isWithin(s.home, to) || s.isTooBroad(to) || s.isSecret(to) {
			continue
		}
		if info, err := os.Stat(to); err == nil && info.Mode().IsRegular() {
			s.allow(to, mayList|mayRead)
		}
	}
}
