package input

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// A Source is the home's end of a forwarded input. It is safe for concurrent use.
type Source struct {
	file  *os.File
	kind  uint32 // file type (S_IFMT bits) from stat(2)
	start int64  // for a file, its offset when the Source was created

	mu    sync.Mutex
	taken int64    // bytes consumed from the input; for a file, the offset from start, or -1 if unknown
	next  []byte   // bytes after taken that have been peeked at
	ended bool     // the end of the input was reached
	err   error    // sticky error that makes the input unusable
	head  []byte   // the consumed bytes, while they fit in keptMemory
	spill *os.File // the consumed bytes, once they exceed keptMemory; nil until then
	lost  error    // why the consumed bytes could not be saved
	copy  [2]int   // scratch pipe for peeking at a pipe with tee
	here  *Pipe    // feeds a command at the home; nil if that command reads the input directly
}

// keptMemory is the number of consumed bytes that are saved in memory before they spill to a file.
const keptMemory = 1 << 20

// New returns a Source that reads from f, or nil if f has nothing to read. The caller must keep f open, and must close
// the Source.
func New(f *os.File) *Source {
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil || st.Mode&unix.S_IFMT == unix.S_IFCHR && st.Rdev == unix.Mkdev(1, 3) { // /dev/null
		return nil
	}
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	if _, err := unix.Poll(fds, 0); err == nil && fds[0].Revents == unix.POLLHUP {
		// An empty pipe with no writer, such as make gives its commands.
		return nil
	}
	s := &Source{file: f, kind: st.Mode & unix.S_IFMT, copy: [2]int{-1, -1}}
	if s.isFile() {
		s.start, _ = f.Seek(0, io.SeekCurrent)
	}
	return s
}

// IsTerminal reports whether the input is a terminal. s may be nil.
func (s *Source) IsTerminal() bool {
	if s == nil {
		return false
	}
	_, err := unix.IoctlGetTermios(int(s.file.Fd()), unix.TCGETS)
	return err == nil
}

// isFile reports whether the input is seekable: a regular file or a block device.
func (s *Source) isFile() bool { return s.kind == unix.S_IFREG || s.kind == unix.S_IFBLK }

// Short returns the whole contents of the input and its initial offset, if it is a regular file of at most MaxShort
// bytes. It also seeks back to that offset, in case an earlier command moved it. For any other input ok is false. s may
// be nil.
func (s *Source) Short() (text []byte, at int64, ok bool) {
	if !s.IsShort() || s.MoveTo(s.start) != nil {
		return nil, 0, false
	}
	text = make([]byte, MaxShort+1)
	n, err := s.file.ReadAt(text, 0)
	return text[:n], s.start, err == io.EOF && n <= MaxShort
}

// IsShort reports whether the input is a regular file of at most MaxShort bytes. s may be nil.
func (s *Source) IsShort() bool {
	var st unix.Stat_t
	return s != nil && s.kind == unix.S_IFREG && unix.Fstat(int(s.file.Fd()), &st) == nil && st.Size <= MaxShort
}

// MoveTo seeks the input file to at, the offset at which a command left its copy.
func (s *Source) MoveTo(at int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isFile() {
		return errUnsent
	}
	return s.take(at - s.start)
}

// Next answers a Question. If the command has read everything that it was sent, Next waits until input is available or
// ctx is done.
func (s *Source) Next(ctx context.Context, q Question) (Part, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.take(q.At); err != nil || q.Most <= 0 {
		return Part{}, err
	}
	if !s.isFile() && q.From > s.taken+int64(len(s.next)) {
		return Part{}, errUnsent
	}
	for {
		part, err := s.look(&q)
		if err == unix.EINTR {
			continue
		}
		if err != unix.EAGAIN {
			if err != nil && !q.Waits { // defer the error, so that a command that never reads does not fail
				return Part{Hidden: true}, nil
			}
			if err != nil {
				err = fmt.Errorf("standard input: %w", err)
			}
			return part, err
		}
		if q.At < q.From {
			return Part{}, nil
		}
		s.mu.Unlock()
		came := s.wait(ctx)
		s.mu.Lock()
		if !came {
			return Part{}, nil
		}
	}
}

// take consumes the input up to at, the number of bytes that the command has read.
func (s *Source) take(at int64) error {
	n := at - s.taken
	switch {
	case s.err != nil:
		return s.err
	case s.isFile():
		if n != 0 {
			if _, err := s.file.Seek(s.start+at, io.SeekStart); err != nil {
				return fmt.Errorf("standard input: %w", err)
			}
			s.taken = at
		}
		return nil
	case n <= 0:
		return nil
	case n > int64(len(s.next)):
		return errUnsent
	}
	got := make([]byte, n)
	for rest := got; len(rest) > 0; {
		k, err := 0, error(nil)
		if s.isReady() {
			k, err = unix.Read(int(s.file.Fd()), rest)
		}
		if err == unix.EINTR {
			continue
		}
		if k <= 0 || !bytes.HasPrefix(s.next[len(got)-len(rest):], rest[:k]) {
			s.err = errShared
			return s.err
		}
		rest = rest[k:]
	}
	s.next = s.next[n:]
	s.keep(got)
	return nil
}

// keep saves consumed bytes, so that the command can be restarted. If they cannot be saved, a restart will fail.
func (s *Source) keep(b []byte) {
	if s.spill == nil && s.lost == nil {
		if s.taken+int64(len(b)) <= keptMemory {
			s.head = append(s.head, b...)
		} else if s.spill, s.lost = createSpill(); s.lost == nil {
			_, s.lost = s.spill.Write(s.head)
			s.head = nil
		}
	}
	if s.spill != nil && s.lost == nil {
		_, s.lost = s.spill.WriteAt(b, s.taken)
	}
	s.taken += int64(len(b))
}

// createSpill creates an unlinked temporary file, which disappears with this process.
func createSpill() (*os.File, error) {
	f, err := os.CreateTemp("", "filch-input-")
	if err != nil {
		return nil, err
	}
	return f, os.Remove(f.Name())
}

// look returns the input from offset q.From on, or EAGAIN if none is available yet.
func (s *Source) look(q *Question) (Part, error) {
	most := min(q.Most, MaxPart)
	switch {
	case s.isFile():
		buf := make([]byte, most)
		n, err := s.file.ReadAt(buf, s.start+q.From)
		if n > 0 || err == io.EOF {
			err = nil
		}
		return Part{Data: buf[:n], End: n == 0 && err == nil}, err
	case q.From < s.taken:
		buf := make([]byte, min(int64(most), s.taken-q.From))
		n, err := s.again(buf, q.From)
		return Part{Data: buf[:n]}, err
	case s.ended:
		return Part{End: true}, nil
	}
	sent := int(q.From - s.taken)
	data, err := s.peek(sent + most)
	if err == nil && len(data) > len(s.next) { // never shrink next: two attempts of the command may be asking at once
		s.next = data
	}
	if err == nil && sent > 0 {
		if len(data) <= sent {
			return Part{}, unix.EAGAIN
		}
		return Part{Data: data[sent:]}, nil
	}
	if err == errHidden {
		if !s.isReady() {
			return Part{}, unix.EAGAIN
		}
		if !q.Waits {
			return Part{Hidden: true}, nil
		}
		n := 0
		data = make([]byte, most)
		if n, err = unix.Read(int(s.file.Fd()), data); err != nil {
			return Part{}, err
		}
		data = data[:n]
		s.keep(data)
	}
	s.ended = len(data) == 0 && err == nil
	return Part{Data: data, End: s.ended}, err
}

// again reads saved input, which was consumed earlier, at offset at.
func (s *Source) again(buf []byte, at int64) (int, error) {
	switch {
	case s.lost != nil:
		return 0, fmt.Errorf("cannot restart the command, because its standard input could not be saved: %w: free up space, or set TMPDIR to a larger disk", s.lost)
	case s.spill == nil:
		return copy(buf, s.head[at:]), nil
	}
	return s.spill.ReadAt(buf, at)
}

// pipeSize is the size in bytes to which pipes are enlarged, and the most that Linux allows by default. It lets the
// writer produce the next part while the command reads the current part.
const pipeSize = 2 * MaxPart

// errHidden means that the input cannot be read without consuming it.
var errHidden = errors.New("standard input is a kind of file that filch cannot read ahead in without consuming the data")

// peek returns up to most bytes of the input without consuming them.
func (s *Source) peek(most int) ([]byte, error) {
	fd := int(s.file.Fd())
	if s.kind == unix.S_IFSOCK {
		if kind, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE); err != nil || kind != unix.SOCK_STREAM {
			return nil, errHidden
		}
		buf := make([]byte, most)
		n, _, err := unix.Recvfrom(fd, buf, unix.MSG_PEEK|unix.MSG_DONTWAIT)
		return buf[:max(n, 0)], err
	}
	if s.kind != unix.S_IFIFO {
		return nil, errHidden
	}
	if s.copy[0] < 0 {
		if err := unix.Pipe2(s.copy[:], unix.O_CLOEXEC); err != nil {
			return nil, err
		}
	}
	if s.taken > 0 { // the command has begun to read
		for _, pipe := range []int{fd, s.copy[1]} {
			if size, err := unix.FcntlInt(uintptr(pipe), unix.F_GETPIPE_SZ, 0); err == nil && size < pipeSize {
				_, _ = unix.FcntlInt(uintptr(pipe), unix.F_SETPIPE_SZ, pipeSize)
			}
		}
	}
	n, err := unix.Tee(fd, s.copy[1], most, unix.SPLICE_F_NONBLOCK)
	switch {
	case err == unix.EINVAL || err == unix.ENOSYS: // gVisor
		return nil, errHidden
	case err != nil || n == 0:
		return nil, err
	}
	buf := make([]byte, n)
	_, err = io.ReadFull(descriptor(s.copy[0]), buf)
	return buf, err
}

// A descriptor is an io.Reader for a raw file descriptor.
type descriptor int

func (d descriptor) Read(p []byte) (int, error) { return unix.Read(int(d), p) }

// isReady reports whether a read would return at once.
func (s *Source) isReady() bool {
	fds := []unix.PollFd{{Fd: int32(s.file.Fd()), Events: unix.POLLIN}}
	n, _ := unix.Poll(fds, 0)
	return n > 0
}

// wait blocks until a read would return immediately. It returns false if ctx is done first or waiting fails.
func (s *Source) wait(ctx context.Context) bool {
	wake, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return false
	}
	defer unix.Close(wake)
	woken := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(woken)
		_, _ = unix.Write(wake, []byte{1, 0, 0, 0, 0, 0, 0, 0})
	})
	defer func() {
		if !stop() {
			<-woken
		}
	}()
	fds := []unix.PollFd{{Fd: int32(s.file.Fd()), Events: unix.POLLIN}, {Fd: int32(wake), Events: unix.POLLIN}}
	for err = unix.EINTR; err == unix.EINTR; {
		_, err = unix.Poll(fds, -1)
	}
	return err == nil && fds[0].Revents != 0
}

// Open returns the input, from its beginning, for a command that runs at the home. If the input later cannot be
// delivered completely, failed is called. The caller must close the file.
func (s *Source) Open(failed func(error)) (*os.File, error) {
	s.finish()
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.file
	if s.isFile() {
		if _, err := s.file.Seek(s.start, io.SeekStart); err != nil {
			return nil, fmt.Errorf("standard input: %w", err)
		}
		s.taken = -1 // the command moves the offset, so it is no longer known
	}
	if s.taken > 0 {
		p, err := Open(s.Next, failed)
		if err != nil {
			return nil, err
		}
		s.here, from = p, p.File
	}
	fd, err := unix.FcntlInt(from.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), from.Name()), nil
}

// finish closes the Pipe, if any, that feeds a command at the home.
func (s *Source) finish() {
	s.mu.Lock()
	p := s.here
	s.here = nil
	s.mu.Unlock()
	if p != nil {
		_ = p.Close(context.Background())
	}
}

// Close consumes the input that a command at the home has read, and releases the Source's resources. It must not be
// called concurrently with Next. s may be nil.
func (s *Source) Close() error {
	if s == nil {
		return nil
	}
	s.finish()
	for _, fd := range s.copy {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	if s.spill != nil {
		return s.spill.Close()
	}
	return nil
}
