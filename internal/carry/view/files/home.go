package files

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A Home provides the files of the home node. Paths are absolute and clean. The Server calls it from many goroutines at
// once.
//
// An error means that the home node could not answer, and the Server reports it through Needs. Except as described for
// Look, an error never means that a path does not exist.
type Home interface {
	// List returns the entries of a directory. From then on, Changed reports every change in that directory.
	List(ctx context.Context, dir string) (tree.Folder, error)
	// Look returns one entry of a directory that cannot be listed completely (tree.Folder.Partial). The error wraps
	// fs.ErrNotExist if the path does not exist. The entry's CTime is then the time of its removal, if that is known.
	Look(ctx context.Context, path string) (tree.Entry, error)
	// Open returns exactly the contents that the path had when the home node described it as e. The Server closes them,
	// possibly much later.
	Open(ctx context.Context, path string, e *tree.Entry) (Contents, error)
	// Changed returns, by path, the directories that have changed since their listing was last returned. A deleted
	// directory is Missing. Directories below a moved or replaced directory need not be reported. Names in a Partial
	// directory that its new listing lacks are looked up again. After an error, the next call returns the same changes
	// along with any later ones.
	Changed(ctx context.Context) (map[string]tree.Folder, error)
}

// Contents gives access to the data of a file. All methods except Close may be called concurrently. The fastest
// implementation is an *os.File that is no longer being written.
type Contents interface {
	io.ReaderAt
	// Seek finds data and holes (SeekData, SeekHole), and the size (0, io.SeekEnd).
	io.Seeker
	io.Closer
}

// The whence values with which Seek finds data and holes, as Linux numbers them.
const (
	SeekData = 3
	SeekHole = 4
)

// An Arriving is a file that commands may read while it is still being transferred.
type Arriving interface {
	Contents
	// Lacks returns nil if the given range can be read, and otherwise a function that waits for it. If the range has
	// become unavailable again, ReadAt returns an error that wraps fs.ErrNotExist.
	Lacks(at, size int64) (wait func(context.Context) error)
}

// Read fills b from the offset at. If c is Arriving and lacks the range, Read first calls wait with the function that
// Lacks returned.
func Read(c Contents, b []byte, at int64, wait func(func(context.Context) error) error) error {
	if len(b) == 0 {
		return nil
	}
	for {
		a, arrives := c.(Arriving)
		if arrives {
			if comes := a.Lacks(at, int64(len(b))); comes != nil {
				if err := wait(comes); err != nil {
					return err
				}
			}
		}
		if _, err := c.ReadAt(b, at); !arrives || !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
}

// A Live is a Home that answers with the present state of its files, which may change while commands run.
type Live interface {
	// ChangesKnownUntil returns a time, like tree.Entry.CTime. The latest call of Changed has reported all earlier changes.
	ChangesKnownUntil() int64
	// MayStayOutdated reports whether commands may use an outdated version of a path, because it is only a cache.
	MayStayOutdated(path string) bool
}

// An Appender is a Home that wants to be notified before a command opens a file only to append to it.
type Appender interface{ Appends(path string) }

// A Noticer is a Home that wants to be notified when a command looks up a name that does not exist. If Missed returns
// true, later lookups of the name are reported, too.
type Noticer interface {
	Missed(path string) (wanted bool)
}

// A Pauser is a Home that may still get permission to share a file or a listing that it withholds.
type Pauser interface {
	// AwaitShared is called when a request of a thread for the path has failed with why, which is ErrUnlisted or an
	// error of Open. It blocks for as long as the thread should wait, and returns nil if the path is shared now. For
	// ErrUnlisted, it then returns the directory's entries. The error wraps context.Canceled if the thread's command has
	// ended.
	AwaitShared(ctx context.Context, thread uint32, path string, why error) ([]tree.Entry, error)
}

// ErrUnreadable is wrapped by the error of Home.Open for a file that the user may not read on the home node either. The
// command gets a permission error and continues. A command that changes such a file without reading it has to run on
// the home node.
var ErrUnreadable = errors.New("the user has no permission to read the file on the job's home node")

// An Owner is the job's user on the home node, with the IDs that it has on that machine.
type Owner struct {
	UID, GID uint32
	Groups   []uint32
	// All reports that this node can show every file with its true owner. Otherwise, the files of other users appear to
	// belong to this user, with the permissions that the user has on the home node.
	All bool
}

// Needs is called when a process waits for something that cannot be provided: a withheld file, a pipe or socket on the
// home node, or an answer from an unreachable home node. pid is the waiting thread, in the PID namespace of the process
// that mounted the file system. path is the absolute path on the home node, and why is the reason. The thread's request
// fails with EIO once Needs returns, or ends earlier if the thread is killed. Calls may be concurrent.
type Needs func(pid uint32, path string, why error)

// The reasons with which Needs is called, in addition to errors from the Home.
var (
	ErrWithheld     = errors.New("the job's home node does not allow other nodes to read this file")
	ErrUnlisted     = errors.New("the job's home node does not allow other nodes to list this directory")
	ErrOutdated     = errors.New("the file has changed on the job's home node since the command started")
	ErrUnobservable = errors.New("the node cannot inspect the command's processes, so it would miss their locks")
	ErrSpecial      = errors.New("a command cannot use a pipe, socket or device of the job's home node while it runs on another node")
)
