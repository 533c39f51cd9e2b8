package parallel

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// A Source is one input source: values from the command line, or a file of
// records.
type Source struct {
	Values []string // the values from the command line; if nil, the values come from File
	File   string   // the path of a file of values; "-" is standard input
	Linked bool     // the source advances together with the previous one, instead of being crossed with it
}

// Stdin is the default input source, standard input.
var Stdin = Source{File: "-"}

// Separators are the words that begin input sources on a command line. The zero value stands for ::: and ::::.
type Separators struct{ Values, Files string }

// classify reports whether arg begins an input source and, if so, whether it introduces files and whether the source
// advances together with the previous one, as with ":::+".
func (s Separators) classify(arg string) (files, linked, ok bool) {
	arg, linked = strings.CutSuffix(arg, "+")
	switch arg {
	case cmp.Or(s.Values, ":::"):
		return false, linked, true
	case cmp.Or(s.Files, "::::"):
		return true, linked, true
	}
	return false, false, false
}

// Split splits the arguments of a run into the words of the command and
// the sources after ":::", ":::+", "::::" and "::::+".
func (s Separators) Split(args []string) (command []string, sources []Source) {
	next := func() int {
		return slices.IndexFunc(args, func(arg string) bool { _, _, ok := s.classify(arg); return ok })
	}
	n := next()
	if n < 0 {
		return args, nil
	}
	command, args = args[:n], args[n:]
	for len(args) > 0 {
		files, linked, _ := s.classify(args[0])
		args = args[1:]
		if n = next(); n < 0 {
			n = len(args)
		}
		given := args[:n]
		args = args[n:]
		if !files { // the first source has no source to be linked with
			sources = append(sources, Source{Values: given, Linked: linked && len(sources) > 0})
			continue
		}
		for _, f := range given {
			sources = append(sources, Source{File: f, Linked: linked && len(sources) > 0})
		}
	}
	return command, sources
}

const (
	// maxRecordSize limits the length of one value. Linux allows at most 128 KiB for an argument, so a longer record is
	// a mistake, such as a missing -0. The limit is far above that, so that the affected task reports the mistake and
	// the other rows still run.
	maxRecordSize = 64 << 20
	// readBufferSize is the size of a single read from an input source, in bytes.
	readBufferSize = 64 << 10
)

// A valueReader reads the values of an open input source. next returns io.EOF after the last value.
type valueReader interface {
	next() (string, error)
	canRewind() bool // reports whether rewind may be called
	rewind() error   // makes next start again at the first value
	io.Closer
}

// A valueList is a source of values from the command line.
type valueList struct {
	values    []string
	nextIndex int
}

func (l *valueList) next() (string, error) {
	if l.nextIndex == len(l.values) {
		return "", io.EOF
	}
	l.nextIndex++
	return l.values[l.nextIndex-1], nil
}

func (l *valueList) canRewind() bool { return true }
func (l *valueList) rewind() error   { l.nextIndex = 0; return nil }
func (l *valueList) Close() error    { return nil }

// A recordReader reads delimited values from a file. The last record needs no delimiter.
type recordReader struct {
	name         string
	r            *bufio.Reader
	file         *os.File // the underlying file, or nil if the reader must not close or rewind its input
	delimiter    string
	textMode     textMode // what is removed from the text in addition to the delimiter
	hasHeader    bool     // the first record names the columns
	recordNumber int      // the number of the current record, from 1, for error messages
	maxSize      int      // the maximum length of a record, in bytes
}

func newRecordReader(name string, r io.Reader, file *os.File, delimiter string) *recordReader {
	return &recordReader{name: name, r: bufio.NewReaderSize(r, readBufferSize), file: file, delimiter: delimiter, maxSize: maxRecordSize}
}

func (s *recordReader) next() (string, error) {
	record, terminated, err := s.readRaw()
	if err == nil {
		record = s.textMode.trimCR(record, terminated, s.recordNumber)
	}
	return record, err
}

// readRaw returns the next record without trimming a carriage return, and reports whether the delimiter followed it.
func (s *recordReader) readRaw() (record string, terminated bool, err error) {
	if s.recordNumber == 0 && s.textMode != rawText {
		if err := s.handleBOM(); err != nil {
			return "", false, err
		}
		if s.hasHeader && s.textMode == textUndetected {
			s.detectCR()
		}
	}
	s.recordNumber++
	last := s.delimiter[len(s.delimiter)-1]
	chunk, err := s.r.ReadSlice(last)
	if err == nil && len(chunk) <= s.maxSize && len(s.delimiter) == 1 {
		return string(chunk[:len(chunk)-1]), true, nil
	}
	return s.readRemainder(chunk, err)
}

// readRemainder reads the rest of a record that starts with chunk. It handles records that are longer than the buffer,
// the last record, and delimiters of several bytes.
func (s *recordReader) readRemainder(chunk []byte, err error) (record string, terminated bool, _ error) {
	var long []byte
	last := s.delimiter[len(s.delimiter)-1]
	for len(long) <= s.maxSize {
		long = append(long, chunk...)
		if err == nil && bytes.HasSuffix(long, []byte(s.delimiter)) || err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			break
		}
		chunk, err = s.r.ReadSlice(last)
	}
	terminated = err == nil && bytes.HasSuffix(long, []byte(s.delimiter))
	switch {
	case terminated:
		long = long[:len(long)-len(s.delimiter)]
	case err == io.EOF && len(long) == 0:
		return "", false, io.EOF
	case err != nil && err != io.EOF && !errors.Is(err, bufio.ErrBufferFull):
		return "", false, fmt.Errorf("cannot read %s after record %d: %w", s.name, s.recordNumber-1, err)
	}
	if len(long) > s.maxSize {
		return "", false, fmt.Errorf("record %d of %s is longer than %d bytes: check the separator (newline, or NUL with -0)", s.recordNumber, s.name, s.maxSize)
	}
	return string(long), terminated, nil
}

// canRewind reports whether the source is a regular file. A pipe can be read only once.
func (s *recordReader) canRewind() bool {
	if s.file == nil {
		return false
	}
	info, err := s.file.Stat()
	return err == nil && info.Mode().IsRegular()
}

func (s *recordReader) rewind() error {
	if _, err := s.file.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("cannot read %s again: %w", s.name, err)
	}
	s.r = bufio.NewReaderSize(s.file, readBufferSize) // replaces any UTF-16 decoder
	s.recordNumber = 0
	return nil
}

func (s *recordReader) Close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

// openRecordFile opens a file of records.
func openRecordFile(path, delimiter string) (*recordReader, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("cannot open the input file %q: %w", path, unwrapPathError(err))
	}
	if info, err := f.Stat(); err == nil && info.IsDir() {
		f.Close()
		return nil, fmt.Errorf("cannot read the input file %q: it is a directory", path)
	}
	return newRecordReader(fmt.Sprintf("%q", path), f, f, delimiter), nil
}

// unwrapPathError returns the cause inside an *os.PathError, for messages that already name the operation and the path.
func unwrapPathError(err error) error {
	var pe *os.PathError
	if errors.As(err, &pe) {
		return pe.Err
	}
	return err
}
