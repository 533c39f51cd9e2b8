package carry

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"iter"
	"path/filepath"

	"github.com/filchsched/filch/exec/view"
)

// A fileChange is one change in the results of a command, in the form in which it is sent home (see appendTo). If
// hasContents is true, the file's contents follow it in the stream.
type fileChange struct {
	view.Change
	sandboxPath     string // the path in the sandbox, before Path was converted to a path at home
	isSparse        bool   // the contents are in the format of sparseEncoder
	replacesAnyFile bool   // the change was made on a snapshot's original machine, so it replaces any existing file

	keepsMode bool // the command has appended to the file and has not changed its permissions
	sawEmpty  bool // the command has appended to a file that was empty or missing; see header.go
}

// These bits of the encoded mode carry boolean fields of a fileChange. Earlier releases ignore them.
const (
	modeFresh fs.FileMode = 1 << (12 + iota)
	modeRetouched
	modeKeepsMode

	_ // modeHasVersion
	modeSawEmpty
	resultFlags = modeFresh | modeRetouched | modeKeepsMode | modeSawEmpty
)

// flags yields each field that is encoded as a bit of the mode, together with that bit.
func (c *fileChange) flags() iter.Seq2[fs.FileMode, *bool] {
	return func(yield func(fs.FileMode, *bool) bool) {
		_ = yield(modeSparse, &c.isSparse) && yield(modeFresh, &c.Fresh) && yield(modeRetouched, &c.Retouched) &&
			yield(modeKeepsMode, &c.keepsMode) && yield(modeSawEmpty, &c.sawEmpty)
	}
}

// hasContents reports whether the contents of a file follow the change in the stream.
func (c *fileChange) hasContents() bool {
	return c.Mode.IsRegular() && c.From == "" && !c.isExtraLink() && (c.Op == view.Created || c.Op == view.Changed)
}

func (c *fileChange) appendTo(b []byte) []byte {
	e := c.Entry
	for bit, set := range c.flags() {
		if *set {
			e.Mode |= bit
		}
	}
	b = appendEntry(append(b, byte(c.Op)), &e)
	source := c.Source
	// The format has no room for more fields, so the requested permissions travel in the source entry, which earlier
	// releases ignore if From is empty.
	if c.From == "" {
		source.Mode = c.Requested
	}
	return appendEntry(appendEntry(appendText(b, c.From), &c.Was), &source)
}

// endOfResults is the byte that ends a list of changes. It takes the place of the next change's operation.
const endOfResults = 0

// readResult reads the next change, without its contents. It returns io.EOF after the last one.
func readResult(r *bufio.Reader) (c fileChange, err error) {
	op, err := r.ReadByte()
	if err == nil && op == endOfResults {
		return c, io.EOF
	}
	c.Op = view.Op(op)
	read := func(e *view.Entry) { // does nothing after an error
		if err == nil {
			*e, err = readEntry(r)
		}
	}
	read(&c.Entry)
	c.sandboxPath = c.Path
	for bit, set := range c.flags() {
		*set, c.Mode = c.Mode&bit != 0, c.Mode&^bit
	}
	if err == nil {
		c.From, err = readText(r, maxPathLen)
	}
	read(&c.Was)
	read(&c.Source)
	if c.From == "" {
		c.Requested, c.Source.Mode = c.Source.Mode.Perm(), 0
	}
	if err == nil && (c.Op < view.Created || c.Op > view.Deleted || !filepath.IsLocal(c.Path)) {
		err = errProtocol
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return c, err
}

const (
	// manyResults is the number of changes above which a command's result files are handled in bulk: the peer does not
	// cache the small ones, and the home syncs them together.
	manyResults = 256
	// minCachedResultSize is the size in bytes from which one of manyResults is cached. Caching a smaller file takes
	// about as long as fetching it later, which most often is not necessary.
	minCachedResultSize = 4 << 10
)

// writeChanges encodes a command's changes with their contents, followed by endOfResults.
func (s *homeClient) writeChanges(w io.Writer, changes []view.Change) error {
	for _, change := range changes {
		file, cache := change.File, len(changes) <= manyResults || change.Size >= minCachedResultSize
		change.Entry, change.Was, change.Source = rootRelative(change.Entry), rootRelative(change.Was), rootRelative(change.Source)
		change.From = change.Source.Path
		if err := s.writeChange(w, &fileChange{Change: change, sandboxPath: change.Path}, file, cache); err != nil {
			return err
		}
	}
	_, err := w.Write([]byte{endOfResults})
	return err
}

// writeTimes encodes the new times of directories and symbolic links. They follow the end of the changes, where homes
// of earlier releases stop reading.
func (s *homeClient) writeTimes(w io.Writer, times []view.Change) error {
	if len(times) == 0 {
		return nil
	}
	return s.writeChanges(w, times)
}

// writeChange encodes one change, with the contents of the local file. With cache, it also caches the contents, since a
// later command on this node may need them.
func (s *homeClient) writeChange(w io.Writer, c *fileChange, file string, cache bool) error {
	if c.isExtraLink() && c.Mode&fs.ModeAppend != 0 {
		return nil // the home must append to the file only once
	}
	if c.Mode.IsRegular() && !s.sendHardLinks {
		c.Link = ""
	}
	for _, e := range []*view.Entry{&c.Entry, &c.Was, &c.Source} {
		if e.Path != "" {
			e.MTime += s.clockOffset
		}
		e.Version = 0 // file versions are sent separately, with the facts that the home validates (see premises)
	}
	from := int64(0)
	if c.Mode&fs.ModeAppend != 0 && s.sendAppends {
		from, c.sawEmpty = c.Was.Size, c.Was.Size == 0
		c.keepsMode = c.Was.Path != "" && c.Was.Mode.Perm() == c.Mode.Perm() || c.Was.Path == "" && c.Fresh && !c.Retouched
		c.Op, c.Size, c.Was = view.Created, c.Size-from, view.Entry{}
	}
	c.isSparse = s.sendSparse && c.hasContents()
	if _, err := w.Write(c.appendTo(nil)); err != nil || !c.hasContents() {
		return err
	}
	to, end := w, func() error { return nil }
	if c.isSparse {
		parts := &sparseEncoder{Writer: w}
		to, end = parts, parts.flush
	}
	is, err := s.cache.copyFile(to, file, from, c.Size, cache)
	if err = errors.Join(err, end()); err != nil || from > 0 || !cache {
		return err
	}
	s.cache.rememberHashes(s.folder, &c.Entry, is)
	s.noteCached(c.Entry)
	return nil
}
