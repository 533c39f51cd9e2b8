package carry

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/filchsched/filch/exec/view"
)

// A Choice says by patterns which files travel to the nodes that run commands, and which results come back. The zero Choice is everything below the working
// directory that is not Secret.
//
// Patterns are those of .gitignore, seen from the working directory: "*.png" in any folder, "src/**/*.h", "data" with all that is in it. "!big" leaves out, and
// the last one that fits counts. Files that travel in any case are narrowed to those that are named. Others are added: what is Secret, and what is elsewhere, as
// "../data". "a/./b" is b in the sandbox.
type Choice struct {
	Send, Fetch []string
	More        bool // Add names others later, perhaps elsewhere
}

// Nothing is the pattern after which only that travels which is named.
const Nothing = "!*"

// Path is the pattern of a single path.
func Path(path string) string {
	path = escapePattern(filepath.ToSlash(path))
	if strings.HasPrefix(path, "/") || filepath.VolumeName(path) != "" {
		return path
	}
	return "./" + path
}

// Secret reports whether a path within the folder is left out unless it is named, with everything below it.
func Secret(path string) bool { return secretIndex(strings.Split(path, "/")) >= 0 }

// secretIndex returns the first part of a path that makes it Secret; -1: none does.
func secretIndex(parts []string) int {
	git, within := -1, false // where the last repository begins, and whether this is in those of its modules
	for i, p := range parts {
		p = canonicalName(p)
		switch {
		case p == ".ssh", p == ".gnupg", strings.HasPrefix(p, ".env"), isFilchFile(p):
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

// canonicalName returns one form for all names that may be the same file on some system: without regard to case, to characters that are not seen, and to what Windows ignores at the end.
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

// isFilchFile reports whether a name is that of a file of filch, which never travels.
func isFilchFile(name string) bool { return name == ".filch" || strings.HasPrefix(name, ".filch-") }

// reachesOutside reports whether a choice may name anything that is not below the working directory.
func (c *Choice) reachesOutside(dir string) (bool, error) {
	for _, patterns := range [][]string{c.Send, c.Fetch} {
		w := selection{workDir: dir}
		for _, text := range patterns {
			if r, err := w.parseRule(text); err != nil || r.isOutside || r.stripped > 0 {
				return true, err
			}
		}
	}
	return c.More, nil
}

// commonDir returns the deepest folder that has dir and everything in it that a choice names. Both are paths from the root of the file system.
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

// Add has the files travel, too, that a command names by their Path, until drop.
func (f *Folder) Add(send, fetch []string) (drop func(), err error) {
	if err = f.send.add(send); err == nil {
		err = f.fetch.add(fetch)
	}
	return func() { f.send.remove(send); f.fetch.remove(fetch) }, err
}

// resultFilter returns a function for the changes of one result. It gives each the paths that it has at home, and reports whether it comes back.
func (f *Folder) resultFilter() func(c *fileChange) bool {
	if !f.isMachineRoot {
		return f.mapToHome
	}
	mayChange := f.machine.ForResult()
	return func(c *fileChange) bool {
		return mayChange("/"+c.Path, statMode(c.Mode, c.Op == view.Deleted)) == nil
	}
}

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

// isOmittedByDefault reports whether a result that does not come back is one of which the user has not decided that.
func (f *Folder) isOmittedByDefault(at string) bool {
	return f.fetch != nil && !f.fetch.onlyNamed && !isFilchFile(path.Base(at)) && (f.fetch.isSecret(at) || f.fetch.isOutsideWorkDir(at))
}

// mayReplace reports whether a result may take the place of what is there: nothing else than what the command has seen. What did not travel to the command was
// there before it, or another command has written it meanwhile.
func (f *Folder) mayReplace(c *fileChange) bool {
	if c.overrides || f.isUnchanged(&c.Was) {
		return true
	}
	if c.Was.Path != "" || f.send.includes(c.Path) {
		return false
	}
	_, placed := f.placedUnsent.Load(c.Path)
	info, err := f.root.Lstat(c.Path)
	return err == nil && !info.IsDir() && !placed && info.ModTime().Before(f.since)
}
