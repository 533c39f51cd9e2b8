//go:build !windows

package proc

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// drains copy the output of a command started by portableStarter into its sinks.
type drains struct{ all []*drain }

// A drain copies one stream.
type drain struct {
	r, w *os.File
	to   sink
	done chan error // receives the result of move
}

// attach connects the output streams of cmd. The caller must call begin if cmd starts, and close if it does not.
func attach(cmd *exec.Cmd, l *launch) (*drains, error) {
	d := &drains{}
	for _, s := range []struct {
		outlet
		is *io.Writer
	}{{l.out, &cmd.Stdout}, {l.err, &cmd.Stderr}} {
		if *s.is = s.file; s.file != nil {
			continue
		}
		r, w, err := os.Pipe()
		if err != nil {
			d.close()
			return nil, &Failure{Op: "cannot open a pipe for a command: " + exhaustedHint(err), Err: err}
		}
		*s.is = w // os/exec passes a file directly to the child
		d.all = append(d.all, &drain{r: r, w: w, to: s.to, done: make(chan error, 1)})
	}
	if l.joined {
		cmd.Stderr = cmd.Stdout
	}
	return d, nil
}

func (d *drains) begin() {
	for _, s := range d.all {
		s.w.Close()
		go s.move()
	}
}

func (d *drains) close() {
	for _, s := range d.all {
		s.r.Close()
		s.w.Close()
	}
}

// release closes the read ends. They stay open until now so that the remaining processes of a stopped command can write
// while they clean up, without being killed by SIGPIPE.
func (d *drains) release() {
	for _, s := range d.all {
		s.r.Close()
	}
}

// move passes the pipe's contents to the sink, until all writers have closed the pipe or rest interrupts it. When the
// sink returns an error, move closes the pipe, and the command gets SIGPIPE.
func (s *drain) move() {
	buf := scratch.Get().(*[scratchSize]byte)
	defer scratch.Put(buf)
	for {
		n, err := s.r.Read(buf[:])
		if n > 0 {
			if _, refused := s.to.Write(buf[:n]); refused != nil {
				s.r.Close()
				err = io.EOF // the sink reports the error itself
			}
		}
		if err != nil {
			s.done <- err
			return
		}
	}
}

// rest collects the output that was in the pipes when the command exited, even if other processes hold them open.
func (d *drains) rest(error) error {
	var errs []error
	for _, s := range d.all {
		errs = append(errs, s.rest())
	}
	return errors.Join(errs...)
}

func (s *drain) rest() error {
	s.r.SetReadDeadline(time.Now())
	switch err := <-s.done; {
	case err == io.EOF:
		return nil
	case !errors.Is(err, os.ErrDeadlineExceeded):
		return err
	}
	s.r.SetReadDeadline(time.Time{})
	raw, err := s.r.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		failed = s.takeRest(int(fd))
		return true
	})
	return errors.Join(err, failed)
}

// pipeMax is the most that a pipe can hold, unless root has raised the limit. Data beyond it must have been written by
// a leftover process after the command exited.
const pipeMax = 1 << 20

// takeRest reads until the pipe is empty.
func (s *drain) takeRest(fd int) error {
	buf := scratch.Get().(*[scratchSize]byte)
	defer scratch.Put(buf)
	for left := pipeMax; left > 0; {
		n, err := syscall.Read(fd, buf[:])
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN || n == 0 && err == nil:
			return nil
		case err != nil:
			return err
		}
		if _, refused := s.to.Write(buf[:n]); refused != nil {
			return nil
		}
		left -= n
	}
	return nil
}
