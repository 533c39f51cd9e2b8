package parallel

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
)

// Parts is a Feed of rows that have the parts of files on their standard inputs. No part is in memory: its command reads the file, through a pipe.
type Parts struct {
	separator     *recordSeparator
	headerPattern *regexp.Regexp // of the header; nil: there is none
	files         []*os.File
	sizes         []int64
	config        Blocks
	seq           uint64

	fileIndex int   // the file that is divided
	offset    int64 // in it
	header    []byte
}

// OpenParts returns the rows of files. With divides, the parts have such a size that all files together give about so many.
func OpenParts(names []string, b Blocks, divides int) (_ *Parts, err error) {
	p := &Parts{config: b}
	if p.separator, err = newRecordSeparator(b.Marks); err != nil {
		return nil, err
	}
	if b.Header != "" {
		if p.headerPattern, err = regexp.Compile(`\A(?:` + b.Header + ")"); err != nil {
			return nil, fmt.Errorf("--header: %q is not a valid regular expression (filch uses RE2 syntax): %w", b.Header, err)
		}
	}
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("cannot open the input file %q: %w", name, unwrapPathError(err)), p.Close())
		}
		p.files = append(p.files, f)
		size, err := f.Seek(0, io.SeekEnd)
		if info, e := f.Stat(); err != nil || e != nil || info.IsDir() {
			return nil, errors.Join(fmt.Errorf("--pipe-part: %q is not a seekable file: use --pipe and pass the data on standard input", name), p.Close())
		}
		if b.Text {
			start := make([]byte, min(size, encodingSampleSize))
			n, _ := f.ReadAt(start, 0) // the command that reads the file reports an error
			warnOfUTF16(start[:n], name, b.Warn)
		}
		p.sizes = append(p.sizes, size)
	}
	if divides > 0 {
		total := int64(0)
		for _, size := range p.sizes {
			total += size
		}
		p.config.Size = int(total/int64(divides)) + 1
	}
	return p, nil
}

// Concatenate returns the contents of files, one after the other. They stay open as long as the process.
func Concatenate(names []string) (io.Reader, error) {
	readers := make([]io.Reader, len(names))
	for i, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("cannot open the input file %q: %w", name, unwrapPathError(err))
		}
		readers[i] = f
	}
	return io.MultiReader(readers...), nil
}

// WholeFiles returns a row for each file, which its command has on standard input. The files may be removed at once.
func WholeFiles(names []string) (Feed, error) {
	w := new(wholeFiles)
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return nil, errors.Join(err, w.Close())
		}
		w.files = append(w.files, f)
	}
	return w, nil
}

type wholeFiles struct {
	files     []*os.File
	nextIndex int
}

func (w *wholeFiles) Next() (Row, error) {
	if w.nextIndex == len(w.files) {
		return Row{}, io.EOF
	}
	f := w.files[w.nextIndex]
	info, err := f.Stat()
	if err != nil {
		return Row{}, err
	}
	w.nextIndex++
	return Row{Seq: uint64(w.nextIndex), Stdin: fileSection(f, 0, info.Size(), nil)}, nil
}

func (w *wholeFiles) Close() (err error) {
	for _, f := range w.files {
		err = errors.Join(err, f.Close())
	}
	return err
}

// Next implements Feed.
func (p *Parts) Next() (Row, error) {
	if p.fileIndex == 0 && p.offset == 0 || p.fileIndex < len(p.files) && p.offset >= p.sizes[p.fileIndex] {
		if err := p.nextFile(); err != nil {
			return Row{}, err
		}
	}
	f, size := p.files[p.fileIndex], p.sizes[p.fileIndex]
	to, err := p.boundaryFrom(f, p.offset+int64(p.config.Size), size)
	if err != nil {
		return Row{}, fmt.Errorf("cannot read %s: %w", f.Name(), unwrapPathError(err))
	}
	row := Row{Stdin: fileSection(f, p.offset, to, p.header), Part: true}
	p.offset = to
	p.seq++
	row.Seq = p.seq
	return row, nil
}

// nextFile goes to the first part of the next file that has any, behind its header; io.EOF: there is none.
func (p *Parts) nextFile() error {
	if p.offset > 0 {
		p.fileIndex++
	}
	for ; p.fileIndex < len(p.files); p.fileIndex++ {
		p.offset, p.header = 0, nil
		f, size := p.files[p.fileIndex], p.sizes[p.fileIndex]
		if p.headerPattern != nil {
			start := make([]byte, min(size, maxHeaderSize))
			if _, err := f.ReadAt(start, 0); err != nil && err != io.EOF {
				return fmt.Errorf("cannot read %s: %w", f.Name(), unwrapPathError(err))
			}
			if found := p.headerPattern.FindIndex(start); found != nil {
				p.offset, p.header = int64(found[1]), start[:found[1]:found[1]]
			}
		}
		if p.offset < size {
			return nil
		}
	}
	return io.EOF
}

// fileSection is a part of a file as the standard input of a command, behind a header.
func fileSection(f *os.File, from, to int64, header []byte) Input {
	return &pipeInput{size: int64(len(header)) + to - from, write: func(w io.Writer) error {
		if len(header) > 0 {
			if _, err := w.Write(header); err != nil {
				return err
			}
		}
		r := io.NewSectionReader(f, from, to-from)
		_, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, make([]byte, max(1, min(to-from, copyBufferSize))))
		return err
	}}
}

// copyBufferSize is the size of a read from a file on its way to a command.
const copyBufferSize = 256 << 10

// patternSearchSize is how far an expression is searched for at first, in bytes. The last match counts, so this decides where GNU parallel cuts.
const patternSearchSize = 128 << 10

// boundaryFrom returns a border at or behind at, or the size of the file.
func (p *Parts) boundaryFrom(f *os.File, at, size int64) (int64, error) {
	if len(p.separator.text) == 0 {
		return min(at, size), nil
	}
	length := int64(readBufferSize)
	if p.separator.pattern != nil {
		length = patternSearchSize
	}
	for ; at < size; length *= 4 {
		b := make([]byte, min(length, size-at))
		if _, err := f.ReadAt(b, at); err != nil && err != io.EOF {
			return 0, err
		}
		if n := p.separator.findBoundary(b); n >= 0 {
			return at + int64(n), nil
		}
		if at+length >= size {
			break
		}
		if length > maxBlockSize {
			return 0, errors.New("a record is too long: set the record separator with --recend")
		}
	}
	return size, nil
}

// Close implements Feed.
func (p *Parts) Close() error {
	var errs []error
	for _, f := range p.files {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}
