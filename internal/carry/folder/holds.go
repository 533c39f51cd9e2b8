package folder

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file takes locks on behalf of remote commands (see internal/carry/view/holds_linux.go). A hold is a real lock on
// the real file, or an empty file or directory under the lock's name, so it also excludes the processes of this machine and
// the commands of other homes. Only commands use a snapshot, so its holds exist just in memory.
//
// A hold ends when its command releases it, when the command's results have been written or discarded, when the task starts
// again, and when its command falls silent.

const (
	// holdLifetime is how long a hold lasts unless its command renews it, which it does every second. By then, a node that
	// is cut off has suspended its commands.
	holdLifetime = 9 * time.Second
	// maxHolds limits the descriptors that holds occupy. Further locks are checked only when results arrive.
	maxHolds = 512
)

// holds is shared by all Folders, because one carried directory may be inside another.
var holds holdTable

// A holdTable has the holds of this process. Its methods may be called concurrently.
type holdTable struct {
	mu  sync.Mutex
	all []*hold
}

// A hold is one task's lock. holdTable.mu guards it.
type hold struct {
	view.Hold // its Path is relative to the root of in
	claimant  string
	owner     *Folder // the Folder that has answered the command
	in        *Folder // the owner or its machineRoot
	place     reservedDir

	file       *os.File     // has the lock; nil for a name and in a snapshot
	created    *placeholder // nil if the path has existed before
	expiry     *time.Timer
	resultName string // the Policy.Name of the command's results, once they have arrived
}

// excludes reports whether two holds of different tasks cannot exist together.
func (h *hold) excludes(other *hold) bool {
	isSameKind := h.IsName == other.IsName && h.Record == other.Record
	return h.place == other.place && h.claimant != other.claimant && isSameKind && (h.Exclusive || other.Exclusive)
}

// answerHold answers wire.QueryHoldFile and wire.QueryHoldName.
func (f *Folder) answerHold(l *wire.MachineQuery) view.HoldVerdict {
	if len(l.Locks) != 1 || len(l.Knows) != 1 {
		return view.HoldUnavailable
	}
	h := &hold{claimant: string(l.Request), owner: f}
	h.Hold = view.Hold{Lock: l.Locks[0], IsName: l.Kind == wire.QueryHoldName, Create: fs.FileMode(l.Knows[0].Is) & (fs.ModeDir | fs.ModePerm)}
	box, wholeMachine := strings.CutPrefix(h.Path, "/")
	if h.in, h.Path = f.locate(box, wholeMachine); h.in == nil || h.in.isInToolCache(h.Path) {
		return view.HoldUnavailable
	}
	if !f.mayCreateLock(box, wholeMachine, h.Create) {
		h.Create = 0
	}
	if h.Create == 0 && (h.IsName || !f.isShared(h.Path, wholeMachine)) {
		return view.HoldUnavailable
	}
	h.place = h.in.reservedDir(h.Path)
	return holds.take(h)
}

// mayCreateLock reports whether a command's results could create a path with a mode.
func (f *Folder) mayCreateLock(box string, wholeMachine bool, mode fs.FileMode) bool {
	if !wholeMachine {
		at := path.Clean(f.fetch.HomePath(box))
		return f.fetch.Selects(at) && !f.files().Withholds(at)
	}
	kind := uint32(tree.TypeFile)
	if mode.IsDir() {
		kind = tree.TypeFolder
	}
	return f.machine.ForResult()("/"+box, kind|uint32(mode.Perm())) == nil
}

// isShared reports whether commands may read a path.
func (f *Folder) isShared(at string, wholeMachine bool) bool {
	if !wholeMachine {
		return !f.files().Withholds(at)
	}
	e, err := f.machine.Look("/" + at)
	return err == nil && !e.Withheld
}

// take tries to add a hold. It replaces the task's earlier hold on the same path.
func (t *holdTable) take(h *hold) view.HoldVerdict {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.ContainsFunc(t.all, h.excludes) {
		return view.HoldBusyRemotely
	}
	own := t.find(h.claimant, h.place)
	isNew := own == nil
	if !isNew {
		h.file, h.created, h.expiry = own.file, own.created, own.expiry
	} else if len(t.all) >= maxHolds {
		return view.HoldUnavailable
	}
	verdict := h.lock()
	switch {
	case !verdict.IsGranted() && isNew:
		h.unlock(true) // a process that has taken the lock has the new file open, so it stays
	case isNew:
		h.expiry = time.AfterFunc(holdLifetime, func() { t.end(func(other *hold) bool { return other == h }) })
		t.all = append(t.all, h)
	case verdict.IsGranted():
		*own = *h
		own.expiry.Reset(holdLifetime)
	}
	return verdict
}

// find returns a task's hold on a path, or nil. The caller holds mu.
func (t *holdTable) find(claimant string, place reservedDir) *hold {
	i := slices.IndexFunc(t.all, func(h *hold) bool { return h.claimant == claimant && h.place == place })
	if i < 0 {
		return nil
	}
	return t.all[i]
}

// lock takes the lock on this machine.
func (h *hold) lock() view.HoldVerdict {
	if h.owner.servedSnapshot() != nil {
		if h.IsName && checkAbsent(h.in.root, h.Path) != nil {
			return view.HoldBusyAtHome
		}
		return view.HoldInMemory
	}
	var err error
	if h.Create != 0 && h.created == nil {
		h.created, err = h.in.createPlaceholder(h.Path, h.Create)
	}
	if !h.IsName {
		err = h.lockFile()
	}
	switch {
	case err == nil && isEmptyFile(h.file):
		return view.HoldOnEmptyFile
	case err == nil:
		return view.HoldOnFile
	case errors.Is(err, fs.ErrExist), errors.Is(err, machine.ErrLocked):
		return view.HoldBusyAtHome
	}
	return view.HoldUnavailable
}

// isEmptyFile reports whether file, which may be nil, is a regular file without contents.
func isEmptyFile(file *os.File) bool {
	info, err := file.Stat()
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}

func (h *hold) lockFile() (err error) {
	if h.file == nil {
		if h.file, err = openFileOrDir(h.in.root, h.Path); err != nil {
			return err
		}
	}
	if err := machine.TryLock(h.file, h.Record, h.Exclusive); err != nil {
		return err
	}
	if !h.isIntact() { // the previous holder has removed the file
		return machine.ErrLocked
	}
	return nil
}

// isIntact reports whether the path still leads to the entry that is held. Programs remove locks that they take for stale.
func (h *hold) isIntact() bool {
	if h.file == nil {
		return h.created == nil || h.created.exists()
	}
	locked, lockedErr := h.file.Stat()
	named, namedErr := h.in.root.Lstat(h.Path)
	return lockedErr == nil && namedErr == nil && os.SameFile(locked, named)
}

// unlock releases the lock on this machine. It may also remove the entry that was created for it, unless another process
// has that file open, and would take a lock that excludes nobody.
func (h *hold) unlock(mayRemove bool) {
	if h.created != nil {
		h.created.end(mayRemove && (h.file == nil || !machine.IsOpenElsewhere(h.file)))
	}
	if h.file != nil {
		machine.Unlock(h.file)
		h.file.Close()
	}
}

// end ends the holds that match, and removes the entries that were created for them.
func (t *holdTable) end(matches func(*hold) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range slices.Clone(t.all) {
		if matches(h) {
			t.remove(h, true)
		}
	}
}

// remove ends one hold. The caller holds mu.
func (t *holdTable) remove(h *hold, mayRemoveEntry bool) {
	h.expiry.Stop()
	t.all = slices.DeleteFunc(t.all, func(other *hold) bool { return other == h })
	isShared := slices.ContainsFunc(t.all, func(other *hold) bool { return other.place == h.place })
	h.unlock(mayRemoveEntry && !isShared)
}

// update applies a command's wire.Claims.Holds, whose paths place converts. It calls keep for each hold that remains, and
// returns the paths of those that are gone although they should have remained.
func (t *holdTable) update(claimant string, updates []wire.PathValue, place func(string) reservedDir, keep func(*hold, view.HoldState)) (lost []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, update := range updates {
		h, state := t.find(claimant, place(update.Path)), view.HoldState(update.Is)
		isReleased := state&view.HoldReleased != 0
		if h != nil && !isReleased && h.isIntact() {
			keep(h, state)
			continue
		}
		if h != nil {
			t.remove(h, state&view.HoldLeavesFile == 0)
		}
		if !isReleased {
			lost = append(lost, update.Path)
		}
	}
	return lost
}

// placeOf returns the key of a path in a command's results, or the zero key if peers do not see the path.
func (f *Folder) placeOf(box string, wholeMachine bool) reservedDir {
	if in, at := f.locate(box, wholeMachine); in != nil {
		return in.reservedDir(at)
	}
	return reservedDir{}
}

// answerUpdateHolds answers wire.QueryUpdateHolds.
func (f *Folder) answerUpdateHolds(l *wire.MachineQuery) (lost []string) {
	place := func(at string) reservedDir { return f.placeOf(strings.CutPrefix(at, "/")) }
	return holds.update(string(l.Request), l.Knows, place, func(h *hold, _ view.HoldState) { h.expiry.Reset(holdLifetime) })
}

// EndHolds releases the locks that this process holds for a remote attempt of a task. It is called before the task starts
// again on this machine, which must not take its own earlier attempt for another process.
func EndHolds(claimant string) {
	holds.end(func(h *hold) bool { return h.claimant == claimant })
}

// isHeld reports whether this process has locked an open file for a remote command.
func (t *holdTable) isHeld(file *os.File) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.all, func(h *hold) bool {
		if h.file == nil {
			return false
		}
		locked, lockedErr := h.file.Stat()
		info, err := file.Stat()
		return lockedErr == nil && err == nil && os.SameFile(locked, info)
	})
}

// adoptHolds keeps the holds of a command whose results have arrived from lapsing, and sets c.settledLocks and
// c.hasKeptLocks. It ends the holds on paths that the results change, because these would look like conflicts.
func (c *commit) adoptHolds() {
	p := &c.premises
	place := func(box string) reservedDir { return c.folder.placeOf(box, p.Machine) }
	lost := holds.update(p.Claims.Claimant, p.Claims.Holds, place, func(h *hold, state view.HoldState) {
		if state&view.HoldReplaced != 0 && h.owner.servedSnapshot() == nil {
			holds.remove(h, true)
			return
		}
		h.expiry.Stop()
		h.resultName = c.policy.Name
	})
	c.hasKeptLocks, c.settledLocks = len(lost) == 0, make(map[string]bool)
	for _, held := range p.Claims.Holds {
		c.settledLocks[held.Path] = !slices.Contains(lost, held.Path)
	}
}

// endHolds ends the holds of a command once its results have been dealt with. Those of results that wait in a Queue stay
// until Take has written them, so that the next holder sees the changes.
func (c *commit) endHolds(isAccepted bool) {
	p := &c.premises
	place := func(box string) reservedDir { return c.folder.placeOf(box, p.Machine) }
	holds.update(p.Claims.Claimant, p.Claims.Holds, place, func(h *hold, state view.HoldState) {
		if isAccepted && c.isQueued() {
			h.expiry.Reset(holdLifetime)
		} else {
			holds.remove(h, !isAccepted || state&view.HoldLeavesFile == 0)
		}
	})
}

// endQueuedHolds ends the holds of the results that Take has written under a Policy.Name.
func (f *Folder) endQueuedHolds(name string) {
	holds.end(func(h *hold) bool { return h.owner == f && h.resultName == name && f.servedSnapshot() != nil })
}
