package carry

import (
	"io/fs"
	"path"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/exec/view"
)

// A planting is the part of a home's list that a sandbox can have, by path.
type entryIndex map[string]view.Entry

// sanitizeList returns what a sandbox can have of a home's list, which has folders before their contents, and the links that lead out of the folder: here they would lead to
// something else. at is the absolute path under which commands find the folder. What no home sends is left out, too.
func sanitizeList(list []view.Entry, at string) (all, out []view.Entry) {
	p := make(entryIndex, len(list))
	var taken []view.Entry
	for _, e := range list {
		if p.accepts(&e) {
			p[e.Path] = e
			taken = append(taken, e)
		}
	}
	for _, e := range taken {
		if e.Mode.IsRegular() && e.Link != "" && !p.isValidHardLink(e) {
			e.Link = ""
			p[e.Path] = e
		}
		if e.Mode&fs.ModeSymlink != 0 && p.leadsOut(&e, at) {
			out = append(out, e)
		} else {
			all = append(all, e)
		}
	}
	return all, out
}

// accepts reports whether an entry can stand behind those that are there.
func (p entryIndex) accepts(e *view.Entry) bool {
	if _, twice := p[e.Path]; twice || !filepath.IsLocal(e.Path) || path.Clean(e.Path) != e.Path || e.Path == "." || strings.IndexByte(e.Path+e.Link, 0) >= 0 {
		return false
	}
	if up := path.Dir(e.Path); up != "." && !p[up].Mode.IsDir() {
		return false
	}
	return e.Mode.IsRegular() || e.Mode.IsDir() || e.Mode.Type() == fs.ModeSymlink && e.Link != ""
}

// isValidHardLink reports whether a file can be the one that is said to be its first name.
func (p entryIndex) isValidHardLink(e view.Entry) bool {
	first, ok := p[e.Link]
	isFirst := ok && first.Link == ""
	first.Path, first.Link = e.Path, e.Link
	return isFirst && first == e
}

// leadsOut reports whether a symbolic link leads out of the folder, alone or by way of others. What is not in the list counts as a folder without links. The
// kernel does not follow a circle, so that leads nowhere.
func (p entryIndex) leadsOut(link *view.Entry, root string) bool {
	at, rest := path.Dir(link.Path), link.Link
	for followed := 0; rest != ""; {
		if rest[0] == '/' {
			inside, ok := strings.CutPrefix(rest+"/", strings.TrimSuffix(root, "/")+"/")
			if root == "" || !ok {
				return true
			}
			at, rest = ".", strings.Trim(inside, "/")
			continue
		}
		var part string
		part, rest, _ = strings.Cut(rest, "/")
		rest = strings.TrimLeft(rest, "/")
		next := path.Join(at, part)
		if next == ".." {
			return true
		}
		if e := p[next]; e.Mode&fs.ModeSymlink != 0 {
			if followed++; followed > maxSymlinks {
				return false
			}
			rest = strings.TrimSuffix(e.Link+"/"+rest, "/")
			continue
		}
		at = next
	}
	return false
}
