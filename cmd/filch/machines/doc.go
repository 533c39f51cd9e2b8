// Package machines decides how "filch add", "filch upgrade" and "filch remove" treat another machine, and contains the
// shell script that does the work on that machine.
//
// Each of these verbs logs in once to each machine with the user's ssh, and runs the script in that session. The script
// reads orders from its standard input. It answers the order "probe" with Facts, from which this package decides
// whether the machine is refused, is already a member, or needs a binary, and which one. The functions are pure; the
// caller manages the connections.
//
// A machine without a service manager gets a background process, and is refused if logind would kill that process at
// logout. "filch remove" deletes the account "filch", turns lingering off and deletes empty directories, each only if
// "filch add" made it. The user's own lines in filch.toml stay.
//
// Three designs were rejected. A separate ssh session for each step would ask for passwords again, or depend on
// connection sharing. Piping the script into "sh" does not work everywhere, because shells read ahead of the line that
// they execute and would swallow the binary that follows. The script is therefore read by its length first (see
// Command). Finally, a binary that a member offers is never installed, because members are trusted to run commands as
// an ordinary user, but not to supply a program that root starts at each boot.
//
// This package exists for filch itself, and is not recommended for other programs.
package machines

import (
	_ "embed"
	"fmt"
	"strings"
)

var (
	//go:embed host.sh
	ordersScript string
	//go:embed recognise.sh
	recogniseScript string
)

// hostScript is the shell script that runs on the other machine. It has recognise.sh in a variable, because it also
// installs that text as the condition of a user's service.
var hostScript = "recognise='" + strings.ReplaceAll(recogniseScript, "'", `'\''`) + "'\n" + ordersScript

// Ready is the line that the script prints on both output streams before its first answer. Anything before it comes
// from the login, such as a banner.
const Ready = "filch: ready for orders"

// sshScriptEpilogue is appended to hostScript for a machine that is reached by ssh. It switches to root if sudo or doas needs
// no password, unless the user has added a node of their own, and then waits for orders. After the order "elevate", it
// first skips the password, in case sudo has not read it.
const sshScriptEpilogue = `
locate
if [ "$(id -u)" != 0 ] && [ -z "${1:-}" ] && [ ! -e "$added" ]; then
	for as in 'sudo -n' 'doas -n'; do
		$as true 2>/dev/null </dev/null && exec $as sh -c "$script" filch "$HOME"
	done
fi
if [ -n "${2:-}" ]; then
	while read -r line && [ "$line" != 'filch: end of the password' ]; do :; done
fi
printf '\n%s\n' '` + Ready + `' >&2
printf '\n%s\n' '` + Ready + `'
obey "${1:-}"
`

// Command returns the command line for ssh, and the text with which its standard input must begin. Every login shell
// interprets that line in the same way. sh then reads exactly the length of the script, byte by byte, so that the
// orders that follow it stay in the pipe.
func Command() (line, input string) {
	script := hostScript + sshScriptEpilogue
	return fmt.Sprintf(`exec sh -c 'script=$(dd bs=1 count=%d 2>/dev/null); eval "$script"' filch`, len(script)), script
}

// Script returns a script that makes the machine where it runs a member. It contains no secret.
func Script() string {
	const usage = `#!/bin/sh
# Adds this machine to a cluster, as "filch add" does over ssh. It changes nothing if a node is already running.
# Usage: sh add.sh FILCH <JOIN
#   FILCH  a static filch binary for this machine, built with "make dist"
#   JOIN   a file with the output of "filch join-string"; protect it like a password, and delete it afterwards
`
	return usage + strings.TrimRight(hostScript, "\n") + "\n\nonce \"$@\"\n"
}
