//go:build system && linux

package addhosts

import (
	"strings"
	"testing"
)

// TestAddKinds adds bare machines of several kinds with one command: root and an ordinary user, with systemd and without, with dash and
// busybox as login shells. Each runs a command afterwards.
func TestAddKinds(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop := l.hosts[0]
		l.bootAll("pc1 systemd", "pc2 systemd", "pc3 plain", "pc4 plain", "pc5 plain")
		l.at("pc2").user("ann", "/bin/dash")
		l.at("pc4").user("bob", "/bin/busybox sh")
		l.at("pc5").user("eve", "/bin/bash")
		l.at("pc5").expect("mount --bind /home/eve /home/eve && mount -o remount,ro,bind /home/eve")
		for _, name := range []string{"pc3", "pc4"} { // as two new Raspberry Pis
			l.at(name).expect("hostname pi")
		}
		out, code := laptop.says("filch add pc1 ann@pc2 pc3 bob@pc4 eve@pc5")
		for _, line := range []string{"pc1  joined, ", "pc2  joined, ", "pc3  joined", "pc4  joined", " as pi-2, ", "pc5  user eve cannot write to /home/eve"} {
			if !strings.Contains(out, line) || code != 1 {
				t.Errorf("exit code %d, and there is no %q", code, line)
			}
		}
		laptop.expect("filch nodes", "5 alive", "\npi  ", "\npi-2  ")
		laptop.expect("filch add pc1 ann@pc2 pc3 bob@pc4", "pc1  is already a member", "pc2  is already a member", "pc3  is already a member", "pc4  is already a member")
		laptop.expect("for node in pc1 pc2 pi pi-2; do filch run --anywhere --on $node 'echo {}: $(id -un)@$(hostname)' ::: $node; done",
			"pc1: filch@pc1", "pc2: ann@pc2", "filch@pi", "bob@pi")
	})
}

// TestAskNearby: a machine finds "filch admit" on its network, and joins with three words and without ssh.
func TestAskNearby(t *testing.T) {
	inLab(t, func(l *lab) {
		laptop, pc1 := l.hosts[0], l.boot("pc1", "plain", "1g")
		pc1.copyProgram()
		laptop.expect("mkfifo typed; setsid filch up >/dev/null 2>&1 & until filch nodes >/dev/null 2>&1; do sleep 0.1; done")
		terminal := pc1.run("command -v script") == nil // for the node
		if terminal {
			pc1.expect("timeout -s INT 8 script -qc 'filch up --data-dir /tmp/try' /dev/null || true", "only node in its cluster; another cluster is on this network, at 10.99.0.10")
		}
		laptop.expect("setsid sh -c 'exec 3<>typed; filch admit <&3' >admit 2>&1 &")
		if terminal {
			pc1.expect("timeout -s INT 6 script -qc 'filch up --data-dir /tmp/try' /dev/null || true", "node pc1 is running, and is the only node in its cluster; laptop is admitting new machines")
		}
		pc1.expect("mkfifo typed; setsid sh -c 'exec 3<>typed; filch up --ask <&3' >up 2>&1 &")
		words := strings.TrimSpace(pc1.expect("until grep -q 'words are' up; do sleep 0.1; done; sed -n 's/^the words are: //p' up"))
		laptop.expect("until grep -q 'asks to join' admit; do sleep 0.1; done; echo '" + words + "' >typed")
		pc1.expect("until grep -q 'Join its cluster?' up; do sleep 0.1; done; echo y >typed; cat up")
		laptop.expect("until grep -q 'has joined' admit; do sleep 0.1; done; cat admit", "pc1 (10.99.0.11, ")
		laptop.expect("until filch nodes | grep '2 alive'; do sleep 0.1; done")
	})
}

func (l *lab) at(name string) *machine {
	for _, h := range l.hosts {
		if h.name == name {
			return h
		}
	}
	l.t.Fatalf("there is no %s", name)
	return nil
}

// bootAll boots machines at the same time; each is a name and a kind.
func (l *lab) bootAll(all ...string) {
	l.t.Helper()
	for _, one := range all {
		name, kind, _ := strings.Cut(one, " ")
		l.start(name, kind, "1g")
	}
	for _, h := range l.hosts[1:] {
		h.await()
	}
}

// user makes an account that the laptop may log in to. The shell may be a program with an argument.
func (h *machine) user(name, shell string) {
	h.lab.t.Helper()
	if program, applet, ok := strings.Cut(shell, " "); ok { // busybox is the shell that it is called
		shell = "/usr/local/bin/" + applet
		h.expect("ln -s " + program + " " + shell)
	}
	h.expect("useradd -m -s " + shell + " " + name + " && install -d -m 700 -o " + name + " /home/" + name + "/.ssh && install -m 600 -o " + name + " /root/.ssh/authorized_keys /home/" + name + "/.ssh")
}
