package filelist

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/internal/carry/machine"
)

// A patternRule is a parsed pattern of a Choice.
type patternRule struct {
	// Parts are the pattern's path components, relative to the carried directory's root. Each is a pattern for
	// path.Match, or "**" for any number of directories.
	Parts            []string
	Negated          bool
	isLiteral        bool // the pattern is a path without wildcards, and is not negated
	namesSecret      bool // the pattern names files that are withheld by default
	IsOutside        bool // the pattern leads outside the working directory
	NumStrippedParts int  // how many leading components are dropped from the path in the sandbox
}

// A Selection decides which files are transferred in one direction, to the peers or back. Paths are relative to the
// carried directory's root. Its methods may be called concurrently.
type Selection struct {
	rootParts []string // the components of the absolute path of the carried directory's root
	WorkDir   string   // the directory in which commands run, or "" for the root
	// IsForResults is set for the files that come back, to which other rules apply (secrets.go). It must be set before Add.
	IsForResults bool

	mu        sync.RWMutex
	OnlyNamed bool // files in WorkDir are included only if a pattern names them
	rules     []patternRule
	index     ruleIndex
	names     map[string]*namedPath // literal paths, which take precedence over rules
	homePaths map[string]string     // for names with a stripped prefix: the home path by sandbox path
	groups    *rootGroups           // the cached result of groupedRoots, or nil
}

// A namedPath is a literal path in a selection, with the number of times that it was added.
type namedPath struct {
	patternRule
	refs int
}

// NewSelection returns the Selection of the patterns. top is the path of the carried directory below the root of the
// file system, and dir is the working directory relative to top.
func NewSelection(top, dir string, patterns []string) (*Selection, error) {
	w := &Selection{rootParts: SplitPath(EscapePattern(top)), WorkDir: dir, names: make(map[string]*namedPath), homePaths: make(map[string]string)}
	return w, w.Add(patterns)
}

// Add adds patterns to the selection. A literal path stays selected until it is removed as often as it was added.
func (w *Selection) Add(patterns []string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups = nil
	last := len(patterns) - 1
	for last >= 0 && !strings.HasPrefix(patterns[last], "!") {
		last--
	}
	for i, text := range patterns {
		if text == Nothing {
			w.OnlyNamed, w.rules, w.index = true, nil, ruleIndex{}
			continue
		}
		r, err := w.ParseRule(text)
		if err != nil {
			return err
		}
		w.OnlyNamed = w.OnlyNamed || !r.Negated && !r.namesSecret && !r.IsOutside && r.NumStrippedParts == 0
		if !r.isLiteral || i < last {
			w.index.add(len(w.rules), &r)
			w.rules = append(w.rules, r)
			continue
		}
		at := LiteralPath(r.Parts)
		if w.names[at] == nil {
			w.names[at] = &namedPath{patternRule: r}
		}
		w.names[at].refs++
		if r.NumStrippedParts > 0 {
			w.homePaths[w.stripPrefix(at, r.NumStrippedParts)] = at
		}
	}
	return nil
}

// Remove undoes one call of Add for each of the literal paths.
func (w *Selection) Remove(paths []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups = nil
	for _, text := range paths {
		r, _ := w.ParseRule(text)
		at := LiteralPath(r.Parts)
		n := w.names[at]
		if n == nil {
			continue
		}
		if n.refs--; n.refs == 0 {
			delete(w.names, at)
			delete(w.homePaths, w.stripPrefix(at, n.NumStrippedParts))
		}
	}
}

// ParseRule parses a pattern.
func (w *Selection) ParseRule(given string) (r patternRule, err error) {
	text, not := strings.CutPrefix(given, "!")
	if text == "" || strings.IndexByte(text, 0) >= 0 {
		return r, fmt.Errorf("%q is not a file name", given)
	}
	if !strings.Contains(strings.TrimSuffix(text, "/"), "/") && text != "." && text != ".." {
		text = "**/" + text
	}
	dir := SplitPath(EscapePattern(w.WorkDir))
	parts := func(text string) []string { // returns the components relative to the root
		text = text[len(filepath.VolumeName(text)):]
		if !path.IsAbs(text) {
			text = "/" + path.Join(slices.Concat(w.rootParts, dir)...) + "/" + text
		}
		all := SplitPath(path.Clean(text)[1:])
		return all[min(len(w.rootParts), len(all)):] // the root contains every path that a pattern names
	}
	r = patternRule{Parts: parts(text), Negated: not}
	if i := strings.LastIndex(text, "/./"); i >= 0 {
		r.NumStrippedParts = len(parts(text[:max(i, 1)]))
	}
	for _, part := range r.Parts {
		if _, err := path.Match(part, ""); err != nil {
			return r, fmt.Errorf("%q is not a valid pattern: it has an unclosed bracket or a trailing backslash", given)
		}
	}
	if CountLiteralParts(r.Parts) < r.NumStrippedParts {
		return r, fmt.Errorf("%q: the part before \"/./\" must be a directory name without wildcards; write one pattern for each directory", given)
	}
	r.isLiteral = !not && CountLiteralParts(r.Parts) == len(r.Parts)
	inside := r.Parts
	if r.IsOutside = len(inside) < len(dir) || !slices.Equal(inside[:len(dir)], dir); !r.IsOutside {
		inside = inside[len(dir):]
	}
	r.namesSecret = w.namesProtected(path.Join(inside...))
	return r, nil
}

// SplitPath returns the components of a path with slashes, or nil for "".
func SplitPath(path string) []string {
	if path == "" {
		return nil
	}
	return strings.Split(path, "/")
}

// EscapePattern escapes the wildcard characters in a path, so that it can be used as a pattern.
func EscapePattern(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

var escapeRegexp = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\\(.)`) })

// LiteralPath joins pattern components that have no wildcards into a path, and removes their escapes.
func LiteralPath(parts []string) string {
	return escapeRegexp().ReplaceAllString(path.Join(parts...), "$1")
}

// CountLiteralParts returns how many components precede the first one with a wildcard.
func CountLiteralParts(parts []string) int {
	n := slices.IndexFunc(parts, func(p string) bool { return strings.ContainsAny(escapeRegexp().ReplaceAllString(p, ""), "*?[") })
	if n < 0 {
		return len(parts)
	}
	return n
}

// stripPrefix returns the sandbox path of at: its first moved components are replaced by the working directory.
func (w *Selection) stripPrefix(at string, moved int) string {
	if moved == 0 || w == nil {
		return at
	}
	return path.Join(w.WorkDir, path.Join(SplitPath(at)[moved:]...))
}

// matchesPath reports whether the components of a rule match the path at, or a directory that contains it.
func matchesPath(parts, at []string) bool {
	switch {
	case len(parts) == 0:
		return true
	case parts[0] == "**" && matchesPath(parts[1:], at):
		return true
	case len(at) == 0:
		return false
	case parts[0] == "**":
		return matchesPath(parts, at[1:])
	}
	fits, _ := path.Match(parts[0], at[0])
	return fits && matchesPath(parts[1:], at[1:])
}

// mayMatchBelow reports whether the components of a rule may match anything in the directory at.
func mayMatchBelow(parts, at []string) bool {
	if len(at) == 0 || len(parts) > 0 && parts[0] == "**" {
		return true
	}
	if len(parts) == 0 {
		return false
	}
	fits, _ := path.Match(parts[0], at[0])
	return fits && mayMatchBelow(parts[1:], at[1:])
}

// IsOutsideWorkDir reports whether a path is outside the working directory.
func (w *Selection) IsOutsideWorkDir(path string) bool {
	return w.WorkDir != "" && path != w.WorkDir && !strings.HasPrefix(path, w.WorkDir+"/")
}

// A verdict is what the patterns of a Selection say about a path.
type verdict struct {
	isSelected bool // the patterns select the path, although it may still be withheld
	isNamed    bool // a pattern names the path, so that it is not withheld
	moved      int  // how many of its leading components are dropped in the sandbox
}

// match applies the patterns to a path. A nil selection selects and names everything.
func (w *Selection) match(at string) (v verdict) {
	if w == nil {
		return verdict{isSelected: true, isNamed: true}
	}
	parts := SplitPath(at)
	w.mu.RLock()
	defer w.mu.RUnlock()
	v.isSelected = !w.OnlyNamed && !w.IsOutsideWorkDir(at)
	judge := func(r *patternRule) {
		v.isSelected, v.moved = !r.Negated, r.NumStrippedParts
		v.isNamed = v.isSelected && (v.isNamed || r.namesSecret)
	}
	for _, i := range w.index.candidates(parts) {
		if matchesPath(w.rules[i].Parts, parts) {
			judge(&w.rules[i])
		}
	}
	for n := len(parts); n >= 0 && len(w.names) > 0; n-- {
		if one := w.names[path.Join(parts[:n]...)]; one != nil {
			judge(&one.patternRule)
			break
		}
	}
	if machine.IsInternalName(path.Base(at)) || !v.isNamed && isInternal(w.relativeToWorkDir(at)) {
		return verdict{}
	}
	return v
}

// relativeToWorkDir removes the working directory from a path inside it.
func (w *Selection) relativeToWorkDir(at string) string {
	if w.IsOutsideWorkDir(at) {
		return at
	}
	return strings.TrimPrefix(strings.TrimPrefix(at, w.WorkDir), "/")
}

// Selects reports whether the patterns select a path, even if it is withheld because none of them names it.
func (w *Selection) Selects(at string) bool { return w.match(at).isSelected }

// Names reports whether a pattern names a path that would otherwise be withheld.
func (w *Selection) Names(at string) bool { return w.match(at).isNamed }

// Includes reports whether a file is selected, and is not withheld because of its name.
func (w *Selection) Includes(at string) bool {
	v := w.match(at)
	return v.isSelected && (v.isNamed || !w.isProtected(at))
}

// IncludesDir is like Includes for a directory.
func (w *Selection) IncludesDir(at string) bool {
	v := w.match(at)
	return v.isSelected && (v.isNamed || !w.isProtected(at+"/file"))
}

// sandboxPath returns the path that a file of the home has in the sandbox.
func (w *Selection) sandboxPath(at string) string {
	return w.stripPrefix(at, w.match(at).moved)
}

// mayIncludeBelow reports whether anything in a directory may be selected.
func (w *Selection) mayIncludeBelow(at string) bool {
	if w.Selects(at) {
		return true
	}
	parts := SplitPath(at)
	return !machine.IsInternalName(path.Base(at)) && slices.ContainsFunc(w.rules, func(r patternRule) bool { return !r.Negated && mayMatchBelow(r.Parts, parts) })
}

// HomePath returns the path that a file of the sandbox has at home. It is the inverse of sandboxPath.
func (w *Selection) HomePath(box string) string {
	if w == nil {
		return box
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	for up := box; len(w.homePaths) > 0 && up != "." && up != ""; up = path.Dir(up) {
		if at, ok := w.homePaths[up]; ok {
			return at + box[len(up):]
		}
	}
	for _, r := range slices.Backward(w.rules) {
		if r.NumStrippedParts == 0 || w.IsOutsideWorkDir(box) {
			continue
		}
		at := path.Join(LiteralPath(r.Parts[:r.NumStrippedParts]), strings.TrimPrefix(box, w.WorkDir))
		if matchesPath(r.Parts, SplitPath(at)) {
			return at
		}
	}
	return box
}

// Roots returns the directories and files from which a walk finds all selected files. They are in no particular order,
// and may contain duplicates.
func (w *Selection) Roots() []string {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.rootsLocked()
}

// rootsLocked is like roots, but the caller holds mu.
func (w *Selection) rootsLocked() []string {
	all := slices.Collect(maps.Keys(w.names))
	if !w.OnlyNamed {
		all = append(all, w.WorkDir)
	}
	for _, r := range w.rules {
		if !r.Negated {
			all = append(all, LiteralPath(r.Parts[:CountLiteralParts(r.Parts)]))
		}
	}
	return all
}

// A rootGroups holds the paths from which a walk finds all files of a selection (its roots): the literal paths grouped
// by their parent directory, and the other roots. It is never modified after it is built.
type rootGroups struct {
	byDir  map[string][]string
	others []string
}

// groupedRoots returns the paths from which a walk finds all selected files, grouped by directory.
func (w *Selection) groupedRoots() *rootGroups {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.groups != nil {
		return w.groups
	}
	g := &rootGroups{byDir: make(map[string][]string)}
	for _, at := range w.rootsLocked() {
		if n := w.names[at]; n != nil && n.NumStrippedParts == 0 {
			g.byDir[path.Dir(at)] = append(g.byDir[path.Dir(at)], at)
		} else {
			g.others = append(g.others, at)
		}
	}
	w.groups = g
	return g
}

// HasName reports whether a path was added as a literal path.
func (w *Selection) HasName(at string) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.names[at] != nil
}

// Nothing is the pattern that excludes everything, so that only files named by later patterns are selected.
const Nothing = "!*"

// Path returns the pattern that matches exactly one path.
func Path(path string) string {
	path = EscapePattern(filepath.ToSlash(path))
	if strings.HasPrefix(path, "/") || filepath.VolumeName(path) != "" {
		return path
	}
	return "./" + path
}
