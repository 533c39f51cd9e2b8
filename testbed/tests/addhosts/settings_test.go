//go:build system && nightly && linux

package addhosts

import (
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestAddTakesSettings: they apply at once, a repeated "filch add" changes them, and a node that cannot start with new
// settings goes on with its old ones.
func TestAddTakesSettings(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop, pc1 := l.hosts[0], l.boot("pc1", "systemd", "1g")
		laptop.refused("filch add --workers many pc1", `--workers: "many" is not a number`)
		laptop.expect(`filch add --workers 1 --name desk --label rack=r1 --label 'note=a"b' pc1`, "joined as desk, 1 core")
		laptop.expect("filch nodes --wide", `note=a"b,rack=r1`)
		laptop.expect("filch add --workers 3 --peers-nice 19 pc1", "has the new settings, and was restarted as desk, 3 cores")
		pc1.expect("systemctl show filch -p CPUWeight -p Slice", "CPUWeight=5", "Slice=-.slice")
		laptop.refused("filch add --listen 10.1.2.3:7447 pc1", "the node failed to start", "no such address")
		laptop.expect("filch add --workers 3 pc1", "is already a member", "3 cores")
		laptop.expect("filch remove pc1")
		pc1.expect("test ! -e /etc/filch && ! id filch")
	})
}

// TestAddAsksForASudoPassword: --sudo replaces the user's node with a system service, which the other verbs then reach
// with the same flag. Nothing of either installation stays.
func TestAddAsksForASudoPassword(t *testing.T) {
	inLab(t, func(l *lab) {
		steady.Needs(t, steady.Program("sudo"))
		laptop, pc1 := l.hosts[0], l.boot("pc1", "systemd", "1g")
		pc1.user("pat", "/bin/bash")
		pc1.expect(`usermod -aG sudo pat && echo 'pat:a $ecret' | chpasswd`)
		const listHome = "find /home/pat /var/lib/systemd/linger -path '*/pat*' ! -name '.sudo*' | sort"
		before := pc1.expect("mkdir -p /var/lib/systemd/linger; " + listHome)
		laptop.expect("filch add --workers 1 pat@pc1", "joined, 1 core")
		laptop.refused("echo wrong | filch add --sudo pat@pc1", "sudo has refused")
		laptop.expect("echo 'a $ecret' | filch add --sudo pat@pc1", "joined, 1 core")
		laptop.expect("filch run --anywhere --on pc1 'id -un; : {}' ::: x", "filch")
		if after := pc1.expect(listHome); after != before {
			t.Error("the user's installation has left files or lingering behind")
		}
		for _, verb := range []string{"add", "upgrade", "remove"} {
			laptop.refused("filch "+verb+" pat@pc1", "repeat this command with --sudo")
		}
		laptop.expect("echo 'a $ecret' | filch upgrade --sudo", "already has this release")
		laptop.expect("echo 'a $ecret' | filch remove --sudo pc1", "removed")
		pc1.expect("test ! -e /etc/filch && ! id filch")
	})
}
