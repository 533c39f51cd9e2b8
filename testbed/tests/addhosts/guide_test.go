//go:build system && linux

package addhosts

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/guide"
	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// TestGuide runs the commands of the README and the guide as the ordinary user ann on her laptop. Each script of
// package guide gets new machines.
func TestGuide(t *testing.T) {
	steady.OnRequest(t, os.Getenv(wanted) != "", "make guide")
	spaces.Prebuild(t, "../../../cmd/filch")
	guide.ForEach(t, guide.Laptop, func(t *testing.T, s guide.Script) {
		inLab(t, func(l *lab) {
			var machines []string
			for _, m := range s.Machines {
				name, kind, _ := strings.Cut(m, "+")
				machines = append(machines, name+" "+cmp.Or(kind, "plain"))
			}
			l.bootAll(machines...)
			for _, h := range l.hosts {
				h.mustRun(`mknod -m 666 /dev/fuse c 10 229 && useradd -M -s /bin/bash ann && install -d -o ann /home/ann &&
					cp -r /root/.ssh /home/ann && chown -R ann /home/ann`)
			}
			for _, h := range l.hosts[1:] {
				h.mustRun("rm -f /usr/bin/python3* /usr/bin/R /usr/bin/Rscript /usr/bin/gcc")
			}
			laptop := l.hosts[0]
			if strings.Contains(s.Program, "$CLONE") {
				laptop.copyClone()
			}
			s.Run(t, func(ctx context.Context) *exec.Cmd {
				c := exec.CommandContext(ctx, "nsenter", "-t", strconv.Itoa(laptop.init), "-a",
					"setpriv", "--reuid=ann", "--regid=ann", "--init-groups", "env", "-C", "/home/ann", "bash")
				c.Env = []string{"PATH=/home/ann/.local/bin:/usr/bin:/bin", "HOME=/home/ann", "USER=ann", "SHELL=/bin/bash", "CLONE=/home/ann/filch"}
				return c
			})
		})
	})
}

// mustRun runs a command that prepares the machine, and stops the test if it fails.
func (h *machine) mustRun(line string) {
	h.lab.t.Helper()
	if out, err := h.command(line).CombinedOutput(); err != nil {
		h.lab.t.Fatalf("%s: %s: %v\n%s", h.name, line, err, out)
	}
}

// copyClone gives ann the sources that "make install" looks at. The program under test is their result, so that the
// machine needs no compiler.
func (h *machine) copyClone() {
	t := h.lab.t
	t.Helper()
	archive, err := exec.Command("tar", "-c", "-C", "../../..", "Makefile", "go.mod", "cmd", "exec", "gossip", "internal", "node", "steal", "topology").Output()
	must(t, err)
	c := h.command("mkdir -p /home/ann/filch/bin && cd /home/ann/filch && tar -x && cp /usr/bin/filch bin && chown -R ann .")
	c.Stdin = bytes.NewReader(archive)
	must(t, c.Run())
}
