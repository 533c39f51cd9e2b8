package tunnels

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// The option BatchMode does not reach the ssh that connects to a jump host. When that ssh cannot prompt, it sends empty
// passwords, for which servers ban the user. A file for "ssh -F" would cover ProxyJump, but not "ProxyCommand ssh -W". So
// these two scripts stand in the way. Neither affects an ssh to which a tool such as sshpass has given a terminal.
var jumpHostScripts = map[string]string{
	// This ssh comes first in PATH. It takes itself out, in case the next ssh is a wrapper that searches PATH too.
	"ssh": `#!/bin/sh
PATH=$PATH_BEFORE_FILCH
if (: </dev/tty) 2>/dev/null; then exec ssh "$@"; fi
exec ssh -o BatchMode=yes "$@"
`,
	// Any other ssh is ended when it asks for a password. It may skip a locked key, since the next key may work.
	"askpass": `#!/bin/sh
case $1 in 'Enter passphrase for '* | 'Enter PIN for '* | *'(yes/no'*) exit 1 ;; esac
[ -z "$SSH_ASKPASS_PROMPT" ] || exit 1
echo 'Permission denied (the jump host asks for a password).' >&2
kill -9 $PPID
`,
}

// guardJumpHosts returns the environment variables that keep ssh from trying passwords at a jump host. The caller must
// call remove when the login is over. If no directory can hold a program, the variables only prevent prompts.
func guardJumpHosts() (env []string, remove func()) {
	cache, _ := os.UserCacheDir()
	for _, parent := range []string{os.TempDir(), os.Getenv("XDG_RUNTIME_DIR"), cache, os.Getenv("HOME")} {
		dir, err := os.MkdirTemp(parent, "filch-ssh-")
		if err != nil {
			continue
		}
		remove = func() { _ = os.RemoveAll(dir) } // the scripts contain nothing private
		if writeJumpHostScripts(dir) != nil {
			remove()
			continue
		}
		// Every version of ssh uses SSH_ASKPASS if it has a display but no terminal (see detach).
		return []string{
			"PATH=" + dir + ":" + os.Getenv("PATH"), "PATH_BEFORE_FILCH=" + os.Getenv("PATH"),
			"SSH_ASKPASS=" + filepath.Join(dir, "askpass"), "SSH_ASKPASS_REQUIRE=", "DISPLAY=" + cmp.Or(os.Getenv("DISPLAY"), "none"),
		}, remove
	}
	return []string{"SSH_ASKPASS_REQUIRE=never", "SSH_ASKPASS=false"}, func() {}
}

// writeJumpHostScripts writes the scripts into dir. It returns an error if they cannot be executed there.
func writeJumpHostScripts(dir string) error {
	// A child that is forked while a script is open for writing would keep it from being executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for name, text := range jumpHostScripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			return err
		}
	}
	_, err := exec.LookPath(filepath.Join(dir, "ssh"))
	return err
}
