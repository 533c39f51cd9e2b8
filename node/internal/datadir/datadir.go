package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/journal"
	"github.com/filchsched/filch/node/usertext"
)

// The files of a data directory. Each is written under another name, synced and renamed,
// so that it is there whole or not at all.
const (
	fileLock        = "lock"          // locked while a node runs, like the directory itself; contains its process number
	fileIdentity    = "identity"      // the node's private key
	fileSecret      = "secret"        // the cluster's secret
	fileCordoned    = "cordoned"      // it is there while the node starts nothing
	fileIncarnation = "incarnation"   // how often a node has started here
	fileStarts      = "starts"        // the same, in case one of the two is damaged
	fileToken       = "control-token" // for the control API on TCP
	fileTaskKey     = "task-key"      // signs what is granted to others
	PeersFile       = "peers"         // members seen lately; written by the host
	AcceptedFile    = "accepted"      // the submitted jobs, by name, in case the journal loses some
)

// maxSmallFileBytes bounds what is read of a file here: each has one line.
const maxSmallFileBytes = 4 << 10

// ErrInUse is wrapped by the error for a data directory that another node has.
var ErrInUse = errors.New("another node is using this directory")

// A Dir is a data directory that this process has to itself.
type Dir struct {
	Path      string
	lockFile  *os.File
	dirHandle *os.File // locked; nil: the file system does not lock folders
}

// Open makes the directory if it is missing and takes it for this process.
func Open(path string) (*Dir, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := checkDirOwnership(path); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	d := &Dir{Path: path}
	if err := d.acquireLock(); err != nil {
		d.Close()
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	d.removeTempFiles()
	return d, nil
}

// acquireLock locks the directory for this process: the folder, since its lock stays when files are deleted, and the file that
// earlier releases lock.
func (d *Dir) acquireLock() (err error) {
	if d.dirHandle, err = os.Open(d.Path); err != nil {
		return err
	}
	inUse := control.TryLock(d.dirHandle)
	if inUse != nil && !errors.Is(inUse, control.ErrLocked) { // Windows and NFS lock no folders
		d.dirHandle.Close()
		d.dirHandle, inUse = nil, nil
	}
	flags := os.O_RDWR | os.O_CREATE
	if inUse != nil {
		flags = os.O_RDONLY // its owner may have lost the file, and then has no use for another one
	}
	if d.lockFile, err = os.OpenFile(d.File(fileLock), flags, 0o600); err == nil && inUse == nil {
		inUse = control.TryLock(d.lockFile)
	}
	switch {
	case errors.Is(inUse, control.ErrLocked):
		return fmt.Errorf(`%w%s: stop that node with "filch leave", or choose another directory with --data-dir`,
			ErrInUse, control.LockedBy(d.lockFile))
	case err != nil:
		return err
	case inUse != nil:
		return fmt.Errorf("lock %s: %w", d.lockFile.Name(), inUse)
	}
	return retryOnFullDisk(d.Path, func() error { return control.WriteOwner(d.lockFile) })
}

// removeTempFiles removes what a node that was killed while it wrote has left: files under names
// that were not yet the right ones, some of them with a part of a secret. The directory is
// this process's alone.
func (d *Dir) removeTempFiles() {
	entries, _ := os.ReadDir(d.Path) // what cannot be read stays: it does no harm
	for _, entry := range entries {
		if name, _, isTemp := strings.Cut(entry.Name(), ".new"); isTemp && slices.Contains(replacedFiles, name) {
			_ = os.Remove(d.File(entry.Name()))
		}
	}
}

// replacedFiles are the files that are replaced by new ones.
var replacedFiles = []string{
	fileIdentity, fileSecret, fileIncarnation, fileStarts, fileToken, fileTaskKey, PeersFile, fileCordoned, fileRotations, AcceptedFile,
}

// firstLine returns what a small file says: its first line. A later filch may append lines, which are skipped. A format that this one cannot
// read has its number in the first line: "format 2". The files of the first release have none.
func firstLine(path string, text []byte) (string, error) {
	first, _, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	first = strings.TrimSpace(first)
	if number, later := strings.CutPrefix(first, "format "); later {
		return "", fmt.Errorf("%s has format %s, but this version of filch reads only format 1: use the newer filch that wrote it, or another --data-dir", path, task.Clip(number, 60))
	}
	return first, nil
}

// checkPrivate returns an error if users that are meant to know nothing of a path may read or
// change it. Windows keeps permissions elsewhere.
func checkPrivate(path string, forbidden fs.FileMode) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); mode&forbidden != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("%s has mode %04o, so other users can access the cluster's secret: run chmod go-rwx %[1]s", path, mode)
	}
	return nil
}

// checkDirOwnership returns an error if other users may change what is in a directory: they could replace the secret's file. That
// others may list it does no harm, since every secret file in it has mode 0600; volumes and mkdir make such
// directories.
func checkDirOwnership(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); mode&0o022 != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("%s has mode %04o, so other users can replace the cluster's secret: run chmod go-w %[1]s", path, mode)
	}
	if owner, mine := fileOwner(info); !mine {
		return fmt.Errorf("%s belongs to user %d, who can replace the cluster's secret: start filch as that user, or choose another directory with --data-dir", path, owner)
	}
	return nil
}

// Close gives the directory up. A process that is being forked has the files open for a moment longer.
func (d *Dir) Close() (err error) {
	for _, f := range []*os.File{d.dirHandle, d.lockFile} {
		if f != nil {
			_ = control.Unlock(f) // nothing is locked after a failed start
			err = errors.Join(err, f.Close())
		}
	}
	return err
}

// File returns the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.Path, name) }

// readPrivate returns the contents of a file that only the owner may read. ok is false if there
// is none.
func (d *Dir) readPrivate(name string) (text []byte, ok bool, err error) {
	path := d.File(name)
	text, err = ReadFile(path, maxSmallFileBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, false, nil
	case err != nil:
		return nil, false, err
	}
	return text, true, checkPrivate(path, 0o077)
}

// write replaces a file, and returns when it is on the disk.
func (d *Dir) write(name string, text []byte) error {
	return retryOnFullDisk(d.Path, func() error { return durable.Replace(d.File(name), bytes.NewReader(text)) })
}

// retryOnFullDisk writes to a data directory. On a full disk a part of the journal's reserve makes room, so that a node with jobs starts there, too.
func retryOnFullDisk(dir string, write func() error) error {
	err := write()
	if journal.IsFull(err) && journal.GiveUp(filepath.Join(dir, JournalDir)) {
		err = write()
	}
	return err
}

// ForgetSecret undoes what a first start with a wrong join string has remembered.
func ForgetSecret(dir string) { _ = os.Remove(filepath.Join(dir, fileSecret)) }

// readAtMost reads what r has, which may be at most so many bytes.
func readAtMost(r io.Reader, path string, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", path, err)
	case int64(len(text)) > limit:
		return nil, fmt.Errorf("%s: the file is too large (the limit is %d bytes)", path, limit)
	}
	return usertext.Decode(text), nil
}

// JournalDir is the journal's directory in the data directory.
const JournalDir = "journal"

// ReadFile reads a whole file that may have at most so many bytes.
func ReadFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAtMost(f, path, limit)
}
