package holder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/proc"
)

// This file runs in the holder.

// View is where the lower layers are, in the folder of the plan.
const View = "view"

// Plain is an ordinary folder beside it, which the caller may make.
const Plain = "plain"

// A mounter makes roots for commands.
type mounter struct {
	inUserNamespace bool // in a namespace of users

	mu         sync.Mutex
	hostMounts []hostMount
}

// A node's path is shown to commands, at one of theirs. The rest is their home's.
type hostMount struct{ from, to string }

// defaultHostMounts lists what each command has of the machine on which it runs.
var defaultHostMounts = []hostMount{
	{"/proc", "/proc"}, {"/sys", "/sys"}, {"/dev", "/dev"},
	{"/etc/hosts", "/etc/hosts"}, {"/etc/resolv.conf", "/etc/resolv.conf"}, {"/etc/hostname", "/etc/hostname"},
}

// runHolder is the life of a holder. It ends when the other end of its socket is closed.
func runHolder(args []string) int {
	const socket = 0
	if kind, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_TYPE); err != nil || kind != unix.SOCK_SEQPACKET {
		os.Stderr.WriteString(holderName + ": this is an internal helper process of filch; do not run it directly\n")
		return proc.ExitFilchFailed
	}
	m := &mounter{inUserNamespace: args[2] != "", hostMounts: defaultHostMounts}
	passed, err := m.mountLower(args[0], args[1], args[3])
	text := "files " + strconv.FormatUint(fileLimit(), 10)
	if err != nil {
		text = err.Error()
	}
	if send(socket, text, passed...) != nil || err != nil {
		return proc.ExitFilchFailed
	}
	for _, fd := range passed {
		unix.Close(fd)
	}
	for {
		question, files, err := receive(socket)
		if err != nil || len(files) != 1 {
			return 0
		}
		go func() {
			defer files[0].Close()
			var made []int
			err := m.handleRequest(question, &made)
			text := replyDone
			if err != nil {
				text = err.Error()
			}
			_ = send(int(files[0].Fd()), text, made...)
			for _, fd := range made {
				unix.Close(fd)
			}
		}()
	}
}

// fileLimit is how many files a program may open that the caller of the holder starts. The Go runtime raises the limit, and only an exec, even one that
// fails, gives the old one back.
func fileLimit() uint64 {
	_ = syscall.Exec("", nil, nil)
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return limit.Cur
}

// mountLower mounts the lower layers in the folder view of dir, and returns what the caller of the holder needs: the namespace of users, if there is one, and the
// FUSE device.
func (m *mounter) mountLower(dir, lower, user string) (passed []int, err error) {
	// What is mounted on the machine from now on appears here, too, but not the other way round.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return nil, fmt.Errorf("this machine does not allow unprivileged mounts: %w", err)
	}
	if err := unix.Chdir(dir); err != nil {
		return nil, &fs.PathError{Op: "enter", Path: dir, Err: err}
	}
	if m.inUserNamespace {
		users, err := unix.Open("/proc/self/ns/user", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return nil, err
		}
		passed = append(passed, users)
	}
	if lower != "" {
		if err = unix.Mount(lower, View, "", unix.MS_BIND|unix.MS_REC, ""); err == nil {
			err = switchUser(user)
		}
		return passed, wrapError("bind the lower layers", err)
	}
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open /dev/fuse: %w", err)
	}
	if err := switchUser(user); err != nil {
		return nil, err
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,allow_other", device, os.Geteuid(), os.Getegid())
	return append(passed, device), wrapError("mount a FUSE file system", unix.Mount("filch", View, "fuse", unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV, options))
}

// switchUser makes this process one of the user that commands run as: "UID GID". Until then it has the rights of root, and enters dir. "" changes nothing.
func switchUser(user string) error {
	if user == "" {
		return nil
	}
	var uid, gid int
	if _, err := fmt.Sscan(user, &uid, &gid); err != nil {
		return err
	}
	err := syscall.Setgroups(nil)
	if err == nil {
		err = syscall.Setresgid(gid, gid, gid)
	}
	if err == nil {
		err = syscall.Setresuid(uid, uid, uid)
	}
	return wrapError("switch to the commands' user", err)
}

func wrapError(what string, err error) error {
	if err != nil {
		return fmt.Errorf("cannot %s: %w", what, err)
	}
	return nil
}

// handleRequest does what a question asks for.
func (m *mounter) handleRequest(question string, made *[]int) error {
	what, rest, _ := strings.Cut(question, " ")
	switch what {
	case "ready":
		return disableFusePoll()
	case "bring":
		from, to, _ := strings.Cut(rest, "\x00")
		m.mu.Lock()
		defer m.mu.Unlock()
		m.hostMounts = append(slices.Clip(m.hostMounts), hostMount{from, to}) // a root that is being made has the former ones
		return nil
	case "root":
		n, layers, _ := strings.Cut(rest, " ")
		layers, among, _ := strings.Cut(layers, "\x00")
		namespace, err := m.newMountNamespace(n, strings.Split(layers, ":"), among)
		if err == nil {
			*made = append(*made, namespace)
		}
		return err
	}
	return fmt.Errorf("%q: %w", question, errors.ErrUnsupported)
}

// disableFusePoll has the kernel learn that files of the mount cannot be polled. Else a Go program that opens one, and serves the mount itself, may wait for itself.
func disableFusePoll() error {
	fd, err := unix.Open(View+"/.go-fuse-epoll-hack", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil // it is not served by go-fuse
	}
	defer unix.Close(fd)
	_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return err
}

// newMountNamespace returns a namespace of mounts with an overlay as its root, or among the files of this machine: at a path, with a working directory. It works on a thread of its own, which ends with it.
func (m *mounter) newMountNamespace(n string, layers []string, among string) (namespace int, err error) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		runtime.LockOSThread() // for ever: no other goroutine gets into the namespace
		if err = wrapError("create a mount namespace", unix.Unshare(unix.CLONE_NEWNS)); err != nil {
			return
		}
		if namespace, err = unix.Open("/proc/thread-self/ns/mnt", unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
			return
		}
		if at, dir, ok := strings.Cut(among, "\x00"); ok {
			err = m.mountIntoHostRoot(n, layers, at, dir)
		} else {
			err = m.mountAsRoot(n, layers)
		}
		if err != nil {
			unix.Close(namespace)
		}
	}()
	<-ended
	return namespace, err
}

// overlayOptions returns the options for an overlay with its upper layer in the folder n. own is set in a user namespace.
func overlayOptions(n string, layers []string, own bool) string {
	// A kernel may enable these features by default. With metacopy, chmod or rename leaves a file without its contents in
	// the upper layer. With index, that layer lacks changes that were made through another hard link.
	const pinned = "metacopy=off,index=off,nfs_export=off,xino=off"
	options := fmt.Sprintf("volatile,%s,lowerdir=%s,upperdir=%s/upper,workdir=%[3]s/work", pinned, strings.Join(layers, ":"), n)
	if own {
		return options + ",userxattr"
	}
	return options + ",redirect_dir=on"
}

// mountOverlay mounts layers under a new one, and returns where.
func (m *mounter) mountOverlay(n string, layers []string) (root string, err error) {
	options := overlayOptions(n, layers, m.inUserNamespace)
	root = n + "/root"
	return root, wrapError("mount an overlay ("+options+")", unix.Mount("overlay", root, "overlay", unix.MS_NOSUID|unix.MS_NODEV, options))
}

// mountAsRoot makes the root of the thread's namespace.
func (m *mounter) mountAsRoot(n string, layers []string) error {
	root, err := m.mountOverlay(n, layers)
	if err != nil {
		return err
	}
	top, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: root, Err: err}
	}
	defer unix.Close(top)
	m.mu.Lock()
	all := m.hostMounts
	m.mu.Unlock()
	for _, one := range all {
		if err := mountHostPath(one, top); err != nil {
			return err
		}
	}
	// A process that enters the namespace gets what is uppermost at / as its root. To unmount the former one would take longer than all of the above.
	return wrapError("change the root directory", unix.Mount(root, "/", "", unix.MS_MOVE, ""))
}

// mountHostPath mounts a path of this machine under top. What either of them does not have is left out. A link, such as many an /etc/resolv.conf, is covered itself: it
// may lead to what is not shown.
func mountHostPath(one hostMount, top int) error {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT}
	at, err := unix.Openat2(top, one.to, &how)
	for err == unix.EAGAIN || err == unix.EINTR { // something was renamed meanwhile
		at, err = unix.Openat2(top, one.to, &how)
	}
	if err == unix.ENOENT {
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "find", Path: one.to, Err: err}
	}
	defer unix.Close(at)
	err = unix.Mount(one.from, "/proc/self/fd/"+strconv.Itoa(at), "", unix.MS_BIND|unix.MS_REC, "")
	if err == unix.ENOENT {
		return nil
	}
	return wrapError("mount "+one.from+" of this machine", err)
}
