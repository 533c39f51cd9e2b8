//go:build amd64 || arm64

package view

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A fileVersion identifies the contents of a file by size and modification time. Different files may have the same
// fileVersion.
type fileVersion struct{ size, mtime int64 }

// findContentsKnownAtHome finds the files with contents that the home node already has, at the same path or another one. A file
// that the overlay has copied up is not necessarily different: the command may have only renamed it or changed its
// permissions. Programs can reset modification times, so the contents are compared.
func (l *changeCollector) findContentsKnownAtHome(ctx context.Context) error {
	gone := make(map[fileVersion][]string) // files of the home node that the command has deleted, renamed or replaced
	for _, c := range l.deleted {
		if c.Mode.IsRegular() {
			v := fileVersion{c.Size, c.MTime}
			gone[v] = append(gone[v], c.Path)
		}
	}
	for n := range l.upperEntries {
		if i := &l.upperEntries[n]; i.original != nil && i.original.Type() == tree.TypeFile {
			v := fileVersion{i.original.Size, i.original.MTime}
			gone[v] = append(gone[v], i.Path)
		}
	}
	names := make(map[uint64]string) // by inode of a hard-linked file, the home node's path with its contents
	for n := range l.upperEntries {
		i := &l.upperEntries[n]
		if i.File == "" { // not a regular file, or a file that moved with its directory and already has From
			continue
		}
		if !i.isCopiedUp && !l.deletedHardLinks[fileVersion{i.Size, i.MTime}] || i.linkedInode != 0 && names[i.linkedInode] != "" {
			continue
		}
		sources := gone[fileVersion{i.Size, i.MTime}]
		if i.sourcePath != "" {
			sources = append([]string{i.sourcePath}, sources...)
		}
		for _, source := range sources {
			same, err := l.hasSameContents(ctx, i, source)
			if err != nil {
				return err
			}
			if same {
				i.From = source
				if i.linkedInode != 0 {
					names[i.linkedInode] = source
				}
				break
			}
		}
	}
	intact := make(map[string]bool) // files of the home node that still exist unchanged under some name
	for n := range l.upperEntries {
		i := &l.upperEntries[n]
		if i.linkedInode != 0 && i.From == "" {
			i.From = names[i.linkedInode]
		}
		intact[i.From] = true
		// An ordinary user's overlay fails with ESTALE to rename a new link onto the file that it was made from.
		if l.commandFailed && l.xattrPrefix == userXattrPrefix && i.linkedInode != 0 && i.From != "" && i.From != i.Path {
			l.reasonsToRunAtHome = append(l.reasonsToRunAtHome, Need{i.Path, ErrNames})
		}
		if i.From != "" {
			i.File = ""
			// Renaming one hard link of a file onto another does nothing on the home node, but the overlay treats them
			// as two files.
			if was := i.original; was != nil && was.Nlink > 1 && l.deletedHardLinks[fileVersion{was.Size, was.MTime}] {
				l.reasonsToRunAtHome = append(l.reasonsToRunAtHome, Need{i.Path, ErrNames})
			}
		}
		switch {
		case i.From == i.Path && i.From != "": // the contents are unchanged
			i.From = ""
			i.Op = l.attributeOp(i, i.original.MTime != i.MTime)
		case i.From == "" && i.File != "":
			if err := l.classifyModified(ctx, i); err != nil {
				return err
			}
		}
	}
	// The command may have changed a file with several links before it removed or renamed the name that it used.
	for _, path := range l.copiedHardLinks {
		if !intact[path] {
			l.reasonsToRunAtHome = append(l.reasonsToRunAtHome, Need{path, ErrNames})
		}
	}
	return nil
}

// classifyModified examines a file with new contents. It sets fs.ModeAppend if the command has only appended to the
// file, and records that the command must run on the home node if the original has several hard links.
func (l *changeCollector) classifyModified(ctx context.Context, i *upperEntry) error {
	was := i.original != nil && i.original.Type() == tree.TypeFile
	if was && i.original.Nlink > 1 {
		l.reasonsToRunAtHome = append(l.reasonsToRunAtHome, Need{i.Path, ErrNames})
	}
	if !l.appends.isAppendOnly(i.Path) || i.linkedInode != 0 || i.original != nil && (!was || !i.isCopiedUp || i.sourcePath != i.Path || i.Size < i.original.Size) {
		return nil
	}
	if HasExplicitTime(&i.Entry, time.Unix(0, l.startTime)) {
		return nil
	}
	if i.original != nil {
		// The command may have moved another of the home node's files to this path.
		if same, err := l.beginsWithHomeContents(ctx, i, i.Path, i.original); err != nil || !same {
			return err
		}
	}
	i.Mode |= fs.ModeAppend
	return nil
}

// hasSameContents reports whether the file i has the same contents as the home node's file at path.
func (l *changeCollector) hasSameContents(ctx context.Context, i *upperEntry, path string) (bool, error) {
	e, err := l.filesAtStart.Find(ctx, path)
	if err != nil || e == nil || e.Mode&unix.S_IFMT != unix.S_IFREG || e.Size != i.Size {
		return false, err
	}
	return l.beginsWithHomeContents(ctx, i, path, e)
}

// beginsWithHomeContents reports whether the file i begins with the whole contents of the home node's file e.
func (l *changeCollector) beginsWithHomeContents(ctx context.Context, i *upperEntry, path string, e *tree.Entry) (bool, error) {
	if e.Size == 0 {
		return true, nil
	}
	if c := l.appends.hollow.find(i.Path); c != nil {
		return c.path == path, nil // settleHollowCopies makes sure
	}
	was, err := l.filesAtStart.Open(ctx, path, e)
	if err != nil { // the home node no longer has this version, so treat the file as different
		return false, ctx.Err()
	}
	defer was.Close()
	is, err := os.Open(i.File)
	if err != nil {
		return false, err
	}
	defer is.Close()
	const piece = 256 << 10
	a, b := make([]byte, min(piece, e.Size)), make([]byte, min(piece, e.Size))
	for at := int64(0); at < e.Size; at += piece {
		n := min(piece, e.Size-at)
		err1 := files.Read(was, a[:n], at, func(comes func(context.Context) error) error { return comes(ctx) })
		_, err2 := is.ReadAt(b[:n], at)
		if errors.Is(err1, io.EOF) && at+n < e.Size {
			return false, &fs.PathError{Op: "read", Path: path, Err: io.ErrUnexpectedEOF}
		}
		for _, err := range []error{err1, err2} {
			if err != nil && err != io.EOF {
				return false, err
			}
		}
		if !bytes.Equal(a[:n], b[:n]) {
			return false, nil
		}
	}
	return true, nil
}

// assignHardLinks finds changes that are hard links to the same new contents, and sets their Link to the first of the
// paths. Only that first change retains its File.
func (l *changeCollector) assignHardLinks() {
	first := make(map[uint64]*upperEntry)
	for n := range l.upperEntries {
		i := &l.upperEntries[n]
		switch {
		case i.linkedInode == 0 || i.From != "" || i.Op != Created && i.Op != Changed:
		case first[i.linkedInode] == nil:
			first[i.linkedInode] = i
		default:
			i.Link, i.File = first[i.linkedInode].Path, ""
			first[i.linkedInode].Link = i.Link
		}
	}
}
