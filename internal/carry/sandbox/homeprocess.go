package sandbox

import (
	"path"
	"slices"

	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file tracks which directories each home process watches for a peer. With filch exec there are many such
// processes, and each reports changes only in the directories that the peer has requested from it.

// A homeProcess is what a peer knows about one process at the home: the paths for which it reports changes.
type homeProcess struct {
	wire.ChangeCursor
	watchedDirs            map[string]bool
	watchedPaths           map[string]bool // single names that were looked up in directories that may not be listed
	numCachedFilesReported int             // how many of the files in machineClient.cached were reported to the process
}

// maxHomeProcesses limits the filch processes at home that a peer tracks. With recursive makefiles, each directory has
// its own.
const maxHomeProcesses = 32

// homeProcessLocked returns the record of the filch process at home with the given ID, which it creates if necessary, and marks
// it as the most recent one. The caller holds mu.
func (o *machineClient) homeProcessLocked(of uint64) *homeProcess {
	i := slices.IndexFunc(o.processes, func(t *homeProcess) bool { return t.Of == of })
	t := &homeProcess{ChangeCursor: wire.ChangeCursor{Of: of}, watchedDirs: make(map[string]bool), watchedPaths: make(map[string]bool)}
	if i >= 0 {
		t = o.processes[i]
		o.processes = slices.Delete(o.processes, i, i+1)
	}
	o.processes = slices.Insert(o.processes, 0, t)
	o.processes = o.processes[:min(len(o.processes), maxHomeProcesses)]
	return t
}

// unwatchDirs makes the peer ask each process for all cached directories again. It is called when the view passes to a job
// that shares other paths. That job replaces listings, which the process of an earlier job would not report as a change.
func (o *machineClient) unwatchDirs() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, process := range o.processes {
		clear(process.watchedDirs)
	}
}

// changedDirsQuery returns a query for changed directories. of is the ID of the filch process at home that is expected to
// answer, or 0 for the most recent process, and by is the ID that was used. The query lists the cached directories that
// this process does not watch.
func (o *machineClient) changedDirsQuery(of uint64) (l wire.MachineQuery, by uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l.Kind = wire.QueryChanged
	for _, t := range o.processes {
		l.Since = append(l.Since, t.ChangeCursor)
	}
	if len(o.processes) == 0 {
		return l, 0
	}
	if of == 0 {
		of = o.processes[0].Of
	}
	has := o.homeProcessLocked(of).watchedDirs
	for path, f := range o.listings {
		if !has[path] {
			l.Knows = append(l.Knows, wire.PathValue{Path: path, Is: f.sum})
		}
	}
	return l, of
}

// noteLookup records the reply to a lookup in a directory that may not be listed. The answering process watches the
// name from now on. The name is added to the cached listing, so that it survives changes to other names in the
// directory. Otherwise the kernel would forget it each time, along with all cached contents below it. Other home
// processes do not know that the peer has the name, so they are asked for the directory again.
func (o *machineClient) noteLookup(at string, s *wire.QueryReply) {
	dir := path.Dir(at)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.homeProcessLocked(s.Of).watchedPaths[at] = true
	for _, t := range o.processes {
		if !t.watchedPaths[at] {
			delete(t.watchedDirs, dir)
		}
	}
	e := s.Entry
	e.MTime, e.CTime = e.MTime+o.client.ClockOffset(), e.CTime+o.client.ClockOffset()
	f, known := o.listings[dir]
	if i, has := tree.Find(f.Entries, e.Name); known && f.Partial && !has && !s.Missing {
		f.Entries = slices.Insert(slices.Clone(f.Entries), i, e)
		f.sum = wire.DirChecksum(&f.Folder)
		o.setListingLocked(dir, f)
	}
}
