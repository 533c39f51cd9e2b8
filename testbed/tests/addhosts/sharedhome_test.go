//go:build system && linux

package addhosts

import "testing"

// TestANodeBesideThatOfAnotherMachine adds a machine whose home directory has another machine's node. The script, the
// service's condition and the binary must agree on the directory, also after the machine has been renamed.
func TestANodeBesideThatOfAnotherMachine(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop, pc1 := l.hosts[0], l.boot("pc1", "systemd", "1g")
		pc1.user("ann", "/bin/dash")
		laptop.expect(`ssh ann@pc1 'mkdir -p .local/state/filch .config/filch && echo "name other" >.local/state/filch/machine'`)
		laptop.expect(`printf 'name = "common"\nlabels = { room = "common" }\n' | ssh ann@pc1 'cat >.config/filch/filch.toml'`)
		laptop.expect("filch add --name own ann@pc1", "joined as own", "/filch.d/pc1-")
		pc1.expect("hostname renamed")
		laptop.expect("ssh ann@pc1 '.local/state/filch.d/pc1-*/bin/filch nodes'", "room=common")
		laptop.expect("filch add --workers 1 ann@pc1", "has the new settings", "/filch.d/pc1-")
		laptop.expect("filch remove pc1", "removed")
		pc1.expect("cd /home/ann/.local/state && test ! -e filch.d && cat filch/machine", "name other")
	})
}
