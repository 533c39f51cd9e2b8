package carry

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/machine"
)

// A result is a change on its way home: see append. Contents follow it if it hasContents.
type result struct {
	view.Change
	box   string // its path in the sandbox
	parts bool   // its contents come without their holes
	wins  bool   // it replaces whatever is there: see observedResults
}

// hasContents reports whether a change brings contents of its own.
func (c *result) hasContents() bool {
	return c.Mode.IsRegular() && c.From == "" && !c.isName() && (c.Op == view.Created || c.Op == view.Changed)
}

func (c *result) append(b []byte) []byte {
	e := c.Entry
	if c.parts {
		e.Mode |= inParts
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
	c.parts, c.Mode = c.Mode&inParts != 0, c.Mode&^inParts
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
	}
	from := int64(0)
	if c.Mode&fs.ModeAppend != 0 && s.ends {
		from = c.Was.Size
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

// A Taken says what came of results.
type Taken struct {
	Changed  int      // files, folders and links
	New, Old []string // of these, the paths of files and links that were not there before, and of those that were; without conflicts
	Secret   []string // left out, because they are Secret or elsewhere and the user has not named them
	Refused  []string // left out, because no other machine may change them: nothing else has come either
	Conflict []string // files that others have written meanwhile; the new versions have other names
}

// Err is the reason for which the task has failed; nil: it has not.
func (t *Taken) Err() error {
	if len(t.Refused) > 0 {
		return fmt.Errorf("%s: no command on another machine may change it: name it with --show, or run the command without --carry", t.Refused[0])
	}
	if len(t.Conflict) == 0 {
		return nil
	}
	more := ""
	if n := len(t.Conflict) - 1; n > 0 {
		more = fmt.Sprintf(" (and %d more files)", n)
	}
	return fmt.Errorf("%s%s: another command has written it meanwhile, and versions are not merged; write a file for each input", t.Conflict[0], more)
}

// taking has one result taken at a time, in all folders: two of them may be one inside the other.
var taking sync.Mutex

// Take brings the changes of a command into the folder. succeeded: deletions count. name is added to the names of files that
// conflict. If it fails before all is staged, nothing has changed but new folders. After any failure the caller may try the same changes again.
func (f *Folder) Take(data io.Reader, succeeded bool, name string) (Taken, error) {
	return f.TakeOnce(data, succeeded, name, nil)
}

// Appending is called before a result is appended to a file of a size, in bytes. It records that, and returns the size that it has recorded for this result and path first.
type Appending func(path string, size int64) (first int64)

// TakeOnce is Take for changes that a process may have been taking when it was killed: what it has appended is not appended again. appending may be nil.
func (f *Folder) TakeOnce(data io.Reader, succeeded bool, name string, appending Appending) (t Taken, err error) {
	taking.Lock()
	defer taking.Unlock()
	d := delivery{succeeded: succeeded, appending: appending}
	r := bufio.NewReaderSize(data, 64<<10)
	if d.wins = isObserved(r); f.seenWhole(r) {
		if _, err := os.Stat(f.dir); err != nil && f.snapshotOf() == nil { // it was moved: it would be made anew, with nothing but these changes
			return t, err
		}
		d.succeeded = succeeded || d.wins
		t, err = f.top.take(r, &d, name)
		f.fromHere(t.Conflict)
		return t, err
	}
	return f.take(r, &d, name)
}

// take is Take with the lock held.
func (f *Folder) take(r *bufio.Reader, d *delivery, name string) (t Taken, err error) {
	d.names, d.copies, d.locked = make(map[string]string), make(map[string]string), make(map[string]fs.FileMode)
	d.gone, d.turned, d.comes, d.room = make(map[string]bool), make(map[string]bool), make(map[string]bool), make(chan struct{}, syncAtOnce)
	defer f.lock(d)
	defer func() {
		for _, s := range d.files {
			if err != nil && s.after > s.before {
				f.shorten(&s)
			}
			if s.hidden != "" {
				_ = f.root.Remove(s.hidden)
			}
		}
	}()
	err = f.receive(r, d, &t)
	if err = errors.Join(err, d.synced()); err != nil || len(t.Refused) > 0 {
		return t, err
	}
	if err := f.makeWay(d, &t); err != nil {
		return t, err
	}
	slices.SortStableFunc(d.files, func(a, b staged) int { return a.turn() - b.turn() })
	changed := make(map[string]bool)
	for i := range d.files {
		if d.files[i].nowhere || f.isAppended(d, &d.files[i]) {
			continue
		}
		if d.files[i].appends { // later another name of the file would not be as the command has seen it
			f.delete(d, &t, false)
		}
		if err := f.place(&d.files[i], name, &t); err != nil {
			return t, err
		}
		changed[filepath.Dir(d.files[i].Path)] = true
	}
	f.delete(d, &t, false)
	for _, c := range d.attributes {
		if err := f.takeAttributes(&c); err != nil {
			return t, err
		}
	}
	if err := f.sync(changed); err != nil { // while all of these may be opened
		return t, err
	}
	f.lock(d)
	for _, c := range slices.Backward(d.folders) {
		if err := f.finishFolder(&c); err != nil {
			return t, err
		}
	}
	return t, nil
}

// receive reads all changes, and stages the files.
func (f *Folder) receive(r *bufio.Reader, d *delivery, t *Taken) error {
	atHome := f.atHome()
	for {
		c, err := readResult(r)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("results did not arrive whole: %w", err)
		}
		contents := c.contents(r)
		switch c.wins = d.wins; {
		case !atHome(&c):
			if f.refuses(&c) {
				t.Refused = append(t.Refused, "/"+c.Path)
			} else if n := len(t.Secret); f.isMissed(c.Path) && (n == 0 || !strings.HasPrefix(c.Path, t.Secret[n-1]+"/")) { // a folder stands for what is in it
				t.Secret = append(t.Secret, c.Path)
			}
			if c.isFirst() {
				c.Path = filepath.Join(f.Dir(), filepath.Base(c.Path))
				err = f.stage(d, staged{result: c, nowhere: true}, contents)
			} else {
				_, err = io.Copy(io.Discard, contents)
			}
		case c.Op == view.Deleted:
			d.deleted = append(d.deleted, c)
			d.gone[c.Path] = true
		case c.Mode.IsDir():
			f.unlock(d, c.Path)
			if !f.turns(d, &c) {
				err = f.takeFolder(&c)
			}
			d.folders = append(d.folders, c)
			t.Changed++
		case c.Op == view.Attributes:
			d.attributes = append(d.attributes, c) // links to the file need it as it was
			t.Changed, t.Old = t.Changed+1, append(t.Old, c.Path)
		default:
			f.unlock(d, c.Path)
			err = f.stage(d, staged{result: c, appends: f.appends(&c), first: d.names[c.Link]}, contents)
		}
		if err != nil {
			return err
		}
	}
}

// appends reports whether a command has only appended to a file, so that it does not matter what others have appended meanwhile.
func (f *Folder) appends(c *result) bool {
	if c.Mode&fs.ModeAppend == 0 || !c.hasContents() {
		return false
	}
	info, err := f.root.Lstat(c.Path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && info.Mode().IsRegular()
}

// isAppended reports whether an earlier try has appended a staged file already.
func (f *Folder) isAppended(d *delivery, s *staged) bool {
	if !s.appends || d.appending == nil {
		return false
	}
	size := int64(0)
	if info, err := f.root.Lstat(s.Path); err == nil {
		size = info.Size()
	}
	first := d.appending(s.Path, size)
	if size == first {
		return false
	}
	file, err := f.root.Open(s.Path)
	if err != nil {
		return false
	}
	defer file.Close()
	return f.has(s.hidden, io.NewSectionReader(file, first, s.Size))
}

// append appends a staged file to the one that has its name. Others may have that open to append to it, so it is not replaced.
func (f *Folder) append(s *staged) error {
	from, err := f.root.Open(s.hidden)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := f.root.OpenFile(s.Path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	info, err := to.Stat()
	if err == nil && info.Mode().Perm() != s.Mode.Perm() {
		err = f.root.Chmod(s.Path, s.Mode.Perm())
	}
	buf := make([]byte, min(s.Size+1, appendAtOnce)) // so that a line is written whole, and not into the line of another command
	if err == nil {
		var n int64
		n, err = io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, buf)
		s.before, s.after = info.Size(), info.Size()+n
	}
	return errors.Join(err, to.Sync(), to.Close(), f.root.Remove(s.hidden))
}

// shorten takes back what was appended to a file, since the whole result is tried again. It cannot once others have appended to it, too.
func (f *Folder) shorten(s *staged) {
	file, err := f.root.OpenFile(s.Path, os.O_WRONLY, 0)
	if err != nil {
		return
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.Size() == s.after {
		_ = file.Truncate(s.before)
	}
}

const appendAtOnce = 1 << 20

// place gives a staged file its name, or another one if the file has been written by others.
func (f *Folder) place(s *staged, name string, t *Taken) error {
	if top, ok := f.root.(*machine.Root); ok && !s.appends && top.RenameNew(s.hidden, s.Path) == nil {
		t.Changed, t.New = t.Changed+1, append(t.New, s.Path)
		s.hidden = ""
		return nil
	}
	info, err := f.root.Lstat(s.Path)
	switch {
	case s.appends && err == nil:
		t.Changed, t.Old = t.Changed+1, append(t.Old, s.Path)
		return f.append(s)
	case s.appends:
		s.after = s.Size
	}
	conflicts := err == nil && (!f.mayReplace(&s.result) || info.IsDir() && f.root.Remove(s.Path) != nil)
	if conflicts {
		if f.alike(s) {
			return nil
		}
		t.Conflict = append(t.Conflict, s.Path)
		s.Path += ".filch-" + name
		for ; ; s.Path += "+" { // other runs have tasks with this number, too
			if _, err := f.root.Lstat(s.Path); err != nil {
				break
			}
			if f.alike(s) {
				return nil
			}
		}
	}
	if t.Changed++; err != nil {
		t.New = append(t.New, s.Path)
	} else if !conflicts {
		t.Old = append(t.Old, s.Path)
	}
	if !f.send.travels(s.Path) {
		f.placed.Store(s.Path, true)
	}
	return f.root.Rename(s.hidden, s.Path)
}

// real returns the path of a file without links to folders in it: what may not come back does not come by way of a link either. A link that leads out stays, and is refused.
func (f *Folder) real(at string) string {
	up, rest := "", split(at)
	for links := 0; len(rest) > 1; {
		next := path.Join(up, rest[0])
		to, err := f.root.Readlink(next)
		if err != nil {
			up, rest = next, rest[1:]
			continue
		}
		absolute := filepath.IsAbs(to)
		to = path.Join(up, filepath.ToSlash(to))
		if links++; links > maxLinks || absolute || !filepath.IsLocal(to) {
			return at
		}
		up, rest = "", append(split(to), rest[1:]...)
	}
	return path.Join(append([]string{up}, rest...)...)
}

// maxLinks is how many links a path may lead through, as in Linux.
const maxLinks = 40

// isStill reports whether what a command has seen is there as it was. Of a folder only that counts.
func (f *Folder) isStill(was *view.Entry) bool {
	if was.Path == "" {
		return false
	}
	info, err := f.root.Lstat(was.Path)
	switch {
	case err != nil || info.Mode().Type() != was.Mode.Type():
		return false
	case info.IsDir():
		return true
	case info.Mode().IsRegular():
		return same(info, was)
	}
	link, err := f.root.Readlink(was.Path)
	return err == nil && link == was.Link
}
