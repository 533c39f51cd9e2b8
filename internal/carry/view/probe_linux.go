//go:build amd64 || arm64

package view

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/view/holder"
	"github.com/filchsched/filch/internal/command/proc"
)

// errNoXattrs describes a file system such as tmpfs, which before Linux 6.6 has no extended attributes for ordinary users.
// The kernel mounts an overlay there, but does not mark the files that it copies up, and cannot replace directories.
var errNoXattrs = errors.New("the file system lacks extended attributes")

// Probe checks whether this machine can create a view in the directory dir. If not, the error gives the reason and
// wraps errors.ErrUnsupported. Probe performs the same mounts as a real view and removes them again, which takes about
// as long as starting this program.
func Probe(dir string) error {
	at, err := os.MkdirTemp(dir, "probe")
	if err != nil {
		return err
	}
	defer removeAll(at)
	v, err := startView(newHolderPlan(at+"/view", &files.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}, nil), &files.Owner{})
	if err != nil {
		o := findMountObstacles()
		return fmt.Errorf("%w%s", err, o.remedy())
	}
	defer v.holder.Close()
	if err := v.makeDirs(at+"/view/1", "upper", "work", "root", "lower", "lower/dev"); err != nil {
		return err
	}
	const unfitDir = "files of another machine cannot be modified in %s: %w (%w): put the node's data directory on another file system (in a container, on a volume)"
	namespaces, err := v.holder.Root([]string{"1/lower"}, "1")
	if err != nil {
		return fmt.Errorf(unfitDir, dir, err, errors.ErrUnsupported)
	}
	defer namespaces[len(namespaces)-1].Close()
	if syscall.Setxattr(at, v.xattrPrefix+"probe", nil, 0) == syscall.EOPNOTSUPP {
		return fmt.Errorf(unfitDir, dir, errNoXattrs, errors.ErrUnsupported)
	}
	s, socket, err := newSeccompServer(seccompHandlers{openInRoot: holder.OpenInRoot, onLock: func(*seccompNotification, Lock) {}, onOtherSyscall: func(*seccompNotification) {}, onHiddenThread: func() {}})
	if err != nil {
		return err
	}
	err = (&proc.Watch{Filter: seccompFilter{renames: true}.program(thisKernel), Listener: socket, Namespaces: namespaces}).Try()
	socket.Close()
	if err = errors.Join(err, s.shutdown(&leftoverReaper{ctx: context.Background()})); err != nil {
		return fmt.Errorf("%w (%w)", err, errors.ErrUnsupported)
	}
	return nil
}

// mountObstacles describes the system settings that may prevent this program from mounting file systems.
type mountObstacles struct {
	inContainer        bool // in Docker or Podman
	inLXC              bool
	hasAppArmorProfile bool   // AppArmor enforces a profile for this program
	isProfileStacked   bool   // the profile was selected by name, so AppArmor has kept its restriction
	userNSRestricted   bool   // AppArmor allows mounts in user namespaces only to programs with a profile
	userNSSysctl       string // the sysctl setting without which ordinary users cannot create user namespaces; "" if they can
	fuseErr            error
}

func findMountObstacles() (o mountObstacles) {
	for _, mark := range []string{"/.dockerenv", "/run/.containerenv"} {
		_, err := os.Stat(mark)
		o.inContainer = o.inContainer || err == nil
	}
	is := func(path, value string) bool {
		text, _ := os.ReadFile(path)
		return strings.TrimSpace(string(text)) == value
	}
	o.inLXC = is("/run/systemd/container", "lxc") || os.Getenv("container") == "lxc"
	profile, _ := os.ReadFile("/proc/self/attr/apparmor/current") // such as "docker-default (enforce)"
	o.hasAppArmorProfile = strings.Contains(string(profile), "(enforce)")
	o.isProfileStacked = strings.Contains(string(profile), "filch-node//&unconfined")
	if os.Geteuid() != 0 {
		o.userNSRestricted = is("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1")
		if is("/proc/sys/kernel/unprivileged_userns_clone", "0") {
			o.userNSSysctl = "kernel.unprivileged_userns_clone=1"
		} else if is("/proc/sys/user/max_user_namespaces", "0") {
			o.userNSSysctl = "user.max_user_namespaces=10000"
		}
	}
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if o.fuseErr = err; err == nil {
		f.Close()
	}
	return o
}

// remedy returns advice for the user, to be appended to an error, or "" if it has none. A mount fails at its first
// obstacle, which is a lack of user namespaces if there is one, but the advice covers FUSE too.
func (o *mountObstacles) remedy() string {
	switch {
	case o.inContainer && o.hasAppArmorProfile:
		return ": start the container with --cap-add SYS_ADMIN --device /dev/fuse --security-opt apparmor=unconfined"
	case o.inContainer && !errors.Is(o.fuseErr, syscall.EACCES): // with EACCES, the container has the device, but its mode is too strict
		return ": start the container with --cap-add SYS_ADMIN --device /dev/fuse"
	case o.inLXC:
		return ": allow FUSE and nesting for the container (in Proxmox, pct set ID --features fuse=1,nesting=1; in Incus, set security.nesting=true)"
	}
	advice := ""
	switch {
	case o.userNSSysctl != "":
		advice = fmt.Sprintf(": enable user namespaces (echo %s | sudo tee -a /etc/sysctl.d/99-userns.conf && sudo sysctl -p /etc/sysctl.d/99-userns.conf)", o.userNSSysctl)
	case o.userNSRestricted && o.isProfileStacked:
		advice = `: AppArmorProfile= in the service's unit has no effect on this system, so renew the unit with "filch add --sudo HOST" or from docs/filch.service`
	case o.userNSRestricted:
		// A profile for the public binary would lift the restriction for everybody, because filch runs any command.
		advice = `: AppArmor allows them only to a system service with a profile, which "filch add --sudo HOST" and the Debian package install`
	}
	// The cause of the error may be one that is not known here, so these sentences name their own.
	switch {
	case errors.Is(o.fuseErr, fs.ErrNotExist):
		advice += "; FUSE is missing, so load its kernel module (sudo modprobe fuse)"
	case errors.Is(o.fuseErr, fs.ErrPermission):
		advice += "; FUSE is closed to this user, so open it to all, as most systems do (sudo chmod 666 /dev/fuse)"
	}
	return advice
}
