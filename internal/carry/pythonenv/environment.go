package pythonenv

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A Reader examines the environments of one project. All its fields must be set, except that ProjectRoot and Home may be "".
// It remembers directories, so use it for one examination, in one goroutine.
type Reader struct {
	Dir         string                   // the commands' working directory
	ProjectRoot string                   // Dir or one of its ancestors
	Home        string                   // the user's home directory
	Getenv      func(name string) string // returns one of the commands' environment variables

	// IsGeneral reports whether a directory has many purposes, as the home directory and ~/.local have.
	IsGeneral func(dir string) bool
	// IsSystem reports whether a path lies in a directory such as /usr, which other nodes may read in any case.
	IsSystem func(at string) bool
	// IsWritable reports whether remote commands may change a file without its being named.
	IsWritable func(file string) bool
	// IsResultLink reports whether the results of a remote command have created a symbolic link.
	IsResultLink func(link fs.FileInfo, target string) bool

	plainDirs map[string]bool // the directories that resolve has passed
}

// Contents lists the parts of an environment by absolute paths without symbolic links.
type Contents struct {
	Trees    []string // files, and directories with everything below them
	Listed   []string // directories on the search path, of which Python needs only the names
	Projects []string // the files that describe editable packages; they may contain logins
	Scratch  []string // directories to which an import writes files that nobody needs afterwards
	Ignored  []string // metadata that was not followed, because a remote command has written it
}

const (
	venvConfig   = "pyvenv.cfg"
	condaHistory = "history" // in the directory conda-meta
)

// installedParts are the entries of a prefix that hold Python, its libraries and their data.
const installedParts = `bin lib lib64 libexec include share ssl pyvenv.cfg conda-meta`

// generalParts are patterns for the files of Python in a prefix that has other purposes too.
const generalParts = `bin/python* bin/pypy* lib*/python[23]* lib*/pypy* lib*/lib*.so* lib*/tcl* lib*/tk* include/python* share/zoneinfo
	share/terminfo ssl/*.cnf ssl/cert* ssl/cacert.pem pyvenv.cfg`

func isFile(at string) bool {
	info, err := os.Stat(at)
	return err == nil && info.Mode().IsRegular()
}

func isDir(at string) bool {
	info, err := os.Stat(at)
	return err == nil && info.IsDir()
}

// glob returns the paths below dir that match patterns, which are separated by spaces. dir itself is no pattern.
func glob(dir, patterns string) (all []string) {
	for pattern := range strings.FieldsSeq(patterns) {
		found := []string{dir}
		for element := range strings.SplitSeq(pattern, "/") {
			found = matchesIn(found, element)
		}
		all = append(all, found...)
	}
	return all
}

// matchesIn returns the entries of directories whose names match a pattern. Unlike fs.Glob, it reads no directory for a plain name.
func matchesIn(dirs []string, pattern string) (all []string) {
	prefix := pattern[:max(strings.IndexAny(pattern, `*[?\`), 0)]
	for _, dir := range dirs {
		if !strings.ContainsAny(pattern, "*[") {
			if _, err := os.Lstat(filepath.Join(dir, pattern)); err == nil {
				all = append(all, filepath.Join(dir, pattern))
			}
			continue
		}
		for _, name := range readNames(dir) {
			if !strings.HasPrefix(name, prefix) { // Match is slow for the thousands of libraries in a conda environment
				continue
			}
			if isMatch, _ := filepath.Match(pattern, name); isMatch {
				all = append(all, filepath.Join(dir, name))
			}
		}
	}
	return all
}

// IsManaged reports whether a directory is a virtual environment or a conda environment.
func IsManaged(prefix string) bool {
	return isFile(filepath.Join(prefix, venvConfig)) || isFile(filepath.Join(prefix, "conda-meta", condaHistory))
}

// hasInterpreter reports whether a prefix has a program that is named like Python. The usual name saves reading all of /usr/bin.
func hasInterpreter(prefix string) bool {
	return len(glob(prefix, "bin/python3")) > 0 || len(glob(prefix, "bin/python* bin/pypy*")) > 0
}

// isInstallation reports whether a directory has the standard library of Python.
func isInstallation(prefix string) bool {
	return len(glob(prefix, "lib/py*/os.py")) > 0 || len(glob(prefix, "lib64/py*/os.py")) > 0
}

// maxLinks is how many symbolic links a path may pass through, as in Linux.
const maxLinks = 40

// resolve returns an absolute path without its symbolic links. It returns "" if the path does not exist, or passes through
// a link that a result has created.
func (r *Reader) resolve(at string) string {
	if !filepath.IsAbs(at) {
		return ""
	}
	if r.plainDirs == nil {
		r.plainDirs = make(map[string]bool)
	}
	resolved, links := "/", 0
	for rest := at; rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		next := filepath.Join(resolved, name)
		if r.plainDirs[next] {
			resolved = next
			continue
		}
		info, err := os.Lstat(next)
		if err != nil {
			return ""
		}
		r.plainDirs[next] = info.IsDir()
		if info.Mode().Type() != fs.ModeSymlink {
			resolved = next
			continue
		}
		links++
		target, err := os.Readlink(next)
		if err != nil || links > maxLinks {
			return ""
		}
		if !r.IsSystem(next) && (isRoundabout(target) || r.IsResultLink(info, target)) {
			return ""
		}
		if filepath.IsAbs(target) {
			resolved = "/"
		}
		rest = target + "/" + rest
	}
	return resolved
}

// isRoundabout reports whether the target of a link enters a directory and leaves it again. Such a link may seem to stay in the
// project, so that it is not recorded as a result, and lead elsewhere.
func isRoundabout(target string) bool {
	for strings.HasPrefix(target, "../") {
		target = target[len("../"):]
	}
	return target != ".." && slices.Contains(strings.Split(target, "/"), "..")
}

// A reading collects the Contents of one environment.
type reading struct {
	*Reader
	Contents
}

// Read returns the parts of the environment with the given prefix, or nothing if there is no such environment.
func (r *Reader) Read(prefix string) Contents {
	if r.resolve(prefix) != prefix || prefix == "" {
		return Contents{}
	}
	c := &reading{Reader: r}
	if isFile(filepath.Join(prefix, venvConfig)) {
		c.addVenv(prefix)
	} else if c.addInstallation(prefix) {
		c.addSites(prefix)
		c.addUserSites(prefix)
	}
	return c.Contents
}

// addTrees adds paths that exist. It omits those that lead to a general directory.
func (c *reading) addTrees(paths ...string) {
	for _, at := range paths {
		if at = c.resolve(at); at != "" && !c.IsGeneral(at) {
			c.Trees = append(c.Trees, at)
		}
	}
}

// addPrefix adds the files of an environment. isDedicated says that a tool has created the directory for it.
func (c *reading) addPrefix(prefix string, isDedicated bool) {
	if c.IsSystem(prefix) {
		return
	}
	if c.IsGeneral(prefix) {
		c.addTrees(glob(prefix, generalParts)...)
		return
	}
	// The parts are added in either case, because an environment counts as a secret if it is called .env.
	c.addTrees(glob(prefix, installedParts)...)
	if isDedicated && !isProject(prefix) {
		c.addTrees(prefix)
	}
}

// addInstallation adds a conda environment or an installation of Python, and reports whether prefix is one.
func (c *reading) addInstallation(prefix string) bool {
	_, isConda := c.readTrusted(filepath.Join(prefix, "conda-meta", condaHistory), 0)
	if !isConda && !isInstallation(prefix) {
		return false
	}
	c.addPrefix(prefix, isConda)
	return true
}

// addVenv adds a virtual environment and the installation that it is based on.
func (c *reading) addVenv(prefix string) {
	text, isTrusted := c.readTrusted(filepath.Join(prefix, venvConfig), maxMetadataSize)
	if !isTrusted {
		return
	}
	c.addPrefix(prefix, true)
	c.addSites(prefix)
	base := c.baseOf(setting(text, "home"))
	if base != "" && c.addInstallation(base) && strings.EqualFold(setting(text, "include-system-site-packages"), "true") {
		c.addSites(base)
		c.addUserSites(base)
	}
}

// baseOf returns the installation of the interpreter in the directory bin, which may hold only a link to it.
func (c *reading) baseOf(bin string) string {
	for _, name := range []string{"python3", "python"} {
		if prefix := filepath.Dir(filepath.Dir(c.resolve(filepath.Join(bin, name)))); prefix != "." && isInstallation(prefix) {
			return prefix
		}
	}
	if bin = c.resolve(bin); filepath.Base(bin) != "bin" {
		return ""
	}
	return filepath.Dir(bin)
}

// setting returns the value of the first line "key = value" in a text, without quotes, or "".
func setting(text, key string) string {
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(line, "=")
		if strings.TrimSpace(name) == key {
			return strings.Trim(strings.TrimSpace(value), `"'`)
		}
	}
	return ""
}

// addSites adds the editable packages that are installed in a prefix.
func (c *reading) addSites(prefix string) {
	var sites []string
	for _, site := range glob(prefix, "lib/py*/*-packages lib64/py*/site-packages local/lib/py*/dist-packages") {
		if site = c.resolve(site); strings.HasPrefix(site, prefix+"/") && !slices.Contains(sites, site) {
			sites = append(sites, site)
			c.addEditables(site)
		}
	}
}

// addUserSites adds what "pip install --user" has installed for the version of Python in a prefix.
func (c *reading) addUserSites(prefix string) {
	base := c.pathVar("PYTHONUSERBASE", ".local")
	if base == "" || c.Getenv("PYTHONNOUSERSITE") != "" {
		return
	}
	for _, site := range glob(base, "lib/py*/site-packages") {
		version := filepath.Base(filepath.Dir(site))
		isOfVersion := isDir(filepath.Join(prefix, "lib", version)) || isDir(filepath.Join(prefix, "lib64", version))
		if site = c.resolve(site); site != "" && isOfVersion {
			c.addTrees(site)
			c.addEditables(site)
		}
	}
}
