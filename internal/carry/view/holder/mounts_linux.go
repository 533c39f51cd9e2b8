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

	"github.com/filchsched/filch/internal/command/proc"
)

// This file runs in the mount holder process.

// View is the subdirectory of Plan.Dir where the lower layers are mounted.
const View = "view"

// Plain is the name of an ordinary subdirectory of Plan.Dir, which the caller may create.
const Plain = "plain"

// A mounter creates the mount namespaces for commands.
type mounter struct {
	inUserNamespace bool
	userXattr       bool // see Plan.UserXattr

	mu         sync.Mutex
	hostMounts []hostMount
}

// A hostMount makes the local path from visible to commands at the path to. All other paths show the home node's files.
type hostMount struct{ from, to string }

// defaultHostMounts lists the paths that every command sees from the machine on which it runs.
var defaultHostMounts = []hostMount{
	{"/proc", "/proc"}, {"/sys", "/sys"}, {"/dev", "/dev"},
	{"/etc/hosts", "/etc/hosts"}, {"/etc/resolv.conf", "/etc/resolv.conf"}, {"/etc/hostname", "/etc/hostname"},
}

// runHolder is the main function of the mount holder process, and returns its exit code. It serves requests until the
// other end of its socket is closed.
func runHolder(args []string) int {
	const socket = 0
	if kind, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_TYPE); err != nil || kind != unix.SOCK_SEQPACKET {
		os.Stderr.WriteString(holderName + ": this is an internal helper process of filch; do not run it directly\n")
		return proc.ExitFilchFailed
	}
	m := &mounter{inUserNamespace: args[2] != "", userXattr: args[4] == "true", hostMounts: defaultHostMounts}
	passed, err := m.mountLower(args[0], args[1], args[3])
	text := "files " + strconv.FormatUint(openFileLimit(), 10)
	if err != nil {
		text = err.Error()
	}
	if send(socket, text, passed...) != nil || err != nil {
		return proc.ExitFilchFailed
	}
	for _, fd := range passed {
		unix.Close(fd)
	}
	if isFUSE := args[1] == ""; isFUSE {
		go abortWhenParentExits()
	}
	for {
		question, files, err := receive(socket)
		if err != nil || len(files) == 0 {
			return 0
		}
		go func() {
			defer files[0].Close()
			if len(files) > 1 {
				defer files[1].Close()
			}
			var made []int
			var err error
			switch request, replacesRoot := strings.CutPrefix(question, requestReplaceRoot+" "); {
			case len(files) == 1:
				err = m.handleRequest(question, &made)
			case replacesRoot:
				err = m.replaceRoot(files[1], request)
			case question == requestForgetNames:
				err = forgetNames(int(files[1].Fd()))
			default: // a request to open a path comes with a directory
				serveOpen(int(files[0].Fd()), question, int(files[1].Fd()))
				return
			}
			text := replyOK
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

// openFileLimit returns the limit on open files for programs that the mount holder's parent starts. The Go runtime raises
// the limit at startup, and only an exec, even a failed one, restores the original value.
func openFileLimit() uint64 {
	_ = syscall.Exec("", nil, nil)
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return limit.Cur
}

// mountLower mounts the lower layers on the subdirectory View of dir. It returns the descriptors that the mount
// holder's parent needs: the user namespace and the FUSE device, if they are used.
func (m *mounter) mountLower(dir, lower, user string) (passed []int, err error) {
	// Let the machine's future mounts propagate into this namespace, but not the other way round.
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

// switchUser switches this process to the user that commands run as, given as "UID GID". It does nothing if user is
// empty. The switch comes late because the mount holder needs root's rights to enter its directory.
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

// handleRequest carries out a request from the mount holder's parent, and appends the descriptors for the reply to
// made.
func (m *mounter) handleRequest(question string, made *[]int) error {
	what, rest, _ := strings.Cut(question, " ")
	switch what {
	case "ready":
		return disableFusePoll()
	case "bring":
		from, to, _ := strings.Cut(rest, "\x00")
		m.mu.Lock()
		defer m.mu.Unlock()
		// Copy the slice, because a concurrent mountAsRoot may still be reading it.
		m.hostMounts = append(slices.Clip(m.hostMounts), hostMount{from, to})
		return nil
	case "root", "local":
		n, layers, _ := strings.Cut(rest, " ")
		layers, among, _ := strings.Cut(layers, "\x00")
		var localDirs []string
		if what == "local" {
			localDirs, among = strings.Split(among, "\x00"), ""
		}
		namespace, err := m.newMountNamespace(n, strings.Split(layers, ":"), among, localDirs)
		if err == nil {
			*made = append(*made, namespace)
		}
		return err
	}
	return fmt.Errorf("%q: %w", question, errors.ErrUnsupported)
}

// disableFusePoll makes the kernel learn that files in the mount cannot be polled. Otherwise, a Go program that serves
// the mount and also opens a file in it may deadlock.
func disableFusePoll() error {
	fd, err := unix.Open(View+"/.go-fuse-epoll-hack", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil // the mount is not served by go-fuse
	}
	defer unix.Close(fd)
	_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return err
}

// newMountNamespace returns a descriptor of a new mount namespace. If among is empty, the overlay is its root.
// Otherwise, among holds a mount point and a working directory, separated by NUL, for mountIntoHostRoot. The work is
// done on a dedicated thread, which exits afterwards.
func (m *mounter) newMountNamespace(n string, layers []string, among string, localDirs []string) (namespace int, err error) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		runtime.LockOSThread() // never unlocked, so that no other goroutine runs in the namespace
		if err = wrapError("create a mount namespace", unix.Unshare(unix.CLONE_NEWNS)); err != nil {
			return
		}
		if namespace, err = unix.Open("/proc/thread-self/ns/mnt", unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
			return
		}
		if at, dir, ok := strings.Cut(among, "\x00"); ok {
			err = m.mountIntoHostRoot(n, layers, at, dir)
		} else {
			err = m.mountAsRoot(n, layers, localDirs)
		}
		if err != nil {
			unix.Close(namespace)
		}
	}()
	<-ended
	return namespace, err
}

// overlayOptions returns the mount options for an overlay with its upper layer in the directory n. With userXattr, the
// kernel does not allow redirect_dir, so directories of the lower layers cannot be renamed.
func overlayOptions(n string, layers []string, userXattr bool) string {
	// A kernel may enable these features by default. With metacopy, chmod or rename leaves a file without its contents
	// in the upper layer. With index, that layer lacks changes that were made through another hard link.
	const pinned = "metacopy=off,index=off,nfs_export=off,xino=off"
	options := fmt.Sprintf("volatile,%s,lowerdir=%s,upperdir=%s/upper,workdir=%[3]s/work", pinned, strings.Join(layers, ":"), n)
	if userXattr {
		return options + ",userxattr"
	}
	return options + ",redirect_dir=on"
}

// mountOverlay mounts an overlay of layers below a new writable layer, and returns its mount point.
func (m *mounter) mountOverlay(n string, layers []string) (root string, err error) {
	options := overlayOptions(n, layers, m.userXattr)
	if _, err := os.Readlink(n + "/upper"); err == nil { // a layer elsewhere outlives the mount, so fsync must work
		options = strings.TrimPrefix(options, "volatile,")
	}
	root = n + "/root"
	return root, wrapError("mount an overlay ("+options+")", unix.Mount("overlay", root, "overlay", unix.MS_NOSUID|unix.MS_NODEV, options))
}

// mountAsRoot makes the result of assembleRoot the root of the thread's namespace.
func (m *mounter) mountAsRoot(n string, layers, localDirs []string) error {
	root, err := m.assembleRoot(n, layers, localDirs)
	if err != nil {
		return err
	}
	// A process that enters the namespace gets the topmost mount at / as its root. The old root stays mounted, because
	// unmounting it would take longer than all of the above.
	return wrapError("change the root directory", unix.Mount(root, "/", "", unix.MS_MOVE, ""))
}

// assembleRoot mounts an overlay, adds the host mounts and localDirs, and returns its mount point.
func (m *mounter) assembleRoot(n string, layers, localDirs []string) (root string, err error) {
	if root, err = m.mountOverlay(n, layers); err != nil {
		return "", err
	}
	top, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", &fs.PathError{Op: "open", Path: root, Err: err}
	}
	defer unix.Close(top)
	m.mu.Lock()
	all := slices.Clip(m.hostMounts)
	m.mu.Unlock()
	for _, dir := range localDirs {
		if _, err := os.Stat(dir); err != nil { // mountHostPath would leave the mount point empty
			return "", err
		}
		all = append(all, hostMount{dir, dir})
	}
	for _, one := range all {
		if err := mountHostPath(one, top); err != nil {
			return "", err
		}
	}
	return root, nil
}

// mountHostPath bind-mounts a local path below the open directory top. It does nothing if the source or the target is
// missing. If the target is a symbolic link, as /etc/resolv.conf often is, the link itself is covered, because it may
// point to a path that the command cannot see.
func mountHostPath(one hostMount, top int) error {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT}
	at, err := unix.Openat2(top, one.to, &how)
	for err == unix.EAGAIN || err == unix.EINTR { // a concurrent rename disturbed the lookup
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
