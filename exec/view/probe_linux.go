package view

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view/files"
)

// Probe returns nil if this machine can show another one to commands, with a view in the folder dir; else an error that says why not and wraps
// errors.ErrUnsupported. It mounts what a view mounts, which takes as long as a start of this program, and leaves nothing.
func Probe(dir string) error {
	at, err := os.MkdirTemp(dir, "probe")
	if err != nil {
		return err
	}
	defer removeAll(at)
	v, err := start(planOf(at+"/view", &files.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}, nil), &files.Owner{})
	if err != nil {
		o := findObstacles()
		return fmt.Errorf("%w%s", err, o.remedy())
	}
	defer v.holder.Close()
	if err := v.makeFolders(at+"/view/1", "upper", "work", "root", "lower", "lower/dev"); err != nil {
		return err
	}
	namespaces, err := v.holder.Root([]string{"1/lower"}, "1")
	if err != nil {
		const what = "files of another machine cannot be modified in %s: %w (%w): put the node's data directory on another file system (in a container, on a volume)"
		return fmt.Errorf(what, dir, err, errors.ErrUnsupported)
	}
	defer namespaces[len(namespaces)-1].Close()
	s, socket, err := newServer(nil, "", nil, func(Lock) {})
	if err != nil {
		return err
	}
	err = (&proc.Watch{Filter: renameFilter(), Listener: socket, Namespaces: namespaces}).Try()
	socket.Close()
	if err = errors.Join(err, s.end(&rest{ctx: context.Background()})); err != nil {
		return fmt.Errorf("%w (%w)", err, errors.ErrUnsupported)
	}
	return nil
}

// obstacles are what keeps a program from mounting files.
type obstacles struct {
	program   string
	container bool
	profiled  bool // AppArmor has a profile for this program
	confined  bool // AppArmor lets only programs with a profile mount files in a namespace of users
	disabled  bool // there are no such namespaces for ordinary users
	fuse      error
}

func findObstacles() (o obstacles) {
	o.program, _ = os.Executable()
	for _, mark := range []string{"/.dockerenv", "/run/.containerenv"} {
		_, err := os.Stat(mark)
		o.container = o.container || err == nil
	}
	is := func(path, value string) bool {
		text, _ := os.ReadFile(path)
		return strings.TrimSpace(string(text)) == value
	}
	profile, _ := os.ReadFile("/proc/self/attr/apparmor/current") // such as "docker-default (enforce)"
	o.profiled = strings.Contains(string(profile), "(enforce)")
	if os.Geteuid() != 0 {
		o.confined = is("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1")
		o.disabled = is("/proc/sys/kernel/unprivileged_userns_clone", "0") || is("/proc/sys/user/max_user_namespaces", "0")
	}
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if o.fuse = err; err == nil {
		f.Close()
	}
	return o
}

// remedy returns what to do about them, behind a colon; "" if that is not known.
func (o *obstacles) remedy() string {
	switch {
	case o.container && o.profiled:
		return ": start the container with --cap-add SYS_ADMIN --device /dev/fuse --security-opt apparmor=unconfined"
	case o.container:
		return ": start the container with --cap-add SYS_ADMIN --device /dev/fuse"
	case errors.Is(o.fuse, fs.ErrNotExist):
		return ": load the FUSE kernel module (sudo modprobe fuse)"
	case errors.Is(o.fuse, fs.ErrPermission):
		return ": let all users open /dev/fuse, as most systems do (sudo chmod 666 /dev/fuse)"
	case o.disabled:
		return ": enable user namespaces (sudo sysctl -w user.max_user_namespaces=10000 kernel.unprivileged_userns_clone=1)"
	case o.confined:
		const profile = "abi <abi/4.0>,\\nprofile filch %s flags=(unconfined) { userns, }\\n"
		return ": allow it with an AppArmor profile (printf '" + fmt.Sprintf(profile, o.program) +
			"' | sudo tee /etc/apparmor.d/filch && sudo apparmor_parser -r /etc/apparmor.d/filch)"
	}
	return ""
}
