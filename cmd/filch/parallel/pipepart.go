package parallel

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
)

// Parts is a Feed that gives each row one part of a file as its standard input. The parts are not loaded into memory:
// each is copied from the file to its command through a pipe.
type Parts struct {
	separator     *recordSeparator
	headerPattern *regexp.Regexp // matches the header of each file; nil if there is no header
	files         []*os.File
	sizes         []int64
	config        Blocks
	seq           uint64

	fileIndex int   // the index of the file that is being divided among commands
	offset    int64 // the offset in the current file at which the next command's input begins
	header    []byte
}

// OpenParts returns a Feed of the parts of the named files. If divides is positive, the block size is chosen so that
// all files together yield about that many parts.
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
			n, _ := f.ReadAt(start, 0) // a read error will surface when a command reads the file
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

// Concatenate returns a reader for the contents of the named files, one after the other. The files stay open until the
// process exits.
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

// WholeFiles returns a Feed with one row for each named file, which becomes the command's standard input. It opens all
// files at once, so the caller may remove them afterwards.
func WholeFiles(names []string) (Feed, error) {
	w := new(wholeFileFeed)
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return nil, errors.Join(err, w.Close())
		}
		w.files = append(w.files, f)
	}
	return w, nil
}

type wholeFileFeed struct {
	files     []*os.File
	nextIndex int
}

func (w *wholeFileFeed) Next() (Row, error) {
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

func (w *wholeFileFeed) Close() (err error) {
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

// nextFile advances to the next file that has data after its header. It returns io.EOF if there is none.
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

// fileSection returns an Input that consists of header followed by the bytes of f in the range [from, to).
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

// copyBufferSize is the size of the reads with which a file is copied to a command.
const copyBufferSize = 256 << 10

// initialRegexpSearchSize is the number of bytes that are first searched for a separator that is a regular expression. The
// last match counts, so this size determines the cuts, as it does in GNU parallel.
const initialRegexpSearchSize = 128 << 10

// boundaryFrom returns a record boundary at or after the offset at, or the size of the file if there is none.
func (p *Parts) boundaryFrom(f *os.File, at, size int64) (int64, error) {
	if len(p.separator.text) == 0 {
		return min(at, size), nil
	}
	length := int64(readBufferSize)
	if p.separator.pattern != nil {
		length = initialRegexpSearchSize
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
