//go:build amd64 || arm64

package files

import (
	"context"
	"fmt"
	"os"
	"path"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

const (
	// maxReadBytes is the size of the largest read request, in bytes. It is the kernel's readahead window for a file that
	// is read sequentially, so a higher limit would hardly be used. It would cost memory, because go-fuse gives each
	// thread that waits for a request a buffer of this size.
	maxReadBytes = 256 << 10
	// minSpliceBytes is the read size, in bytes, from which splicing from a descriptor is cheaper than copying.
	minSpliceBytes = 1 << 16
	// cacheTTL is how long the kernel may cache names and attributes: in effect, until they are invalidated.
	cacheTTL = 10 * 365 * 24 * time.Hour
)

// fuseHandler answers the kernel's FUSE requests. Programs get an error for operations that it does not implement.
type fuseHandler struct {
	fuse.RawFileSystem
	*Server
}

func (k *fuseHandler) String() string { return "filch" }

func (k *fuseHandler) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	c := k.callerOf(cancel, in)
	var n *tree.Node
	err := k.askHomeUntilResolved(c, func() (q *tree.Question) {
		n, q = k.tree.Lookup(in.NodeId, name)
		return q
	})
	if err != nil {
		return k.reportFailure(c, "", err)
	}
	dir, _ := k.node(in.NodeId)
	at := path.Join(dir.Path, name)
	status := k.noteLookup(c, dir.Path, at, n)
	if status == fuse.OK {
		status = k.checkOutdated(c, at, accessName)
	}
	if status != fuse.OK {
		if n != nil {
			k.forget(n.ID, 1)
		}
		return status
	}
	var watched bool
	if n == nil || isWhiteout(n) {
		placeholder := k.existingPlaceholder(c, &dir, name)
		if placeholder == nil && n == nil {
			placeholder = k.takenDir(c, &dir, name)
		}
		if placeholder == nil {
			placeholder, watched = k.reportCreation(c, &dir, name)
		}
		if placeholder != nil {
			k.fillPlaceholder(at, placeholder, out)
			return fuse.OK
		}
	}
	if n == nil { // a reply with node ID 0 lets the kernel cache that the name does not exist
		cached := !k.reportMissing(&dir, name) && !watched && !isTakenDir(&dir) && k.outdated.mayCacheName(dir.Path, at)
		if k.recordMiss(c, &dir, name, cached); cached {
			out.SetEntryTimeout(cacheTTL)
		}
		return fuse.OK
	}
	if isSpecial(n) && c.isOpening() {
		k.forget(n.ID, 1)
		return k.reportFailure(c, n.Path, ErrSpecial)
	}
	if n.Path == procPath {
		k.reportReopen(c)
	}
	k.reportLook(c, n)
	k.reportPossibleLock(c, &dir, n)
	k.fillEntry(&dir, n, out)
	if isWhiteout(n) {
		k.recordMiss(c, &dir, name, false)
	}
	return fuse.OK
}

// reportMissing tells the Home, if it is a Noticer, that a name does not exist. It returns true if the Noticer wants to
// hear of later lookups, in which case the kernel must not cache the result.
func (k *fuseHandler) reportMissing(dir *tree.Node, name string) bool {
	h, ok := k.home.(Noticer)
	return ok && dir.Entry != nil && h.Missed(path.Join(dir.Path, name))
}

// isWhiteout reports whether an entry is a whiteout, the marker that hides a deleted name in an overlay's lower layer.
func isWhiteout(n *tree.Node) bool { return n.Path == "" && n.Entry.Type() == tree.TypeDevice }

// isSpecial reports whether an entry is a pipe, a socket or a device on the home node.
func isSpecial(n *tree.Node) bool {
	switch n.Entry.Type() {
	case tree.TypeFolder, tree.TypeFile, tree.TypeLink:
		return false
	}
	return n.Path != "" // an entry without a path only marks a deleted name (a whiteout)
}

func (k *fuseHandler) fillEntry(dir, n *tree.Node, out *fuse.EntryOut) {
	k.decideShownOwner(dir, n)
	out.NodeId = n.ID
	// The kernel opens special files without a request, so it must not cache their names, nor those of whiteouts.
	isObserved := isSpecial(n) || isWhiteout(n) || k.observesLooks(n) || k.mayBeLock(dir, n) || n.Path == procPath
	if !isObserved && k.outdated.mayCacheName(dir.Path, n.Path) {
		out.SetEntryTimeout(cacheTTL)
	}
	if !k.outdated.has(n.Path, accessContents) {
		out.SetAttrTimeout(cacheTTL)
	}
	k.fillAttributes(n, &out.Attr)
}

// fillPlaceholder answers a lookup with a placeholder, whose name the kernel must not cache.
func (k *fuseHandler) fillPlaceholder(at string, placeholder *tree.Entry, out *fuse.EntryOut) {
	k.mu.Lock()
	n := k.tree.AcquireFile(at, placeholder)
	k.mu.Unlock()
	out.NodeId = n.ID
	out.SetAttrTimeout(cacheTTL)
	k.fillAttributes(n, &out.Attr)
}

func (k *fuseHandler) fillAttributes(n *tree.Node, out *fuse.Attr) {
	e := n.Entry
	out.Mode, out.Uid, out.Gid = k.owner.shownOwnership(e)
	if k.showsTrueOwner(n) {
		out.Mode, out.Uid, out.Gid = e.Mode, e.UID, e.GID
	}
	out.Ino, out.Nlink, out.Size, out.Blocks, out.Blksize = inodeNumber(e), e.Nlink, uint64(e.Size), uint64(e.Blocks), 4096
	modified, changed := time.Unix(0, e.MTime), time.Unix(0, e.CTime)
	out.SetTimes(&modified, &modified, &changed)
	out.Rdev = uint32(e.Rdev)
	if isSpecial(n) && out.Rdev == 0 {
		out.Rdev = 1 // an overlay would treat device number 0 as the marker of a deleted name
	}
}

// inodeNumber combines the inode and device of an entry, so that only hard links to the same file share a number
// although all files appear on one device. The device goes into the high bits, because Git stores only the lower half.
func inodeNumber(e *tree.Entry) uint64 { return e.Ino ^ e.Dev<<48 }

func (k *fuseHandler) Forget(id, count uint64) { k.forget(id, count) }

func (s *Server) forget(id, count uint64) {
	s.mu.Lock()
	s.tree.Forget(id, count)
	_, known := s.tree.Node(id)
	s.mu.Unlock()
	if !known {
		s.trueOwnerEntries.forget(id)
		s.looks.forget(id)
		s.lateListings.Delete(id)
		s.openFiles.mu.Lock()
		s.openFiles.remove(id)
		s.openFiles.mu.Unlock()
	}
}

func (k *fuseHandler) node(id uint64) (tree.Node, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tree.Node(id)
}

func (k *fuseHandler) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	n, ok := k.node(in.NodeId)
	if !ok {
		return fuse.Status(syscall.ESTALE)
	}
	k.fillAttributes(&n, &out.Attr)
	if k.outdated.has(n.Path, accessContents) { // the kernel asks before it reads beyond the end of the file
		return k.checkOutdated(k.callerOf(cancel, &in.InHeader), n.Path, accessContents)
	}
	out.SetTimeout(cacheTTL)
	return fuse.OK
}

// Statx is GetAttr with the birth time of a directory, by which uv tells whether it has to build a project again. Linux sends
// this request from version 6.6 on, and only if a program asks for that time.
func (k *fuseHandler) Statx(cancel <-chan struct{}, in *fuse.StatxIn, out *fuse.StatxOut) fuse.Status {
	var basic fuse.AttrOut
	if status := k.GetAttr(cancel, &fuse.GetAttrIn{InHeader: in.InHeader}, &basic); status != fuse.OK {
		return status
	}
	out.SetTimeout(basic.Timeout())
	out.Statx = fuse.Statx{
		Mask: unix.STATX_BASIC_STATS, Mode: uint16(basic.Mode), Uid: basic.Uid, Gid: basic.Gid,
		Ino: basic.Ino, Nlink: basic.Nlink, Size: basic.Size, Blocks: basic.Blocks, Blksize: basic.Blksize,
		Atime:     fuse.SxTime{Sec: basic.Atime, Nsec: basic.Atimensec},
		Mtime:     fuse.SxTime{Sec: basic.Mtime, Nsec: basic.Mtimensec},
		Ctime:     fuse.SxTime{Sec: basic.Ctime, Nsec: basic.Ctimensec},
		RdevMajor: unix.Major(uint64(basic.Rdev)), RdevMinor: unix.Minor(uint64(basic.Rdev)),
	}
	if n, ok := k.node(in.NodeId); ok && n.Entry.BirthTime != 0 {
		born := time.Unix(0, n.Entry.BirthTime)
		out.Mask |= unix.STATX_BTIME
		out.Btime = fuse.SxTime{Sec: uint64(born.Unix()), Nsec: uint32(born.Nanosecond())}
	}
	return fuse.OK
}

func (k *fuseHandler) Readlink(_ <-chan struct{}, in *fuse.InHeader) ([]byte, fuse.Status) {
	n, ok := k.node(in.NodeId)
	if !ok {
		return nil, fuse.Status(syscall.ESTALE)
	}
	return []byte(n.Entry.Link), fuse.OK
}

// dotEntries are added to every listing. This also ensures that no listing is empty: the kernel detects an invalidated
// listing only by its dropped pages, so it would keep using an empty one.
var dotEntries = [2]tree.Entry{{Name: ".", Mode: tree.TypeFolder}, {Name: "..", Mode: tree.TypeFolder}}

func (k *fuseHandler) ReadDir(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return k.listDir(k.callerOf(cancel, &in.InHeader), in, func(e *tree.Entry) bool {
		return out.AddDirEntry(fuse.DirEntry{Name: e.Name, Mode: e.Mode, Ino: inodeNumber(e)})
	})
}

// ReadDirPlus lists a directory with attributes, which saves the kernel a lookup for each name.
func (k *fuseHandler) ReadDirPlus(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	dir, _ := k.node(in.NodeId)
	return k.listDir(k.callerOf(cancel, &in.InHeader), in, func(e *tree.Entry) bool {
		one := out.AddDirLookupEntry(fuse.DirEntry{Name: e.Name, Mode: e.Mode, Ino: inodeNumber(e)})
		if one == nil || e == &dotEntries[0] || e == &dotEntries[1] {
			return one != nil
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		if n, _ := k.tree.Lookup(in.NodeId, e.Name); n != nil {
			k.fillEntry(&dir, n, one)
		}
		return true
	})
}

// listDir calls add for the entries of a directory, starting at the requested offset, until the reply is full.
func (k *fuseHandler) listDir(c caller, in *fuse.ReadIn, add func(*tree.Entry) bool) fuse.Status {
	var all []tree.Entry
	var partial bool
	err := k.askHomeUntilResolved(c, func() (q *tree.Question) {
		all, partial, q = k.tree.List(in.NodeId)
		return q
	})
	if err != nil {
		return k.reportFailure(c, "", err)
	}
	n, _ := k.node(in.NodeId)
	if status := k.noteListing(c, n.Path); status != fuse.OK {
		return status
	}
	if status := k.checkOutdated(c, n.Path, accessListing); status != fuse.OK {
		return status
	}
	isAtEnd := int(in.Offset) >= len(dotEntries)+len(all)
	if isAtEnd && (k.outdated.isUncached(listingOf(n.Path)) || k.outdated.has(n.Path, accessListing)) {
		k.invalidate([]tree.Stale{{Node: n.ID}}) // another command must not get the listing from the kernel's cache
	}
	k.reportListing(c, &n)
	if partial {
		if k.owner.permissions(n.Entry)&4 == 0 {
			return fuse.EACCES
		}
		if all, err = k.awaitListing(c, &n, in.Offset); err != nil {
			return k.reportFailure(c, n.Path, err)
		}
	}
	for i := int(in.Offset); i < len(dotEntries)+len(all); i++ {
		e := &dotEntries[min(i, 1)]
		if i >= len(dotEntries) {
			e = &all[i-len(dotEntries)]
		}
		if !add(e) {
			break
		}
	}
	return fuse.OK
}

func (k *fuseHandler) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	c := k.callerOf(cancel, &in.InHeader)
	f, n, status := k.openForRead(c, in.NodeId)
	if status != fuse.OK {
		return nil, status
	}
	k.noteServed(n.Path)
	at := int64(in.Offset)
	size := int(max(0, min(int64(len(buf)), n.Entry.Size-at)))
	if file, ok := f.Contents.(*os.File); ok && size >= minSpliceBytes {
		return &splicedRead{fuse.ReadResultFd(file.Fd(), at, size), &k.openFiles, f, file.Fd(), at, size}, fuse.OK
	}
	defer k.openFiles.release(f)
	err := Read(f.Contents, buf[:size], at, func(comes func(context.Context) error) error {
		return k.singleFlight(c, fmt.Sprint("part ", n.ID, " ", at), comes)
	})
	if err != nil {
		return nil, k.reportFailure(c, n.Path, err)
	}
	return fuse.ReadResultVector([][]byte{buf[:size]}), fuse.OK // go-fuse would send other results through a pipe
}

// openForRead returns the contents of a file. The caller releases them with openFiles.release.
func (k *fuseHandler) openForRead(c caller, id uint64) (*openFile, tree.Node, fuse.Status) {
	n, ok := k.node(id)
	if !ok {
		return nil, n, fuse.Status(syscall.ESTALE)
	}
	if n.Entry.Withheld {
		return nil, n, k.reportFailure(c, n.Path, ErrWithheld)
	}
	if status := k.checkOutdated(c, n.Path, accessContents); status != fuse.OK {
		return nil, n, status
	}
	f, err := k.acquireContents(c, n)
	if err != nil {
		if _, err = k.awaitShared(c, n.Path, err); err == nil {
			f, err = k.acquireContents(c, n)
		}
	}
	if err != nil {
		return nil, n, k.reportFailure(c, n.Path, err)
	}
	return f, n, fuse.OK
}

// Lseek finds the holes in a file, so that a copy of a sparse file is sparse, too. For a hollow copy, it answers that the
// file has no data.
func (k *fuseHandler) Lseek(cancel <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	c := k.callerOf(cancel, &in.InHeader)
	isFirstSeek := in.Whence == SeekData && in.Offset == 0
	if n, ok := k.node(in.NodeId); ok && isFirstSeek && k.leavesHollow(c, &n) {
		return fuse.Status(syscall.ENXIO)
	}
	f, _, status := k.openForRead(c, in.NodeId)
	if status != fuse.OK {
		return status
	}
	defer k.openFiles.release(f)
	at, err := f.Seek(int64(in.Offset), int(in.Whence))
	out.Offset = uint64(at)
	return fuse.ToStatus(err)
}

// StatFs reports no free space, because the file system is read-only.
func (k *fuseHandler) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	out.Bsize, out.NameLen = 4096, 255
	return fuse.OK
}

// Open returns ENOSYS. From then on, the kernel opens files without a request and retains their cached contents.
func (k *fuseHandler) Open(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status {
	return fuse.ENOSYS
}

// OpenDir returns ENOSYS, so that the kernel opens directories without a request.
func (k *fuseHandler) OpenDir(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status {
	return fuse.ENOSYS
}

// Flush returns ENOSYS, so that the kernel stops sending a request for every close.
func (k *fuseHandler) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.ENOSYS }

// Ioctl answers that files have no attribute flags. The overlay asks for them when it copies a file up, and Linux 5.15
// to 5.18 abandon the copy if the answer is ENOSYS.
func (k *fuseHandler) Ioctl(<-chan struct{}, *fuse.IoctlIn, []byte, *fuse.IoctlOut, []byte) fuse.Status {
	return fuse.Status(syscall.ENOTTY)
}
