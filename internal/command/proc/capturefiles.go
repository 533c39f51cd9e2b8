package proc

import (
	"io"
	"os"
	"strconv"
)

// This file lets a Capture use files that exist already, so that large data is not copied into a temporary file.

// An insertedFile is a part of a stream that stays in another file.
type insertedFile struct {
	*io.SectionReader
	file *os.File
	at   int64 // how many bytes of the Spool's own data precede the part
}

// Insert continues the stream with size bytes of file, from offset on, without copying them. The Capture closes the file,
// which must not change until then. Insert must not be used with Command.OutputLimit, Printed or Capture.Skip.
func (s *Spool) Insert(file *os.File, offset, size int64) {
	s.inserted = append(s.inserted, insertedFile{io.NewSectionReader(file, offset, size), file, s.storedBytes})
	s.insertedBytes += size
}

// readAt reads a part of the stream, without its tail, from a single one of the places in which it is stored.
func (c *Capture) readAt(p []byte, at int64) (int, error) {
	for _, part := range c.inserted {
		if at < part.at {
			p = p[:min(int64(len(p)), part.at-at)]
			break
		}
		if at < part.at+part.Size() {
			return part.ReadAt(p, at-part.at)
		}
		at -= part.Size()
	}
	if c.file == nil {
		return copy(p, c.mem[at:]), nil
	}
	return c.file.ReadAt(p, c.fileOffset+at)
}

// OpenFile opens the temporary file of c for reading, if that file has exactly the whole stream. It returns nil otherwise,
// and on systems other than Linux. The file outlives c, and the caller closes it.
func (c *Capture) OpenFile() *os.File {
	hasOwnFile := c.file != nil && c.shelf == nil && c.fileOffset == 0
	if !hasOwnFile || c.err != nil || c.omitted > 0 || len(c.inserted) > 0 {
		return nil
	}
	file, _ := os.Open("/proc/self/fd/" + strconv.Itoa(int(c.file.Fd())))
	return file
}

// CaptureOfFile returns a Capture of the first size bytes of a file from Capture.OpenFile. The Capture closes the file.
func CaptureOfFile(file *os.File, size int64) *Capture {
	var spool Spool
	spool.Insert(file, 0, size)
	return spool.Capture()
}

// LostCapture returns a Capture whose whole stream was lost because of err.
func LostCapture(err error) *Capture {
	return &Capture{err: &Failure{Op: "cannot store a command's output", Err: err}}
}
