package filelist

import (
	"strings"
	"unicode"

	"github.com/filchsched/filch/node/machine"
)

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
