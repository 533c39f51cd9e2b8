package files

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/filchsched/filch/exec/view/tree"
)

// A Home answers for the machine whose files are shown. Paths are absolute and clean. The Server calls it from many goroutines at once.
//
// An error means that the home could not answer. It never means that a path does not exist: the Server reports it through Needs.
type Home interface {
	// List returns what is in a folder. From then on Changed reports each change in it.
	List(ctx context.Context, dir string) (tree.Folder, error)
	// Look returns one name of a Partial folder. The error wraps fs.ErrNotExist if the home has no such path.
	Look(ctx context.Context, path string) (tree.Entry, error)
	// Open returns exactly the contents that the path had when the home described it as e. The Server closes them, maybe much later.
	Open(ctx context.Context, path string, e *tree.Entry) (Contents, error)
	// Changed returns the folders that have another list than the home has last returned, by path. One that is gone is Missing. Folders below one
	// that was moved or replaced need not be reported. Names of a Partial folder that are not in its new list are looked up again. After an error the
	// next call returns the same changes, and later ones.
	Changed(ctx context.Context) (map[string]tree.Folder, error)
}

// Contents are those of a file. Their methods may be called concurrently, but for Close. An *os.File to which nothing writes any more is the fastest.
type Contents interface {
	io.ReaderAt
	// Seek finds data and holes (SeekData, SeekHole), and the size (0, io.SeekEnd).
	io.Seeker
	io.Closer
}

// What a Seeker looks for, as Linux numbers it.
const (
	SeekData = 3
	SeekHole = 4
)

// An Arriving is a file that commands read while it comes.
type Arriving interface {
	Contents
	// Lacks returns nil if ReadAt has these bytes, else a function that waits for them. ReadAt returns an error that wraps fs.ErrNotExist if it lacks them again.
	Lacks(at, size int64) (wait func(context.Context) error)
}

// Read reads a part of a file, and waits for it. wait is called with what Lacks has returned.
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

// An Appender is a Home that is told of a file before a command opens it only to append to it.
type Appender interface{ Appends(path string) }

// A Noticer is a Home that is told of each look at a name that is not there. wanted: it is to be told again.
type Noticer interface {
	Missed(path string) (wanted bool)
}

// ErrUnreadable is in the error of Home.Open for a file that the home's user may not read either: the command gets the same error, and goes on. One that changes the
// file without reading it has to run at home.
var ErrUnreadable = errors.New("the user has no permission to read the file on the job's home node")

// An Owner is the home's user, by the numbers that the home has.
type Owner struct {
	UID, GID uint32
	Groups   []uint32
	All      bool // the node can show files of every owner. Else files of others seem to be the user's, with the rights that the user has
}

// Needs is called when a process waits for what cannot come: a file that does not travel, a pipe or socket of the home, or an answer of a home that
// is lost. pid is the thread that waits, as the process that mounted the file system numbers it. path is absolute at home, and why says what
// happened. The thread's request fails with EIO once Needs returns, or ends earlier if the thread is killed. Calls are concurrent.
type Needs func(pid uint32, path string, why error)

// Reasons that Needs is called with, besides errors of the Home.
var (
	ErrWithheld = errors.New("the job's home node does not allow other nodes to read this file")
	ErrUnlisted = errors.New("the job's home node does not allow other nodes to list this directory")
	ErrSpecial  = errors.New("a command cannot use a pipe, socket or device of the job's home node while it runs on another node")
)
