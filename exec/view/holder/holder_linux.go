package holder

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/proc"
)

const (
	// selfExecutable is this program. Its path may be that of another version by now.
	selfExecutable = "/proc/self/exe"

	// holderName is the first argument of a holder; behind it stands what plan.args makes.
	holderName = "filch-holder"
)

// A process that was started as a holder gets no further than here. Go initialises packages in the order of their import paths, as far as their own imports
// let it, so what takes long in a node comes later.
func init() {
	if len(os.Args) == 2+planArgCount && os.Args[0] == selfExecutable && os.Args[1] == holderName {
		os.Exit(runHolder(os.Args[2:]))
	}
}

// A Plan says what a holder mounts, and for which user.
type Plan struct {
	Dir string // a folder of its own, for upper layers and mount points. It has the folder View. Absolute

	// Lower is a folder with the lower layers; "": the holder mounts a FUSE file system, which the caller serves (Holder.Fuse).
	Lower string

	// Own has the commands run in a namespace of users, which has one: UID and GID there are the user Runs here. Without Own commands may be any user's, and
	// the caller is root.
	Own      bool
	UID, GID uint32
	Runs     proc.User
}

const planArgCount = 4

func (p *Plan) args() []string {
	own, user := "", ""
	if p.Own {
		own = "own"
		if p.runsAsOtherUser() {
			user = fmt.Sprint(p.UID, " ", p.GID)
		}
	}
	return []string{p.Dir, p.Lower, own, user}
}

// A Holder is a process that has the mounts of a view, in namespaces of its own. It ends with this process, whatever ends that. Its methods may be called
// concurrently.
type Holder struct {
	Fuse     *os.File // the FUSE device of the mount, which the caller takes to serve it; nil: there is none
	PID      int      // of the process
	MaxFiles uint64   // how many files a program may open that this one starts

	userNamespace *os.File // the namespace of users; nil: that of this process
	socket        *os.File
	exited        chan struct{} // closed when the process has ended
	closeOnce     sync.Once
}

// Start starts a holder. If there is a Fuse, the caller serves it and then calls Ready. An error that wraps errors.ErrUnsupported says that this machine makes
// no views.
func Start(p *Plan) (*Holder, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	h := &Holder{socket: os.NewFile(uintptr(pair[0]), "holder"), exited: make(chan struct{})}
	theirs := os.NewFile(uintptr(pair[1]), "socket")
	defer theirs.Close()
	c := &exec.Cmd{
		Path: selfExecutable, Args: append([]string{selfExecutable, holderName}, p.args()...), Env: environment(), Dir: "/",
		Stdin: theirs, Stderr: os.Stderr, SysProcAttr: p.sysProcAttr(),
	}
	ended, err := proc.StartHelper(c)
	if err != nil {
		h.socket.Close()
		return nil, unsupportedError("this machine does not allow unprivileged mounts (user namespaces)", err)
	}
	h.PID = c.Process.Pid
	go func() {
		<-ended
		close(h.exited)
	}()
	if err := h.receiveHandshake(p); err != nil {
		h.Close()
		return nil, err
	}
	return h, nil
}

// environment has what Hides looks at.
func environment() []string {
	env := []string{"GOMAXPROCS=2"}
	for _, name := range []string{"HOME", "PATH", "TMPDIR"} {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// runsAsOtherUser reports whether commands run as another user than this process.
func (p *Plan) runsAsOtherUser() bool { return int(p.Runs.UID) != os.Geteuid() }

func (p *Plan) sysProcAttr() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS, Setpgid: true}
	if p.Own {
		a.Cloneflags |= unix.CLONE_NEWUSER
		a.UidMappings = []syscall.SysProcIDMap{{ContainerID: int(p.UID), HostID: int(p.Runs.UID), Size: 1}}
		a.GidMappings = []syscall.SysProcIDMap{{ContainerID: int(p.GID), HostID: int(p.Runs.GID), Size: 1}}
		a.AmbientCaps = []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_DAC_OVERRIDE}
		if p.runsAsOtherUser() {
			a.GidMappingsEnableSetgroups = true
			a.AmbientCaps = append(a.AmbientCaps, unix.CAP_SETUID, unix.CAP_SETGID)
		}
	}
	return a
}

// receiveHandshake takes what the holder sends first.
func (h *Holder) receiveHandshake(p *Plan) error {
	text, files, err := receive(int(h.socket.Fd()))
	if err != nil {
		return err
	}
	said, ok := strings.CutPrefix(text, "files ")
	if !ok {
		return unsupportedError(text, nil)
	}
	h.MaxFiles, _ = strconv.ParseUint(said, 10, 64)
	if p.Own && len(files) > 0 {
		h.userNamespace, files = files[0], files[1:]
	}
	if p.Lower == "" && len(files) > 0 {
		h.Fuse = files[0]
	}
	return nil
}

// Ready says that Fuse is served, and returns when files can be opened there.
func (h *Holder) Ready() error {
	_, err := h.request("ready")
	return err
}

// Bring has all later roots show a file of this machine at a path that is there. What this machine does not have is left out.
func (h *Holder) Bring(from, to string) error {
	_, err := h.request("bring " + from + "\x00" + to)
	return err
}

// Root makes what a command has as its root: layers, the uppermost first, under a new one. They are folders in Dir, such as those in View. n names another
// one, where the caller has made upper, work and root. The namespaces are entered in this order, and the caller closes the last one.
func (h *Holder) Root(layers []string, n string) (namespaces []*os.File, err error) {
	return h.requestNamespaces("root " + n + " " + strings.Join(layers, ":"))
}

// Among is Root for layers that are no whole machine: the command has this machine's root, and finds the layers at the path at. dir is its working directory
// there. Without n the one layer is shown as it is.
func (h *Holder) Among(layers []string, n, at, dir string) (namespaces []*os.File, err error) {
	return h.requestNamespaces("root " + n + " " + strings.Join(layers, ":") + "\x00" + at + "\x00" + dir)
}

func (h *Holder) requestNamespaces(question string) (namespaces []*os.File, err error) {
	files, err := h.request(question)
	if err != nil {
		return nil, err
	}
	if h.userNamespace != nil {
		namespaces = append(namespaces, h.userNamespace)
	}
	return append(namespaces, files...), nil
}

// request sends a question, with a socket for the answer.
func (h *Holder) request(question string) ([]*os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pair[0])
	err = send(int(h.socket.Fd()), question, pair[1])
	unix.Close(pair[1])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrGone, err)
	}
	text, files, err := receive(pair[0])
	switch {
	case err != nil:
		return nil, err
	case text == "":
		return nil, ErrGone
	case text != replyDone:
		return nil, errors.New(text)
	}
	return files, nil
}

// Close ends the process. Commands that still run keep their files, but for those of Fuse.
func (h *Holder) Close() {
	h.closeOnce.Do(func() {
		h.socket.Close()
		<-h.exited
		if h.userNamespace != nil {
			h.userNamespace.Close()
		}
		if h.Fuse != nil {
			h.Fuse.Close()
		}
	})
}

func unsupportedError(why string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w (%w)", why, err, errors.ErrUnsupported)
	}
	return fmt.Errorf("%s (%w)", why, errors.ErrUnsupported)
}

// replyDone is the answer to a question that was carried out.
const replyDone = "done"

// send passes a text and descriptors.
func send(socket int, text string, fds ...int) error {
	for {
		_, err := unix.SendmsgN(socket, []byte(text), unix.UnixRights(fds...), nil, unix.MSG_NOSIGNAL)
		if err != unix.EINTR {
			return err
		}
	}
}

const (
	maxMessageSize = 16 << 10 // bytes
	maxPassedFDs   = 4        // descriptors with a message
)

// receive takes a message and what came with it. At the end the text is empty.
func receive(socket int) (text string, files []*os.File, err error) {
	buf, rights := make([]byte, maxMessageSize), make([]byte, unix.CmsgSpace(4*maxPassedFDs))
	n, rn, _, _, err := unix.Recvmsg(socket, buf, rights, unix.MSG_CMSG_CLOEXEC)
	for err == unix.EINTR {
		n, rn, _, _, err = unix.Recvmsg(socket, buf, rights, unix.MSG_CMSG_CLOEXEC)
	}
	if err != nil || rn == 0 {
		return string(buf[:max(n, 0)]), nil, err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:rn])
	if err != nil {
		return "", nil, err
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	for _, fd := range fds {
		files = append(files, os.NewFile(uintptr(fd), "passed"))
	}
	return string(buf[:n]), files, err
}
