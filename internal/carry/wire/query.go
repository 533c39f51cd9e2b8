package wire

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"

	"github.com/filchsched/filch/internal/base/framing"
	"github.com/filchsched/filch/internal/base/pack"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/names"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file defines the queries that a peer sends about the home's machine, and their replies.

// Platform is this node's operating system and architecture. If the home has a different one, commands run in directory
// mode with this node's programs.
const Platform = runtime.GOOS + "/" + runtime.GOARCH

// A MachineQuery is a peer's question about the home's machine. Kind determines which other fields are used.
type MachineQuery struct {
	Kind uint8
	// Path is the absolute path for QueryDir and QueryEntry. For QueryChanged, it is the program that is about to
	// start, if the peer wants the paths that this program usually accesses (its trail). For QueryExtendTrail, it is the
	// program that has accessed the reported paths.
	Path string
	// Since holds, for QueryChanged, the position up to which the peer has received the changes of each filch process
	// at home. For QueryMayChange, it holds the position at which the command began.
	Since []ChangeCursor
	// Knows holds, for QueryChanged, the directories that the peer has from other filch processes at home, with their
	// checksums. For QueryMayChange, it holds the paths that a command has changed, with their modes.
	Knows []PathValue

	Reads []string    // for QueryChanged and QueryMayChange: files that the peer has newly cached
	Began int64       // for QueryMayChange and QueryEdits: the command's start, in Unix nanoseconds at home
	Locks []view.Lock // for QueryLocks: the file locks that a command wants to take

	Request []byte // for QueryName: a request for the name service with the socket Path; otherwise a Claimant

	SkipReadCheck bool // for QueryChanged: the home does not stat every cached file, which is too slow for a dialogue
	WithSubdirs   bool // for QueryDir: the home may add the listings of subdirectories (sandbox/neighbours.go)
}

// A ChangeCursor is a position in the changes that one filch process at home reports. Of is the ID of the process, and
// Now is the position. There can be many such processes, because with filch exec each command has its own home.
type ChangeCursor struct{ Of, Now uint64 }

// A PathValue is a path with a number, such as a checksum, a mode or a version, depending on where it is used.
type PathValue struct {
	Path string
	Is   uint64
}

// A QueryReply is the home's answer to a MachineQuery.
type QueryReply struct {
	Missing      bool     // the path does not exist
	UID, GID     uint32   // for QueryOwner: the user that runs commands at home
	Groups       []uint32 // for QueryOwner: the groups of the user that runs commands at home
	Clock        int64    // the time at home or, with Edited, of the edit, in Unix nanoseconds
	System       string   // for QueryOwner: the home's operating system and architecture
	Wants        bool     // for QueryChanged: the home wants a report of cached large files (see folder.Locator)
	ChangeCursor          // Of identifies the answering process; Now is set only for QueryChanged
	Entry        tree.Entry
	Folders      []DirUpdate
	// Paths holds the forbidden paths for QueryMayChange, and the paths that the program usually accesses for
	// QueryChanged.
	Paths  []string
	Edited string // for QueryMayChange and QueryEdits: the cached file that changed first

	CPUFeatures string   // for QueryOwner and QueryProcessor: native.Features of the home's machine; "" if unknown
	NameSockets []string // for QueryOwner: the sockets of the home's name services
	NameReply   []byte   // for QueryName

	Validates bool // for QueryChanged: the home serves a snapshot, and wants premises with the results (folder/siblings.go)

	IsProjectTrail bool // for QueryChanged: Paths were recorded for this project, and not only for the program

	CacheFiles []string // for QueryMayChange and both verdicts: new files that the home would drop
	MayRestart bool     // for QueryEarlyVerdict and QueryFinalVerdict: the command can restart at home

	Hold view.HoldVerdict // for QueryHoldFile and QueryHoldName
}

// A DirUpdate is the listing of a directory at home. If Part is set, it has only the entries that have changed, and
// Gone holds the names that were removed.
type DirUpdate struct {
	Path string
	tree.Folder
	Part      bool
	Gone      []string
	Installed bool // the directory belongs to the system or to a program, not to the user's work
}

const (
	// MaxQuerySize and MaxReplySize limit the encoded size of queries and replies, in bytes.
	MaxQuerySize = 64 << 20
	MaxReplySize = 256 << 20
	// maxListLen limits the names in one directory, and the length of every other list in a message.
	maxListLen = 10_000_000
	// minEntrySize is the smallest encoded size of a tree.Entry, in bytes.
	minEntrySize = 15
)

// Code encodes or decodes the message.
func (l *MachineQuery) Code(c *pack.Coder) {
	extra := c.Open(10)
	c.U8(&l.Kind)
	c.Text(&l.Path, MaxPathLen)
	pack.List(c, &l.Since, maxListLen, 3, func(c *pack.Coder, k *ChangeCursor) {
		extra := c.Open(2)
		c.U64(&k.Of)
		c.U64(&k.Now)
		c.Close(extra)
	})
	pack.List(c, &l.Knows, maxListLen, 3, codePathValue)
	pack.List(c, &l.Reads, maxListLen, 1, codePath)
	c.I64(&l.Began)
	pack.List(c, &l.Locks, maxListLen, 4, codeLock)
	c.Bytes(&l.Request, names.MaxRequestSize)
	c.Bool(&l.SkipReadCheck)
	c.Bool(&l.WithSubdirs)
	c.Close(extra)
}

func codePathValue(c *pack.Coder, k *PathValue) {
	extra := c.Open(2)
	codePath(c, &k.Path)
	c.U64(&k.Is)
	c.Close(extra)
}

func codePath(c *pack.Coder, s *string) { c.Text(s, MaxPathLen) }

// Code encodes or decodes the message.
func (s *QueryReply) Code(c *pack.Coder) {
	extra := c.Open(22)
	c.Bool(&s.Missing)
	c.U32(&s.UID)
	c.U32(&s.GID)
	pack.List(c, &s.Groups, maxListLen, 1, func(c *pack.Coder, g *uint32) { c.U32(g) })
	c.I64(&s.Clock)
	c.Text(&s.System, MaxPathLen)
	c.U64(&s.Of)
	c.U64(&s.Now)
	codeTreeEntry(c, &s.Entry)
	pack.List(c, &s.Folders, maxListLen, 6, func(c *pack.Coder, f *DirUpdate) {
		extra := c.Open(5)
		codePath(c, &f.Path)
		codeDir(c, &f.Folder)
		c.Bool(&f.Part)
		pack.List(c, &f.Gone, maxListLen, 1, codePath)
		c.Bool(&f.Installed)
		c.Close(extra)
	})
	pack.List(c, &s.Paths, maxListLen, 1, codePath)
	c.Bool(&s.Wants)
	codePath(c, &s.Edited)
	c.Text(&s.CPUFeatures, MaxPathLen)
	pack.List(c, &s.NameSockets, names.MaxSockets, 1, codePath)
	c.Bytes(&s.NameReply, names.MaxReplySize)
	c.Bool(&s.Validates)
	pack.List(c, new([]string), maxListLen, 1, codePath) // reserved
	c.Bool(&s.IsProjectTrail)
	pack.List(c, &s.CacheFiles, maxListLen, 1, codePath)
	c.Bool(&s.MayRestart)
	c.U8((*uint8)(&s.Hold))
	c.Close(extra)
}

func codeDir(c *pack.Coder, f *tree.Folder) {
	later := 0
	if f.NoRemovalSince != 0 {
		later = 1
	}
	extra := c.OpenLater(4, later)
	pack.List(c, &f.Entries, maxListLen, minEntrySize, codeTreeEntry)
	codeTreeEntry(c, &f.Own)
	c.Bool(&f.Partial)
	c.Bool(&f.Missing)
	if extra > 0 {
		c.I64(&f.NoRemovalSince)
		extra--
	}
	c.Close(extra)
}

func codeTreeEntry(c *pack.Coder, e *tree.Entry) {
	later := 0
	if e.BirthTime != 0 {
		later = 1
	}
	extra := c.OpenLater(14, later)
	c.Text(&e.Name, MaxPathLen)
	c.U32(&e.Mode)
	c.U32(&e.UID)
	c.U32(&e.GID)
	c.U32(&e.Nlink)
	c.I64(&e.Size)
	c.I64(&e.Blocks)
	c.I64(&e.MTime)
	c.I64(&e.CTime)
	c.U64(&e.Ino)
	c.U64(&e.Dev)
	c.U64(&e.Rdev)
	c.Text(&e.Link, MaxPathLen)
	c.Bool(&e.Withheld)
	if extra > 0 {
		c.I64(&e.BirthTime)
		extra--
	}
	c.Close(extra)
}

// EncodeFrame returns a frame: the byte b, the length of the value that code writes, and that value.
func EncodeFrame(b byte, code func(*pack.Coder)) ([]byte, error) {
	var c pack.Coder
	c.Write(nil)
	code(&c)
	return append(binary.AppendUvarint([]byte{b}, uint64(len(c.B))), c.B...), c.Err
}

// DecodeFrame decodes a frame after its first byte. most limits its length.
func DecodeFrame(r *bufio.Reader, most uint64, code func(*pack.Coder)) error {
	b, err := framing.ReadVarying(r, most)
	if errors.Is(err, framing.ErrTooLong) {
		return fmt.Errorf("%w: %w", ErrProtocol, err)
	} else if err != nil {
		return err
	}
	rest, ok := pack.Skip(b, pack.MaxDepth)
	if !ok || len(rest) > 0 {
		return ErrProtocol
	}
	var c pack.Coder
	c.Read(b)
	code(&c)
	if c.Err != nil {
		return fmt.Errorf("%w: %w", ErrProtocol, c.Err)
	}
	return nil
}

// DirChecksum returns the checksum of a directory listing, which must have times by the home's clock. It is the sum of
// the entries' checksums, so a change to any entry changes it.
func DirChecksum(f *tree.Folder) uint64 {
	sum := entryChecksum(&f.Own)
	if f.Partial {
		sum++
	}
	for i := range f.Entries {
		sum += entryChecksum(&f.Entries[i])
	}
	return sum
}

// ChecksumAfter returns DirChecksum(now), given that of an earlier listing. It hashes only the entries that differ.
func ChecksumAfter(was *tree.Folder, sum uint64, now *tree.Folder) uint64 {
	if was.Partial != now.Partial {
		return DirChecksum(now)
	}
	sum += entryChecksum(&now.Own) - entryChecksum(&was.Own)
	for a, b := was.Entries, now.Entries; len(a)+len(b) > 0; {
		switch {
		case len(a) > 0 && len(b) > 0 && a[0] == b[0]:
			a, b = a[1:], b[1:]
		case len(b) == 0 || len(a) > 0 && a[0].Name <= b[0].Name:
			sum, a = sum-entryChecksum(&a[0]), a[1:]
		default:
			sum, b = sum+entryChecksum(&b[0]), b[1:]
		}
	}
	return sum
}

func entryChecksum(e *tree.Entry) uint64 {
	var c pack.Coder
	c.Write(make([]byte, 0, 256))
	codeTreeEntry(&c, e)
	sum := sha256.Sum256(c.B)
	return binary.LittleEndian.Uint64(sum[:])
}

// PartialUpdate returns the update for a directory in which only the given names have changed.
func PartialUpdate(path string, f *tree.Folder, names []string) DirUpdate {
	p := DirUpdate{Path: path, Folder: tree.Folder{Own: f.Own, Partial: f.Partial}, Part: true}
	slices.Sort(names)
	for _, name := range names {
		if i, ok := tree.Find(f.Entries, name); ok {
			p.Entries = append(p.Entries, f.Entries[i])
		} else {
			p.Gone = append(p.Gone, name)
		}
	}
	return p
}

// ApplyTo returns the full listing that results from applying a partial update to was. It does not modify was.
func (f *DirUpdate) ApplyTo(was *tree.Folder) tree.Folder {
	whole := tree.Folder{Own: f.Own, Partial: f.Partial, Entries: make([]tree.Entry, 0, len(was.Entries)+len(f.Entries))}
	news := f.Entries
	for _, e := range was.Entries {
		for len(news) > 0 && news[0].Name < e.Name {
			whole.Entries, news = append(whole.Entries, news[0]), news[1:]
		}
		if len(news) > 0 && news[0].Name == e.Name {
			e, news = news[0], news[1:]
		} else if _, gone := slices.BinarySearch(f.Gone, e.Name); gone {
			continue
		}
		whole.Entries = append(whole.Entries, e)
	}
	whole.Entries = append(whole.Entries, news...)
	return whole
}

// A HomeEdit is the first change at home to a file that a command may have read.
type HomeEdit struct {
	Path string // "" if there was no edit
	At   int64  // the time of the edit, or else of the check, in Unix nanoseconds by the home's clock

	IsUnknown bool // the home did not answer, so any file may have been edited
}

// KeepEarliest replaces e by the edit of a file with the given times, if that edit is earlier. began is the time at
// which the command started.
func (e *HomeEdit) KeepEarliest(path string, mtime, ctime, began int64) {
	at := ctime // used if the edit kept the mtime, or set an old or a future one
	if ctime == 0 || mtime <= ctime && (mtime > began || ctime-mtime < int64(store.Settled)) {
		at = mtime
	}
	if e.Path == "" || at < e.At {
		e.Path, e.At = path, at
	}
}

// VersionOrTime returns a number that identifies a state of a file: its version, or its mtime if it has no version.
func VersionOrTime(version uint64, mtime int64) uint64 {
	if version == 0 {
		return uint64(mtime)
	}
	return version
}

func codeLock(c *pack.Coder, l *view.Lock) {
	extra := c.Open(3)
	codePath(c, &l.Path)
	c.Bool(&l.Record)
	c.Bool(&l.Exclusive)
	c.Close(extra)
}

// WriteQueryReply writes s as a ReplyQuery.
func WriteQueryReply(w *bufio.Writer, s *QueryReply) error {
	b, err := EncodeFrame(ReplyQuery, s.Code)
	if err != nil {
		return WriteFailure(w, err)
	}
	_, err = w.Write(b)
	return err
}

// ViewVariable is the environment variable of a run or job that selects what its commands see on peers. With the value
// "folder", they see only the carried directory, and use the peer's programs. Otherwise they see everything on the
// home's machine that they are allowed to.
const ViewVariable = "FILCH_VIEW"

// Views reports whether commands with the environment env should see the home's whole machine on peers.
func Views(env []string) bool { return !slices.Contains(env, ViewVariable+"=folder") }

// StatMode converts the mode that a change leaves behind to the format of stat(2). It returns 0 for a deletion.
func StatMode(left fs.FileMode, deleted bool) uint32 {
	if deleted {
		return 0
	}
	mode := uint32(left.Perm())
	for bit, is := range map[fs.FileMode]uint32{fs.ModeSetuid: 0o4000, fs.ModeSetgid: 0o2000, fs.ModeSticky: 0o1000} {
		if left&bit != 0 {
			mode |= is
		}
	}
	switch left.Type() {
	case 0:
		return mode | 0o100000
	case fs.ModeDir:
		return mode | 0o040000
	case fs.ModeSymlink:
		return mode | 0o120000
	}
	return mode
}
