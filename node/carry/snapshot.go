package carry

import (
	"bufio"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/snapshot"
)

// A servedMachine is this one, or the snapshot of one that may be off.
type servedMachine interface {
	ID() uint64
	List(dir string) (tree.Folder, error)
	Look(path string) (tree.Entry, error)
	Open(path string, e *tree.Entry) (*os.File, error)
	Changed(since uint64) (machine.Changes, error)
	ForResult() (mayChange func(path string, mode uint32) error)
	IsCache(path string) bool
	IsInstalled(path string) bool
	IsStill(f *os.File, e *tree.Entry) bool
	MadeLink(path string, info fs.FileInfo, to string) error
	Close() error
}

var (
	_ servedMachine = (*machine.Machine)(nil)
	_ servedMachine = (*lazySnapshot)(nil)
)

// aboutOf returns what is known of a machine, without what only a snapshot needs.
func aboutOf(m servedMachine) (a snapshot.About) {
	if g, ok := m.(*lazySnapshot); ok {
		return g.About
	}
	a = snapshot.About{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), System: platform}
	groups, _ := os.Getgroups()
	for _, g := range groups {
		a.Groups = append(a.Groups, uint32(g))
	}
	return a
}

// OpenSnapshot returns the folder dir of the machine of which a snapshot is at a path, as of a time. Results are laid over the snapshot. from is where the machine serves its files
// when it is there: what the snapshot lacks comes from it. The caller closes the folder.
func (s *Sandboxes) OpenSnapshot(at, dir string, since time.Time, from Place) (*Folder, error) {
	kept, err := snapshot.Open(at)
	if err != nil {
		return nil, fmt.Errorf("cannot open the stored copy of the directory %s: %w", dir, err)
	}
	f := &Folder{dir: dir, givenDir: dir, id: rand.Text(), since: since}
	f.locator = newLocator(f)
	if f.root, err = kept.Root().OpenRoot(strings.TrimPrefix(dir, "/")); err == nil {
		f.send, err = newSelection("", "", nil)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot open the stored copy of the directory %s: %w", dir, err), kept.Close())
	}
	f.setMachine(s.newLazySnapshot(kept, from), kept.Root())
	return f, nil
}

// snapshotOf returns the snapshot that a folder is in; nil: it is one of this machine.
func (f *Folder) snapshotOf() *snapshot.Snapshot {
	if g, ok := f.machine.(*lazySnapshot); ok {
		return g.Snapshot
	}
	return nil
}

// The question of a node that makes a snapshot of the home's machine is askCopy, its length and the folders that it wants. The answer is replySnapshot, its length and the folders, or,
// if none was named, what a snapshot keeps of the machine.
const (
	requestSnapshot = 'k'
	replySnapshot   = 'K'
)

// A copying is such a question.
type snapshotRequest struct {
	Folders  []string
	Programs []string // that the job starts, if no folder is named
}

func (q *snapshotRequest) code(c *pack.Coder) {
	extra := c.Open(2)
	pack.List(c, &q.Folders, maxNames, 1, codePath)
	pack.List(c, &q.Programs, maxNames, 1, codePath)
	c.Close(extra)
}

// A copied is the answer.
type snapshotReply struct {
	About   snapshot.About
	Clock   int64 // the time at home, nanoseconds since 1970
	Folders []snapshotDir
}

// A snapshotDir has the hashes of its names if it may not be listed.
type snapshotDir struct {
	dirUpdate
	Hashes []uint64
}

func (a *snapshotReply) code(c *pack.Coder) {
	extra := c.Open(3)
	a.About.Code(c)
	c.I64(&a.Clock)
	pack.List(c, &a.Folders, maxNames, 6, func(c *pack.Coder, f *snapshotDir) {
		extra := c.Open(3)
		codePath(c, &f.Path)
		codeDir(c, &f.Folder)
		pack.List(c, &f.Hashes, maxNames, 1, func(c *pack.Coder, h *uint64) { c.U64(h) })
		c.Close(extra)
	})
	c.Close(extra)
}

// answerSnapshot answers a node that makes a snapshot.
func (f *Folder) answerSnapshot(r *bufio.Reader, w *bufio.Writer) error {
	var q snapshotRequest
	if err := readFrame(r, maxQuerySize, q.code); err != nil {
		return err
	}
	a, err := f.buildSnapshotReply(&q)
	if err != nil {
		return writeFailure(w, err)
	}
	b, err := encodeFrame(replySnapshot, a.code)
	if err != nil {
		return writeFailure(w, err)
	}
	_, err = w.Write(b)
	return err
}

func (f *Folder) buildSnapshotReply(q *snapshotRequest) (a snapshotReply, err error) {
	a.About.Kept, a.Clock = new(machine.Kept), time.Now().UnixNano()
	m, ok := f.machine.(*machine.Machine)
	if !ok {
		return a, errors.New("cannot take a snapshot of the job's files, because the originals are on another machine")
	}
	if len(q.Folders) == 0 {
		a.About = aboutOf(m)
		a.About.Kept = m.Kept()
		for _, program := range q.Programs {
			a.About.Trail = append(a.About.Trail, f.trailFor(program)...)
		}
		return a, nil
	}
	for _, dir := range q.Folders { // first, so that the folders around them have their names
		for at := dir; at != "/" && path.IsAbs(at); at = path.Dir(at) {
			if _, err := m.Look(at); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return a, err
			}
		}
	}
	for _, dir := range q.Folders {
		one := snapshotDir{dirUpdate: dirUpdate{Path: dir}}
		if one.Folder, err = m.List(dir); err == nil && one.Partial {
			one.Hashes, _ = m.Names(dir) // else the user may not list it either, and a snapshot knows nothing of it
		}
		if err != nil {
			return a, err
		}
		a.Folders = append(a.Folders, one)
	}
	return a, nil
}
