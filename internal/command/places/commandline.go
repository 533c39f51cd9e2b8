package places

import (
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/base/shellwords"
)

// Named returns jobDir, followed by the directories outside it in which a shell command line names a file. dir is the command's
// working directory, and both are absolute. Devices and programs do not count. The result is nil if there are no such directories.
//
// A word that only resembles a path can keep a command at home, but does no other harm.
func Named(line, dir, jobDir string, getenv func(string) string) []Place {
	f := newFinder(jobDir, getenv)
	f.addDir(dir)
	f.addLine(line, dir)
	return f.result()
}

// NamedByAny is like Named for all command lines of a job, which run in jobDir. A job may have a million of them, so it examines
// only the first, and those with a path that begins differently from all earlier ones.
func NamedByAny(lines iter.Seq[string], jobDir string, getenv func(string) string) []Place {
	f, beginnings, isFirst := newFinder(jobDir, getenv), make(map[string]bool), true
	for line := range lines {
		isNew := isFirst
		for text := range strings.FieldsSeq(line) {
			if beginning := beginningOf(text); !beginnings[beginning] {
				beginnings[beginning], isNew = true, true
			}
		}
		if isNew {
			f.addLine(line, jobDir)
		}
		isFirst = false
	}
	return f.result()
}

// beginningOf returns a word up to the last of its first few slashes. A word without a slash counts only if it may stand for
// a directory elsewhere.
func beginningOf(text string) string {
	const maxSlashes = 4
	end := 0
	for range maxSlashes {
		end += strings.IndexByte(text[end:], '/') + 1
	}
	if end == 0 && (strings.ContainsAny(text, "$~") || strings.Contains(text, "..")) || end == 1 {
		return text
	}
	return text[:end]
}

const (
	maxContext = 64 // how many bytes before a word decide its role
	maxLinks   = 8  // how many symbolic links are followed to a file
	maxPlaces  = 64 // beyond this many places, only those on another device or in another top directory are added
)

// patterns returns the regular expressions of this file. A run that stays on its machine does not pay for compiling them.
var patterns = sync.OnceValue(func() (p struct{ variable, quoted, afterExpansion, commandStart, beforeOutput *regexp.Regexp }) {
	p.variable = regexp.MustCompile(`\$\{?(\w+)\}?("/)?`)
	p.quoted = regexp.MustCompile(`["']([/.][^"'\n]* [^"'\n]*)["']`) // a path with a blank
	p.afterExpansion = regexp.MustCompile("([)}`]|\\$\\w+)\"?$")
	p.commandStart = regexp.MustCompile(`(^|[;&\n]|[^>]\||\$\()[ \t]*["']?$`)
	p.beforeOutput = regexp.MustCompile(`(>[|&]?|\s-o|\s--out\S*|\sof=)[\s"']*$`)
	return p
})

// expandVariables replaces the variables of the environment in line, other than search paths such as $PATH.
func expandVariables(line, dir string, getenv func(string) string) string {
	return patterns().variable.ReplaceAllStringFunc(line, func(text string) string {
		match := patterns().variable.FindStringSubmatch(text)
		name, slash := match[1], strings.TrimPrefix(match[2], `"`)
		switch value := getenv(name); {
		case name == "PWD":
			return dir + slash
		case value == "", strings.HasSuffix(name, "PATH") && strings.Contains(value, ":"):
			return text
		default:
			return value + slash
		}
	})
}

// A word is a part of a command line that may be a path.
type word struct {
	text   string
	before string // the end of the command line before the word
}

// path returns the absolute path for which w may stand, up to its first wildcard, or "" if it is none.
func (w word) path(dir, home string) string {
	text := w.text
	if start := strings.IndexAny(text, "/.~"); text[0] == '-' && (start == 1 || start == 2) { // as in -o/tmp/x or ${TMPDIR:-/tmp}
		text = text[start:]
	}
	if wildcard := strings.IndexAny(text, "*?["); wildcard >= 0 {
		text = text[:strings.LastIndex(text[:wildcard], "/")+1]
	}
	switch {
	case text == "":
		return ""
	case text == "~" || strings.HasPrefix(text, "~/"):
		return home + text[1:]
	case text[0] != '/':
		return dir + "/" + text
	case patterns().afterExpansion.MatchString(w.before): // as in $(pwd)/data
		return ""
	}
	return text
}

// isDeviceOrProgram reports whether w, which stands for path, is something that every machine is meant to have for itself.
func (w word) isDeviceOrProgram(path string) bool {
	path = filepath.Clean(path)
	if isWithin(path, "/dev", "/proc", "/sys") {
		return !isWithin(path, "/dev/shm")
	}
	if patterns().beforeOutput.MatchString(w.before) {
		return false
	}
	if patterns().commandStart.MatchString(w.before) {
		return true
	}
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	isInstalled := isWithin(path, "/usr", "/lib", "/lib64")
	if info.IsDir() {
		return isInstalled && (strings.HasPrefix(w.text, "-I") || strings.HasPrefix(w.text, "-L"))
	}
	return isInstalled || info.Mode().IsRegular() && info.Mode()&0o111 != 0
}

func isWithin(path string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(path+"/", dir+"/") })
}

// A finder collects the places of command lines.
type finder struct {
	jobDir     Place
	realJobDir string // without symbolic links
	getenv     func(string) string
	makesDirs  bool // the current command may create a directory directly below the root
	seen       map[string]bool
	places     []Place
}

func newFinder(jobDir string, getenv func(string) string) *finder {
	f := &finder{jobDir: Place{jobDir, identityOf(jobDir)}, getenv: getenv, seen: make(map[string]bool)}
	f.realJobDir, _ = filepath.EvalSymlinks(jobDir) // after an error, no directory counts as a part of it
	return f
}

func (f *finder) result() []Place {
	if len(f.places) == 0 {
		return nil
	}
	return append([]Place{f.jobDir}, f.places...)
}

// addLine adds the places of a command line that runs in dir.
func (f *finder) addLine(line, dir string) {
	f.makesDirs = strings.Contains(line, "mkdir")
	line = expandVariables(line, dir, f.getenv)
	addWord := func(start int, text string) {
		w := word{text: text, before: line[max(0, start-maxContext):start]}
		if path := w.path(dir, f.getenv("HOME")); path != "" && !w.isDeviceOrProgram(path) {
			f.addPath(path, maxLinks)
		}
	}
	for start, text := range shellwords.Fragments(line) {
		addWord(start, text)
	}
	for _, at := range patterns().quoted.FindAllStringSubmatchIndex(line, -1) {
		addWord(at[2], line[at[2]:at[3]])
	}
}

// addPath adds the innermost existing directory of path, and that of the file to which path links.
func (f *finder) addPath(path string, links int) {
	for path != "" {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			f.addDir(path)
			return
		}
		parent := path[:max(0, strings.LastIndexByte(path, '/'))]
		if target, err := os.Readlink(path); err == nil && links > 0 {
			if !filepath.IsAbs(target) {
				target = parent + "/" + target
			}
			f.addPath(target, links-1)
		}
		path = parent
	}
	if f.makesDirs { // otherwise the word is more likely a pattern of awk or sed
		f.add("/")
	}
}

// addDir adds an existing directory, unless it is the root or a part of the job's directory.
func (f *finder) addDir(dir string) {
	if f.seen[dir] || dir == f.jobDir.Path || filepath.Clean(dir) == "/" {
		return
	}
	real, err := filepath.EvalSymlinks(dir)
	isInside := err == nil && f.realJobDir != "" && isWithin(filepath.Clean(dir), f.jobDir.Path) && isWithin(real, f.realJobDir)
	if !isInside || identityOf(dir).Device != f.jobDir.Device {
		f.add(dir)
	}
	f.seen[dir] = true
}

func (f *finder) add(dir string) {
	if f.seen[dir] {
		return
	}
	f.seen[dir] = true
	place := Place{dir, identityOf(dir)}
	top, _, _ := strings.Cut(strings.TrimPrefix(dir, "/"), "/")
	isAlike := func(other Place) bool { return other.Device == place.Device && isWithin(other.Path, "/"+top) }
	if len(f.places) < maxPlaces || !slices.ContainsFunc(f.places, isAlike) {
		f.places = append(f.places, place)
	}
}
