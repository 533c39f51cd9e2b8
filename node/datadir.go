package node

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/gossip/identity"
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
	filePeers       = "peers"         // members seen lately; written by the host
	fileAccepted    = "accepted"      // the submitted jobs, by name, in case the journal loses some
)

// maxSmallFile bounds what is read of a file here: each has one line.
const maxSmallFile = 4 << 10

// ErrDataDirInUse is wrapped by the error for a data directory that another node has.
var ErrDataDirInUse = errors.New("another node is using this directory")

// A dataDir is a data directory that this process has to itself.
type dataDir struct {
	path   string
	lock   *os.File
	folder *os.File // locked; nil: the file system does not lock folders
}

// openDataDir makes the directory if it is missing and takes it for this process.
func openDataDir(path string) (*dataDir, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := ours(path); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	d := &dataDir{path: path}
	if err := d.take(); err != nil {
		d.Close()
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	d.sweep()
	return d, nil
}

// take locks the directory for this process: the folder, since its lock stays when files are deleted, and the file that
// earlier releases lock.
func (d *dataDir) take() (err error) {
	if d.folder, err = os.Open(d.path); err != nil {
		return err
	}
	inUse := control.TryLock(d.folder)
	if inUse != nil && !errors.Is(inUse, control.ErrLocked) { // Windows and NFS lock no folders
		d.folder.Close()
		d.folder, inUse = nil, nil
	}
	how := os.O_RDWR | os.O_CREATE
	if inUse != nil {
		how = os.O_RDONLY // its owner may have lost the file, and then has no use for another one
	}
	if d.lock, err = os.OpenFile(d.file(fileLock), how, 0o600); err == nil && inUse == nil {
		inUse = control.TryLock(d.lock)
	}
	switch {
	case errors.Is(inUse, control.ErrLocked):
		return fmt.Errorf(`%w%s: stop that node with "filch leave", or choose another directory with --data-dir`,
			ErrDataDirInUse, control.LockedBy(d.lock))
	case err != nil:
		return err
	case inUse != nil:
		return fmt.Errorf("lock %s: %w", d.lock.Name(), inUse)
	}
	return withRoom(d.path, func() error { return control.WriteOwner(d.lock) })
}

// sweep removes what a node that was killed while it wrote has left: files under names
// that were not yet the right ones, some of them with a part of a secret. The directory is
// this process's alone.
func (d *dataDir) sweep() {
	there, _ := os.ReadDir(d.path) // what cannot be read stays: it does no harm
	for _, entry := range there {
		if name, _, left := strings.Cut(entry.Name(), ".new"); left && slices.Contains(written, name) {
			_ = os.Remove(d.file(entry.Name()))
		}
	}
}

// written are the files that are replaced by new ones.
var written = []string{
	fileIdentity, fileSecret, fileIncarnation, fileStarts, fileToken, fileTaskKey, filePeers, fileCordoned, fileRotations, fileAccepted,
}

// firstLine returns what a small file says: its first line. A later filch may append lines, which are skipped. A format that this one cannot
// read has its number in the first line: "format 2". The files of the first release have none.
func firstLine(path string, text []byte) (string, error) {
	first, _, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	first = strings.TrimSpace(first)
	if number, later := strings.CutPrefix(first, "format "); later {
		return "", fmt.Errorf("%s has format %s, but this version of filch reads only format 1: use the newer filch that wrote it, or another --data-dir", path, clip(number))
	}
	return first, nil
}

// private returns an error if users that are meant to know nothing of a path may read or
// change it. Windows keeps permissions elsewhere.
func private(path string, forbidden fs.FileMode) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); mode&forbidden != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("%s has mode %04o, so other users can access the cluster's secret: run chmod go-rwx %[1]s", path, mode)
	}
	return nil
}

// ours returns an error if other users may change what is in a directory: they could replace the secret's file. That
// others may list it does no harm, since every secret file in it has mode 0600; volumes and mkdir make such
// directories.
func ours(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); mode&0o022 != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("%s has mode %04o, so other users can replace the cluster's secret: run chmod go-w %[1]s", path, mode)
	}
	if owner, mine := owner(info); !mine {
		return fmt.Errorf("%s belongs to user %d, who can replace the cluster's secret: start filch as that user, or choose another directory with --data-dir", path, owner)
	}
	return nil
}

// Close gives the directory up. A process that is being forked has the files open for a moment longer.
func (d *dataDir) Close() (err error) {
	for _, f := range []*os.File{d.folder, d.lock} {
		if f != nil {
			_ = control.Unlock(f) // nothing is locked after a failed start
			err = errors.Join(err, f.Close())
		}
	}
	return err
}

func (d *dataDir) file(name string) string { return filepath.Join(d.path, name) }

// read returns the contents of a file that only the owner may read. ok is false if there
// is none.
func (d *dataDir) read(name string) (text []byte, ok bool, err error) {
	path := d.file(name)
	text, err = readBounded(path, maxSmallFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, false, nil
	case err != nil:
		return nil, false, err
	}
	return text, true, private(path, 0o077)
}

// write replaces a file, and returns when it is on the disk.
func (d *dataDir) write(name string, text []byte) error {
	return withRoom(d.path, func() error { return durable.Replace(d.file(name), bytes.NewReader(text)) })
}

// withRoom writes to a data directory. On a full disk a part of the journal's reserve makes room, so that a node with jobs starts there, too.
func withRoom(dir string, write func() error) error {
	err := write()
	if journal.IsFull(err) && journal.GiveUp(filepath.Join(dir, dirJournal)) {
		err = write()
	}
	return err
}

// identity returns the node's identity; a new one in a directory without.
func (d *dataDir) identity() (identity.Identity, error) {
	text, ok, err := d.read(fileIdentity)
	if err != nil {
		return identity.Identity{}, fmt.Errorf("identity: %w", err)
	}
	if ok {
		id, err := identity.ParseIdentity(text)
		if err != nil {
			const todo = "restore it from a backup, or delete it: the node then gets a new identity, and its jobs are paused"
			return id, fmt.Errorf("%s: %w; %s", d.file(fileIdentity), err, todo)
		}
		return id, nil
	}
	if d.isNew() { // the count is there first: a node that lacks it jumps ahead
		if err := d.write(fileIncarnation, []byte("0\n")); err != nil {
			return identity.Identity{}, err
		}
	}
	id := identity.New()
	return id, d.write(fileIdentity, id.Marshal())
}

// isNew reports whether no node has started here.
func (d *dataDir) isNew() bool {
	return !slices.ContainsFunc([]string{fileIdentity, fileIncarnation, fileStarts, dirJournal}, func(name string) bool {
		lacks, err := d.lacks(name)
		return !lacks || err != nil
	})
}

// nextIncarnation counts one more start, and returns when that is on the disk. What this number fences must never see
// it twice, and jobs have it in their names. So there are two files with it, of which the higher number counts, and
// without either the node jumps to a number that no count reaches.
//
// older reports that the last process here was of a release that does not write the second file.
func (d *dataDir) nextIncarnation() (next uint64, older bool, err error) {
	last, known := uint64(0), false
	for _, name := range []string{fileIncarnation, fileStarts} {
		text, ok, err := d.read(name)
		if err != nil {
			return 0, false, fmt.Errorf("cannot record in the data directory that the node has started: %w", err)
		}
		said, err := firstLine(d.file(name), text)
		if err != nil {
			return 0, false, err
		}
		if n, bad := strconv.ParseUint(said, 10, 32); ok && bad == nil {
			older = known && n < last
			last, known = max(last, n), true
		}
	}
	if !known {
		last = lives.next(time.Now())
	}
	next, err = d.raiseIncarnation(last)
	return next, older, err
}

// raiseIncarnation counts one more start than the given number, and returns when that is on
// the disk.
func (d *dataDir) raiseIncarnation(above uint64) (uint64, error) {
	text := []byte(strconv.FormatUint(above+1, 10) + "\n")
	return above + 1, errors.Join(d.write(fileStarts, text), d.write(fileIncarnation, text))
}

// forgetSecret undoes what a first start with a wrong join string has remembered.
func forgetSecret(dir string) { _ = os.Remove(filepath.Join(dir, fileSecret)) }

// token returns the bearer token for the control API on TCP, made when first asked for.
func (d *dataDir) token() (string, error) {
	text, ok, err := d.read(fileToken)
	if err != nil {
		return "", fmt.Errorf("control token: %w", err)
	}
	if t, err := firstLine(d.file(fileToken), text); err != nil {
		return "", err
	} else if ok && len(t) >= minToken {
		return t, nil
	} else if ok {
		return "", fmt.Errorf("%s: %d bytes is too short for a token; delete the file to generate a new token", d.file(fileToken), len(t))
	}
	t := rand.Text()
	return t, d.write(fileToken, []byte(t+"\n"))
}

// taskKey returns the key under which this node's grants are signed, made when first asked
// for. Outcomes of what an earlier start granted are believed by it.
func (d *dataDir) taskKey() (key [32]byte, err error) {
	text, ok, err := d.read(fileTaskKey)
	if err != nil {
		return key, fmt.Errorf("task key: %w", err)
	}
	if !ok {
		rand.Read(key[:]) // never fails
		return key, d.write(fileTaskKey, []byte(hex.EncodeToString(key[:])+"\n"))
	}
	said, err := firstLine(d.file(fileTaskKey), text)
	if err != nil {
		return key, err
	}
	raw, err := hex.DecodeString(said)
	if err != nil || len(raw) != len(key) {
		return key, fmt.Errorf("%s does not contain a %d-byte hexadecimal key: delete the file to generate a new key", d.file(fileTaskKey), len(key))
	}
	copy(key[:], raw)
	return key, nil
}

// readAtMost reads what r has, which may be at most so many bytes.
func readAtMost(r io.Reader, path string, most int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, most+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", path, err)
	case int64(len(text)) > most:
		return nil, fmt.Errorf("%s: the file is too large (the limit is %d bytes)", path, most)
	}
	return usertext.Decode(text), nil
}
