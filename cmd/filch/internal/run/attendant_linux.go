package run

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/cmd/filch/attendant"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/internal/command/proc"
)

// ServeAttendant runs the commands of "filch exec --carry" for the processes that connect to socket, and returns an
// exit code when it has been idle for a while. See package attendant.
func ServeAttendant(socket *os.File) int {
	l, err := net.FileListener(socket)
	if err != nil {
		return proc.ExitFilchFailed
	}
	defer l.Close()
	clients, ok := l.(*net.UnixListener)
	if !ok {
		return proc.ExitFilchFailed
	}
	var env attendantEnvironment
	defer env.closeRunner()
	var serving sync.WaitGroup
	defer serving.Wait()
	var served atomic.Int64 // number of connected clients
	restartIdleTimer := func() { _ = clients.SetDeadline(time.Now().Add(attendant.PatienceSeconds * time.Second)) }
	for {
		restartIdleTimer()
		conn, err := clients.AcceptUnix()
		if errors.Is(err, os.ErrDeadlineExceeded) && served.Load() > 0 {
			continue
		}
		if err != nil {
			return 0
		}
		served.Add(1)
		serving.Go(func() {
			defer served.Add(-1)
			defer restartIdleTimer()
			defer conn.Close()
			serveAttendantClient(conn, &env)
		})
	}
}

// serveAttendantClient runs the command that one client sends. If the attendant cannot run that command, it returns
// without a reply, and the client runs the command itself.
func serveAttendantClient(conn *net.UnixConn, env *attendantEnvironment) {
	client, ok := peerPID(conn)
	if !ok {
		return
	}
	text, rights := make([]byte, attendant.MaxRequest), make([]byte, unix.CmsgSpace((3+attendant.MaxDescriptors)*4))
	n, rn, _, _, err := conn.ReadMsgUnix(text, rights)
	if err != nil {
		return
	}
	numbers, line, _ := strings.Cut(string(text[:n]), "\x00")
	std, descriptors, err := receivedFiles(rights[:rn], strings.Fields(numbers))
	if err != nil {
		return
	}
	closeFiles := sync.OnceFunc(func() {
		std.close()
		for _, d := range descriptors {
			unix.Close(d.FD)
		}
	})
	defer closeFiles()
	texts := strings.Split(strings.TrimSuffix(line, "\x00"), "\x00")
	numVariables := slices.Index(texts, "")
	if numVariables < 0 {
		return
	}
	runner, err := env.acquire(texts[:numVariables])
	if errors.Is(err, errOtherEnvironment) {
		_, _ = conn.Write([]byte{attendant.IsBusy})
	}
	if err != nil {
		return
	}
	release := sync.OnceFunc(env.release)
	defer release()
	args := texts[numVariables+1:]
	o := execOptions{descriptors: descriptors}
	var c cobra.Command
	o.registerFlags(&c)
	if c.ParseFlags(args) != nil || !o.isCarriedWithFiles() || c.Flags().NArg() == 0 || c.Flags().Changed("nice") || c.Flags().Changed("help") {
		return // the client prints any error or help text itself
	}
	if _, err := conn.Write([]byte{attendant.Accepts}); err != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	// Cancel the command when the client exits, or shuts down its side of the connection after a signal.
	go func() {
		_, _ = conn.Read(make([]byte, 1))
		cancel()
	}()
	o.Files.CallerPID = client
	o.NoteInheritedThreads(std.err)
	err = o.runCarried(ctx, c.Flags().Args(), std, runner)
	if ctx.Err() != nil {
		return // the client was killed or interrupted
	}
	code := cli.Report(err, std.err)
	// Close the streams before replying, so that a reader sees the end of the output no later than the client exits.
	closeFiles()
	release() // the client's successor must find this attendant idle
	_, _ = conn.Write([]byte{byte(code)})
}

// peerPID returns the ID of the process at the other end of conn. own is false if that process belongs to another user
// or cannot be identified.
func peerPID(conn *net.UnixConn) (pid int, own bool) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, false
	}
	err = raw.Control(func(fd uintptr) {
		peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		if own = err == nil && int(peer.Uid) == os.Geteuid(); own {
			pid = int(peer.Pid)
		}
	})
	return pid, err == nil && own
}

// receivedFiles returns the standard streams and the further descriptors that a client passed in the socket control
// message rights. numbers has the client's numbers for the latter. The caller must close all of them.
func receivedFiles(rights []byte, numbers []string) (s streams, descriptors []proc.Descriptor, err error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil {
		return s, nil, err
	}
	var fds []int
	for i := range messages {
		if fds, err = unix.ParseUnixRights(&messages[i]); err != nil {
			return s, nil, err
		}
	}
	if len(fds) != 3+len(numbers) {
		for _, fd := range fds {
			unix.Close(fd)
		}
		return s, nil, unix.EBADMSG
	}
	for _, fd := range fds {
		unix.CloseOnExec(fd)
	}
	for i, text := range numbers {
		number, _ := strconv.Atoi(text) // the client is this same program
		descriptors = append(descriptors, proc.Descriptor{Number: number, FD: fds[3+i]})
	}
	file := func(fd int) *os.File { return os.NewFile(uintptr(fd), "stream") }
	return streams{file(fds[0]), file(fds[1]), file(fds[2])}, descriptors, nil
}

func (s streams) close() {
	s.in.Close()
	s.out.Close()
	s.err.Close()
}
