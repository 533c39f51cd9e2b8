package parallel

import (
	"fmt"
	"slices"
)

// A Packing configures how the inputs of several rows are combined into one command. The zero value gives each input
// its own command.
type Packing struct {
	Most   int  // the maximum number of inputs in one command; 0 means 1
	None   bool // inputs are only counted and not passed on; if Most > 1, each becomes an empty value
	Chars  int  // the maximum length of a command line, in bytes; 0 means DefaultChars
	Share  int  // the last inputs are spread evenly over this many commands; 0 means 1
	Strict bool // an input that exceeds Chars is an error, instead of making its command fail
}

// DefaultChars limits the length of command lines with several inputs, as in xargs and GNU parallel, so that "-n
// 100000" means as many as fit. Linux allows 128 KiB in one argument, and a shell gets the whole line as one argument.
const DefaultChars = 96 << 10

// A Packer is a Feed that combines several input rows into each of its rows.
type Packer struct {
	source    *Rows
	template  *Template
	limits    Packing
	seq       uint64
	readAhead []Row // the rows of the previous command, followed by those that have been read but not yet packed
	numPacked int   // how many rows belong to the previous command
	sourceErr error // the error that ended source, usually io.EOF
}

// Pack returns a Feed that combines the rows of from, as far as p allows for the command lines that t makes. Closing
// the Feed closes from.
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
	// Empty rows count towards the limits of a command, so that they do not shift the inputs of later commands.
	if rows = slices.DeleteFunc(rows, func(r Row) bool { return r.Empty }); len(rows) == 0 {
		return Row{Seq: k.seq, Empty: true}, nil
	}
	if k.limits.None {
		row := Row{Seq: k.seq, Sources: rows[0].Sources}
		if k.limits.Most > 1 {
			row.Columns, row.Blank = make([]string, len(rows)), true
		}
		return row, nil
	}
	row := Row{Seq: k.seq, Columns: rows[0].Columns, Sources: rows[0].Sources}
	if len(rows) > 1 {
		row.Columns = make([]string, 0, len(rows)*len(row.Columns))
		for _, r := range rows {
			row.Columns = append(row.Columns, r.Columns...)
		}
	}
	return row, nil
}

// nextBatch returns the rows that go into the next command. They are valid until the next call.
func (k *Packer) nextBatch() ([]Row, error) {
	k.readAhead, k.numPacked = slices.Delete(k.readAhead, 0, k.numPacked), 0
	var size, n int
	for ; n < k.limits.Most; n++ {
		if n == len(k.readAhead) && !k.readMore() {
			break
		}
		size += k.rowSize(n)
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
	if k.limits.Share > 1 && n == len(k.readAhead) && !k.readMore() { // these are the last inputs
		n = (n + k.limits.Share - 1) / k.limits.Share
		k.limits.Most, k.limits.Share = n, 1
	}
	k.numPacked = n
	return k.readAhead[:n:n], nil
}

// readMore appends one more row to readAhead. It returns false if the source has ended.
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

// rowSize returns the number of bytes that row i of readAhead adds to the next command line.
func (k *Packer) rowSize(i int) int {
	first := k.readAhead[0]
	first.Seq = k.seq + 1 // {#} is the number of the command, not of its first input
	switch {
	case k.limits.None:
		return len(" ")
	case i == 0:
		return len(k.template.Line(first))
	}
	n := 0
	for _, v := range k.readAhead[i].Columns {
		n += k.template.lengthAddedBy(&first, v)
	}
	return n
}
