package carry

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/internal/settle"
	"github.com/filchsched/filch/node/machine"
)

// A Choice selects by patterns which files are sent to the peers that run commands, and which results are fetched back.
// The zero Choice selects everything below the working directory that is not Secret.
//
// Patterns are written as in .gitignore, relative to the working directory: "*.png" matches in any directory,
// "src/**/*.h" at any depth below src, and "data" matches a directory with all its contents. "!big" excludes files, and
// the last matching pattern wins.
//
// A pattern for files that are selected by default narrows the selection to the files that patterns name. A pattern for
// other files, which are Secret or outside the working directory like "../data", adds to the selection. "a/./b" selects
// a/b and places it at b in the sandbox.
type Choice struct {
	Send, Fetch []string
	More        bool // Folder.Add will name more files, possibly outside the working directory
}

// Nothing is the pattern that excludes everything, so that only files named by later patterns are selected.
const Nothing = "!*"

// Path returns the pattern that matches exactly one path.
func Path(path string) string {
	path = escapePattern(filepath.ToSlash(path))
	if strings.HasPrefix(path, "/") || filepath.VolumeName(path) != "" {
		return path
	}
	return "./" + path
}

// Secret reports whether a path relative to the carried directory is excluded unless a pattern names it. The exclusion
// covers everything below the path.
func Secret(path string) bool { return secretComponentIndex(strings.Split(path, "/")) >= 0 }

// secretComponentIndex returns the index of the first path component that makes a path Secret, or -1 if there is none.
func secretComponentIndex(parts []string) int {
	git, within := -1, false // the index of the last .git, and whether the path is in its modules or worktrees
	for i, p := range parts {
		p = canonicalName(p)
		switch {
		case p == ".ssh", p == ".gnupg", strings.HasPrefix(p, ".env"), machine.IsInternalName(p):
			return i
		case git >= 0 && (within || i == git+1) && (p == "hooks" || p == "config" || p == "config.worktree"):
			return i
		case p == ".git", p == "git~1":
			git, within = i, false
		case git >= 0 && i == git+1:
			within = p == "modules" || p == "worktrees"
		}
	}
	return -1
}

// canonicalName returns one spelling for all names that may refer to the same file on some system. It ignores case,
// invisible characters, and the suffixes that Windows ignores.
func canonicalName(name string) string {
	name, _, _ = strings.Cut(name, ":")
	name = strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Cf, r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
	return strings.TrimRight(name, " .")
}

// reachesOutside reports whether a choice may name anything that is not below the working directory dir.
func (c *Choice) reachesOutside(dir string) (bool, error) {
	for _, patterns := range [][]string{c.Send, c.Fetch} {
		w := selection{workDir: dir}
		for _, text := range patterns {
			if r, err := w.parseRule(text); err != nil || r.isOutside || r.numStrippedParts > 0 {
				return true, err
			}
		}
	}
	return c.More, nil
}

// commonDir returns the deepest directory that contains both dir and everything that the choice names. dir and the
// result are relative to the root of the file system.
func (c *Choice) commonDir(dir string) string {
	w, all := selection{workDir: dir}, splitPath(dir)
	for _, text := range slices.Concat(c.Send, c.Fetch) {
		r, err := w.parseRule(text)
		if err != nil || r.negated {
			continue
		}
		n, parts := 0, splitPath(literalPath(r.parts[:countLiteralParts(r.parts)]))
		for n < min(len(all), len(parts)) && all[n] == parts[n] {
			n++
		}
		all = all[:n]
	}
	return path.Join(all...)
}

// Add adds the files of one command to the Folder's Choice, until drop is called. Each pattern is a result of Path.
func (f *Folder) Add(send, fetch []string) (drop func(), err error) {
	if err = f.send.add(send); err == nil {
		err = f.fetch.add(fetch)
	}
	return func() { f.send.remove(send); f.fetch.remove(fetch) }, err
}

// resultFilter returns a function to call for each change in the results of one command. The function converts the
// change's paths to paths at home, and reports whether the change may be applied.
func (f *Folder) resultFilter() func(c *fileChange) bool {
	if !f.isMachineRoot {
		return func(c *fileChange) bool { return f.mapToHome(c) && !f.isReadOnly(c) }
	}
	mayChange := f.machine.ForResult()
	return func(c *fileChange) bool {
		return mayChange("/"+c.Path, statMode(c.Mode, c.Op == view.Deleted)) == nil
	}
}

// mapToHome converts the paths of a change from sandbox paths to paths at home, and reports whether the Choice fetches
// the file.
func (f *Folder) mapToHome(c *fileChange) bool {
	c.Path = f.resolveDirLinks(f.fetch.homePath(c.Path))
	for _, e := range []*view.Entry{&c.Was, &c.Source} {
		if e.Path != "" {
			e.Path = f.send.homePath(e.Path)
		}
	}
	if c.Was.Path != c.Path {
		c.Was = view.Entry{}
	}
	return f.fetch.includes(c.Path)
}

// isOmittedByDefault reports whether a result file is left out only because it is Secret or outside the working
// directory, rather than because of the user's patterns.
func (f *Folder) isOmittedByDefault(at string) bool {
	return f.fetch != nil && !f.fetch.onlyNamed && !machine.IsInternalName(path.Base(at)) && (f.fetch.isSecret(at) || f.fetch.isOutsideWorkDir(at))
}

// mayReplace reports whether a change may replace the file that is now at its path. That file must be the version that
// the command saw. If the file was not sent to the command, it must be older than the Folder, and must not have been
// written by another command.
func (f *Folder) mayReplace(c *fileChange) bool {
	if c.replacesAnyFile || f.isUnchanged(&c.Was) {
		return true
	}
	if c.Was.Path != "" || f.send.includes(c.Path) {
		return false
	}
	_, placed := f.unsentResultPaths.Load(c.Path)
	info, err := f.root.Lstat(c.Path)
	return err == nil && !info.IsDir() && !placed && settle.IsBefore(info.ModTime(), f.commandsStartedAt)
}
