package files

import (
	"context"
	"fmt"
	"os"
	"path"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/filchsched/filch/exec/view/tree"
)

const (
	// maxRead is the most that the kernel asks for at once, in bytes. Linux has the same limit.
	maxRead = 1 << 20
	// minSplice is the size from which on it is cheaper to hand over a descriptor than bytes.
	minSplice = 1 << 16
	// cacheTTL is how long the kernel may keep what it was told: until it is told otherwise.
	cacheTTL = 10 * 365 * 24 * time.Hour
)

// fuseHandler answers requests. What it does not implement, the kernel reports to programs as an error.
type fuseHandler struct {
	fuse.RawFileSystem
	*Server
}

func (k *fuseHandler) String() string { return "filch" }

func (k *fuseHandler) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	c := callerOf(cancel, in)
	var n *tree.Node
	err := k.resolve(c, func() (q *tree.Question) {
		n, q = k.tree.Lookup(in.NodeId, name)
		return q
	})
	if err != nil {
		return k.reportFailure(c, "", err)
	}
	dir, _ := k.node(in.NodeId)
	if n == nil { // node 0 is a name that is not there, for the kernel to keep
		if created := k.reportCreation(c, &dir, name); !k.reportMissing(&dir, name) && !created {
			out.SetEntryTimeout(cacheTTL)
		}
		return fuse.OK
	}
	if isSpecial(n) && c.isOpening() {
		k.forget(n.ID, 1)
		return k.reportFailure(c, n.Path, ErrSpecial)
	}
	k.fillEntry(&dir, n, out)
	if isWhiteout(n) {
		k.reportCreation(c, &dir, name)
	}
	return fuse.OK
}

// reportMissing reports whether the kernel has to ask for a name again that is not there.
func (k *fuseHandler) reportMissing(dir *tree.Node, name string) bool {
	h, ok := k.home.(Noticer)
	return ok && dir.Entry != nil && h.Missed(path.Join(dir.Path, name))
}

// isWhiteout reports whether a node hides a name of the layer below.
func isWhiteout(n *tree.Node) bool { return n.Path == "" && n.Entry.Type() == tree.TypeDevice }

// isSpecial reports whether a node is a pipe, a socket or a device of the home.
func isSpecial(n *tree.Node) bool {
	switch n.Entry.Type() {
	case tree.TypeFolder, tree.TypeFile, tree.TypeLink:
		return false
	}
	return n.Path != "" // else it hides a name of the layer below
}

func (k *fuseHandler) fillEntry(dir, n *tree.Node, out *fuse.EntryOut) {
	k.classifyOwner(dir, n)
	out.NodeId = n.ID
	if !isSpecial(n) && !isWhiteout(n) { // the kernel opens those without a request, so it has to look them up each time
		out.SetEntryTimeout(cacheTTL)
	}
	out.SetAttrTimeout(cacheTTL)
	k.fillAttributes(n, &out.Attr)
}

func (k *fuseHandler) fillAttributes(n *tree.Node, out *fuse.Attr) {
	e := n.Entry
	out.Mode, out.Uid, out.Gid = k.owner.shownOwnership(e)
	if k.isForeign(n) {
		out.Mode, out.Uid, out.Gid = e.Mode, e.UID, e.GID
	}
	out.Ino, out.Nlink, out.Size, out.Blocks, out.Blksize = inodeNumber(e), e.Nlink, uint64(e.Size), uint64(e.Blocks), 4096
	modified, changed := time.Unix(0, e.MTime), time.Unix(0, e.CTime)
	out.SetTimes(&modified, &modified, &changed)
	out.Rdev = uint32(e.Rdev)
	if isSpecial(n) && out.Rdev == 0 {
		out.Rdev = 1 // an overlay takes a device without a number for a name that is not there
	}
}

// inodeNumber returns a number that only names of the same file share, though here all are on one device. Git keeps the lower half.
func inodeNumber(e *tree.Entry) uint64 { return e.Ino ^ e.Dev<<48 }

func (k *fuseHandler) Forget(id, count uint64) { k.forget(id, count) }

func (s *Server) forget(id, count uint64) {
	s.mu.Lock()
	s.tree.Forget(id, count)
	_, known := s.tree.Node(id)
	s.mu.Unlock()
	if !known {
		s.foreign.forget(id)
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

func (k *fuseHandler) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	n, ok := k.node(in.NodeId)
	if !ok {
		return fuse.Status(syscall.ESTALE)
	}
	k.fillAttributes(&n, &out.Attr)
	out.SetTimeout(cacheTTL)
	return fuse.OK
}

func (k *fuseHandler) Readlink(_ <-chan struct{}, in *fuse.InHeader) ([]byte, fuse.Status) {
	n, ok := k.node(in.NodeId)
	if !ok {
		return nil, fuse.Status(syscall.ESTALE)
	}
	return []byte(n.Entry.Link), fuse.OK
}

// dotEntries are in each folder. Besides, the kernel goes on with an empty list of a folder when it is told to forget that: it looks only for lost pages.
var dotEntries = [2]tree.Entry{{Name: ".", Mode: tree.TypeFolder}, {Name: "..", Mode: tree.TypeFolder}}

func (k *fuseHandler) ReadDir(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return k.listDir(callerOf(cancel, &in.InHeader), in, func(e *tree.Entry) bool {
		return out.AddDirEntry(fuse.DirEntry{Name: e.Name, Mode: e.Mode, Ino: inodeNumber(e)})
	})
}

// ReadDirPlus saves the kernel a look-up for each name.
func (k *fuseHandler) ReadDirPlus(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	dir, _ := k.node(in.NodeId)
	return k.listDir(callerOf(cancel, &in.InHeader), in, func(e *tree.Entry) bool {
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

// listDir adds the names in a folder until there is no more room.
func (k *fuseHandler) listDir(c caller, in *fuse.ReadIn, add func(*tree.Entry) bool) fuse.Status {
	var all []tree.Entry
	var partial bool
	err := k.resolve(c, func() (q *tree.Question) {
		all, partial, q = k.tree.List(in.NodeId)
		return q
	})
	if err != nil {
		return k.reportFailure(c, "", err)
	}
	if n, _ := k.node(in.NodeId); partial {
		if k.owner.permissions(n.Entry)&4 == 0 {
			return fuse.EACCES
		}
		return k.reportFailure(c, n.Path, ErrUnlisted)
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
	c := callerOf(cancel, &in.InHeader)
	f, n, status := k.openForRead(c, in.NodeId)
	if status != fuse.OK {
		return nil, status
	}
	at := int64(in.Offset)
	size := int(max(0, min(int64(len(buf)), n.Entry.Size-at)))
	if file, ok := f.Contents.(*os.File); ok && size >= minSplice {
		return &splicedRead{fuse.ReadResultFd(file.Fd(), at, size), &k.openFiles, f, file.Fd(), at, size}, fuse.OK
	}
	defer k.openFiles.release(f)
	err := Read(f.Contents, buf[:size], at, func(comes func(context.Context) error) error {
		return k.singleFlight(c, fmt.Sprint("part ", n.ID, " ", at), comes)
	})
	if err != nil {
		return nil, k.reportFailure(c, n.Path, err)
	}
	return fuse.ReadResultVector([][]byte{buf[:size]}), fuse.OK // go-fuse takes other results by way of a pipe
}

// openForRead returns the contents of a node, to be released.
func (k *fuseHandler) openForRead(c caller, id uint64) (*openFile, tree.Node, fuse.Status) {
	n, ok := k.node(id)
	if !ok {
		return nil, n, fuse.Status(syscall.ESTALE)
	}
	if n.Entry.Withheld {
		return nil, n, k.reportFailure(c, n.Path, ErrWithheld)
	}
	f, err := k.acquireContents(c, n)
	if err != nil {
		return nil, n, k.reportFailure(c, n.Path, err)
	}
	return f, n, fuse.OK
}

// Lseek finds the holes of a file, so that a copy has them, too.
func (k *fuseHandler) Lseek(cancel <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	f, _, status := k.openForRead(callerOf(cancel, &in.InHeader), in.NodeId)
	if status != fuse.OK {
		return status
	}
	defer k.openFiles.release(f)
	at, err := f.Seek(int64(in.Offset), int(in.Whence))
	out.Offset = uint64(at)
	return fuse.ToStatus(err)
}

// StatFs describes a file system without room, which it is for its writers.
func (k *fuseHandler) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	out.Bsize, out.NameLen = 4096, 255
	return fuse.OK
}

// Open says that there is no such request. From then on the kernel opens files by itself, and keeps what it has read.
func (k *fuseHandler) Open(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status {
	return fuse.ENOSYS
}

// OpenDir says the same about folders.
func (k *fuseHandler) OpenDir(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status {
	return fuse.ENOSYS
}

// Flush says that there is no such request: else each close is one.
func (k *fuseHandler) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.ENOSYS }
