package carry

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/store"
)

// This file handles files that are edited at home while a command runs. The command goes on with the text that the file
// had when it began. If its results were newer than the edit, make would consider them up to date for good, so they
// are dated before the edit.
//
// The kernel serves cached files without telling the node, so the node knows only which files any of its commands has
// read. A false alarm makes results a little older, but not older than the start of their command.

// The kinds of looks that concern files which are in use or edited. All but queryEdits are for both modes.
const (
	queryInUse = iota + 32 // nothing: a command has read a file that is in use, and will run at home
	queryLocks             // which of these locks are held at home
	queryEdits             // which of the files that were read in directory mode has changed first
)

// A start is the state of the home with which a command began. A context has one under the key startStateKey.
type startState struct {
	changeCursor
	clock int64 // the home's time, in nanoseconds since 1970
}

type startStateKey struct{}

// An edit is the first change at home to a file that a command may have read.
type homeEdit struct {
	path string // "": there was none
	at   int64  // by the home's clock, in nanoseconds since 1970. Without an edit it is the present time
}

// keepEarliest makes e the earlier one of itself and the change of a file with these times. began is when the command did.
func (e *homeEdit) keepEarliest(path string, mtime, ctime, began int64) {
	at := ctime // the file has got an old or a future mtime, or has kept it
	if ctime == 0 || mtime <= ctime && (mtime > began || ctime-mtime < int64(store.Settled)) {
		at = mtime
	}
	if e.path == "" || at < e.at {
		e.path, e.at = path, at
	}
}

// noteReadLocked notes that this node has the contents of a file.
func (o *machineClient) noteRead(at string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.noteReadLocked(at)
}

// noteReadLocked is noteRead for a caller that holds mu.
func (o *machineClient) noteReadLocked(at string) {
	if !o.isCached[at] && !o.listings[path.Dir(at)].installed {
		o.isCached[at], o.cached = true, append(o.cached, at)
	}
}

// noteCachedFiles notes the files of a directory whose contents this node has from earlier commands, because it will not ask
// the home for them. The caller holds mu.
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

// askWithReads is ask for a question that also lists the cached files of which the home's process of does not know yet.
// complete is false if another process has answered that lacks some of them.
func (o *machineClient) askWithReads(ctx context.Context, of uint64, l machineQuery) (s queryReply, news map[string]tree.Folder, complete bool, err error) {
	o.mu.Lock()
	n := len(o.cached)
	if of != 0 {
		l.Reads = o.cached[o.process(of).numReads:]
	}
	o.mu.Unlock()
	if s, news, err = o.ask(ctx, l); err != nil {
		return s, nil, false, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	by := o.process(s.Of)
	if s.Of == of {
		by.numReads = max(by.numReads, n)
	}
	return s, news, by.numReads >= n, nil
}

// registerReads registers the cached files that a question lists. Before a command starts it checks all of them.
func registerReads(shown servedMachine, l *machineQuery) {
	m, ok := shown.(*machine.Machine)
	if !ok {
		return
	}
	for _, at := range l.Reads {
		m.WasRead(at)
	}
	if l.Kind == queryChanged {
		m.CheckReads()
	}
}

// answerCheck answers the kinds of looks that are also asked in directory mode. It returns false for the others.
func (f *Folder) answerCheck(l *machineQuery) (s queryReply, ok bool) {
	switch l.Kind {
	case queryInUse:
		f.notifyInUse(l.Path, reasonBeingWritten)
	case queryLocks:
		s.Paths = f.answerLock(l.Locks)
	case queryEdits:
		s = f.answerEdits(l)
	default:
		return s, false
	}
	return s, true
}

// answerMayChange answers queryMayChange, which a node asks when a command has ended.
func answerMayChange(shown servedMachine, l *machineQuery) (s queryReply, err error) {
	mayChange := shown.ForResult()
	for _, k := range l.Knows {
		if mayChange(k.Path, uint32(k.Is)) != nil && !shown.IsCache(k.Path) {
			s.Paths = append(s.Paths, k.Path)
		}
	}
	m, ok := shown.(*machine.Machine) // nobody edits a snapshot
	if !ok || l.Began == 0 || len(l.Since) != 1 {
		return s, nil
	}
	first := homeEdit{at: time.Now().UnixNano()}
	edited, err := m.Edited(l.Since[0].Now, time.Unix(0, l.Began))
	for _, k := range l.Knows {
		delete(edited, k.Path) // the command has appended to it, or its results conflict
	}
	for at, e := range edited {
		first.keepEarliest(at, e.MTime, e.CTime, l.Began)
	}
	s.Edited, s.Clock = first.path, first.at
	return s, err
}

// answerEdits answers queryEdits.
func (f *Folder) answerEdits(l *machineQuery) (s queryReply) {
	first := homeEdit{at: time.Now().UnixNano()}
	for _, k := range l.Knows {
		root, at, ok := f.conflictPath(k.Path, false)
		if !ok {
			continue
		}
		if info, err := root.Lstat(at); err == nil && versionOrTime(localVersion(info), info.ModTime().UnixNano()) != k.Is {
			_, ctime := inodeAndCtime(info)
			first.keepEarliest(k.Path, info.ModTime().UnixNano(), ctime, l.Began)
		}
	}
	s.Edited, s.Clock = first.path, first.at
	return s
}

// versionOrTime tells the states of a file apart, also if its home knows no versions.
func versionOrTime(version uint64, mtime int64) uint64 {
	if version == 0 {
		return uint64(mtime)
	}
	return version
}

// firstEdit asks the home for the first edit to a file that a command in directory mode may have read.
func (b *pooledSandbox) firstEdit(ctx context.Context, ran *view.Result) homeEdit {
	read := slices.Clone(b.opened)
	_, onDemand := b.sandbox.(*mountedSandbox)
	for at, e := range b.planted {
		if !onDemand || e.Size == 0 { // the kernel does not ask for the contents of an empty file
			read = append(read, at)
		}
	}
	changed := make(map[string]bool, len(ran.Changes))
	for i := range ran.Changes {
		changed[rootRelative(ran.Changes[i].Entry).Path] = true
	}
	l := machineQuery{Kind: queryEdits, Began: ran.Start.UnixNano() + b.client.clockOffset}
	for _, at := range read {
		if e, ok := b.planted[at]; ok && e.Mode.IsRegular() && !changed[at] {
			l.Knows = append(l.Knows, pathValue{at, versionOrTime(e.Version, e.MTime+b.client.clockOffset)})
		}
	}
	if len(l.Knows) == 0 {
		return homeEdit{}
	}
	ctx, cancel := context.WithTimeout(ctx, homeAwayTimeout)
	defer cancel()
	s, err := askFramed(ctx, b.client, requestQuery, l.code, replyQuery, (*queryReply).code)
	return editFromReply(&s, err, l.Began)
}

// editFromReply returns the edit that the home has reported. If the home did not answer, a file may have been edited at any
// time after the command began.
func editFromReply(s *queryReply, err error, began int64) homeEdit {
	if err != nil && !errors.As(err, new(*remoteError)) {
		return homeEdit{at: began}
	}
	return homeEdit{s.Edited, s.Clock}
}

// dateBefore makes the changes that a command has written at or after a time older than that, and keeps their order.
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

// backdate applies dateBefore to the results of a command that has just ended.
func (e homeEdit) backdate(ran *view.Result, ahead int64) {
	if e.at != 0 {
		all := slices.Concat(ran.Changes, ran.Times)
		dateBefore(all, e.at-ahead, time.Now().UnixNano())
		copy(ran.Times, all[copy(ran.Changes, all):])
	}
}
