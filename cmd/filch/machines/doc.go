// Package machines decides how "filch add", "filch upgrade" and "filch remove" treat another machine, and has the shell script that does
// it there.
//
// A verb logs in with the user's ssh, once for each machine, and runs the script in that one session. The script obeys orders: "probe"
// answers with Facts, and the functions of this package decide from them whether the machine is refused, is a member already, or gets which
// binary. They are pure; package main has the connections.
//
// Three things were rejected. A second ssh session for each step asks for passwords again, or depends on settings for shared connections.
// A script that is piped into "sh" does not work everywhere, since shells read ahead of the line that they execute, and then lose the
// binary that follows: so the script is read by its length first (Command). A binary that a member offers is never installed, since a member is
// trusted with commands as an ordinary user, and not with what root starts at each boot.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package machines

import (
	_ "embed"
	"fmt"
	"strings"
)

// host is what the other machine executes.
//
//go:embed host.sh
var host string

// Ready is the line that the script prints on both streams before its first answer. What comes before it is from the login, as a banner.
const Ready = "filch: ready for orders"

// session is the end of the script for a machine that is reached by ssh: root's rights are used where they need no password.
const session = `
if [ "$(id -u)" != 0 ] && [ -z "${1:-}" ]; then
	for as in 'sudo -n' 'doas -n'; do
		$as true 2>/dev/null </dev/null && exec $as sh -c "$script" filch "$HOME"
	done
fi
printf '\n%s\n' '` + Ready + `' >&2
printf '\n%s\n' '` + Ready + `'
obey "${1:-}"
`

// Command returns the command line for ssh, and what its standard input begins with. Every login shell reads that line alike; sh then reads as
// many bytes as the script has, one by one, so that the orders behind it stay in the pipe.
func Command() (line, input string) {
	script := host + session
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
	return usage + strings.TrimRight(host, "\n") + "\n\nonce \"$@\"\n"
}
