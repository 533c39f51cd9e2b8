package carry

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/names"
	"github.com/filchsched/filch/exec/view/tree"
	"github.com/filchsched/filch/internal/framing"
)

// This file defines the queries that a peer sends about the home's machine, and their replies. On the stream, a query
// is requestQuery, a length and an encoded machineQuery. A reply is replyQuery, a length and an encoded queryReply.
const (
	requestQuery = 's'
	replyQuery   = 'S'
)

// platform is this node's operating system and architecture. If the home has a different one, commands run in directory
// mode with this node's programs.
const platform = runtime.GOOS + "/" + runtime.GOARCH

// A machineQuery is a peer's question about the home's machine. Kind determines which other fields are used.
type machineQuery struct {
	Kind uint8
	// Path is the absolute path for queryDir and queryEntry. For queryChanged, it is the program that is about to
	// start, if the peer wants the paths that this program usually accesses (its trail). For queryExtendTrail, it is the
	// program that has accessed the reported paths.
	Path string
	// Since holds, for queryChanged, the position up to which the peer has received the changes of each filch process
	// at home. For queryMayChange, it holds the position at which the command began.
	Since []changeCursor
	// Knows holds, for queryChanged, the directories that the peer has from other filch processes at home, with their
	// checksums. For queryMayChange, it holds the paths that a command has changed, with their modes.
	Knows []pathValue

	Reads []string    // for queryChanged and queryMayChange: files that the peer has newly cached
	Began int64       // for queryMayChange and queryEdits: the command's start, in Unix nanoseconds at home
	Locks []view.Lock // for queryLocks: the file locks that a command wants to take

	Request []byte // for queryName: a request for the name service with the socket Path

	SkipReadCheck bool // for queryChanged: the home does not stat every cached file, which is too slow for a dialogue
	WithSubdirs   bool // for queryDir: the home may add the listings of subdirectories (neighbours.go)
}

// These are the values of machineQuery.Kind. There are more in edits.go, returns.go, forbidden.go, consent.go,
// names.go and processor.go.
const (
	queryOwner       = iota + 1 // asks for the user that runs commands at home
	queryDir                    // asks for the listing of a directory
	queryEntry                  // looks up one name in a directory that may not be listed
	queryChanged                // asks which of the listed directories have changed
	queryMayChange              // asks which of the given paths peers may not change
	queryShowAdvice             // asks what to pass to --allow-write for a path that is not shared (see returns.go)
	queryExtendTrail            // adds to the home's record of the paths that a program accesses
)

// A changeCursor is a position in the changes that one filch process at home reports. Of is the ID of the process, and
// Now is the position. There can be many such processes, because with filch exec each command has its own home.
type changeCursor struct{ Of, Now uint64 }

// A pathValue is a path with a number, such as a checksum, a mode or a version, depending on where it is used.
type pathValue struct {
	Path string
	Is   uint64
}

// A queryReply is the home's answer to a machineQuery.
type queryReply struct {
	Missing      bool     // the path does not exist
	UID, GID     uint32   // for queryOwner: the user that runs commands at home
	Groups       []uint32 // for queryOwner: the groups of the user that runs commands at home
	Clock        int64    // the time at home or, with Edited, of the edit, in Unix nanoseconds
	System       string   // for queryOwner: the home's operating system and architecture
	Wants        bool     // for queryChanged: the home wants a report of cached large files (see Locator)
	changeCursor          // Of identifies the answering process; Now is set only for queryChanged
	Entry        tree.Entry
	Folders      []dirUpdate
	// Paths holds the forbidden paths for queryMayChange, and the paths that the program usually accesses for
	// queryChanged.
	Paths  []string
	Edited string // for queryMayChange and queryEdits: the cached file that changed first

	CPUFeatures string   // for queryOwner and queryProcessor: native.Features of the home's machine; "" if unknown
	NameSockets []string // for queryOwner: the sockets of the home's name services
	NameReply   []byte   // for queryName

	Validates bool // for queryChanged: the home serves a snapshot, and wants premises with the results (siblings.go)

	// Features lists, for queryOwner, the features of the answering process, which need not be those of its node.
	Features       []string
	IsProjectTrail bool // for queryChanged: Paths were recorded for this project, and not only for the program

	CacheFiles []string // for queryMayChange and the queries of forbidden.go: new files that the home would drop
	MayRestart bool     // for the queries of forbidden.go: the command can restart at home
}

// A dirUpdate is the listing of a directory at home. If Part is set, it has only the entries that have changed, and
// Gone holds the names that were removed.
type dirUpdate struct {
	Path string
	tree.Folder
	Part      bool
	Gone      []string
	Installed bool // the directory belongs to the system or to a program, not to the user's work
}

const (
	// maxQuerySize and maxReplySize limit the encoded size of queries and replies, in bytes.
	maxQuerySize = 64 << 20
	maxReplySize = 256 << 20
	// maxListLen limits the names in one directory, and the length of every other list in a message.
	maxListLen = 10_000_000
	// minEntrySize is the smallest encoded size of a tree.Entry, in bytes.
	minEntrySize = 15
)

func (l *machineQuery) code(c *pack.Coder) {
	extra := c.OpenLater(4, 6)
	c.U8(&l.Kind)
	c.Text(&l.Path, maxPathLen)
	pack.List(c, &l.Since, maxListLen, 3, func(c *pack.Coder, k *changeCursor) {
		extra := c.Open(2)
		c.U64(&k.Of)
		c.U64(&k.Now)
		c.Close(extra)
	})
	pack.List(c, &l.Knows, maxListLen, 3, codePathValue)
	if extra >= 3 {
		pack.List(c, &l.Reads, maxListLen, 1, codePath)
		c.I64(&l.Began)
		pack.List(c, &l.Locks, maxListLen, 4, codeLock)
		extra -= 3
		if extra >= 1 {
			c.Bytes(&l.Request, names.MaxRequestSize)
			extra--
		}
		if extra >= 1 {
			c.Bool(&l.SkipReadCheck)
			extra--
		}
		if extra >= 1 {
			c.Bool(&l.WithSubdirs)
			extra--
		}
	}
	c.Close(extra)
}

func codePathValue(c *pack.Coder, k *pathValue) {
	extra := c.Open(2)
	codePath(c, &k.Path)
	c.U64(&k.Is)
	c.Close(extra)
}

func codePath(c *pack.Coder, s *string) { c.Text(s, maxPathLen) }

func (s *queryReply) code(c *pack.Coder) {
	extra := c.OpenLater(12, 9)
	c.Bool(&s.Missing)
	c.U32(&s.UID)
	c.U32(&s.GID)
	pack.List(c, &s.Groups, maxListLen, 1, func(c *pack.Coder, g *uint32) { c.U32(g) })
	c.I64(&s.Clock)
	c.Text(&s.System, maxPathLen)
	c.U64(&s.Of)
	c.U64(&s.Now)
	codeTreeEntry(c, &s.Entry)
	pack.List(c, &s.Folders, maxListLen, 6, func(c *pack.Coder, f *dirUpdate) {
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
	if extra >= 1 {
		codePath(c, &s.Edited)
		extra--
	}
	if extra >= 3 {
		c.Text(&s.CPUFeatures, maxPathLen)
		pack.List(c, &s.NameSockets, names.MaxSockets, 1, codePath)
		c.Bytes(&s.NameReply, names.MaxReplySize)
		extra -= 3
		if extra >= 1 {
			c.Bool(&s.Validates)
			extra--
		}
		if extra >= 2 {
			pack.List(c, &s.Features, maxListLen, 1, codePath)
			c.Bool(&s.IsProjectTrail)
			extra -= 2
			if extra >= 2 {
				pack.List(c, &s.CacheFiles, maxListLen, 1, codePath)
				c.Bool(&s.MayRestart)
				extra -= 2
			}
		}
	}
	c.Close(extra)
}

func codeDir(c *pack.Coder, f *tree.Folder) {
	extra := c.Open(4)
	pack.List(c, &f.Entries, maxListLen, minEntrySize, codeTreeEntry)
	codeTreeEntry(c, &f.Own)
	c.Bool(&f.Partial)
	c.Bool(&f.Missing)
	c.Close(extra)
}

func codeTreeEntry(c *pack.Coder, e *tree.Entry) {
	extra := c.Open(14)
	c.Text(&e.Name, maxPathLen)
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
	c.Text(&e.Link, maxPathLen)
	c.Bool(&e.Withheld)
	c.Close(extra)
}

// encodeFrame returns a frame: the byte b, the length of the value that code writes, and that value.
func encodeFrame(b byte, code func(*pack.Coder)) ([]byte, error) {
	var c pack.Coder
	c.Write(nil)
	code(&c)
	return append(binary.AppendUvarint([]byte{b}, uint64(len(c.B))), c.B...), c.Err
}

// decodeFrame decodes a frame after its first byte. most limits its length.
func decodeFrame(r *bufio.Reader, most uint64, code func(*pack.Coder)) error {
	b, err := framing.ReadVarying(r, most)
	if errors.Is(err, framing.ErrTooLong) {
		return fmt.Errorf("%w: %w", errProtocol, err)
	} else if err != nil {
		return err
	}
	rest, ok := pack.Skip(b, pack.MaxDepth)
	if !ok || len(rest) > 0 {
		return errProtocol
	}
	var c pack.Coder
	c.Read(b)
	code(&c)
	if c.Err != nil {
		return fmt.Errorf("%w: %w", errProtocol, c.Err)
	}
	return nil
}

// askFramed sends the home a frame that begins with the byte ask, and decodes the reply, a frame that begins with the
// byte say.
func askFramed[A any](ctx context.Context, s *homeClient, ask byte, question func(*pack.Coder), say byte, code func(*A, *pack.Coder)) (answer A, err error) {
	b, err := encodeFrame(ask, question)
	if err != nil {
		return answer, err
	}
	err = s.ask(ctx, func() []byte { return b }, func(t *homeStream) error {
		is, err := t.readReplyKind()
		if err == nil && is != say {
			err = errProtocol
		}
		if err == nil {
			answer = *new(A) // an attempt on a broken stream may have filled part of it
			err = decodeFrame(t.r, maxReplySize, func(c *pack.Coder) { code(&answer, c) })
		}
		return err
	})
	return answer, err
}

// dirChecksum returns the checksum of a directory listing, which must have times by the home's clock. It is the sum of
// the entries' checksums, so a change to any entry changes it.
func dirChecksum(f *tree.Folder) uint64 {
	sum := entryChecksum(&f.Own)
	if f.Partial {
		sum++
	}
	for i := range f.Entries {
		sum += entryChecksum(&f.Entries[i])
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

// partialUpdate returns the update for a directory in which only the given names have changed.
func partialUpdate(path string, f *tree.Folder, names []string) dirUpdate {
	p := dirUpdate{Path: path, Folder: tree.Folder{Own: f.Own, Partial: f.Partial}, Part: true}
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

// applyTo returns the full listing that results from applying a partial update to was. It does not modify was.
func (f *dirUpdate) applyTo(was *tree.Folder) tree.Folder {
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
