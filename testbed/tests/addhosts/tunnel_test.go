//go:build system && nightly && linux

package addhosts

import (
	"strings"
	"testing"
)

// allowOnlySSH drops all traffic of a machine with others, except ssh.
func (h *machine) allowOnlySSH() {
	h.expect("iptables -A INPUT -i lo -j ACCEPT && iptables -A INPUT -p tcp --dport 22 -j ACCEPT && iptables -A INPUT -j DROP && " +
		"iptables -A OUTPUT -o lo -j ACCEPT && iptables -A OUTPUT -p tcp --sport 22 -j ACCEPT && iptables -A OUTPUT -j DROP")
}

// awaitOutput waits until a command prints the text.
func (h *machine) awaitOutput(line, text string) {
	h.lab.t.Helper()
	h.until(line+" prints "+text, func() bool {
		out, _ := h.command(line).Output()
		return strings.Contains(string(out), text)
	})
}

// killNode ends a machine's node without notice, as a power failure does.
const killNode = "pid=$(cat /var/lib/filch/lock); kill -9 $pid; while grep -qs '^State:.[^Z]' /proc/$pid/status; do sleep 0.1; done"

// TestMachinesJoinThroughSSH: servers that allow only ssh, without forwarding, work like others. They come back after
// either side has restarted or the link was down, and change to a direct connection once there is one.
func TestMachinesJoinThroughSSH(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop := l.hosts[0]
		l.bootAll("pc1 plain", "pc2 plain")
		pc1, pc2 := l.at("pc1"), l.at("pc2")
		pc1.user("ann", "/bin/bash")
		pc1.expect("echo 'printf Welcome' >/home/ann/.bashrc; sed -i 's/^/restrict /' /home/ann/.ssh/authorized_keys")
		pc1.allowOnlySSH()
		pc2.allowOnlySSH()
		// pc2 has only a public address, so its node listens on loopback.
		pc2.expect("dev=$(ip -o route | cut -d ' ' -f 3); ip addr flush $dev; ip addr add 203.0.113.2/24 dev $dev; ip route add default dev $dev")
		laptop.expect("ip route add 203.0.113.2 dev $(ip -o route | cut -d ' ' -f 3); printf 'Host pc2\nHostName 203.0.113.2\n' >>/root/.ssh/config")

		const useBoth = "for on in pc1 pc2; do filch run --anywhere --on $on 'echo ran on $(hostname); : {}' ::: x; done"
		if out := laptop.expect("filch add ann@pc1 pc2"); strings.Count(out, "through ssh") != 2 {
			t.Error("filch add does not say how the machines are connected")
		}
		laptop.expect("filch nodes", "3 alive", "pc1 is connected through ssh", "pc2 is connected through ssh")
		laptop.expect(useBoth, "ran on pc1", "ran on pc2")

		laptop.expect(killNode)
		laptop.awaitOutput("filch nodes", "3 alive")
		laptop.expect(useBoth, "ran on pc1", "ran on pc2")

		laptop.expect("iptables -A INPUT -p tcp --sport 22 -j DROP") // as during sleep, nothing says that the tunnels are dead
		laptop.awaitOutput("filch nodes", "ssh tunnel to pc2: ssh: connect to host")
		laptop.expect("iptables -F")
		laptop.awaitOutput("filch nodes", "3 alive")
		laptop.expect(useBoth, "ran on pc1", "ran on pc2")

		laptop.expect("cp /usr/bin/filch /usr/bin/filch2 && echo more >>/usr/bin/filch2 && filch2 upgrade pc2", "pc2  upgraded")
		laptop.awaitOutput("filch nodes", "pc2 is connected through ssh")

		pc1.expect("iptables -F")
		laptop.awaitOutput("pgrep -c -f 'pc1 exec .* dial-stdi[o]'", "0")
		if strings.Contains(laptop.expect("filch nodes", "3 alive"), "pc1 is connected through ssh") {
			t.Error("a direct connection is not preferred")
		}
		pc1.allowOnlySSH()
		laptop.awaitOutput("filch nodes", "pc1 is connected through ssh")

		laptop.expect("filch remove pc1 && filch remove pc2 && cat /var/lib/filch/tunnels && ! pgrep -x ssh", "[]")
	})
}

// TestAServerThatIsGoneCanBeForgotten removes a server while the laptop's node is not running, as after a reboot.
func TestAServerThatIsGoneCanBeForgotten(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop, pc1 := l.hosts[0], l.boot("pc1", "plain", "1g")
		pc1.allowOnlySSH()
		laptop.expect("filch add pc1", "through ssh")
		pc1.expect("iptables -I INPUT -p tcp --syn --dport 22 -j REJECT --reject-with tcp-reset")
		laptop.expect("pkill -9 -x filch; while pgrep -x filch; do sleep 0.1; done")
		laptop.refused("filch remove --force pc1", "will not try to reach pc1 through ssh")
		laptop.expect("cat /var/lib/filch/tunnels", "[]")
	})
}

// TestATunnelNeverPrompts: a key with a passphrase is explained, and works once it is in an agent.
func TestATunnelNeverPrompts(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop := l.hosts[0]
		l.boot("pc1", "plain", "1g").allowOnlySSH()
		laptop.expect(`cd /root && ssh-keygen -q -p -N secret -f .ssh/id_ed25519 && sed -i /BatchMode/d .ssh/config &&
			printf '#!/bin/sh\necho >>/root/prompts; echo secret\n' >askpass && chmod +x askpass`)
		const withPrompt = "export SSH_ASKPASS=/root/askpass SSH_ASKPASS_REQUIRE=force; "
		laptop.refused(withPrompt+"filch add pc1", "open port 7447 in its firewall", `unlock it with "ssh-add"`)
		laptop.expect("test $(wc -l </root/prompts) = 1") // for the login of "filch add" itself
		laptop.expect(withPrompt+"eval $(ssh-agent) && ssh-add && filch add pc1", "through ssh")
	})
}

// TestFilesDoNotExpireLeasesInATunnel: while files fill a link of 2 Mbit/s in both directions for much longer than a lease
// lasts, another command keeps running.
func TestFilesDoNotExpireLeasesInATunnel(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop, pc1 := l.hosts[0], l.boot("pc1", "plain", "1g")
		pc1.allowOnlySSH()
		laptop.expect("filch add --workers 4 pc1", "through ssh")
		for _, h := range l.hosts {
			h.expect("tc qdisc add dev $(ip -o route | cut -d ' ' -f 3) root tbf rate 2mbit burst 8kb latency 400ms")
		}
		witness := laptop.command("filch run --anywhere --on pc1 'echo >>/tmp/starts; until test -e /tmp/end; do sleep 0.1; done; : {}' ::: x")
		must(t, witness.Start())
		pc1.awaitOutput("wc -l </tmp/starts", "1")
		laptop.expect(`mkdir /root/up /root/down; cd /root/up; for n in 1 2 3 4; do head -c 2000000 /dev/urandom >$n; done
			(cd ../down && filch run --carry --on pc1 'echo >>/tmp/starts; head -c 8000000 /dev/urandom >{}' ::: result) &
			filch run --carry --on pc1 'cat {} | cksum' ::: 1 >../sum; wait; cksum <1 | cmp - ../sum && wc -c ../down/result`, "8000000")
		pc1.expect("touch /tmp/end")
		must(t, witness.Wait())
		pc1.expect("test $(wc -l </tmp/starts) = 2 && ! grep -E 'lease|failed' /var/lib/filch/log")
		laptop.expect("! grep -E 'lease|failed' /var/lib/filch/log")
	})
}
