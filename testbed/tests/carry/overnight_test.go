//go:build system && linux

package carry

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// These tests give each machine a root directory of its own, in which the ordinary user ann runs filch.

// busyboxSystem is a script that builds a system with only busybox and filch ($1) in the working directory.
const busyboxSystem = `mkdir -p usr/bin usr/lib usr/lib64 etc old proc sys dev run home/ann && mkdir -m 1777 tmp && ln -s usr/bin usr/lib usr/lib64 . &&
	cp "$(command -v busybox)" "$1" usr/bin && ln -s busybox usr/bin/sh && chown 1001 home/ann && chmod 755 . &&
	printf 'root:x:0:0::/root:/bin/sh\nann:x:1001:1001::/home/ann:/bin/sh\n' >etc/passwd`

// smallSystem adds bash, some tools, Python and R from this machine to a busyboxSystem. It also has a directory that
// programs probe and only root may enter. The loader needs its cache if this machine has libraries in unusual places.
const smallSystem = busyboxSystem + ` && rm usr/bin/sh && ln -s bash usr/bin/sh && for p in bash cat sleep sed uname rm which gzip bzip2 openssl python3 R Rscript; do cp -pL /usr/bin/$p usr/bin; done &&
	cp -a --parents /usr/lib/python3.* /usr/lib/R /usr/share/R /etc/R /etc/python3.* /etc/ld.so.cache . &&
	find /usr/bin/python3 $(ls usr/bin | grep -v -e filch -e busybox | sed s,^,/usr/bin/,) /usr/lib/R/bin/exec/R $(find /usr/lib/python3.* /usr/lib/R -name '*.so') |
	xargs ldd 2>/dev/null | grep -o '/[^ :]* (' | tr -d ' (' | sort -u | grep -v ^/usr/lib/R/ | xargs cp -pL --parents -t . && find . -type d -exec chmod a+rx {} + &&
	mkdir -m 700 usr/lib/locale`

// A night is a laptop with a small system, and the nodes that it leaves jobs with.
type night struct {
	*rig
	t      *testing.T
	laptop *machine
	gate   string // a file that commands see on their node, and wait for
}

// A machine is a node with a root directory of its own.
type machine struct {
	*nodes.Process
	root string
}

func overnight(t *testing.T, inside func(n *night)) {
	steady.OnRequest(t, os.Getenv(wantedVariable) != "", "make carried")
	for _, program := range []string{"/usr/bin/python3", "/usr/bin/Rscript", "/usr/bin/openssl", "/usr/bin/bzip2"} {
		steady.Needs(t, steady.Program(program))
	}
	alone(t, func(t *testing.T, r *rig) {
		// Most distributions let every user open /dev/fuse. This mount ends with the test's namespace.
		for _, line := range []string{"mkdir -p /run/devices /run/filch", "chmod 711 /run/filch", "mount -t tmpfs -o dev none /run/devices", "mknod -m 666 /run/devices/fuse c 10 229", "mount --bind /run/devices/fuse /dev/fuse"} {
			spaces.Run(t, line)
		}
		n := &night{rig: r, t: t, gate: "/dev/shm/gate"}
		n.laptop = n.machine("laptop", "10.99.0.30", smallSystem)
		inside(n)
	})
}

// enter returns the command line that runs a shell line as ann on a machine. Further words are appended to the line.
func enter(root, line string) []string {
	const script = `mount --bind "$0" "$0" && cd "$0" && for d in proc sys dev run; do mount --rbind /$d $d || exit; done && busybox pivot_root . old &&
		cd / && /bin/busybox umount -l old && exec /bin/busybox env -i PATH=/usr/bin FILCH_JOIN="$FILCH_JOIN" /bin/busybox su ann -c "$*"`
	return []string{"sh", "-c", script, root, line}
}

// machine builds a system with a script, and starts a node with one core on it.
func (n *night) machine(name, addr, system string) *machine {
	t, m := n.t, &machine{root: n.t.TempDir()}
	build := exec.Command("sh", "-c", system, "sh", n.program)
	build.Dir = m.root
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("cannot build the system of %s: %v: %s", name, err, out)
	}
	up := "exec filch up --no-mdns --workers 1"
	if n.laptop != nil {
		up += " --accept exec"
	}
	spaces.Add(t, name, addr)
	args := enter(m.root, up)
	m.Process = nodes.At(t, name, name, addr, nodes.OwnMachine(t, args[0], args[1:]...)...)
	for _, line := range []string{"mkdir " + m.Dir(), "mount --bind " + t.TempDir() + " " + m.Dir(), "chown 1001 " + m.Dir(), "chmod 700 " + m.Dir()} {
		spaces.Run(t, line)
	}
	if join := m.Start(t, n.join); n.join == "" {
		n.join = join
	} else {
		nodes.Assemble(t, []*nodes.Process{n.laptop.Process, m.Process}, nil)
	}
	t.Cleanup(func() { m.Kill() })
	return m
}

// write creates a file of ann's on the laptop, by its path from her home directory.
func (n *night) write(name, text string) {
	n.t.Helper()
	at := filepath.Join(n.laptop.root, "home/ann", name)
	if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
		n.t.Fatal(err)
	}
	if err := os.WriteFile(at, []byte(text), 0o755); err != nil {
		n.t.Fatal(err)
	}
	spaces.Run(n.t, "chown -R 1001:1001 "+filepath.Join(n.laptop.root, "home/ann"))
}

func (n *night) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(n.laptop.root, "home/ann/project", name))
	return string(text)
}

// command returns a shell line that runs in the project on the laptop.
func (n *night) command(line string) *exec.Cmd {
	return n.laptop.In(enter(n.laptop.root, "cd ~/project && export FILCH_SOCKET="+n.laptop.Socket()+" && "+line)...)
}

// submit runs a line that submits a job, and returns the job's ID and the notices.
func (n *night) submit(line string) (job, said string) {
	n.t.Helper()
	var notices strings.Builder
	c, began := n.command(line), time.Now()
	c.Stderr = &notices
	out, err := c.Output()
	if n.t.Logf("laptop$ %s\n%s(%.1f s)", line, &notices, time.Since(began).Seconds()); err != nil {
		n.t.Fatal(err)
	}
	return strings.TrimSpace(string(out)), notices.String()
}

// sent returns how many bytes the laptop has sent over its network interface.
func (n *night) sent() (bytes int) {
	out, _ := n.laptop.In("sh", "-c", "cat /sys/class/net/[!l]*/statistics/tx_bytes").Output()
	for _, field := range strings.Fields(string(out)) {
		one, _ := strconv.Atoi(field)
		bytes += one
	}
	return bytes
}

func (n *night) openGate() {
	if err := os.WriteFile(n.gate, nil, 0o644); err != nil {
		n.t.Fatal(err)
	}
}

// morning starts the laptop again, and waits until it has the results of a job.
func (n *night) morning(job string, home *machine) {
	n.t.Helper()
	n.laptop.Start(n.t, "")
	nodes.Assemble(n.t, []*nodes.Process{n.laptop.Process, home.Process}, nil)
	var f control.Fetched
	var err error
	steady.Until(n.t, "the results are on the laptop", func() bool {
		f, err = n.laptop.Client().Fetch(n.t.Context(), job)
		return err == nil && f.Over
	}, &f, &err)
	os.Remove(n.gate)
}

const promise = "filch: you can close this machine"

// writeLateJob writes the script ./job, with three tasks that wait for the gate and then open files for the first time.
func (n *night) writeLateJob() {
	n.write("project/job", "#!/bin/sh\nuntil test -e "+n.gate+"; do sleep 0.1; done\n"+
		"case $1 in\n1) python3 late.py;;\n2) Rscript late.R;;\n3) p=open; echo -n abc | ${p}ssl md5 -r;;\nesac >out$1\n")
	n.write(".local/lib/python/mine.py", "")
	spaces.Run(n.t, "chmod -R go-rwx "+n.laptop.root+"/home/ann/.local") // as pip leaves it
	n.write("project/late.py", "import os, sys\nsys.path.append(os.path.expanduser('~/.local/lib/python'))\ndef save():\n import mine, gzip, json, sqlite3, ssl, decimal\n return gzip.decompress(gzip.compress(json.dumps([1]).encode()))\nprint(save().decode())\n")
	n.write("project/late.R", "f <- function() { library(splines); ncol(bs(1:9, df = 4)) }\ncat(f())\n")
}

// TestAJobFinishesWithoutTheLaptop kills the laptop when submit returns. No cache is warm, and there was no trial run.
// The home node with the same system is then upgraded, and the other one restarts.
func TestAJobFinishesWithoutTheLaptop(t *testing.T) {
	overnight(t, func(n *night) {
		n.writeLateJob()
		for i, c := range []struct{ name, system string }{{"same", "cp -a " + n.laptop.root + "/. . && rm -r home/ann/project"}, {"bare", busyboxSystem}} {
			home := n.machine(c.name, fmt.Sprint("10.99.0.3", i+1), c.system)
			before := n.sent()
			job, said := n.submit("filch submit --carry --home " + c.name + " --on " + c.name + " ./job ::: 1 2 3")
			n.laptop.Kill()
			sent := n.sent() - before
			if n.t.Logf("the laptop has sent %.1f MB to %s", float64(sent)/1e6, c.name); !strings.Contains(said, promise) || (sent > 10e6) != (c.name == "bare") {
				n.t.Errorf("submit has sent %d bytes, and says %q", sent, said)
			}
			if c.name == "same" {
				spaces.Run(n.t, "rm -r "+home.root+"/usr/lib/R")
				spaces.Run(n.t, "cp /usr/bin/false "+home.root+"/usr/bin/openssl")
			} else {
				home.Kill()
				home.Start(n.t, "")
			}
			n.openGate()
			if d := n.ended(n.t, home.Process, job); d.Done != 3 {
				n.t.Errorf("on %s: %+v", c.name, d)
			}
			n.morning(job, home)
			if got := n.read("out1") + n.read("out2") + n.read("out3"); got != "[1]\n4900150983cd24fb0d6963f7d28e17f72 *stdin\n" {
				n.t.Errorf("on %s, the results are %q", c.name, got)
			}
			if out, err := n.command("rm out?").CombinedOutput(); err != nil {
				n.t.Errorf("%v: %s", err, out)
			}
		}
	})
}

// TestATaskPausesForTheLaptop has a partial snapshot. Python's whole library is there, but two tasks start a program
// that no script names, and one reads data outside the project. They must not keep the node's only core from the rest.
func TestATaskPausesForTheLaptop(t *testing.T) {
	overnight(t, func(n *night) {
		n.writeLateJob()
		n.write("data/table", "outside")
		n.write("project/task", "#!/bin/sh\necho $1 >>/dev/shm/starts\ncase $1 in\na|b) ./job 3; cat out3 >out$1; rm out3;;\nc) cat ~/data/table >outc;;\n*) ./job 1;;\nesac\n")
		home := n.machine("bare", "10.99.0.31", busyboxSystem)
		job, said := n.submit("FILCH_RESTART_WITHIN=1h FILCH_SNAPSHOT=partial filch submit --carry --home bare ./task ::: a b c d")
		if n.laptop.Kill(); strings.Contains(said, "you can close") || !strings.Contains(said, "also has python3, Rscript, but perhaps not the whole packages") {
			n.t.Errorf("submit says %q", said)
		}
		n.openGate()
		j := until(n.t, home.Process, job, "the last task is done", func(j control.Job) bool { return j.Done+j.Failed > 0 && j.Waits != "" })
		if n.t.Log(j.Waits); j.Failed > 0 || !strings.Contains(j.Waits, "/usr/bin/openssl; --allow-write /usr/bin/openssl avoids this") {
			n.t.Errorf("%+v", j)
		}
		n.morning(job, home)
		starts, _ := os.ReadFile("/dev/shm/starts")
		if !strings.HasPrefix(n.read("outa"), "900150") || n.read("outa") != n.read("outb") || n.read("outc") != "outside" || strings.Count(string(starts), "a")+strings.Count(string(starts), "b") != 2 {
			n.t.Errorf("the results are %q, %q and %q, after the starts %q", n.read("outa"), n.read("outb"), n.read("outc"), starts)
		}

		n.write("project/read", "#!/bin/sh\nuntil test -e "+n.gate+"; do sleep 0.1; done; cat ~/data/table >read.out")
		job, said = n.submit("FILCH_RESTART_WITHIN=0 filch submit --carry --home bare ./read")
		if strings.Contains(said, promise) {
			n.t.Errorf("submit says %q", said)
		}
		n.laptop.Kill()
		n.openGate()
		until(n.t, home.Process, job, "jobs names the file and the --allow-write", func(j control.Job) bool {
			return strings.Contains(j.Waits, "/home/ann/data/table") && strings.Contains(j.Waits, "--allow-write /home/ann/data ")
		})
		n.laptop.Start(n.t, "")
		n.submit("filch fetch --allow-write /home/ann/data " + job + " || true") // the home node may not be reachable yet
		n.laptop.Kill()
		n.morning(job, home)
		job, _ = n.submit("filch submit --carry --home bare --allow-write /home/ann/data ./read")
		n.laptop.Kill()
		if n.openGate(); n.ended(n.t, home.Process, job).Done != 1 {
			n.t.Error("the advised --allow-write does not help")
		}
	})
}

// TestAnRJobWithATokenIsNotPromised checks the advice of submit for a start-up file, and then follows it.
func TestAnRJobWithATokenIsNotPromised(t *testing.T) {
	overnight(t, func(n *night) {
		n.write(".Renviron", "GITHUB_PAT=abc\n")
		n.write("project/pat.R", "cat(Sys.getenv('GITHUB_PAT'), file = 'out')\n")
		n.write("project/job", "#!/bin/sh\nuntil test -e "+n.gate+"; do sleep 0.1; done; Rscript pat.R")
		home := n.machine("bare", "10.99.0.31", busyboxSystem)
		job, said := n.submit("filch submit --home bare ./job")
		if strings.Contains(said, promise) || !strings.HasSuffix(said, "again with --allow-write /home/ann/.Renviron\n") {
			n.t.Errorf("submit says %q", said)
		}
		n.submit("filch cancel " + job)
		job, said = n.submit("filch submit --home bare --allow-write /home/ann/.Renviron ./job")
		n.laptop.Kill()
		if n.openGate(); !strings.Contains(said, promise) || n.ended(n.t, home.Process, job).Done != 1 {
			n.t.Errorf("the advised --allow-write does not help: %s", said)
		}
	})
}

// TestAnImpatientUserKeepsTheJob interrupts submit on a slow link. The upload then outlives a restart of the laptop.
func TestAnImpatientUserKeepsTheJob(t *testing.T) {
	overnight(t, func(n *night) {
		n.writeLateJob()
		home := n.machine("bare", "10.99.0.31", busyboxSystem)
		const shape = "for d in $(ls /sys/class/net | grep -vx lo); do tc qdisc %s dev $d root %s || exit; done"
		slowDown := n.laptop.In("sh", "-c", fmt.Sprintf(shape, "add", "tbf rate 2mbit burst 32kb latency 200ms"))
		steady.Needs(n.t, steady.Facility("traffic shaping with tbf", slowDown.Run()))
		steady.Needs(n.t, steady.Program("script"))
		c := exec.Command("script", "-qec", shellLine(n.command("exec filch submit --carry --home bare ./job ::: 1 3").Args), "/dev/null")
		keys, _ := c.StdinPipe()
		out, _ := c.StdoutPipe()
		if err := c.Start(); err != nil {
			n.t.Fatal(err)
		}
		var said strings.Builder
		screen := bufio.NewReader(io.TeeReader(out, &said))
		for _, step := range [][2]string{{"[y/N] ", "y\n"}, {"s left", "\x03"}, {"waits for this machine", ""}} {
			for seen := ""; !strings.HasSuffix(seen, step[0]); {
				b, err := screen.ReadByte()
				if seen += string(b); err != nil {
					n.t.Fatalf("submit does not say %q: %s", step[0], &said)
				}
			}
			_, _ = io.WriteString(keys, step[1])
		}
		if err := c.Wait(); err == nil || strings.Contains(said.String(), "you can close") || !strings.Contains(said.String(), "MB of installed files are still missing") {
			n.t.Errorf("submit ends with %v", err)
		}
		n.t.Log(said.String())
		jobs, err := home.Client().Jobs(n.t.Context())
		if err != nil || len(jobs) != 1 {
			n.t.Fatalf("the home node has the jobs %+v, %v", jobs, err)
		}
		n.laptop.Kill()
		_ = n.laptop.In("sh", "-c", fmt.Sprintf(shape, "del", "")).Run()
		n.laptop.Start(n.t, "")
		until(n.t, home.Process, jobs[0].ID, "the upload is complete", func(j control.Job) bool { return j.Upload != nil && j.Upload.Over && j.Upload.Problem == "" })
		n.laptop.Kill()
		if n.openGate(); n.ended(n.t, home.Process, jobs[0].ID).Done != 2 {
			n.t.Error("a task has failed")
		}
	})
}

// shellLine quotes the words of a command for a shell.
func shellLine(words []string) (line string) {
	for _, word := range words {
		line += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return "exec" + line
}

// TestASecondSubmitWithManyFiles prints what a job costs once the home node has 300,000 unchanged system files. The
// second job still checks the files that were written just before the first one, because their times prove nothing.
func TestASecondSubmitWithManyFiles(t *testing.T) {
	overnight(t, func(n *night) {
		for i := range 300_000 {
			dir := filepath.Join(n.laptop.root, "usr/share", fmt.Sprint("package", i/300), fmt.Sprint("module", i/15))
			if i%15 == 0 {
				_ = os.MkdirAll(dir, 0o755) // WriteFile reports the failure
			}
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("file", i, ".py")), fmt.Append(nil, i), 0o644); err != nil {
				n.t.Fatal(err)
			}
		}
		n.write("project/in", "")
		n.machine("bare", "10.99.0.31", busyboxSystem)
		for i := range 6 {
			before := n.sent()
			job, said := n.submit("filch submit --carry --home bare sleep 1000")
			sent := n.sent() - before
			if n.t.Logf("the laptop has sent %d kB", sent/1000); !strings.Contains(said, promise) || i > 1 && sent > 1e6 {
				n.t.Errorf("submit has sent %d bytes, and says %q", sent, said)
			}
			if out, err := n.command("filch cancel " + job).CombinedOutput(); err != nil {
				n.t.Fatalf("%v: %s", err, out)
			}
		}
	})
}
