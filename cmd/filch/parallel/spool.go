package parallel

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
)

// A spool is a Feed of rows that were all read before the first one is returned, since their number or another order is
// wanted. They wait in a file without a name, and in memory is one number for each.
type spool struct {
	from   Feed
	file   *os.File
	places []int64 // of the rows in file, in the order in which they are returned
	next   int

	shuffled bool
	r        *bufio.Reader // of file
}

// Gather reads all rows of a feed and returns them with their total, in the order of shuffle if it is not nil. It closes from.
// dir is for the file: "" is the default directory for temporary files.
func Gather(from Feed, shuffle *rand.Rand, dir string) (Feed, error) {
	s := &spool{from: from}
	err := s.fill(dir)
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	if s.shuffled = shuffle != nil; s.shuffled {
		shuffle.Shuffle(len(s.places), func(i, j int) { s.places[i], s.places[j] = s.places[j], s.places[i] })
	}
	return s, nil
}

func (s *spool) fill(dir string) (err error) {
	if s.file, err = namelessFile(dir); err != nil {
		return fmt.Errorf("cannot save the inputs to a temporary file: %w", err)
	}
	w := bufio.NewWriterSize(s.file, readBuffer)
	var at int64
	for {
		row, err := s.from.Next()
		if err == io.EOF {
			return w.Flush()
		}
		if err != nil {
			return err
		}
		s.places = append(s.places, at)
		record := binary.AppendUvarint(nil, uint64(row.Sources))
		record = binary.AppendUvarint(record, uint64(len(row.Columns)))
		for _, c := range row.Columns {
			record = binary.AppendUvarint(record, uint64(len(c)))
			record = append(record, c...)
		}
		if _, err := w.Write(record); err != nil {
			return fmt.Errorf("cannot save the inputs to a temporary file: %w", err)
		}
		at += int64(len(record))
	}
}

// Next implements Feed.
func (s *spool) Next() (Row, error) {
	if s.next == len(s.places) {
		return Row{}, io.EOF
	}
	if s.r == nil || s.shuffled {
		s.r = bufio.NewReader(io.NewSectionReader(s.file, s.places[s.next], 1<<62))
	}
	s.next++
	row := Row{Seq: uint64(s.next), Total: uint64(len(s.places))}
	var err error
	number := func() int {
		n, e := binary.ReadUvarint(s.r)
		err = errors.Join(err, e)
		return int(n)
	}
	row.Sources = number()
	for n := number(); n > 0 && err == nil; n-- {
		value := make([]byte, number())
		if _, e := io.ReadFull(s.r, value); e != nil {
			err = errors.Join(err, e)
		}
		row.Columns = append(row.Columns, string(value))
	}
	if err != nil {
		return Row{}, fmt.Errorf("cannot read back input %d: %w", s.next, err)
	}
	return row, nil
}

// Close implements Feed.
func (s *spool) Close() error {
	err := s.from.Close()
	if s.file != nil {
		err = errors.Join(err, s.file.Close())
	}
	return err
}
