//go:build unix

package background

import (
	"io/fs"
	"os"
	"os/exec"
	"syscall"
)

// closedDescriptors is how many descriptors above standard error are closed in the node. Shells use numbers up to 63.
const closedDescriptors = 61

// detach makes c start in a new session, so that it outlives the terminal. It also closes the descriptors that this
// process has inherited, because the node would keep a caller's pipes and locks open for days.
func detach(c *exec.Cmd) {
	c.SysProcAttr, c.ExtraFiles = &syscall.SysProcAttr{Setsid: true}, make([]*os.File, closedDescriptors)
}

// isPrivate reports whether a file belongs to this process's user, and no other user can write to it.
func isPrivate(info fs.FileInfo) bool {
	s, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(s.Uid) == os.Geteuid() && info.Mode().Perm()&0o022 == 0
}
