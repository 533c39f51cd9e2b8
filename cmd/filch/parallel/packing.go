package parallel

import (
	"fmt"
	"slices"
)

// A Packing puts the inputs of several rows into one command. The zero value gives each its own.
type Packing struct {
	Most   int  // inputs in one command, at most; 0 means 1
	None   bool // the command gets no input: only their number counts. With Most each is empty
	Chars  int  // the longest command line, in bytes; 0 is DefaultChars
	Share  int  // when the inputs end, those that are left are shared evenly among so many commands; 0 means 1
	Strict bool // an input that does not fit within Chars is an error; else its command fails
}

// DefaultChars bounds command lines that have several inputs, as in xargs and parallel, so that "-n
// 100000" means: as many as fit. Linux allows 128 KiB in one argument, which is how a shell gets the line.
const DefaultChars = 96 << 10

// A Packer is a Feed of rows that have the inputs of several rows of another one.
type Packer struct {
	source    *Rows
	template  *Template
	limits    Packing
	seq       uint64
	readAhead []Row // read already, for the next commands
	sourceErr error // what from has returned at its end
}

// Pack returns rows whose lines, made by t, are as long as p allows. It closes from.
func Pack(from *Rows, t *Template, p Packing) Feed {
	if p.Most <= 1 && p.Chars == 0 && !p.None {
		return from
	}
	p.Most = max(1, p.Most)
	if p.Chars == 0 {
		p.Chars = DefaultChars
	}
	return &Packer{source: from, template: t, limits: p}
}

// Close implements Feed.
func (k *Packer) Close() error { return k.source.Close() }

// Next implements Feed.
func (k *Packer) Next() (Row, error) {
	rows, err := k.nextBatch()
	if err != nil {
		return Row{}, err
	}
	k.seq++
	if k.limits.None {
		row := Row{Seq: k.seq, Sources: rows[0].Sources}
		if k.limits.Most > 1 {
			row.Columns, row.Blank = make([]string, len(rows)), true
		}
		return row, nil
	}
	row := Row{Seq: k.seq, Columns: rows[0].Columns, Sources: rows[0].Sources}
	if len(rows) > 1 {
		row.Columns = slices.Clip(row.Columns) // a source's own slice stays unchanged
		for _, r := range rows[1:] {
			row.Columns = append(row.Columns, r.Columns...)
		}
	}
	return row, nil
}

// nextBatch returns the rows that go into the next command.
func (k *Packer) nextBatch() ([]Row, error) {
	var size, n int
	for ; n < k.limits.Most; n++ {
		if n == len(k.readAhead) && !k.readMore() {
			break
		}
		size += k.rowSize(k.readAhead[n], n == 0)
		if size+1 <= k.limits.Chars {
			continue
		}
		if n == 0 && k.limits.Strict {
			return nil, fmt.Errorf("--max-chars: the command for %.60q has %d characters, but the limit is %d", k.readAhead[0].Columns, size+1, k.limits.Chars)
		}
		n = max(n, 1)
		break
	}
	if len(k.readAhead) == 0 {
		return nil, k.sourceErr
	}
	if k.limits.Share > 1 && n == len(k.readAhead) && !k.readMore() { // the inputs end here
		n = (n + k.limits.Share - 1) / k.limits.Share
		k.limits.Most, k.limits.Share = n, 1
	}
	rows := k.readAhead[:n:n]
	k.readAhead = k.readAhead[n:]
	return rows, nil
}

// readMore reads one more row ahead; false: there is none.
func (k *Packer) readMore() bool {
	if k.sourceErr != nil {
		return false
	}
	row, err := k.source.Next()
	if k.sourceErr = err; err != nil {
		return false
	}
	k.readAhead = append(k.readAhead, row)
	return true
}

// rowSize is how much of a command line a row takes.
func (k *Packer) rowSize(row Row, first bool) int {
	switch {
	case k.limits.None:
		return len(" ")
	case first:
		return len(k.template.Line(row))
	}
	n := 0
	for _, v := range row.Columns {
		n += k.template.lengthAddedBy(v)
	}
	return n
}
