package background

import (
	"io/fs"
	"log/slog"
	"os/exec"
)

// detach does nothing, because a process on Windows needs no attributes to outlive its terminal.
func detach(*exec.Cmd) {}

// isPrivate returns true, because Windows protects the data directory with an access list.
func isPrivate(fs.FileInfo) bool { return true }

// ReopenLogOnHangup does nothing, because Windows has no such signal.
func ReopenLogOnHangup(string, *slog.Logger) (stop func()) { return func() {} }
