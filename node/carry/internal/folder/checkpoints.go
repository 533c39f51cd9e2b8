package folder

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/checkpoint"
	"github.com/filchsched/filch/node/carry/internal/filelist"
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/machine"
)

// This file connects package checkpoint to a job's files. A stored version is installed in the form of a command's
// results, so that it passes the same checks of permissions, and reaches the origin of a snapshot in the same way.

// answerCheckpoint handles wire.RequestCheckpoint. It always returns an error, so that Serve ends the stream.
func (f *Folder) answerCheckpoint(r *bufio.Reader, w *bufio.Writer) error {
	q, err := checkpoint.ReadRequest(r)
	hooks := f.hooks.Load()
	if err != nil || hooks == nil || hooks.Checkpoints == nil {
		return errors.Join(err, wire.ErrProtocol)
	}
	if q.Kind == checkpoint.KindDiscarded {
		if hooks.IsUnfinished(q.Job, q.Task) {
			f.warn(q.Job, topicDiscarded, "") // the topic has only its general text
		}
		return io.EOF
	}
	inbox := hooks.Checkpoints(q.Job)
	if inbox == nil {
		return wire.ErrProtocol
	}
	if err := errors.Join(inbox.Serve(&q, r, w), w.Flush()); err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, r) // closing the stream before the peer does would drop the reply
	return io.EOF
}

// CheckCheckpoint returns an error unless name is a valid path for a checkpoint.
func CheckCheckpoint(name string) error {
	if !filepath.IsLocal(name) || filepath.Clean(name) == "." || strings.ContainsRune(name, 0) || len(name) > wire.MaxPathLen {
		return fmt.Errorf("%q is not a path below the working directory", name)
	}
	return nil
}

// LocateCheckpoint returns the place of the checkpoint with the given path relative to the working directory. It fails if
// that path does not travel in both directions.
func (f *Folder) LocateCheckpoint(name string) (p checkpoint.Paths, err error) {
	if err := CheckCheckpoint(name); err != nil {
		return p, err
	}
	p.InDir = f.resolveDirLinks(path.Join(f.send.WorkDir, filepath.ToSlash(name)))
	if f.machineRoot != nil {
		p.InMachine = resolveParents(f.machineRoot.root, path.Join(f.dir, p.InDir))
		if f.machine.ForResult()("/"+p.InMachine, wire.StatMode(0o600, false)) != nil {
			return p, fmt.Errorf("commands on other machines may not change %q: allow that with --allow-write, or choose another path", name)
		}
	} else if !f.send.Includes(p.InDir) || !f.fetch.Includes(p.InDir) || f.fetch.HomePath(p.InDir) != p.InDir {
		return p, fmt.Errorf("%q is not among the files that are sent and copied back: add it to --send and --fetch, or choose another path", name)
	}
	return p, nil
}

// resolveParents resolves the symbolic links among the parents of an absolute path, as far as they exist below root. The
// result is relative to root.
func resolveParents(root filelist.Root, at string) string {
	up, rest := "", filelist.SplitPath(strings.TrimPrefix(at, "/"))
	for links := 0; len(rest) > 1 && links < wire.MaxSymlinks; {
		to, err := root.Readlink(path.Join(up, rest[0]))
		if err != nil {
			up, rest = path.Join(up, rest[0]), rest[1:]
			continue
		}
		if !path.IsAbs(to) {
			to = path.Join("/", up, to)
		}
		up, rest, links = "", append(filelist.SplitPath(strings.TrimPrefix(path.Clean(to), "/")), rest[1:]...), links+1
	}
	return path.Join(append([]string{up}, rest...)...)
}

// CheckpointResults writes results that replace the present state of a checkpoint with a stored version.
func (f *Folder) CheckpointResults(name string, archive *os.File, to io.Writer) error {
	paths, err := f.LocateCheckpoint(name)
	if err != nil {
		return err
	}
	files, err := checkpoint.Files(archive)
	if err != nil {
		return err
	}
	stored, err := archive.Stat()
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(to, 64<<10)
	target, at := f, paths.InDir
	if f.machineRoot != nil {
		target, at = f.machineRoot, paths.InMachine
		_ = w.WriteByte(wire.MachineResultsMarker) // Flush returns its error
	}
	before := make(map[string]view.Entry)
	if err := target.scanCheckpoint(at, before); err != nil {
		return err
	}
	for _, change := range diffTrees(before, target.entriesOfVersion(at, files, stored.ModTime().UnixNano(), before)) {
		c := wire.FileChange{Change: change, SandboxPath: change.Path}
		c.Version = 0
		c.Fresh, c.Requested = true, c.Mode.Perm() // so that a file is replaced, and not rewritten in place
		_, _ = w.Write(c.AppendTo(nil))
		if !c.HasContents() {
			continue
		}
		if _, err := io.CopyN(w, files[path.Join(".", strings.TrimPrefix(c.Path, at))].Contents, c.Size); err != nil {
			return err
		}
	}
	_ = w.WriteByte(wire.EndOfResults)
	return w.Flush()
}

// scanCheckpoint adds the entries at and below a path to all.
func (f *Folder) scanCheckpoint(at string, all map[string]view.Entry) error {
	info, err := f.root.Lstat(at)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	e := view.Entry{Path: at, Mode: info.Mode().Type() | info.Mode().Perm()}
	var below []os.DirEntry
	switch {
	case info.Mode().IsRegular():
		e.Size, e.MTime = info.Size(), info.ModTime().UnixNano()
	case info.IsDir():
		below, err = f.files().ReadDir(at)
	default:
		e.Link, err = f.root.Readlink(at)
	}
	all[at] = e
	for i := 0; i < len(below) && err == nil; i++ {
		if !machine.IsInternalName(below[i].Name()) {
			err = f.scanCheckpoint(path.Join(at, below[i].Name()), all)
		}
	}
	return err
}

// entriesOfVersion returns the entries that a version has when it is installed at a path, and its missing parents. The
// files get the time of the version's arrival, so that installing it again after a crash gives the same state.
func (f *Folder) entriesOfVersion(at string, files map[string]checkpoint.File, arrivedAt int64, before map[string]view.Entry) map[string]view.Entry {
	all := make(map[string]view.Entry)
	for name, file := range files {
		e := view.Entry{Path: path.Join(at, name), Mode: file.Mode}
		if !e.Mode.IsDir() {
			e.Size, e.MTime = file.Contents.Size(), arrivedAt
			e.Version = 1 // differs from the present file even if its size and time do not
		} else if before[e.Path].Mode.IsDir() {
			e = before[e.Path]
		}
		all[e.Path] = e
	}
	for dir := path.Dir(at); dir != "."; dir = path.Dir(dir) {
		if _, err := f.root.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		all[dir] = view.Entry{Path: dir, Mode: fs.ModeDir | 0o755}
	}
	return all
}

// InstallCheckpoint replaces a checkpoint with a stored version. It is not for a snapshot, whose changes are queued.
func (f *Folder) InstallCheckpoint(name string, archive *os.File) error {
	from, to := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := f.CheckpointResults(name, archive, to)
		to.CloseWithError(err)
		written <- err
	}()
	t, err := f.Take(from, Policy{Succeeded: true, Name: "checkpoint"})
	from.Close()
	if encodeErr := <-written; encodeErr != nil && !errors.Is(encodeErr, io.ErrClosedPipe) {
		return encodeErr
	}
	return errors.Join(err, t.Err())
}
