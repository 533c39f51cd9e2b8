package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// maxRemembered bounds the values of all sources but the first, which the cross product has to store, in bytes
// with their overhead: a clear error is better than the kernel's out-of-memory killer.
const maxRemembered = 4 << 30

// stringOverhead is the memory for a stored value beyond its bytes.
const stringOverhead = 16

// Rows combines sources: linked ones advance together and end with the shortest; the resulting groups are
// crossed, the last varying fastest. It is used by one goroutine at a time.
type Rows struct {
	first *group       // streamed
	rest  []*group     // streamed once into kept
	kept  [][][]string // rows of each of rest
	limit int64        // bytes in kept

	head   []string // the current row of first
	odo    []int    // the current row of each of rest; nil before the first
	seq    uint64
	opened []*table
	skip   bool
	over   error // the error that ended the rows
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
	r := &Rows{limit: maxRemembered, skip: o.SkipBlank}
	var stdin *records // shared by all sources that name it
	var groups []*group
	for _, s := range sources {
		v, name, err := o.open(s, &stdin)
		if err != nil {
			r.Close()
			return nil, err
		}
		t, err := newTable(v, name, o.Columns)
		if err == nil && o.SkipFirst && len(groups) == 0 {
			t.skips = true
			_, err = t.next()
			t.ended = false
		}
		if err == nil || err == io.EOF {
			r.opened = append(r.opened, t)
			err = t.readHeader()
		}
		if err != nil {
			r.Close()
			return nil, err
		}
		if !s.Linked && !o.Link || len(groups) == 0 {
			groups = append(groups, &group{limit: &r.limit})
		}
		g := groups[len(groups)-1]
		g.sources = append(g.sources, t)
		if o.Link {
			g.loops = append(g.loops, loop{})
		}
	}
	r.first, r.rest = groups[0], groups[1:]
	return r, nil
}

// open opens a source. stdin is the one that is standard input, if there has been one.
func (o *Options) open(s Source, stdin **records) (values, string, error) {
	delimiter := cmp.Or(o.Delimiter, "\n")
	if s.Values != nil {
		all := s.Values
		if o.SplitValues && len(all) > 0 {
			all = strings.Split(strings.Join(all, delimiter), delimiter)
		}
		return &list{all: all}, "the command line", nil
	}
	name := s.File
	if s.File != "-" {
		f, err := openFile(s.File, delimiter)
		if err != nil {
			return nil, "", err
		}
		f.tidy = o.tidy(delimiter)
		return f, name, nil
	}
	if *stdin == nil {
		*stdin = newRecords("standard input", o.Stdin, nil, delimiter)
		(*stdin).tidy = o.tidy(delimiter)
	}
	return *stdin, "standard input", nil
}

func (o *Options) tidy(delimiter string) tidy {
	if o.Tidy && delimiter == "\n" {
		return tidyText
	}
	return rawText
}

// Names returns the names of the columns of a row, in order; nil without Header.
func (r *Rows) Names() (names []string) {
	for _, t := range r.opened {
		names = append(names, t.names...)
	}
	return names
}

// Close closes the files of all sources.
func (r *Rows) Close() error {
	var errs []error
	for _, v := range r.opened {
		errs = append(errs, v.Close())
	}
	return errors.Join(errs...)
}

// Next returns the next row, with its sequence number; io.EOF after the last.
// Any other error is final. It blocks while a source does.
func (r *Rows) Next() (Row, error) {
	columns, err := r.wanted()
	if err != nil {
		return Row{}, err
	}
	r.seq++
	return Row{Seq: r.seq, Columns: columns, Sources: len(columns)}, nil
}

// wanted is next without the rows that are skipped.
func (r *Rows) wanted() ([]string, error) {
	for r.over == nil {
		var columns []string
		columns, r.over = r.next()
		if r.over == nil && !(r.skip && allBlank(columns)) {
			return columns, nil
		}
	}
	return nil, r.over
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
	if r.odo == nil {
		if err := r.start(); err != nil {
			return nil, err
		}
	} else if !r.turn() {
		head, err := r.first.next()
		if err != nil {
			return nil, err
		}
		r.head = head
	}
	if len(r.rest) == 0 {
		return r.head, nil
	}
	columns := slices.Clone(r.head)
	for i, rows := range r.kept {
		columns = append(columns, rows[r.odo[i]]...)
	}
	return columns, nil
}

// turn advances the odometer; it returns false when all digits are back at zero.
func (r *Rows) turn() bool {
	for i := len(r.odo) - 1; i >= 0; i-- {
		r.odo[i]++
		if r.odo[i] < len(r.kept[i]) {
			return true
		}
		r.odo[i] = 0
	}
	return false
}

// start reads the first row of the first group, then all rows of the others, in this order because standard
// input may be in both. If no source has a value there are no rows.
func (r *Rows) start() error {
	r.odo = make([]int, len(r.rest))
	head, err := r.first.next()
	if err != nil {
		return err
	}
	r.head = head
	some := r.first.some
	var size int64
	for _, g := range r.rest {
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
			if size > r.limit {
				return fmt.Errorf("filch keeps all input sources except the first in memory, and they exceed %d bytes: give the largest source first", r.limit)
			}
			rows = append(rows, row)
		}
		r.kept = append(r.kept, rows)
		some = some || g.some
	}
	if !some {
		return io.EOF
	}
	return nil
}

// A group is a set of sources that advance together.
type group struct {
	sources []*table
	begun   bool
	some    bool   // any source has had a value
	loops   []loop // by source: with --link the longest one determines the end; nil: the shortest one
	limit   *int64 // bytes that may be kept
}

// next returns the next columns of each source, until one has no more. A source that is empty
// from the start counts as one empty value.
func (g *group) next() ([]string, error) {
	var row []string
	for i, s := range g.sources {
		next := s.next
		if len(g.sources) > 1 && g.loops != nil {
			next = func() ([]string, error) { return g.recycle(s, &g.loops[i]) }
		}
		columns, err := next()
		switch {
		case err == nil:
			g.some = true
		case err == io.EOF && !g.begun:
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
	g.begun = true
	return row, nil
}

// A loop is a source that begins again at its end.
type loop struct {
	past bool       // it has come to its end
	kept [][]string // the rows of a source that cannot be read again
	at   int        // the next one of kept
}

// recycle returns the next columns of a source that begins again at its end, until each source has come to its end.
func (g *group) recycle(s *table, l *loop) ([]string, error) {
	if l.past && l.kept != nil {
		l.at++
		return l.kept[(l.at-1)%len(l.kept)], nil
	}
	columns, err := s.next()
	if err == nil && !l.past && !s.lasts() {
		for _, c := range columns {
			*g.limit -= int64(len(c)) + stringOverhead
		}
		if *g.limit < 0 {
			return nil, fmt.Errorf("%s is too large for --link to keep in memory, and a pipe cannot be read twice: save it to a file first", s.name)
		}
		l.kept = append(l.kept, columns)
	}
	if err != io.EOF || !g.begun {
		return columns, err
	}
	l.past = true
	if !slices.ContainsFunc(g.loops, func(l loop) bool { return !l.past }) {
		return nil, io.EOF
	}
	if l.kept != nil {
		return g.recycle(s, l)
	}
	if err := s.restart(); err != nil {
		return nil, err
	}
	if columns, err = s.next(); err == io.EOF { // it has never had a value
		return []string{""}, nil
	}
	return columns, err
}
