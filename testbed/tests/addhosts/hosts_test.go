//go:build system && linux

// Package addhosts adds real machines to a cluster with "filch add". A machine is a set of namespaces with its own network, processes and
// disk: an overlay of this machine's system, with sshd and, if the test wants it, systemd. They share nothing and have no filch installed.
//
// The tests need Linux, root, ip, iptables and Debian's openssh-server and busybox-static; a skipped test names what is missing. When a
// test ends, the kernel removes all of it.
package addhosts

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// wanted names the environment variable that has these tests run.
const wanted = "FILCH_HOSTS"

// whole bounds a test, including the build.
const whole = 8 * time.Minute

// patience bounds what a machine may take to boot.
const patience = time.Minute

//go:embed boot.sh
var boot string

// A lab is a network of machines. The first one is the user's, and has the program under test.
type lab struct {
	t       *testing.T
	program string
	group   string // the control group that systemd is to have; "": there is none
	hosts   []*machine
}

// A machine is known to the others by its name.
type machine struct {
	lab    *lab
	name   string
	parent int // process number of unshare
	init   int // process number of its first process
	log    *spaces.Log
	ended  chan error // gets how unshare has ended
}

// inLab runs a test with a network of its own, in which the machine "laptop" has the program.
func inLab(t *testing.T, test func(l *lab)) {
	t.Helper()
	steady.OnRequest(t, os.Getenv(wanted) != "" || os.Getenv("FILCH_INSIDE") != "", "make hosts")
	for _, tool := range []string{"/usr/sbin/sshd", "ssh", "ssh-keygen", "unshare", "nsenter", "/bin/busybox"} {
		steady.Needs(t, steady.Program(tool))
	}
	spaces.Isolated(t, whole, func(t *testing.T, programs []string) {
		l := &lab{t: t, program: programs[0]}
		must(t, os.MkdirAll("/run/hosts", 0o700))
		must(t, os.WriteFile("/run/hosts/boot.sh", []byte(boot), 0o700))
		names := "127.0.0.1 localhost\n"
		for i, name := range hostNames {
			names += fmt.Sprintf("10.99.0.%d %s\n", 10+i, name)
		}
		must(t, os.WriteFile("/run/hosts/hosts", []byte(names), 0o644))
		must(t, os.WriteFile("/run/hosts/ssh_config", []byte("Host *\nStrictHostKeyChecking no\nLogLevel ERROR\nBatchMode yes\nConnectTimeout 5\n"), 0o600))
		if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "/run/hosts/key").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		l.makeGroup()
		laptop := l.boot("laptop", "plain", "1g")
		laptop.copyProgram()
		test(l)
	}, "../../../cmd/filch")
}

// hostNames are the machines that tests may boot, in the order of their addresses.
var hostNames = []string{"laptop", "pc1", "pc2", "pc3", "pc4", "pc5", "desktop", "kitchen", "server", "web1", "web2", "n2", "n3"}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// makeGroup makes a control group for the systemds of the machines.
func (l *lab) makeGroup() {
	for _, root := range []string{"/sys/fs/cgroup/unified", "/sys/fs/cgroup"} {
		if _, err := os.Stat(filepath.Join(root, "cgroup.procs")); err == nil {
			l.group = filepath.Join(root, fmt.Sprintf("filch-hosts-%d", time.Now().UnixNano()))
			if os.Mkdir(l.group, 0o755) != nil {
				l.group = ""
				continue
			}
			l.t.Cleanup(l.removeGroup)
			return
		}
	}
}

// removeGroup ends what is in the control group, and removes it with those that systemd has made below.
func (l *lab) removeGroup() {
	var folders []string
	_ = filepath.WalkDir(l.group, func(path string, d os.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			folders = append(folders, path)
		}
		return nil
	})
	for _, h := range l.hosts {
		_ = syscall.Kill(h.init, syscall.SIGKILL)
	}
	end := time.Now().Add(patience)
	for i := len(folders) - 1; i >= 0; {
		if err := os.Remove(folders[i]); err == nil || errors.Is(err, fs.ErrNotExist) || time.Now().After(end) {
			i--
			continue
		}
		<-time.After(10 * time.Millisecond) // the kernel ends the processes
	}
}

// boot starts a machine and returns when its sshd answers. kind is systemd or plain, size what fits on its disk.
func (l *lab) boot(name, kind, size string) *machine {
	l.t.Helper()
	h := l.start(name, kind, size)
	h.await()
	return h
}

// start has a machine boot.
func (l *lab) start(name, kind, size string) *machine {
	l.t.Helper()
	address := ""
	for i, n := range hostNames {
		if n == name {
			address = fmt.Sprint("10.99.0.", 10+i)
		}
	}
	spaces.Add(l.t, name, address)
	inGroup := ""
	if kind == "systemd" {
		steady.Needs(l.t, steady.Program("/lib/systemd/systemd"), steady.Feature("a cgroup for systemd", l.group != ""))
		group := filepath.Join(l.group, name)
		must(l.t, os.Mkdir(group, 0o755))
		inGroup = "echo $$ >" + group + "/cgroup.procs && "
	}
	line := inGroup + "exec ip netns exec " + name + " unshare --fork --kill-child --mount --pid --uts --ipc --cgroup /run/hosts/boot.sh " +
		strings.Join([]string{name, "/run/hosts/" + name, kind, size}, " ")
	c := exec.Command("sh", "-c", line)
	log := new(spaces.Log)
	c.Stdout, c.Stderr = log, log
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(l.t, c.Start())
	h := &machine{lab: l, name: name, parent: c.Process.Pid, log: log, ended: make(chan error, 1)}
	go func() { h.ended <- c.Wait() }()
	l.hosts = append(l.hosts, h)
	return h
}

// await returns when the machine's sshd answers.
func (h *machine) await() {
	h.lab.t.Helper()
	h.until("it boots", func() bool {
		select {
		case err := <-h.ended:
			h.lab.t.Fatalf("%s: %v: %s", h.name, err, h.log)
		default:
		}
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", h.parent))
		h.init, _ = strconv.Atoi(strings.TrimSpace(string(children)))
		return h.init > 0 && h.run("ss -ltn | grep -q :22") == nil
	})
}

func (h *machine) until(what string, ok func() bool) {
	h.lab.t.Helper()
	end := time.Now().Add(patience)
	for !ok() {
		if time.Now().After(end) {
			h.lab.t.Fatalf("%s: not true in %v: %s", h.name, patience, what)
		}
		<-time.After(20 * time.Millisecond)
	}
}

// copyProgram installs the program under test for the user of the machine.
func (h *machine) copyProgram() {
	h.lab.t.Helper()
	in, err := os.Open(h.lab.program)
	must(h.lab.t, err)
	defer in.Close()
	c := h.command("cat >/usr/bin/filch && chmod 755 /usr/bin/filch")
	c.Stdin = in
	must(h.lab.t, c.Run())
}

// command returns a shell command that runs on the machine as root.
func (h *machine) command(line string) *exec.Cmd {
	c := exec.CommandContext(h.lab.t.Context(), "nsenter", "-t", strconv.Itoa(h.init), "-a", "/bin/sh", "-c", line)
	c.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "USER=root", "LC_ALL=C"}
	c.Dir = "/"
	return c
}

func (h *machine) run(line string) error { return h.command(line).Run() }

// says runs a command and returns what it prints on both streams, and its exit code.
func (h *machine) says(line string) (text string, code int) {
	h.lab.t.Helper()
	begun := time.Now()
	out, err := h.command(line).CombinedOutput()
	exit := (*exec.ExitError)(nil)
	if err != nil && !errors.As(err, &exit) {
		h.lab.t.Fatal(err)
	}
	if exit != nil {
		code = exit.ExitCode()
	}
	h.lab.t.Logf("%s$ %s    # %.1fs\n%s", h.name, line, time.Since(begun).Seconds(), out)
	return string(out), code
}

// expect runs a command that must end well and print the texts.
func (h *machine) expect(line string, texts ...string) string {
	h.lab.t.Helper()
	out, code := h.says(line)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			h.lab.t.Errorf("%s: %s: there is no %q in it", h.name, line, text)
		}
	}
	if code != 0 {
		h.lab.t.Errorf("%s: %s: exit code %d", h.name, line, code)
	}
	return out
}
