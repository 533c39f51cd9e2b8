package view

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
)

// A version tells files apart, not for sure.
type fileVersion struct{ size, mtime int64 }

// findSources finds the files that the home has with the same contents, at the same path or another one. A file that the overlay has copied need not differ:
// the command may have renamed it, or changed its permissions. Times do not say so, as programs set them back, so contents are compared.
func (l *changeCollector) findSources(ctx context.Context) error {
	gone := make(map[fileVersion][]string) // files of the home that the command has deleted, renamed or replaced
	for _, c := range l.deleted {
		if c.Mode.IsRegular() {
			v := fileVersion{c.Size, c.MTime}
			gone[v] = append(gone[v], c.Path)
		}
	}
	for n := range l.present {
		if i := &l.present[n]; i.original != nil && i.original.Type() == tree.TypeFile {
			v := fileVersion{i.original.Size, i.original.MTime}
			gone[v] = append(gone[v], i.Path)
		}
	}
	names := make(map[uint64]string) // of files with several names: where the home has the contents
	for n := range l.present {
		i := &l.present[n]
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
	intact := make(map[string]bool) // files of the home that still exist under some name, with the same contents
	for n := range l.present {
		i := &l.present[n]
		if i.linkedInode != 0 && i.From == "" {
			i.From = names[i.linkedInode]
		}
		intact[i.From] = true
		// An ordinary user's overlay fails with ESTALE to rename a new link onto the file that it was made from.
		if l.commandFailed && l.xattrPrefix == userXattrPrefix && i.linkedInode != 0 && i.From != "" && i.From != i.Path {
			l.needs = append(l.needs, Need{i.Path, ErrNames})
		}
		if i.From != "" {
			i.File = ""
			// Renaming one link of a file onto another does nothing at home, but the overlay takes them for two files.
			if was := i.original; was != nil && was.Nlink > 1 && l.deletedHardLinks[fileVersion{was.Size, was.MTime}] {
				l.needs = append(l.needs, Need{i.Path, ErrNames})
			}
		}
		switch {
		case i.From == i.Path && i.From != "": // it has kept its contents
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
			l.needs = append(l.needs, Need{path, ErrNames})
		}
	}
	return nil
}

// classifyModified decides how a file with contents of its own has come to them.
func (l *changeCollector) classifyModified(ctx context.Context, i *upperEntry) error {
	was := i.original != nil && i.original.Type() == tree.TypeFile
	if was && i.original.Nlink > 1 {
		l.needs = append(l.needs, Need{i.Path, ErrNames})
	}
	if !l.appends.isAppendOnly(i.Path) || i.linkedInode != 0 || i.original != nil && (!was || !i.isCopiedUp || i.sourcePath != i.Path || i.Size < i.original.Size) {
		return nil
	}
	if i.original != nil {
		if same, err := l.hasHomePrefix(ctx, i, i.Path, i.original); err != nil || !same { // another file of the home was moved here
			return err
		}
	}
	i.Mode |= fs.ModeAppend
	return nil
}

// hasSameContents reports whether the home has the contents of a file at a path.
func (l *changeCollector) hasSameContents(ctx context.Context, i *upperEntry, path string) (bool, error) {
	e, err := l.moment.Find(ctx, path)
	if err != nil || e == nil || e.Mode&unix.S_IFMT != unix.S_IFREG || e.Size != i.Size {
		return false, err
	}
	return l.hasHomePrefix(ctx, i, path, e)
}

// hasHomePrefix reports whether a file begins with all that the home has in e.
func (l *changeCollector) hasHomePrefix(ctx context.Context, i *upperEntry, path string, e *tree.Entry) (bool, error) {
	if e.Size == 0 {
		return true, nil
	}
	was, err := l.moment.Open(ctx, path, e)
	if err != nil { // the home has it no more: so it is another file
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

// assignHardLinks sets Link of changes that are names of one file with contents of its own.
func (l *changeCollector) assignHardLinks() {
	first := make(map[uint64]*upperEntry)
	for n := range l.present {
		i := &l.present[n]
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
