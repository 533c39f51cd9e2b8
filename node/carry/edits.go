package carry

import (
	"context"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/store"
)

// This file handles files that are edited at home while a command runs. The command continues with the contents that
// the file had when the command began. If its results were newer than the edit, make would consider them up to date
// forever, so they are dated before the edit.
//
// The kernel serves cached files without telling the peer, so the peer knows only which files any of its commands has
// read. A false alarm makes results a little older, but not older than the start of their command.

// These kinds of machineQuery concern files that are in use or edited. queryEdits is used only in directory mode, and
// queryInUse and queryLocks in machine mode too.
const (
	queryInUse = iota + 32 // tells the home that a command needs a file in use there, and must be rerun at home
	queryLocks             // asks which of the given locks are held at home
	queryEdits             // asks which of the files that a command has read changed first
)

// A homeStateAtStart is the state of the home when a command began. The command's context holds it under homeStateAtStartKey.
type homeStateAtStart struct {
	changeCursor
	homeUnixNanos     int64 // the home's time, in nanoseconds since 1970
	validatesSnapshot bool  // see queryReply.Validates
}

type homeStateAtStartKey struct{}

// A homeEdit is the first change at home to a file that a command may have read.
type homeEdit struct {
	path string // "" if there was no edit
	at   int64  // the time of the edit, or else of the check, in Unix nanoseconds by the home's clock

	isUnknown bool // the home did not answer, so any file may have been edited
}

// keepEarliest replaces e by the edit of a file with the given times, if that edit is earlier. began is the time at
// which the command started.
func (e *homeEdit) keepEarliest(path string, mtime, ctime, began int64) {
	at := ctime // used if the edit kept the mtime, or set an old or a future one
	if ctime == 0 || mtime <= ctime && (mtime > began || ctime-mtime < int64(store.Settled)) {
		at = mtime
	}
	if e.path == "" || at < e.at {
		e.path, e.at = path, at
	}
}

// noteRead records that this node has the contents of a file, so that commands may read it without notice.
func (o *machineClient) noteRead(at string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.noteReadLocked(at)
}

// noteReadLocked is like noteRead, but the caller holds mu.
func (o *machineClient) noteReadLocked(at string) {
	if !o.isCached[at] && !o.listings[path.Dir(at)].inSystemOrProgramDir {
		o.isCached[at], o.cachedFiles = true, append(o.cachedFiles, at)
	}
}

// noteCachedFiles records as read the files of a directory that are cached from earlier commands, because this node
// will not ask the home for them. The caller holds mu.
func (o *machineClient) noteCachedFiles(f *dirUpdate) {
	if f.Installed || f.Part {
		return
	}
	for i := range f.Entries {
		if is := &f.Entries[i]; is.Type() == tree.TypeFile && is.Size > 0 {
			e := versionedEntry(path.Join(f.Path, is.Name), is)
			if _, here := o.client.cache.knownHashes(o.client.folder, &e); here {
				o.noteReadLocked(e.Path)
			}
		}
	}
}

// askReportingCachedFiles is like ask, but adds to the query the cached files that one filch process at home, identified by the
// argument of, does not know about yet. complete is false if a different process has answered, and does not know about
// all of them.
func (o *machineClient) askReportingCachedFiles(ctx context.Context, of uint64, l machineQuery) (s queryReply, news map[string]tree.Folder, complete bool, err error) {
	o.mu.Lock()
	n := len(o.cachedFiles)
	if of != 0 {
		l.Reads = o.cachedFiles[o.homeProcessLocked(of).numCachedFilesReported:]
	}
	o.mu.Unlock()
	if s, news, err = o.ask(ctx, l); err != nil {
		return s, nil, false, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	by := o.homeProcessLocked(s.Of)
	if s.Of == of {
		by.numCachedFilesReported = max(by.numCachedFilesReported, n)
	}
	return s, news, by.numCachedFilesReported >= n, nil
}

// registerCachedFiles tells the machine which files a peer has cached. For queryChanged, which precedes each command, it also
// checks all of these files for changes.
func registerCachedFiles(shown servedMachine, l *machineQuery) {
	if g, ok := shown.(*lazySnapshot); ok {
		for _, at := range l.Reads {
			g.readFiles.Store(at, true)
		}
	}
	m, ok := shown.(*machine.Machine)
	if !ok {
		return
	}
	for _, at := range l.Reads {
		m.WasRead(at)
	}
	if l.Kind == queryChanged && !l.SkipReadCheck {
		m.CheckReads()
	}
}

// answerLockOrEditQuery answers the queries about locks, edits and files in use, which also occur in directory mode. It returns
// false for other kinds of query.
func (f *Folder) answerLockOrEditQuery(l *machineQuery) (s queryReply, ok bool) {
	switch l.Kind {
	case queryInUse:
		f.notifyInUse(l)
	case queryLocks:
		s.Paths = f.locksHeldAtHome(l.Locks)
	case queryEdits:
		s = f.answerEdits(l)
	default:
		return s, false
	}
	return s, true
}

// answerMayChange answers queryMayChange, with which a peer asks, after a command has ended, which changes are
// forbidden and which files were edited at home.
func answerMayChange(shown servedMachine, l *machineQuery) (s queryReply, err error) {
	s.Paths, s.CacheFiles = judgeChanges(shown, l.Knows)
	m, ok := shown.(*machine.Machine) // for a snapshot, see checkSnapshotReads
	if !ok || l.Began == 0 || len(l.Since) != 1 {
		return s, nil
	}
	first := homeEdit{at: time.Now().UnixNano()}
	edited, err := m.Edited(l.Since[0].Now, time.Unix(0, l.Began))
	for _, k := range l.Knows {
		delete(edited, k.Path) // the command has appended to the file, or its results conflict
	}
	for at, e := range edited {
		first.keepEarliest(at, e.MTime, e.CTime, l.Began)
	}
	s.Edited, s.Clock = first.path, first.at
	return s, err
}

// answerEdits tells a peer in directory mode which of the files that a command has read was edited first at home.
func (f *Folder) answerEdits(l *machineQuery) (s queryReply) {
	first := homeEdit{at: time.Now().UnixNano()}
	for _, k := range l.Knows {
		root, at, ok := f.homePathIfMayConflict(k.Path, false)
		if !ok {
			continue
		}
		info, err := root.Lstat(at)
		if err != nil && !isMissing(err) { // the file may have been edited as soon as the command began
			first.keepEarliest(k.Path, l.Began, 0, l.Began)
		} else if err == nil && versionOrTime(localVersion(info), info.ModTime().UnixNano()) != k.Is {
			_, ctime := inodeAndCtime(info)
			first.keepEarliest(k.Path, info.ModTime().UnixNano(), ctime, l.Began)
		}
	}
	s.Edited, s.Clock = first.path, first.at
	return s
}

// versionOrTime returns a number that identifies a state of a file: its version, or its mtime if it has no version.
func versionOrTime(version uint64, mtime int64) uint64 {
	if version == 0 {
		return uint64(mtime)
	}
	return version
}

// mayHaveRead returns the paths that commands in directory mode may have read.
func (b *pooledSandbox) mayHaveRead() []string {
	read := slices.Clone(b.openedFiles)
	_, onDemand := b.sandbox.(*mountedSandbox)
	for at, e := range b.filesByPath {
		if !onDemand || e.Size == 0 { // the kernel does not ask for the contents of an empty file
			read = append(read, at)
		}
	}
	return read
}

// askFirstHomeEdit asks the home for the first edit to a file that a command in directory mode may have read.
func (b *pooledSandbox) askFirstHomeEdit(ctx context.Context, ran *view.Result) homeEdit {
	changed := make(map[string]bool, len(ran.Changes))
	for i := range ran.Changes {
		changed[rootRelative(ran.Changes[i].Entry).Path] = true
	}
	l := machineQuery{Kind: queryEdits, Began: ran.Start.UnixNano() + b.client.clockOffset}
	for _, at := range b.mayHaveRead() {
		if e, ok := b.filesByPath[at]; ok && e.Mode.IsRegular() && !changed[at] {
			l.Knows = append(l.Knows, pathValue{at, versionOrTime(e.Version, e.MTime+b.client.clockOffset)})
		}
	}
	if len(l.Knows) == 0 {
		return homeEdit{}
	}
	ctx, cancel := context.WithTimeout(ctx, finalQueryTimeout)
	defer cancel()
	s, err := askFramed(ctx, b.client, requestQuery, l.code, replyQuery, (*queryReply).code)
	return editFromReply(&s, err, l.Began)
}

// editFromReply returns the edit that the home has reported. If the home did not answer, it assumes that a file was
// edited as soon as the command began.
func editFromReply(s *queryReply, err error, began int64) homeEdit {
	if err != nil {
		return homeEdit{at: began, isUnknown: true}
	}
	return homeEdit{path: s.Edited, at: s.Clock}
}

// dateBefore moves the modification times between before and end to just before that interval, and keeps their order.
// Times after end were set on purpose and stay. All times are in nanoseconds since 1970 by this node's clock.
func dateBefore(changes []view.Change, before, end int64) {
	isLate := func(c *view.Change) bool {
		return c.Op != view.Deleted && c.Mode&fs.ModeAppend == 0 && c.MTime != c.Source.MTime && before <= c.MTime && c.MTime <= end
	}
	var times []int64
	for i := range changes {
		if isLate(&changes[i]) {
			times = append(times, changes[i].MTime)
		}
	}
	slices.Sort(times)
	times = slices.Compact(times)
	for i := range changes {
		if c := &changes[i]; isLate(c) {
			rank, _ := slices.BinarySearch(times, c.MTime)
			c.MTime = before - int64(len(times)-rank)
		}
	}
}

// backdateResults makes the result files of a command that has just ended older than the edit e. ahead is how far the home's
// clock is ahead of this node's, in nanoseconds.
func (e homeEdit) backdateResults(ran *view.Result, ahead int64) {
	if e.at != 0 {
		all := slices.Concat(ran.Changes, ran.Times)
		dateBefore(all, e.at-ahead, time.Now().UnixNano())
		copy(ran.Times, all[copy(ran.Changes, all):])
	}
}
