package tunnels

import "os/exec"

// detach does nothing, because Windows has no controlling terminals.
func detach(*exec.Cmd) {}
