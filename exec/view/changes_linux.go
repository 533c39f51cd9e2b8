package view

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
)

// A left is what a command has left in its upper layer, on its way to being a list of changes.
type changeCollector struct {
	moment          moment
	upperDir        string // the layer
	xattrPrefix     string // begins the names of the overlay's attributes
	startTime       int64  // when the command did, in nanoseconds since 1970
	appends         *appendTracker
	fileCreator     *proc.User // see View
	commandFailed   bool       // the command has
	copiedHardLinks []string   // see Result

	needs            []Need // why the command has to run at home
	present          []upperEntry
	deleted          []Change
	mtimeChanges     []Change             // see Result
	deletedHardLinks map[fileVersion]bool // files with several names of which one is deleted: the overlay does not say that it has copied them
}

// An item is a path that is in the upper layer, or that an upper folder has taken along from another place at home.
type upperEntry struct {
	Change
	original    *tree.Entry // at this path; nil: nothing
	linkedInode uint64      // of a file with several names; else 0
	isCopiedUp  bool        // from the home, when the command opened it for writing, renamed it, or changed its attributes
	sourcePath  string      // where at home it may be from; "": it is not known
}

// collect returns how the home's files differ from what the command has left, in the order of Result.Changes. before is a folder that was made before the command
// began: the times of a file system may be far behind the clock.
func (l *changeCollector) collect(ctx context.Context, before string) ([]Change, error) {
	info, err := os.Lstat(before)
	if err != nil {
		return nil, err
	}
	l.startTime = info.ModTime().UnixNano()
	root := &tree.Entry{Mode: unix.S_IFDIR}
	if err := l.scanDir(ctx, "/", l.upperDir, "/", root); err != nil {
		return nil, err
	}
	if err := l.findSources(ctx); err != nil {
		return nil, err
	}
	slices.SortFunc(l.present, func(a, b upperEntry) int { return cmp.Compare(a.Path, b.Path) })
	l.assignHardLinks()
	all := l.deleted
	slices.SortFunc(all, func(a, b Change) int { return cmp.Compare(b.Path, a.Path) })
	for i := range all {
		all[i].Was = all[i].Entry
	}
	for _, i := range l.present {
		if i.Op == 0 {
			continue
		}
		if i.original != nil {
			i.Was = l.homeEntry(i.Path, i.original)
		}
		if i.From != "" {
			e, err := l.moment.Find(ctx, i.From)
			if err != nil || e == nil {
				return nil, fmt.Errorf("the file %s no longer exists on the job's home node, but the command renamed or linked it to %s: %w", i.From, i.Path, errors.Join(err, fs.ErrNotExist))
			}
			i.Source = l.homeEntry(i.From, e)
		}
		all = append(all, i.Change)
	}
	return slices.Clip(all), nil
}

// scanDir looks at the folder that a command sees at path. at is what the upper layer has of it, and shows the folder of the home that the overlay merges with
// it; "": none. before is what was at path; nil: nothing.
func (l *changeCollector) scanDir(ctx context.Context, path, at, shows string, before *tree.Entry) error {
	names, err := os.ReadDir(at)
	if errors.Is(err, fs.ErrPermission) { // of no use to the command, either
		if err = os.Chmod(at, 0o700); err == nil {
			names, err = os.ReadDir(at)
		}
	}
	if err != nil {
		return err
	}
	var above unix.Stat_t
	if err := unix.Lstat(at, &above); err != nil {
		return &fs.PathError{Op: "stat", Path: at, Err: err}
	}
	seen := make(map[string]bool, len(names)) // true: it is there
	for _, name := range names {
		was, err := l.findOriginal(ctx, before, filepath.Join(path, name.Name()))
		if err != nil {
			return err
		}
		there, err := l.scanEntry(ctx, filepath.Join(path, name.Name()), filepath.Join(at, name.Name()), shows, was, &above)
		if err != nil {
			return err
		}
		seen[name.Name()] = there
	}
	if shows == path {
		return nil
	}
	return l.scanReplacedDir(ctx, path, shows, before, seen)
}

// findOriginal returns what was at a path; nil: nothing. folder is what was above it.
func (l *changeCollector) findOriginal(ctx context.Context, folder *tree.Entry, path string) (*tree.Entry, error) {
	if !isDir(folder) {
		return nil, nil
	}
	return l.moment.Find(ctx, path)
}

func isDir(e *tree.Entry) bool { return e != nil && e.Mode&unix.S_IFMT == unix.S_IFDIR }

// scanReplacedDir looks at what a folder has that came in place of another one, or from another path: the home's files of shows but for those seen in the upper
// layer. What the former one had beside them is deleted.
func (l *changeCollector) scanReplacedDir(ctx context.Context, path, shows string, before *tree.Entry, seen map[string]bool) error {
	if shows != "" {
		moved, err := l.moment.List(ctx, shows)
		if err != nil {
			return err
		}
		for i := range moved {
			if _, ok := seen[moved[i].Name]; ok {
				continue
			}
			seen[moved[i].Name] = true
			if err := l.recordMove(ctx, filepath.Join(path, moved[i].Name), filepath.Join(shows, moved[i].Name), &moved[i], before); err != nil {
				return err
			}
		}
	}
	if !isDir(before) {
		return nil
	}
	had, err := l.moment.List(ctx, path)
	if err != nil {
		return err
	}
	for i := range had {
		if !seen[had[i].Name] {
			if err := l.recordDeletion(ctx, filepath.Join(path, had[i].Name), &had[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordMove records that e of the home, which is at the path from there, came to another path with its folder. folder is what was above that path.
func (l *changeCollector) recordMove(ctx context.Context, path, from string, e, folder *tree.Entry) error {
	before, err := l.findOriginal(ctx, folder, path)
	if err != nil {
		return err
	}
	i := upperEntry{Change: Change{Entry: l.homeEntry(path, e), Op: Created, Retouched: true}, original: before}
	if before != nil {
		i.Op = Changed
	}
	switch e.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		i.From = from
	case unix.S_IFDIR:
		l.present = append(l.present, i)
		return l.scanReplacedDir(ctx, path, from, before, make(map[string]bool))
	case unix.S_IFLNK:
	default:
		return nil
	}
	l.present = append(l.present, i)
	return nil
}

// recordDeletion records that something of the home is gone, with all that it had in it.
func (l *changeCollector) recordDeletion(ctx context.Context, path string, e *tree.Entry) error {
	if kind := e.Mode & unix.S_IFMT; kind != unix.S_IFREG && kind != unix.S_IFDIR && kind != unix.S_IFLNK {
		l.needs = append(l.needs, Need{path, files.ErrSpecial})
		return nil
	}
	l.deleted = append(l.deleted, Change{Entry: l.homeEntry(path, e), Op: Deleted})
	if e.Nlink > 1 && !isDir(e) {
		if l.deletedHardLinks == nil {
			l.deletedHardLinks = make(map[fileVersion]bool)
		}
		l.deletedHardLinks[fileVersion{e.Size, e.MTime}] = true
	}
	if !isDir(e) {
		return nil
	}
	return l.scanReplacedDir(ctx, path, "", e, make(map[string]bool))
}

// homeEntry describes what the home has, as the command has seen it.
func (l *changeCollector) homeEntry(path string, e *tree.Entry) Entry {
	mode, _, _ := l.moment.Owner(e)
	is := Entry{Path: path, Mode: fileMode(mode), MTime: e.MTime, Link: e.Link}
	if is.Mode.IsRegular() {
		is.Size, is.Version = e.Size, tree.Version(e.Ino, e.CTime)
	}
	return is
}

// scanEntry records what the upper layer has at path, and reports whether the command sees anything there. shows is the folder of the home that is merged into the
// one above; before is what was at path, and above describes the folder of the upper layer that has it.
func (l *changeCollector) scanEntry(ctx context.Context, path, at, shows string, before *tree.Entry, above *unix.Stat_t) (there bool, err error) {
	var st unix.Stat_t
	if err := unix.Lstat(at, &st); err != nil {
		return false, &fs.PathError{Op: "stat", Path: at, Err: err}
	}
	if st.Mode&unix.S_IFMT == unix.S_IFCHR && st.Rdev == 0 { // a whiteout
		if before != nil {
			err = l.recordDeletion(ctx, path, before)
		}
		return false, err
	}
	i := upperEntry{Change: Change{Entry: Entry{Path: path, Mode: fileMode(st.Mode), MTime: st.Mtim.Nano()}, Op: Created}, original: before}
	if before != nil {
		i.Op = Changed
	}
	alike := before != nil && before.Mode&unix.S_IFMT == st.Mode&unix.S_IFMT
	if why := l.checkOwnership(&st, above, at, before, alike); why != nil {
		l.needs = append(l.needs, Need{path, why})
	}
	if isDir(before) && !alike {
		if err := l.scanReplacedDir(ctx, path, "", before, make(map[string]bool)); err != nil {
			return true, err
		}
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		if alike {
			i.Op = l.attributeOp(&i, i.MTime != before.MTime && i.MTime < l.startTime)
		}
		if shows, err = l.mergedHomeDir(ctx, at, shows); err != nil {
			return true, err
		}
		i.Fresh = shows == ""
		i.Retouched = !i.Fresh || above.Mode&^st.Mode&unix.S_ISGID != 0
		l.present = append(l.present, i)
		if alike && i.MTime != before.MTime && path != "/tmp" && path != "/var/tmp" {
			l.mtimeChanges = append(l.mtimeChanges, Change{Entry: i.Entry, Op: Attributes, Was: l.homeEntry(path, before)})
		}
		if l.commandFailed && l.xattrPrefix == rootXattrPrefix && shows == path && len(path) > files.MaxRedirect {
			l.needs = append(l.needs, Need{path, errDeepRename}) // once a folder is copied up, the attempt to move it is not seen
		}
		return true, l.scanDir(ctx, path, at, shows, before)
	case unix.S_IFLNK:
		if i.Link, err = os.Readlink(at); alike && before.Link == i.Link {
			if i.Op = 0; i.MTime != before.MTime {
				l.mtimeChanges = append(l.mtimeChanges, Change{Entry: i.Entry, Op: Attributes, Was: l.homeEntry(path, before)})
			}
		}
	case unix.S_IFREG:
		i.Size, i.File = st.Size, at
		if st.Nlink > 1 {
			i.linkedInode = st.Ino
		}
		_, i.isCopiedUp = l.overlayXattr(at, "origin")
		i.isCopiedUp = i.isCopiedUp || alike && before.Nlink > 1 // the overlay does not say so of these
		i.Fresh, i.Retouched = !i.isCopiedUp, st.Ctim != st.Mtim
		if i.isCopiedUp && shows != "" {
			i.sourcePath = filepath.Join(shows, filepath.Base(path))
		}
		if st.Mode&0o400 == 0 && err == nil {
			err = os.Chmod(at, 0o600) // for those that read the contents
		}
	case unix.S_IFIFO:
		if !isTempPath(path) {
			l.needs = append(l.needs, Need{path, files.ErrSpecial})
		}
		return true, nil
	default:
		return true, nil // a socket is of no use without its process
	}
	l.present = append(l.present, i)
	return true, err
}

// isTempPath reports whether a path is where programs leave pipes that they do not need any more.
func isTempPath(path string) bool {
	return strings.HasPrefix(path, "/tmp/") || strings.HasPrefix(path, "/var/tmp/") || strings.HasPrefix(path, "/run/")
}

// attributeOp is the kind of change of what kept its contents.
func (l *changeCollector) attributeOp(i *upperEntry, differ bool) Op {
	if mode, _, _ := l.moment.Owner(i.original); differ || fileMode(mode) != i.Mode {
		return Attributes
	}
	return 0
}

// mergedHomeDir returns the folder of the home that the overlay merges with an upper one; "": none. above is that of the folder above.
func (l *changeCollector) mergedHomeDir(ctx context.Context, at, above string) (string, error) {
	if opaque, _ := l.overlayXattr(at, "opaque"); opaque == "y" {
		return "", nil
	}
	path := filepath.Join(above, filepath.Base(at))
	if to, ok := l.overlayXattr(at, "redirect"); ok {
		if path = to; !filepath.IsAbs(to) {
			path = filepath.Join(above, to)
		}
	} else if above == "" {
		return "", nil
	}
	e, err := l.moment.Find(ctx, path)
	if err != nil || !isDir(e) {
		return "", err
	}
	return path, nil
}

// overlayXattr returns what the overlay has noted about a file of the upper layer.
func (l *changeCollector) overlayXattr(path, name string) (string, bool) {
	var b [unix.PathMax]byte
	n, err := unix.Lgetxattr(path, l.xattrPrefix+name, b[:])
	return string(b[:max(n, 0)]), err == nil
}

// fileMode is the mode of stat(2) as Go has it.
func fileMode(mode uint32) fs.FileMode {
	m := fs.FileMode(mode) & fs.ModePerm
	for bit, is := range map[uint32]fs.FileMode{unix.S_ISUID: fs.ModeSetuid, unix.S_ISGID: fs.ModeSetgid, unix.S_ISVTX: fs.ModeSticky} {
		if mode&bit != 0 {
			m |= is
		}
	}
	switch mode & unix.S_IFMT {
	case unix.S_IFREG:
		return m
	case unix.S_IFDIR:
		return m | fs.ModeDir
	case unix.S_IFLNK:
		return m | fs.ModeSymlink
	}
	return m | fs.ModeIrregular
}
