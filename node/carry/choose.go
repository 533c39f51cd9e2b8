package carry

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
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
	path = escape(filepath.ToSlash(path))
	if strings.HasPrefix(path, "/") || filepath.VolumeName(path) != "" {
		return path
	}
	return "./" + path
}

// Secret reports whether a path within the folder is left out unless it is named, with everything below it.
func Secret(path string) bool { return secretAt(strings.Split(path, "/")) >= 0 }

// secretAt returns the first part of a path that makes it Secret; -1: none does.
func secretAt(parts []string) int {
	git, within := -1, false // where the last repository begins, and whether this is in those of its modules
	for i, p := range parts {
		p = plain(p)
		switch {
		case p == ".ssh", p == ".gnupg", strings.HasPrefix(p, ".env"), ours(p):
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

// plain returns one form for all names that may be the same file on some system: without regard to case, to characters that are not seen, and to what Windows ignores at the end.
func plain(name string) string {
	name, _, _ = strings.Cut(name, ":")
	name = strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Cf, r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
	return strings.TrimRight(name, " .")
}

// ours reports whether a name is that of a file of filch, which never travels.
func ours(name string) bool { return name == ".filch" || strings.HasPrefix(name, ".filch-") }

// A rule is a pattern, read. Its parts are those of a path from the root of the folder.
type rule struct {
	parts   []string // as for path.Match; "**" is any number of folders
	not     bool
	exact   bool // it is a path
	secret  bool // it names something that is Secret
	outside bool // of the working directory
	moved   int  // so many parts are not in the path in the sandbox
}

// A way is what travels in one direction. Its methods may be called concurrently.
type way struct {
	top []string // the absolute path of the folder's root
	dir string   // where the commands run, from that root; "" is the root

	mu     sync.RWMutex
	narrow bool // of dir only that travels which is named
	rules  []rule
	names  map[string]*name  // paths from the root that are named behind the rules
	moved  map[string]string // the paths of those that are elsewhere in the sandbox, by where
	groups *grouping         // nil: to be made anew
}

// A name is a path that some commands have named.
type name struct {
	rule
	users int
}

func newWay(top, dir string, patterns []string) (*way, error) {
	w := &way{top: split(escape(top)), dir: dir, names: make(map[string]*name), moved: make(map[string]string)}
	return w, w.add(patterns)
}

// add has files travel, those with a path of their own until they are dropped as often as they were added.
func (w *way) add(patterns []string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups = nil
	last := len(patterns) - 1
	for last >= 0 && !strings.HasPrefix(patterns[last], "!") {
		last--
	}
	for i, text := range patterns {
		if text == Nothing {
			w.narrow, w.rules = true, nil
			continue
		}
		r, err := w.read(text)
		if err != nil {
			return err
		}
		w.narrow = w.narrow || !r.not && !r.secret && !r.outside && r.moved == 0
		if !r.exact || i < last {
			w.rules = append(w.rules, r)
			continue
		}
		at := literal(r.parts)
		if w.names[at] == nil {
			w.names[at] = &name{rule: r}
		}
		w.names[at].users++
		if r.moved > 0 {
			w.moved[w.inBox(at, r.moved)] = at
		}
	}
	return nil
}

func (w *way) drop(paths []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups = nil
	for _, text := range paths {
		r, _ := w.read(text)
		at := literal(r.parts)
		n := w.names[at]
		if n == nil {
			continue
		}
		if n.users--; n.users == 0 {
			delete(w.names, at)
			delete(w.moved, w.inBox(at, n.moved))
		}
	}
}

// read reads a pattern.
func (w *way) read(given string) (r rule, err error) {
	text, not := strings.CutPrefix(given, "!")
	if text == "" || strings.IndexByte(text, 0) >= 0 {
		return r, fmt.Errorf("%q is not a file name", given)
	}
	if !strings.Contains(strings.TrimSuffix(text, "/"), "/") && text != "." && text != ".." {
		text = "**/" + text
	}
	dir := split(escape(w.dir))
	parts := func(text string) []string { // from the root
		text = text[len(filepath.VolumeName(text)):]
		if !path.IsAbs(text) {
			text = "/" + path.Join(slices.Concat(w.top, dir)...) + "/" + text
		}
		all := split(path.Clean(text)[1:])
		return all[min(len(w.top), len(all)):] // the root is above all that is named
	}
	r = rule{parts: parts(text), not: not}
	if i := strings.LastIndex(text, "/./"); i >= 0 {
		r.moved = len(parts(text[:max(i, 1)]))
	}
	for _, part := range r.parts {
		if _, err := path.Match(part, ""); err != nil {
			return r, fmt.Errorf("%q is not a valid pattern: it has an unclosed bracket or a trailing backslash", given)
		}
	}
	if fixed(r.parts) < r.moved {
		return r, fmt.Errorf("%q: the part before \"/./\" must be a directory name without wildcards; write one pattern for each directory", given)
	}
	r.exact = !not && fixed(r.parts) == len(r.parts)
	inside := r.parts
	if r.outside = len(inside) < len(dir) || !slices.Equal(inside[:len(dir)], dir); !r.outside {
		inside = inside[len(dir):]
	}
	r.secret = secretAt(inside) >= 0
	return r, nil
}

func split(path string) []string {
	if path == "" {
		return nil
	}
	return strings.Split(path, "/")
}

// escape makes a pattern of a path.
func escape(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

var unescape = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\\(.)`) })

// literal returns the path that parts without patterns are.
func literal(parts []string) string { return unescape().ReplaceAllString(path.Join(parts...), "$1") }

// fixed is how many parts there are before the first that is a pattern.
func fixed(parts []string) int {
	n := slices.IndexFunc(parts, func(p string) bool { return strings.ContainsAny(unescape().ReplaceAllString(p, ""), "*?[") })
	if n < 0 {
		return len(parts)
	}
	return n
}

// inBox is where a path without its first parts is in the sandbox.
func (w *way) inBox(at string, moved int) string {
	if moved == 0 || w == nil {
		return at
	}
	return path.Join(w.dir, path.Join(split(at)[moved:]...))
}

// covers reports whether a path, or a folder that it is in, fits the parts of a rule.
func covers(parts, at []string) bool {
	switch {
	case len(parts) == 0:
		return true
	case parts[0] == "**" && covers(parts[1:], at):
		return true
	case len(at) == 0:
		return false
	case parts[0] == "**":
		return covers(parts, at[1:])
	}
	fits, _ := path.Match(parts[0], at[0])
	return fits && covers(parts[1:], at[1:])
}

// leadsTo reports whether anything in the folder at may fit the parts of a rule.
func leadsTo(parts, at []string) bool {
	if len(at) == 0 || len(parts) > 0 && parts[0] == "**" {
		return true
	}
	if len(parts) == 0 {
		return false
	}
	fits, _ := path.Match(parts[0], at[0])
	return fits && leadsTo(parts[1:], at[1:])
}

// elsewhere reports whether a path from the root is outside of the working directory.
func (w *way) elsewhere(path string) bool {
	return w.dir != "" && path != w.dir && !strings.HasPrefix(path, w.dir+"/")
}

// judge reports whether a path from the root travels, and how many of its parts are not in its path in the sandbox. A nil way takes everything.
func (w *way) judge(at string) (travels bool, moved int) {
	if w == nil {
		return true, 0
	}
	parts := split(at)
	w.mu.RLock()
	defer w.mu.RUnlock()
	travels = !w.narrow && !w.elsewhere(at)
	named := false
	judge := func(r *rule) {
		travels, moved = !r.not, r.moved
		named = travels && (named || r.secret)
	}
	for i := range w.rules {
		if covers(w.rules[i].parts, parts) {
			judge(&w.rules[i])
		}
	}
	for n := len(parts); n >= 0 && len(w.names) > 0; n-- {
		if one := w.names[path.Join(parts[:n]...)]; one != nil {
			judge(&one.rule)
			break
		}
	}
	if len(parts) > 0 && ours(parts[len(parts)-1]) {
		return false, 0
	}
	return travels && (named || !w.isSecret(at)), moved
}

func (w *way) isSecret(at string) bool {
	if !w.elsewhere(at) {
		at = strings.TrimPrefix(strings.TrimPrefix(at, w.dir), "/")
	}
	return Secret(at)
}

// travels is judge for callers that need no place.
func (w *way) travels(at string) bool {
	travels, _ := w.judge(at)
	return travels
}

// box returns where a path is in the sandbox.
func (w *way) box(at string) string {
	_, moved := w.judge(at)
	return w.inBox(at, moved)
}

// enters reports whether anything in a folder may travel.
func (w *way) enters(at string) bool {
	if w.travels(at) {
		return true
	}
	secret, parts := w.isSecret(at), split(at)
	return slices.ContainsFunc(w.rules, func(r rule) bool { return !r.not && (r.secret || !secret) && leadsTo(r.parts, parts) })
}

// home returns where a path in the sandbox is in the folder.
func (w *way) home(box string) string {
	if w == nil {
		return box
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	for up := box; len(w.moved) > 0 && up != "." && up != ""; up = path.Dir(up) {
		if at, ok := w.moved[up]; ok {
			return at + box[len(up):]
		}
	}
	for _, r := range slices.Backward(w.rules) {
		if r.moved == 0 || w.elsewhere(box) {
			continue
		}
		at := path.Join(literal(r.parts[:r.moved]), strings.TrimPrefix(box, w.dir))
		if covers(r.parts, split(at)) {
			return at
		}
	}
	return box
}

// starts are the folders and files in which everything is that travels, in any order, and some of them twice.
func (w *way) starts() []string {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.startsLocked()
}

// startsLocked is starts with the lock of w held.
func (w *way) startsLocked() []string {
	all := slices.Collect(maps.Keys(w.names))
	if !w.narrow {
		all = append(all, w.dir)
	}
	for _, r := range w.rules {
		if !r.not {
			all = append(all, literal(r.parts[:fixed(r.parts)]))
		}
	}
	return all
}

// A grouping is the starts of a way: the names in each folder, and the others. It is only read.
type grouping struct {
	in     map[string][]string
	others []string
}

// grouped returns the starts by folder.
func (w *way) grouped() *grouping {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.groups != nil {
		return w.groups
	}
	g := &grouping{in: make(map[string][]string)}
	for _, at := range w.startsLocked() {
		if n := w.names[at]; n != nil && n.moved == 0 {
			g.in[path.Dir(at)] = append(g.in[path.Dir(at)], at)
		} else {
			g.others = append(g.others, at)
		}
	}
	w.groups = g
	return g
}

// hasName reports whether a path is named.
func (w *way) hasName(at string) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.names[at] != nil
}

// leaves reports whether a choice may name anything that is not below the working directory.
func (c *Choice) leaves(dir string) (bool, error) {
	for _, patterns := range [][]string{c.Send, c.Fetch} {
		w := way{dir: dir}
		for _, text := range patterns {
			if r, err := w.read(text); err != nil || r.outside || r.moved > 0 {
				return true, err
			}
		}
	}
	return c.More, nil
}

// shared returns the deepest folder that has dir and everything in it that a choice names. Both are paths from the root of the file system.
func (c *Choice) shared(dir string) string {
	w, all := way{dir: dir}, split(dir)
	for _, text := range slices.Concat(c.Send, c.Fetch) {
		r, err := w.read(text)
		if err != nil || r.not {
			continue
		}
		n, parts := 0, split(literal(r.parts[:fixed(r.parts)]))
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
	return func() { f.send.drop(send); f.fetch.drop(fetch) }, err
}

// atHome returns a function for the changes of one result. It gives each the paths that it has at home, and reports whether it comes back.
func (f *Folder) atHome() func(c *result) bool {
	if !f.isTop {
		return f.travelsBack
	}
	mayChange := f.machine.ForResult()
	return func(c *result) bool {
		return mayChange("/"+c.Path, changeMode(c.Mode, c.Op == view.Deleted)) == nil
	}
}

func (f *Folder) travelsBack(c *result) bool {
	c.Path = f.real(f.fetch.home(c.Path))
	for _, e := range []*view.Entry{&c.Was, &c.Source} {
		if e.Path != "" {
			e.Path = f.send.home(e.Path)
		}
	}
	if c.Was.Path != c.Path {
		c.Was = view.Entry{}
	}
	return f.fetch.travels(c.Path)
}

// isMissed reports whether a result that does not come back is one of which the user has not decided that.
func (f *Folder) isMissed(at string) bool {
	return f.fetch != nil && !f.fetch.narrow && !ours(path.Base(at)) && (f.fetch.isSecret(at) || f.fetch.elsewhere(at))
}

// mayReplace reports whether a result may take the place of what is there: nothing else than what the command has seen. What did not travel to the command was
// there before it, or another command has written it meanwhile.
func (f *Folder) mayReplace(c *result) bool {
	if c.wins || f.isStill(&c.Was) {
		return true
	}
	if c.Was.Path != "" || f.send.travels(c.Path) {
		return false
	}
	_, placed := f.placed.Load(c.Path)
	info, err := f.root.Lstat(c.Path)
	return err == nil && !info.IsDir() && !placed && info.ModTime().Before(f.since)
}
