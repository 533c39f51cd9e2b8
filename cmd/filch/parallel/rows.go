package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// maxStoredInputBytes bounds the values of all sources but the first, which the cross product has to store, in bytes
// with their overhead: a clear error is better than the kernel's out-of-memory killer.
const maxStoredInputBytes = 4 << 30

// stringOverhead is the memory for a stored value beyond its bytes.
const stringOverhead = 16

// Rows combines sources: linked ones advance together and end with the shortest; the resulting groups are
// crossed, the last varying fastest. It is used by one goroutine at a time.
type Rows struct {
	firstGroup     *sourceGroup   // streamed
	otherGroups    []*sourceGroup // streamed once into kept
	storedRows     [][][]string   // rows of each of rest
	maxStoredBytes int64          // bytes in kept

	currentFirst []string // the current row of first
	odometer     []int    // the current row of each of rest; nil before the first
	seq          uint64
	readers      []*columnReader
	skipsBlank   bool
	finalErr     error // the error that ended the rows
}

// Options configure how sources are read.
type Options struct {
	Stdin       io.Reader
	Delimiter   string // between records; "" is a newline
	Tidy        bool   // remove what editors add to text: a byte-order mark, CR before a newline, UTF-16
	SplitValues bool   // values of the command line are cut at the delimiter, too
	SkipBlank   bool   // leave out rows that consist of white space
	SkipFirst   bool   // the first record of the first source is no input
	Link        bool   // all sources advance together, and shorter ones begin again until the longest has ended
	Columns
}

// OpenRows opens all sources at once, so that a missing file is reported before any task has run. The caller
// closes the Rows.
func OpenRows(sources []Source, o Options) (*Rows, error) {
	if len(sources) == 0 {
		sources = []Source{Stdin}
	}
	r := &Rows{maxStoredBytes: maxStoredInputBytes, skipsBlank: o.SkipBlank}
	var stdin *recordReader // shared by all sources that name it
	var groups []*sourceGroup
	for _, s := range sources {
		v, name, err := o.open(s, &stdin)
		if err != nil {
			r.Close()
			return nil, err
		}
		t, err := newColumnReader(v, name, o.Columns)
		if err == nil && o.SkipFirst && len(groups) == 0 {
			t.skipsFirst = true
			_, err = t.next()
			t.atEOF = false
		}
		if err == nil || err == io.EOF {
			r.readers = append(r.readers, t)
			err = t.readHeader()
		}
		if err != nil {
			r.Close()
			return nil, err
		}
		if !s.Linked && !o.Link || len(groups) == 0 {
			groups = append(groups, &sourceGroup{bytesAvailable: &r.maxStoredBytes})
		}
		g := groups[len(groups)-1]
		g.sources = append(g.sources, t)
		if o.Link {
			g.loops = append(g.loops, sourceLoop{})
		}
	}
	r.firstGroup, r.otherGroups = groups[0], groups[1:]
	return r, nil
}

// open opens a source. stdin is the one that is standard input, if there has been one.
func (o *Options) open(s Source, stdin **recordReader) (valueReader, string, error) {
	delimiter := cmp.Or(o.Delimiter, "\n")
	if s.Values != nil {
		all := s.Values
		if o.SplitValues && len(all) > 0 {
			all = strings.Split(strings.Join(all, delimiter), delimiter)
		}
		return &valueList{values: all}, "the command line", nil
	}
	name := s.File
	if s.File != "-" {
		f, err := openRecordFile(s.File, delimiter)
		if err != nil {
			return nil, "", err
		}
		f.textMode = o.textModeFor(delimiter)
		return f, name, nil
	}
	if *stdin == nil {
		*stdin = newRecordReader("standard input", o.Stdin, nil, delimiter)
		(*stdin).textMode = o.textModeFor(delimiter)
	}
	return *stdin, "standard input", nil
}

func (o *Options) textModeFor(delimiter string) textMode {
	if o.Tidy && delimiter == "\n" {
		return textUndetected
	}
	return rawText
}

// Names returns the names of the columns of a row, in order; nil without Header.
func (r *Rows) Names() (names []string) {
	for _, t := range r.readers {
		names = append(names, t.columnNames...)
	}
	return names
}

// Close closes the files of all sources.
func (r *Rows) Close() error {
	var errs []error
	for _, v := range r.readers {
		errs = append(errs, v.Close())
	}
	return errors.Join(errs...)
}

// Next returns the next row, with its sequence number; io.EOF after the last.
// Any other error is final. It blocks while a source does.
func (r *Rows) Next() (Row, error) {
	columns, err := r.nextUnskipped()
	if err != nil {
		return Row{}, err
	}
	r.seq++
	return Row{Seq: r.seq, Columns: columns, Sources: len(columns)}, nil
}

// nextUnskipped is next without the rows that are skipped.
func (r *Rows) nextUnskipped() ([]string, error) {
	for r.finalErr == nil {
		var columns []string
		columns, r.finalErr = r.next()
		if r.finalErr == nil && !(r.skipsBlank && allBlank(columns)) {
			return columns, nil
		}
	}
	return nil, r.finalErr
}

func allBlank(columns []string) bool {
	for _, c := range columns {
		if strings.Trim(c, whiteSpace) != "" {
			return false
		}
	}
	return true
}

func (r *Rows) next() ([]string, error) {
	if r.odometer == nil {
		if err := r.start(); err != nil {
			return nil, err
		}
	} else if !r.advanceOdometer() {
		head, err := r.firstGroup.next()
		if err != nil {
			return nil, err
		}
		r.currentFirst = head
	}
	if len(r.otherGroups) == 0 {
		return r.currentFirst, nil
	}
	columns := slices.Clone(r.currentFirst)
	for i, rows := range r.storedRows {
		columns = append(columns, rows[r.odometer[i]]...)
	}
	return columns, nil
}

// advanceOdometer advances the odometer; it returns false when all digits are back at zero.
func (r *Rows) advanceOdometer() bool {
	for i := len(r.odometer) - 1; i >= 0; i-- {
		r.odometer[i]++
		if r.odometer[i] < len(r.storedRows[i]) {
			return true
		}
		r.odometer[i] = 0
	}
	return false
}

// start reads the first row of the first group, then all rows of the others, in this order because standard
// input may be in both. If no source has a value there are no rows.
func (r *Rows) start() error {
	r.odometer = make([]int, len(r.otherGroups))
	head, err := r.firstGroup.next()
	if err != nil {
		return err
	}
	r.currentFirst = head
	some := r.firstGroup.hasValue
	var size int64
	for _, g := range r.otherGroups {
		var rows [][]string
		for {
			row, err := g.next()
			if err == io.EOF {
				break
			}
			if err != nil {
				return err
			}
			for _, v := range row {
				size += int64(len(v)) + stringOverhead
			}
			if size > r.maxStoredBytes {
				return fmt.Errorf("filch keeps all input sources except the first in memory, and they exceed %d bytes: give the largest source first", r.maxStoredBytes)
			}
			rows = append(rows, row)
		}
		r.storedRows = append(r.storedRows, rows)
		some = some || g.hasValue
	}
	if !some {
		return io.EOF
	}
	return nil
}

// A group is a set of sources that advance together.
type sourceGroup struct {
	sources        []*columnReader
	hasStarted     bool
	hasValue       bool         // any source has had a value
	loops          []sourceLoop // by source: with --link the longest one determines the end; nil: the shortest one
	bytesAvailable *int64       // bytes that may be kept
}

// next returns the next columns of each source, until one has no more. A source that is empty
// from the start counts as one empty value.
func (g *sourceGroup) next() ([]string, error) {
	var row []string
	for i, s := range g.sources {
		next := s.next
		if len(g.sources) > 1 && g.loops != nil {
			next = func() ([]string, error) { return g.nextLooping(s, &g.loops[i]) }
		}
		columns, err := next()
		switch {
		case err == nil:
			g.hasValue = true
		case err == io.EOF && !g.hasStarted:
			columns = []string{""}
		default:
			return nil, err
		}
		if i == 0 {
			row = slices.Clip(columns)
		} else {
			row = append(row, columns...)
		}
	}
	g.hasStarted = true
	return row, nil
}

// A loop is a source that begins again at its end.
type sourceLoop struct {
	reachedEnd bool       // it has come to its end
	storedRows [][]string // the rows of a source that cannot be read again
	nextIndex  int        // the next one of kept
}

// nextLooping returns the next columns of a source that begins again at its end, until each source has come to its end.
func (g *sourceGroup) nextLooping(s *columnReader, l *sourceLoop) ([]string, error) {
	if l.reachedEnd && l.storedRows != nil {
		l.nextIndex++
		return l.storedRows[(l.nextIndex-1)%len(l.storedRows)], nil
	}
	columns, err := s.next()
	if err == nil && !l.reachedEnd && !s.canRewind() {
		for _, c := range columns {
			*g.bytesAvailable -= int64(len(c)) + stringOverhead
		}
		if *g.bytesAvailable < 0 {
			return nil, fmt.Errorf("%s is too large for --link to keep in memory, and a pipe cannot be read twice: save it to a file first", s.sourceName)
		}
		l.storedRows = append(l.storedRows, columns)
	}
	if err != io.EOF || !g.hasStarted {
		return columns, err
	}
	l.reachedEnd = true
	if !slices.ContainsFunc(g.loops, func(l sourceLoop) bool { return !l.reachedEnd }) {
		return nil, io.EOF
	}
	if l.storedRows != nil {
		return g.nextLooping(s, l)
	}
	if err := s.restart(); err != nil {
		return nil, err
	}
	if columns, err = s.next(); err == io.EOF { // it has never had a value
		return []string{""}, nil
	}
	return columns, err
}
