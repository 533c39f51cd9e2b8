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
	from  *Rows
	t     *Template
	p     Packing
	seq   uint64
	ahead []Row // read already, for the next commands
	over  error // what from has returned at its end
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
	return &Packer{from: from, t: t, p: p}
}

// Close implements Feed.
func (k *Packer) Close() error { return k.from.Close() }

// Next implements Feed.
func (k *Packer) Next() (Row, error) {
	rows, err := k.gather()
	if err != nil {
		return Row{}, err
	}
	k.seq++
	if k.p.None {
		row := Row{Seq: k.seq, Sources: rows[0].Sources}
		if k.p.Most > 1 {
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

// gather returns the rows that go into the next command.
func (k *Packer) gather() ([]Row, error) {
	var size, n int
	for ; n < k.p.Most; n++ {
		if n == len(k.ahead) && !k.read() {
			break
		}
		size += k.size(k.ahead[n], n == 0)
		if size+1 <= k.p.Chars {
			continue
		}
		if n == 0 && k.p.Strict {
			return nil, fmt.Errorf("--max-chars: the command for %.60q has %d characters, but the limit is %d", k.ahead[0].Columns, size+1, k.p.Chars)
		}
		n = max(n, 1)
		break
	}
	if len(k.ahead) == 0 {
		return nil, k.over
	}
	if k.p.Share > 1 && n == len(k.ahead) && !k.read() { // the inputs end here
		n = (n + k.p.Share - 1) / k.p.Share
		k.p.Most, k.p.Share = n, 1
	}
	rows := k.ahead[:n:n]
	k.ahead = k.ahead[n:]
	return rows, nil
}

// read reads one more row ahead; false: there is none.
func (k *Packer) read() bool {
	if k.over != nil {
		return false
	}
	row, err := k.from.Next()
	if k.over = err; err != nil {
		return false
	}
	k.ahead = append(k.ahead, row)
	return true
}

// size is how much of a command line a row takes.
func (k *Packer) size(row Row, first bool) int {
	switch {
	case k.p.None:
		return len(" ")
	case first:
		return len(k.t.Line(row))
	}
	n := 0
	for _, v := range row.Columns {
		n += k.t.growth(v)
	}
	return n
}
