//go:build system && linux

package addhosts

import (
	"strings"
	"testing"
)

// nodeProcess prints the process number and the start time of a machine's node.
const nodeProcess = "cut -d ' ' -f 1,22 /proc/$(cat /var/lib/filch/lock)/stat"

// refused runs a command that must fail and print the texts.
func (h *machine) refused(line string, texts ...string) {
	h.lab.t.Helper()
	out, code := h.says(line)
	for _, text := range texts {
		if !strings.Contains(out, text) || code == 0 {
			h.lab.t.Errorf("%s: %s: exit code %d; want a failure with %q", h.name, line, code, text)
		}
	}
}

// TestAddUsedMachines: machines with a banner, with two names, or with what an earlier "filch up" or a power failure has left.
func TestAddUsedMachines(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop := l.hosts[0]
		l.bootAll("pc1 plain", "pc2 plain", "pc3 systemd")
		pc1, pc2, pc3 := l.at("pc1"), l.at("pc2"), l.at("pc3")
		pc1.user("ann", "/bin/bash")
		pc1.expect(`echo 'echo failed logins: 3; printf Welcome' >/home/ann/.bashrc; hostname raspberrypi`)
		laptop.expect("echo RequestTTY force >>/root/.ssh/config")
		for _, h := range []*machine{pc2, pc3} {
			h.copyProgram()
			h.expect("mv /usr/bin/filch /usr/local/bin; setsid filch up >/dev/null 2>&1 & until filch nodes >/dev/null 2>&1; do sleep 0.1; done; filch leave")
		}
		pc3.expect("touch /var/lib/filch/peers") // its cluster had other members

		laptop.refused("filch add ann@pc1 pc2 root@pc2 pc3", "pc1  joined as raspberrypi, ", "pc2  joined, ", "pc2  is the same machine as pc2",
			"pc3  the node failed to start: filch: the join string is for cluster")
		pc3.expect("test ! -e /etc/filch && ! find /etc/systemd -name 'filch*' | grep . && test -O /var/lib/filch/secret && filch version")

		before := pc2.expect(nodeProcess)
		laptop.expect("filch leave; rm /var/lib/filch/peers; FILCH_NO_MDNS=true FILCH_LISTEN=10.99.0.10:7500 filch add pc2", "pc2  is already a member")
		if pc2.expect(nodeProcess) != before {
			t.Error("a node that the one here had not seen yet was restarted")
		}

		pc2.expect("filch leave; head -c 100000 /usr/local/bin/filch >/usr/local/bin/filch.new")
		laptop.expect("filch add pc2", "pc2  joined")

		laptop.expect("filch remove pc1", "pc1  removed")
		laptop.expect("filch remove pc2", "pc2  removed")
		pc2.expect("test ! -e /etc/filch && test ! -e /var/lib/filch && ls /usr/local/bin/filch* && filch version")
	})
}
