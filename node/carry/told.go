package carry

import (
	"path"
	"slices"

	"github.com/filchsched/filch/exec/view/tree"
)

// This file has what the processes of a home have told a node of. With filch exec there are many, and each tells only of changes in what it was asked for.

// What a process of the home has told of: it reports changes in these folders from then on.
type told struct {
	cursor
	folders map[string]bool
	looked  map[string]bool // and of these paths, in folders that are not listed
	reads   int             // it knows so many of outlook.cached
}

// maxTold bounds the processes of a home that are told apart. With recursive makefiles each folder has one.
const maxTold = 32

// toldBy returns what a process has told of. The caller has mu.
func (o *outlook) toldBy(of uint64) *told {
	i := slices.IndexFunc(o.told, func(t *told) bool { return t.Of == of })
	t := &told{cursor: cursor{Of: of}, folders: make(map[string]bool), looked: make(map[string]bool)}
	if i >= 0 {
		t = o.told[i]
		o.told = slices.Delete(o.told, i, i+1)
	}
	o.told = slices.Insert(o.told, 0, t)
	o.told = o.told[:min(len(o.told), maxTold)]
	return t
}

// changedSince returns the question what has changed. of is the process that probably answers, 0: the last one. The question has what that one has not told of.
func (o *outlook) changedSince(of uint64) (l look, by uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l.Kind = lookChanged
	for _, t := range o.told {
		l.Since = append(l.Since, t.cursor)
	}
	if len(o.told) == 0 {
		return l, 0
	}
	if of == 0 {
		of = o.told[0].Of
	}
	has := o.toldBy(of).folders
	for path, f := range o.lists {
		if !has[path] {
			l.Knows = append(l.Knows, known{path, f.sum})
		}
	}
	return l, of
}

// saw notes what a process of the home has said of a name in a folder that is not listed. From now on this process tells of changes of the name. So it stays known when
// others in the folder change: else the kernel would forget the name each time, with all contents below it. Other processes do not know that the node has the name, and are asked
// for the folder again.
func (o *outlook) saw(at string, s *sight) {
	dir := path.Dir(at)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.toldBy(s.Of).looked[at] = true
	for _, t := range o.told {
		if !t.looked[at] {
			delete(t.folders, dir)
		}
	}
	e := s.Entry
	e.MTime, e.CTime = e.MTime+o.source.ahead, e.CTime+o.source.ahead
	f, known := o.lists[dir]
	if i, has := tree.Find(f.Entries, e.Name); known && f.Partial && !has && !s.Missing {
		f.Entries = slices.Insert(slices.Clone(f.Entries), i, e)
		f.sum = sumOf(&f.Folder)
		o.lists[dir] = f
	}
}
