package session

import (
	"errors"
	"io"
	"math"
	"net"
	"os"
	"syscall"

	"github.com/filchsched/filch/internal/command/proc"
)

// This file passes a large output to the run as the open file in which the node has received it, so that the output is not
// written to the disk a second time. The descriptor accompanies the first byte of its frameOutputFile.

const (
	// minPassedBytes is the size from which an output is passed as a file.
	minPassedBytes = 1 << 20
	// maxPassedFiles is how many passed files a run keeps open. It copies further outputs to its Shelf, because any number
	// of them may be waiting for their turn to be printed.
	maxPassedFiles = 32
)

var errFileNotPassed = errors.New("the run could not receive a task's output from its node: raise the limit on open files with ulimit -n")

// unixSocketOf returns the Unix socket that carries a connection, or nil.
func unixSocketOf(conn net.Conn) *net.UnixConn {
	if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = wrapper.NetConn()
	}
	socket, _ := conn.(*net.UnixConn)
	return socket
}

// openNextOutput returns the file of the next output, or nil if that output has to be sent in chunks.
func (s *outcomeSender) openNextOutput(conn net.Conn) *os.File {
	if len(s.outputs) == 0 || s.data != nil || s.cannotPassFiles || unixSocketOf(conn) == nil {
		return nil
	}
	capture, ok := s.outputs[0].Data.(*proc.Capture)
	if !ok || capture.Len() < minPassedBytes {
		return nil
	}
	return capture.OpenFile()
}

// passFile sends the encoded frames in queued, and then the next output as the given file.
func (s *outcomeSender) passFile(socket *net.UnixConn, queued []byte, file *os.File) error {
	if _, err := socket.Write(queued); err != nil {
		return err
	}
	o := &s.outputs[0]
	f := frame{kind: frameOutputFile, nums: [5]uint64{o.Index, uint64(o.Name), uint64(o.Data.Len())}}
	encoded := f.append(nil)
	n, _, err := socket.WriteMsgUnix(encoded, syscall.UnixRights(int(file.Fd())), nil)
	if err != nil { // if the connection has ended, the next write fails too
		s.cannotPassFiles = true
		return nil
	}
	o.Data.Close()
	s.outputs = s.outputs[1:]
	if n < len(encoded) {
		_, err = socket.Write(encoded[n:])
	}
	return err
}

// readWithFiles reads from the job's connection, and adds the files that arrive to j.passedFiles.
func (j *Job) readWithFiles(p []byte) (int, error) {
	socket := unixSocketOf(j.conn)
	if socket == nil {
		return j.conn.Read(p)
	}
	var control [64]byte
	n, controlLen, flags, _, err := socket.ReadMsgUnix(p, control[:])
	if errors.Is(err, io.EOF) {
		return 0, io.EOF
	}
	if err != nil {
		return 0, err
	}
	messages, _ := syscall.ParseSocketControlMessage(control[:controlLen])
	for i := range messages {
		fds, _ := syscall.ParseUnixRights(&messages[i])
		for _, fd := range fds {
			j.passedFiles = append(j.passedFiles, os.NewFile(uintptr(fd), "a task's output"))
		}
	}
	if flags&syscall.MSG_CTRUNC != 0 { // the kernel has dropped the descriptor
		j.passedFiles = append(j.passedFiles, nil)
	}
	return n, nil
}

// takePassedFile returns the output of a frameOutputFile, which has the given size in bytes.
func (j *Job) takePassedFile(size uint64) *proc.Capture {
	var file *os.File
	if len(j.passedFiles) > 0 {
		file, j.passedFiles = j.passedFiles[0], j.passedFiles[1:]
	}
	if file == nil {
		return proc.LostCapture(errFileNotPassed)
	}
	passed := proc.CaptureOfFile(file, int64(min(size, math.MaxInt64)))
	if j.numOpenPassed.Load() < maxPassedFiles {
		j.numOpenPassed.Add(1)
		passed.AfterClose(func() { j.numOpenPassed.Add(-1) })
		return passed
	}
	defer passed.Close()
	spool := j.shelf.NewSpool(maxOutputInMemory)
	_, _ = passed.WriteTo(spool) // the run detects truncation from the length in the outcome's value
	return spool.Capture()
}
