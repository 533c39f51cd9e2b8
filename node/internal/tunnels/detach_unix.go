//go:build unix

package tunnels

import (
	"os/exec"
	"syscall"
)

// detach makes c start without a terminal, so that it cannot prompt, and Ctrl-C does not end it before the node has left.
func detach(c *exec.Cmd) { c.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }
