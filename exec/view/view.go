package view

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/holder"
)

// ErrGone is in the error of each Run of a View that can run nothing any more, because its holder was killed. The caller closes it and makes another one.
var ErrGone = holder.ErrGone

// An Entry describes a file, folder or symbolic link.
type Entry struct {
	Path  string      // absolute, as the command sees it
	Mode  fs.FileMode // type, permissions and special bits
	Size  int64       // bytes, of a file
	MTime int64       // when its contents changed last, in nanoseconds since 1970
	Link  string      // of a symbolic link: where it leads to. Of a file with several new names: the one that brings the contents

	Version uint64 // of a regular file of the home, as tree.Version returns it; 0: not known
}

// A Change is a difference between what the home had when a command began and what the command left.
type Change struct {
	Entry         // as the command left it; what is deleted, as it was. fs.ModeAppend: all that the command did to the contents was to append to them
	Op     Op     // what happened
	From   string // unless empty, the path at which the home has these contents: of a file that was renamed, copied by a link, or moved with its folder
	Was    Entry  // what the home had at this path when the command began; the zero Entry: nothing
	Source Entry  // and at From
	File   string // where the contents are on this machine until Result.Close, of a file that is Created or Changed and has no From

	Fresh     bool // the command has created this file or folder, rather than written to or renamed one of the home
	Retouched bool // its mode may be from chmod(2) or from another place, rather than from its creation at this path
}

// An Op is a kind of change.
type Op int

// The kinds of change. A renamed file is one that is deleted and one that is new, with From.
const (
	Created    Op = iota + 1 // nothing was there
	Changed                  // contents, type or target of the link are others
	Attributes               // only permissions or time are others
	Deleted
)

func (o Op) String() string {
	return [...]string{"unchanged", "created", "changed", "attributes", "deleted"}[o]
}

// A Lock is one that a command has taken on a file or directory, or tried to take.
type Lock struct {
	Path      string // absolute among the home's files
	Record    bool   // it was taken with fcntl(2) instead of flock(2)
	Exclusive bool
}

// A Locker is a files.Home that is asked before a command first takes a lock on one of its files. If MayLock returns
// an error, the command is ended with that as its Need.
type Locker interface {
	MayLock(context.Context, Lock) error
}

// A Need is a file without which a command cannot go on.
type Need struct {
	Path string
	Why  error // of package files, of this one, or of the home that the caller has made
}

// AtHome reports whether only the home itself can run the command. Else the home that the caller has made returned an error.
func (n *Need) AtHome() bool {
	return slices.ContainsFunc([]error{files.ErrWithheld, files.ErrUnlisted, files.ErrSpecial, files.ErrUnreadable, ErrNames, ErrRename, errOwnerChange, ErrAttributes, errBackgroundProcess}, func(why error) bool {
		return errors.Is(n.Why, why)
	})
}

// Reasons of Needs that a folder without an overlay does not have.
var (
	ErrNames             = errors.New("the file has several hard links, and a change made on another node would reach only one of the file's names")
	errOwnerChange       = errors.New("the command changes the file's owner, which is not possible from another node")
	ErrRename            = errors.New("the command renames a directory, which is possible from another node only if that node runs as root")
	errDeepRename        = error(deepRenameError{})
	errBackgroundProcess = errors.New("the command has exited, but a background process that it started is still active")
)

// ErrAttributes is the reason of a Need for a file that has got attributes which do not travel.
var ErrAttributes = errors.New("the command sets the file's group, ACL or extended attributes, which is not possible from another node")

// deepRenameError is ErrRename on a node that runs as root.
type deepRenameError struct{}

func (deepRenameError) Is(target error) bool { return target == ErrRename }
func (deepRenameError) Error() string {
	return "the directory's path is too long for a command on another node to move it"
}

// A Result is how a command ended, with what it changed: deletions first and children before their folders, then the rest, folders before their children.
type Result struct {
	proc.Result
	Changes []Change
	Times   []Change // folders and links of the home that have only got a new modification time, as changes of Attributes
	Locks   []Lock
	Aside   error  // why the command has not found the home's files at their path (View.At), but by relative paths only; nil: it has
	Needs   []Need // not empty: the command was ended, has no results, and has to run elsewhere

	removeFiles     func()
	copiedHardLinks []string // the home's files with several hard links that the overlay has copied up
}

// Close deletes the contents of the changes. The caller has read them, or does without.
func (r *Result) Close() {
	if r.removeFiles != nil {
		r.removeFiles()
		r.removeFiles = nil
	}
}
