package carry

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/node/internal/installed"
	"github.com/filchsched/filch/node/internal/native"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/node/snapshot"
)

// A servedMachine is the machine that a home serves in machine mode: either this machine, or a snapshot of a machine
// that may be offline.
type servedMachine interface {
	ID() uint64
	List(dir string) (tree.Folder, error)
	Look(path string) (tree.Entry, error)
	Open(path string, e *tree.Entry) (*os.File, error)
	Changed(since uint64) (machine.Changes, error)
	ForResult() (mayChange func(path string, mode uint32) error)
	IsCache(path string) bool
	IsPrivateCache(path string) bool
	IsInstalled(path string) bool
	IsStill(f *os.File, e *tree.Entry) bool
	MadeLink(path string, info fs.FileInfo, to string) error
	Close() error
}

var (
	_ servedMachine = (*machine.Machine)(nil)
	_ servedMachine = (*lazySnapshot)(nil)
)

// describeMachine returns the user and platform of a machine. For a snapshot, it returns the complete description.
func describeMachine(m servedMachine) (a snapshot.About) {
	if g, ok := m.(*lazySnapshot); ok {
		return g.About
	}
	a = snapshot.About{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), System: platform, CPUFeatures: native.Features()}
	groups, _ := os.Getgroups()
	for _, g := range groups {
		a.Groups = append(a.Groups, uint32(g))
	}
	return a
}

// OpenSnapshot returns the Folder for the directory dir in the snapshot that is stored at the path at. since is the
// time at which the Folder's commands began. Results are applied to the snapshot. Files that the snapshot lacks are
// fetched from the original machine at from, if it is online. The caller closes the Folder.
func (s *Sandboxes) OpenSnapshot(at, dir string, since time.Time, from Place) (*Folder, error) {
	kept, err := snapshot.Open(at)
	if err != nil {
		return nil, fmt.Errorf("cannot open the stored copy of the directory %s: %w", dir, err)
	}
	f := &Folder{dir: dir, unresolvedDir: dir, tempNameID: rand.Text(), commandsStartedAt: since}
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

// servedSnapshot returns the snapshot that contains the carried directory, or nil if the carried directory has this
// machine's own files.
func (f *Folder) servedSnapshot() *snapshot.Snapshot {
	if g, ok := f.machine.(*lazySnapshot); ok {
		return g.Snapshot
	}
	return nil
}

// A node that takes a snapshot of the home's machine sends requestSnapshot, a length and a snapshotRequest. The answer
// is replySnapshot, a length and a snapshotReply.
const (
	requestSnapshot = 'k'
	replySnapshot   = 'K'
)

// requestInstalled precedes a request that installed.Answer reads and answers. It requires snapshotReply.HasInstalled.
const requestInstalled = 'y'

// answerInstalled answers a request for the installed files of this machine.
func (f *Folder) answerInstalled(r *bufio.Reader, w *bufio.Writer) error {
	m, ok := f.machine.(*machine.Machine)
	if !ok {
		return errProtocol
	}
	return installed.Answer(m, r, w)
}

// LikelyNeeds returns the withheld paths of this machine that a job will probably open.
func (f *Folder) LikelyNeeds(job *installed.Job) []installed.Need {
	if m, ok := f.machine.(*machine.Machine); ok {
		return installed.LikelyNeeds(m, job)
	}
	return nil
}

// DialInstalled returns the function with which package installed reaches the machine from which a snapshot is taken.
func (s *Sandboxes) DialInstalled(from Place) installed.Dial {
	return func(ctx context.Context) (io.ReadWriteCloser, error) {
		stream, err := s.Dial(ctx, from.Home, from.Key)
		if err != nil {
			return nil, err
		}
		if _, err := stream.Write([]byte{requestInstalled}); err != nil {
			return nil, errors.Join(err, stream.Close())
		}
		return stream, nil
	}
}

// orNoName returns the hashes of the names in a private directory. For an empty directory, it returns the hash of a name
// that cannot exist, because a snapshot takes a directory without hashes for one with unknown names.
func orNoName(hashes []uint64) []uint64 {
	if len(hashes) == 0 {
		return []uint64{machine.HashName("")}
	}
	return hashes
}

// A snapshotRequest asks for the listings of some directories. If it names none, it asks what a snapshot should
// include.
type snapshotRequest struct {
	Folders  []string
	Programs []string // the programs that the job starts; used only if Folders is empty
}

func (q *snapshotRequest) code(c *pack.Coder) {
	extra := c.Open(2)
	pack.List(c, &q.Folders, maxListLen, 1, codePath)
	pack.List(c, &q.Programs, maxListLen, 1, codePath)
	c.Close(extra)
}

// A snapshotReply is the home's answer to a snapshotRequest.
type snapshotReply struct {
	About   snapshot.About
	Clock   int64 // the time at home, in nanoseconds since 1970
	Folders []snapshotDir
	// HasInstalled reports that the home answers requestInstalled. Earlier releases do not.
	HasInstalled bool
	Consent      Consent // set along with About
}

// A snapshotDir is a directory in a snapshotReply. If peers may not list it, Hashes holds the hashes of its names.
type snapshotDir struct {
	dirUpdate
	Hashes []uint64
}

func (a *snapshotReply) code(c *pack.Coder) {
	extra := c.OpenLater(3, 3)
	a.About.Code(c)
	c.I64(&a.Clock)
	pack.List(c, &a.Folders, maxListLen, 6, func(c *pack.Coder, f *snapshotDir) {
		extra := c.Open(3)
		codePath(c, &f.Path)
		codeDir(c, &f.Folder)
		pack.List(c, &f.Hashes, maxListLen, 1, func(c *pack.Coder, h *uint64) { c.U64(h) })
		c.Close(extra)
	})
	if extra >= 1 {
		c.Bool(&a.HasInstalled)
		extra--
	}
	if extra >= 2 {
		pack.List(c, &a.Consent.Show, maxListLen, 1, codePath)
		c.Bool(&a.Consent.RunHere)
		extra -= 2
	}
	c.Close(extra)
}

// answerSnapshot reads a snapshotRequest and writes the reply.
func (f *Folder) answerSnapshot(r *bufio.Reader, w *bufio.Writer) error {
	var q snapshotRequest
	if err := decodeFrame(r, maxQuerySize, q.code); err != nil {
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
		a.About = describeMachine(m)
		a.About.Kept, a.HasInstalled = m.Kept(), true
		if consent := f.consent.Load(); consent != nil {
			a.Consent = *consent
		}
		for _, program := range q.Programs {
			a.About.Trail = append(a.About.Trail, slices.DeleteFunc(f.trailFor(program).paths, isBlockPath)...)
		}
		return a, nil
	}
	for _, dir := range q.Folders { // look up all ancestors first, so that they appear in partial listings
		for at := dir; at != "/" && path.IsAbs(at); at = path.Dir(at) {
			if _, err := m.Look(at); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return a, err
			}
		}
	}
	for _, dir := range q.Folders {
		one := snapshotDir{dirUpdate: dirUpdate{Path: dir}}
		if one.Folder, err = m.List(dir); err == nil && one.Partial {
			// If the user cannot list the directory either, the snapshot knows no names in it.
			if hashes, err := m.Names(dir); err == nil {
				one.Hashes = orNoName(hashes)
			}
		}
		if err != nil {
			return a, err
		}
		a.Folders = append(a.Folders, one)
	}
	return a, nil
}
