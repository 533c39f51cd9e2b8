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

// A result is a change on its way home: see append. Contents follow it if it hasContents.
type result struct {
	view.Change
	box   string // its path in the sandbox
	parts bool   // its contents come without their holes
	wins  bool   // it replaces whatever is there: see observedResults

	keepsMode bool // the command has appended to the file and has not changed its permissions
}

// These bits of a mode carry fields of a result. Earlier releases ignore them.
const (
	modeFresh fs.FileMode = 1 << (12 + iota)
	modeRetouched
	modeKept

	resultFlags = modeFresh | modeRetouched | modeKept
)

// flags yields the fields of a result that travel as bits of its mode.
func (c *result) flags() iter.Seq2[fs.FileMode, *bool] {
	return func(yield func(fs.FileMode, *bool) bool) {
		_ = yield(inParts, &c.parts) && yield(modeFresh, &c.Fresh) && yield(modeRetouched, &c.Retouched) && yield(modeKept, &c.keepsMode)
	}
}

// hasContents reports whether a change brings contents of its own.
func (c *result) hasContents() bool {
	return c.Mode.IsRegular() && c.From == "" && !c.isName() && (c.Op == view.Created || c.Op == view.Changed)
}

func (c *result) append(b []byte) []byte {
	e := c.Entry
	for bit, set := range c.flags() {
		if *set {
			e.Mode |= bit
		}
	}
	b = appendEntry(append(b, byte(c.Op)), &e)
	return appendEntry(appendEntry(appendText(b, c.From), &c.Was), &c.Source)
}

// endOfResults is where the next change would begin.
const endOfResults = 0

// readResult returns io.EOF behind the last one.
func readResult(r *bufio.Reader) (c result, err error) {
	op, err := r.ReadByte()
	if err == nil && op == endOfResults {
		return c, io.EOF
	}
	c.Op = view.Op(op)
	read := func(e *view.Entry) { // after an error it does nothing
		if err == nil {
			*e, err = readEntry(r)
		}
	}
	read(&c.Entry)
	c.box = c.Path
	for bit, set := range c.flags() {
		*set, c.Mode = c.Mode&bit != 0, c.Mode&^bit
	}
	if err == nil {
		c.From, err = readText(r, maxPath)
	}
	read(&c.Was)
	read(&c.Source)
	if err == nil && (c.Op < view.Created || c.Op > view.Deleted || !filepath.IsLocal(c.Path)) {
		err = errCode
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return c, err
}

// packAll writes what a command changed.
func (s *source) packAll(w io.Writer, changes []view.Change) error {
	for _, change := range changes {
		file := change.File
		change.Entry, change.Was, change.Source = within(change.Entry), within(change.Was), within(change.Source)
		change.From = change.Source.Path
		if err := s.pack(w, &result{Change: change, box: change.Path}, file); err != nil {
			return err
		}
	}
	_, err := w.Write([]byte{endOfResults})
	return err
}

// packTimes writes the new times of directories and links behind the changes, where earlier releases have stopped reading.
func (s *source) packTimes(w io.Writer, times []view.Change) error {
	if len(times) == 0 {
		return nil
	}
	return s.packAll(w, times)
}

// pack writes a change, of which file has the contents. They also go into the stock, for the next command that needs them here.
func (s *source) pack(w io.Writer, c *result, file string) error {
	if c.isName() && c.Mode&fs.ModeAppend != 0 {
		return nil // the home appends to the file once
	}
	if c.Mode.IsRegular() && !s.links {
		c.Link = ""
	}
	for _, e := range []*view.Entry{&c.Entry, &c.Was, &c.Source} {
		if e.Path != "" {
			e.MTime += s.ahead
		}
		e.Version = 0 // it travels in the premises
	}
	from := int64(0)
	if c.Mode&fs.ModeAppend != 0 && s.ends {
		from = c.Was.Size
		c.keepsMode = c.Was.Path != "" && c.Was.Mode.Perm() == c.Mode.Perm() || c.Was.Path == "" && c.Fresh && !c.Retouched
		c.Op, c.Size, c.Was = view.Created, c.Size-from, view.Entry{}
	}
	c.parts = s.parts && c.hasContents()
	if _, err := w.Write(c.append(nil)); err != nil || !c.hasContents() {
		return err
	}
	to, end := w, func() error { return nil }
	if c.parts {
		parts := &partsWriter{Writer: w}
		to, end = parts, parts.end
	}
	is, err := s.stock.copyFile(to, file, from, c.Size)
	if err = errors.Join(err, end()); err != nil || from > 0 {
		return err
	}
	s.stock.remember(s.folder, &c.Entry, is)
	s.has(c.Entry)
	return nil
}
