package folder

import (
	"time"

	"github.com/filchsched/filch/internal/carry/filelist"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file tells peers which files were edited while a command ran (see sandbox/edits.go).

// registerCachedFiles tells the machine which files a peer has cached. For wire.QueryChanged, which precedes each
// command, it also checks all of these files for changes.
func registerCachedFiles(shown servedMachine, l *wire.MachineQuery) {
	if g, ok := shown.(*snapshotMachine); ok {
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
	if l.Kind == wire.QueryChanged && !l.SkipReadCheck {
		m.CheckReads()
	}
}

// answerLockOrEditQuery answers the queries about locks, edits and files in use, which also occur in directory mode. It returns
// false for other kinds of query.
func (f *Folder) answerLockOrEditQuery(l *wire.MachineQuery) (s wire.QueryReply, ok bool) {
	switch l.Kind {
	case wire.QueryInUse:
		f.notifyInUse(l)
	case wire.QueryLocks:
		s.Paths = f.locksHeldAtHome(l.Locks)
	case wire.QueryReserve, wire.QueryExamine:
		s = f.answerReserve(l)
	case wire.QueryRenew:
		s = f.answerRenew(l)
	case wire.QueryHoldFile, wire.QueryHoldName:
		s.Hold = f.answerHold(l)
	case wire.QueryUpdateHolds:
		s.Paths = f.answerUpdateHolds(l)
	case wire.QueryEndHolds:
		EndHolds(string(l.Request))
	case wire.QueryEdits:
		s = f.answerEdits(l)
	default:
		return s, false
	}
	return s, true
}

// answerMayChange answers wire.QueryMayChange, with which a peer asks, after a command has ended, which changes are
// forbidden and which files were edited at home.
func answerMayChange(shown servedMachine, l *wire.MachineQuery) (s wire.QueryReply, err error) {
	s.Paths, s.CacheFiles = judgeChanges(shown, l.Knows)
	m, ok := shown.(*machine.Machine) // for a snapshot, see checkSnapshotReads
	if !ok || l.Began == 0 || len(l.Since) != 1 {
		return s, nil
	}
	first := wire.HomeEdit{At: time.Now().UnixNano()}
	edited, err := m.Edited(l.Since[0].Now, time.Unix(0, l.Began))
	for _, k := range l.Knows {
		delete(edited, k.Path) // the command has appended to the file, or its results conflict
	}
	for at, e := range edited {
		first.KeepEarliest(at, e.MTime, e.CTime, l.Began)
	}
	s.Edited, s.Clock = first.Path, first.At
	return s, err
}

// answerEdits tells a peer in directory mode which of the files that a command has read was edited first at home.
func (f *Folder) answerEdits(l *wire.MachineQuery) (s wire.QueryReply) {
	first := wire.HomeEdit{At: time.Now().UnixNano()}
	for _, k := range l.Knows {
		root, at, ok := f.homePathIfMayConflict(k.Path, false)
		if !ok {
			continue
		}
		info, err := root.Lstat(at)
		if err != nil && !isMissing(err) { // the file may have been edited as soon as the command began
			first.KeepEarliest(k.Path, l.Began, 0, l.Began)
		}
		if err != nil {
			continue
		}
		mtime := info.ModTime().UnixNano()
		_, ctime := filelist.InodeAndCtime(info)
		hasOtherVersion := wire.VersionOrTime(filelist.LocalVersion(info), mtime) != k.Is
		mayHideEdit := ctime <= l.Began && tree.MayBeAfter(ctime, l.Began) // a second edit may have got the same timestamp
		if hasOtherVersion || mayHideEdit {
			first.KeepEarliest(k.Path, mtime, ctime, l.Began)
		}
	}
	s.Edited, s.Clock = first.Path, first.At
	return s
}
