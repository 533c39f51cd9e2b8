package view

import (
	"encoding/binary"
	"errors"
	"os"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A server gets the listeners of the filter of one command, and answers its notifications. When no process of the command is left, they hang up.
type seccompServer struct {
	mountPoint     string         // where the command has the home's files; "": it is their root
	appends        *appendTracker // to be read when the server has ended
	onRename       func(string)   // gets the paths of files before they are renamed; nil: the filter does not notify of that
	onLock         func(Lock)     // gets each lock before it is taken
	listenerSocket int            // from which the listeners come
	stopFD         int            // an eventfd, readable when the server has to end
	done           chan struct{}  // closed when serve returns
}

// newSeccompServer returns a running server, and the socket that takes its listeners.
func newSeccompServer(a *appendTracker, at string, renames func(path string), locks func(Lock)) (*seccompServer, *os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	s := &seccompServer{mountPoint: at, appends: a, onRename: renames, onLock: locks, listenerSocket: pair[0], done: make(chan struct{})}
	if s.stopFD, err = unix.Eventfd(0, unix.EFD_CLOEXEC); err != nil {
		unix.Close(pair[0])
		unix.Close(pair[1])
		return nil, nil, err
	}
	go s.serve()
	return s, os.NewFile(uintptr(pair[1]), "socket"), nil
}

// shutdown returns when no process of the command is left, nor anything of the server. The command has ended, or never begun, and the other end of the socket is
// closed.
func (s *seccompServer) shutdown(rest *leftoverReaper) error {
	defer unix.Close(s.listenerSocket)
	defer unix.Close(s.stopFD)
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		select {
		case <-s.done:
			return nil
		case <-again.C:
		}
		wait, ok := rest.poll()
		if !ok {
			break
		}
		again.Reset(wait)
	}
	_, _ = unix.Write(s.stopFD, binary.NativeEndian.AppendUint64(nil, 1))
	_ = unix.Shutdown(s.listenerSocket, unix.SHUT_RD)
	<-s.done
	return errors.New("cannot stop a process that the command left running, so the command's output files may still change")
}

// serve is the life of the server's goroutine.
func (s *seccompServer) serve() {
	defer close(s.done)
	for {
		fd, ok := s.receiveListener()
		if !ok {
			return
		}
		// Linux 6.6 then runs the server on the caller's core, which halves what a call costs. Before, it does no harm.
		_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
		for s.answerNext(fd) {
		}
		unix.Close(fd)
	}
}

// receiveListener takes a listener from the socket.
func (s *seccompServer) receiveListener() (fd int, ok bool) {
	buf, rights := make([]byte, 1), make([]byte, unix.CmsgSpace(4))
	n, rn, _, _, err := unix.Recvmsg(s.listenerSocket, buf, rights, unix.MSG_CMSG_CLOEXEC)
	for err == unix.EINTR {
		n, rn, _, _, err = unix.Recvmsg(s.listenerSocket, buf, rights, unix.MSG_CMSG_CLOEXEC)
	}
	if err != nil || n == 0 || rn == 0 {
		return -1, false
	}
	messages, err := unix.ParseSocketControlMessage(rights[:rn])
	if err != nil {
		return -1, false
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return -1, false
	}
	return fds[0], true
}

// A notification is the kernel's struct seccomp_notif: a thread waits in a system call.
type seccompNotification struct {
	id          uint64
	thread      uint32
	flags       uint32
	number      int32
	arch        uint32
	instruction uint64
	args        [6]uint64
}

// A response is the kernel's struct seccomp_notif_resp.
type seccompResponse struct {
	id    uint64
	value int64
	err   int32
	flags uint32
}

// answerNext has the next call that is notified go on. It returns false when no process is under the filter any more, or when the server has to end.
func (s *seccompServer) answerNext(listener int) bool {
	fds := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}, {Fd: int32(s.stopFD), Events: unix.POLLIN}}
	if _, err := unix.Poll(fds, -1); err != nil {
		return err == unix.EINTR
	}
	if fds[1].Revents != 0 || fds[0].Revents&unix.POLLIN == 0 {
		return false // the listener has hung up
	}
	n := new(seccompNotification) // the kernel wants zeros
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(n)))
	if errno != 0 {
		return errno == unix.EINTR || errno == unix.ENOENT // the thread was killed meanwhile
	}
	s.handleSyscall(n)
	r := seccompResponse{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&r))) // the thread may be dead by now
	return true
}

// handleSyscall looks at what a thread is going to do. The thread waits until note returns.
func (s *seccompServer) handleSyscall(n *seccompNotification) {
	if l, ok := lockOf(n, s.mountPoint); ok {
		s.onLock(l)
		return
	}
	c := pathSyscallOf(n)
	if c == nil {
		return
	}
	switch path, ok := strings.CutPrefix(c.targetPath(n), s.mountPoint); {
	case !ok || path == "" || path[0] != '/': // a file of this machine
	case c.flagsArg == noArg:
		s.onRename(path)
	default:
		s.appends.recordOpen(path, n.args[c.flagsArg])
	}
}
