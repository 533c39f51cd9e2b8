package carry

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"runtime"
	"slices"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/tree"
)

// This file has the questions of a node that shows its commands their home's machine, and the form of the answers. On the stream a question is
// requestQuery, its length and itself, and an answer replyQuery, its length and itself.
const (
	requestQuery = 's'
	replyQuery   = 'S'
)

// platform is what programs are made for: on another one a command has the node's own.
const platform = runtime.GOOS + "/" + runtime.GOARCH

// A look is a question about the home's machine.
type machineQuery struct {
	Kind  uint8
	Path  string         // absolute; of queryDir and queryEntry. Of queryChanged: the program that begins, if the node wants its trail
	Since []changeCursor // for queryChanged: what processes of the home have said last
	Knows []pathValue    // for queryChanged: folders that the node has from other processes, and their sums; for queryMayChange: paths that a command has changed, and their modes

	Reads []string    // for queryChanged and queryMayChange: further files that the node has cached
	Began int64       // for queryMayChange and queryEdits: when the command began, by the home's clock, in nanoseconds since 1970
	Locks []view.Lock // for queryLocks
}

// The kinds of looks.
const (
	queryOwner     = iota + 1 // the user that runs commands at home
	queryDir                  // what is in a folder
	queryEntry                // one name in a folder that may not be listed
	queryChanged              // which of the listed folders have changed
	queryMayChange            // which paths may not be changed from elsewhere
	queryNeeds                // what to pass to --show: a command has needed a path that does not travel, and will run at home (returns.go)
	queryTrail                // nothing: these paths belong to the trail of a program
)

// A cursor says up to which change a process of the home has told the node of changes: with filch exec each command has a home of its own.
type changeCursor struct{ Of, Now uint64 }

// A known path is what a node says of one.
type pathValue struct {
	Path string
	Is   uint64
}

// A sight is the answer to a look.
type queryReply struct {
	Missing      bool     // there is no such path
	UID, GID     uint32   // of queryOwner
	Groups       []uint32 // likewise
	Clock        int64    // likewise: the time at home, nanoseconds since 1970
	System       string   // likewise: system and processor
	Wants        bool     // of queryChanged: the home would like to know which large files the node has (Locator)
	changeCursor          // of the process that answers, for queryChanged; else only Of
	Entry        tree.Entry
	Folders      []dirUpdate
	Paths        []string // of queryMayChange; of queryChanged: the trail
	Edited       string   // of queryMayChange and queryEdits: the cached file that has changed first, at the time Clock
}

// A dirUpdate is what is in a folder of the home. If it is a part, its entries are those that have changed, and the names that are gone are with it.
type dirUpdate struct {
	Path string
	tree.Folder
	Part      bool
	Gone      []string
	Installed bool // it is no work of the user's, but the system or a program
}

const (
	// maxQuerySize and maxReplySize bound questions and answers, bytes.
	maxQuerySize = 64 << 20
	maxReplySize = 256 << 20
	// maxNames bounds the names in one folder, and the folders of one answer.
	maxNames = 10_000_000
	// minEntrySize is the least that an entry takes, bytes.
	minEntrySize = 15
)

func (l *machineQuery) code(c *pack.Coder) {
	extra := c.OpenLater(4, 3)
	c.U8(&l.Kind)
	c.Text(&l.Path, maxPathLen)
	pack.List(c, &l.Since, maxNames, 3, func(c *pack.Coder, k *changeCursor) {
		extra := c.Open(2)
		c.U64(&k.Of)
		c.U64(&k.Now)
		c.Close(extra)
	})
	pack.List(c, &l.Knows, maxNames, 3, codePathValue)
	if extra >= 3 {
		pack.List(c, &l.Reads, maxNames, 1, codePath)
		c.I64(&l.Began)
		pack.List(c, &l.Locks, maxNames, 4, codeLock)
		extra -= 3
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
	extra := c.OpenLater(12, 1)
	c.Bool(&s.Missing)
	c.U32(&s.UID)
	c.U32(&s.GID)
	pack.List(c, &s.Groups, maxNames, 1, func(c *pack.Coder, g *uint32) { c.U32(g) })
	c.I64(&s.Clock)
	c.Text(&s.System, maxPathLen)
	c.U64(&s.Of)
	c.U64(&s.Now)
	codeTreeEntry(c, &s.Entry)
	pack.List(c, &s.Folders, maxNames, 6, func(c *pack.Coder, f *dirUpdate) {
		extra := c.Open(5)
		codePath(c, &f.Path)
		codeDir(c, &f.Folder)
		c.Bool(&f.Part)
		pack.List(c, &f.Gone, maxNames, 1, codePath)
		c.Bool(&f.Installed)
		c.Close(extra)
	})
	pack.List(c, &s.Paths, maxNames, 1, codePath)
	c.Bool(&s.Wants)
	if extra >= 1 {
		codePath(c, &s.Edited)
		extra--
	}
	c.Close(extra)
}

func codeDir(c *pack.Coder, f *tree.Folder) {
	extra := c.Open(4)
	pack.List(c, &f.Entries, maxNames, minEntrySize, codeTreeEntry)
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

// encodeFrame returns a value behind a byte and its length.
func encodeFrame(b byte, code func(*pack.Coder)) ([]byte, error) {
	var c pack.Coder
	c.Write(nil)
	code(&c)
	return append(binary.AppendUvarint([]byte{b}, uint64(len(c.B))), c.B...), c.Err
}

// readFrame reads a value behind its first byte.
func readFrame(r *bufio.Reader, most uint64, code func(*pack.Coder)) error {
	n, err := binary.ReadUvarint(r)
	if err == nil && n > most {
		err = fmt.Errorf("%w: %d bytes", errProtocol, n)
	}
	if err != nil {
		return err
	}
	b, err := io.ReadAll(io.LimitReader(r, int64(n))) // it grows with what comes, not with what is announced
	if err == nil && uint64(len(b)) < n {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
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

// askFramed asks the home a question that begins with a byte, and returns the answer, which begins with another one.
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
			answer = *new(A) // part of it may be there from a stream that was lost
			err = readFrame(t.r, maxReplySize, func(c *pack.Coder) { code(&answer, c) })
		}
		return err
	})
	return answer, err
}

// dirChecksum tells a folder from others. Its times are the home's. It is a sum over the entries, so that it changes with each of them in a moment.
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

// partialUpdate returns what has changed in a folder: these names.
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

// applyTo returns the whole folder of which was is the former state. Entries of was stay as they are.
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
