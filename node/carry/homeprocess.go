package carry

import (
	"path"
	"slices"

	"github.com/filchsched/filch/exec/view/tree"
)

// This file has what the processes of a home have told a node of. With filch exec there are many, and each tells only of changes in what it was asked for.

// What a process of the home has told of: it reports changes in these folders from then on.
type homeProcess struct {
	changeCursor
	watchedDirs  map[string]bool
	watchedPaths map[string]bool // and of these paths, in folders that are not listed
	numReads     int             // it knows so many of outlook.cached
}

// maxHomeProcesses bounds the processes of a home that are told apart. With recursive makefiles each folder has one.
const maxHomeProcesses = 32

// process returns what a process has told of. The caller has mu.
func (o *machineClient) process(of uint64) *homeProcess {
	i := slices.IndexFunc(o.processes, func(t *homeProcess) bool { return t.Of == of })
	t := &homeProcess{changeCursor: changeCursor{Of: of}, watchedDirs: make(map[string]bool), watchedPaths: make(map[string]bool)}
	if i >= 0 {
		t = o.processes[i]
		o.processes = slices.Delete(o.processes, i, i+1)
	}
	o.processes = slices.Insert(o.processes, 0, t)
	o.processes = o.processes[:min(len(o.processes), maxHomeProcesses)]
	return t
}

// changedQuery returns the question what has changed. of is the process that probably answers, 0: the last one. The question has what that one has not told of.
func (o *machineClient) changedQuery(of uint64) (l machineQuery, by uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l.Kind = queryChanged
	for _, t := range o.processes {
		l.Since = append(l.Since, t.changeCursor)
	}
	if len(o.processes) == 0 {
		return l, 0
	}
	if of == 0 {
		of = o.processes[0].Of
	}
	has := o.process(of).watchedDirs
	for path, f := range o.listings {
		if !has[path] {
			l.Knows = append(l.Knows, pathValue{path, f.sum})
		}
	}
	return l, of
}

// noteLookup notes what a process of the home has said of a name in a folder that is not listed. From now on this process tells of changes of the name. So it stays known when
// others in the folder change: else the kernel would forget the name each time, with all contents below it. Other processes do not know that the node has the name, and are asked
// for the folder again.
func (o *machineClient) noteLookup(at string, s *queryReply) {
	dir := path.Dir(at)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.process(s.Of).watchedPaths[at] = true
	for _, t := range o.processes {
		if !t.watchedPaths[at] {
			delete(t.watchedDirs, dir)
		}
	}
	e := s.Entry
	e.MTime, e.CTime = e.MTime+o.client.clockOffset, e.CTime+o.client.clockOffset
	f, known := o.listings[dir]
	if i, has := tree.Find(f.Entries, e.Name); known && f.Partial && !has && !s.Missing {
		f.Entries = slices.Insert(slices.Clone(f.Entries), i, e)
		f.sum = dirChecksum(&f.Folder)
		o.listings[dir] = f
	}
}
