package parallel

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
)

// A teeFeed gives every row the whole of a stream as its standard input. The stream is stored in a file, so that any
// number of commands can read it at their own pace.
type teeFeed struct {
	Feed
	file *os.File
	size int64
}

// Tee reads r to its end, and returns a Feed of the rows of from with that data as their standard input. Closing the
// Feed closes from.
func Tee(r io.Reader, from Feed) (Feed, error) {
	f, err := createUnlinkedFile("")
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--tee: %w", err), from.Close())
	}
	t := &teeFeed{Feed: from, file: f}
	if t.size, err = io.Copy(f, bufio.NewReaderSize(r, readBufferSize)); err != nil {
		return nil, errors.Join(fmt.Errorf("--tee: cannot save standard input to a temporary file: %w", err), t.Close())
	}
	return t, nil
}

// Next implements Feed.
func (t *teeFeed) Next() (Row, error) {
	row, err := t.Feed.Next()
	if err == nil {
		row.Stdin = fileSection(t.file, 0, t.size, nil)
	}
	return row, err
}

// Close implements Feed.
func (t *teeFeed) Close() error { return errors.Join(t.Feed.Close(), t.file.Close()) }
