//go:build system && nightly && linux

package addhosts

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// machineCPU is the CPU quota of each of the three machines, in cores. All three fit on a host with two cores.
const machineCPU = 0.6

// TestTheReadmesTranscript types the README's first transcript on a laptop with two machines that lack Python. It logs
// the time of the run before and after the machines are added, and checks that both runs print the README's answer.
func TestTheReadmesTranscript(t *testing.T) {
	inLab(t, func(l *lab) {
		steady.Needs(t, steady.Program("/usr/bin/python3"))
		readme, err := os.ReadFile("../../../README.md")
		must(t, err)
		transcript := regexp.MustCompile("(?s)```console\n\\$ (filch add.*?)\n.*?\\$ (cd .*?)\n\\$ (filch run.*?)\n(.*?)```").FindStringSubmatch(string(readme))
		if transcript == nil {
			t.Fatal("the README has no transcript of filch add and filch run")
		}
		add, run, answer := transcript[1], transcript[2]+" && "+transcript[3], transcript[4]
		script, err := os.ReadFile("../../../examples/collatz/collatz.py")
		must(t, err)
		laptop := l.hosts[0]
		install := laptop.command("mkdir -p /root/examples/collatz && cat >/root/examples/collatz/collatz.py")
		install.Stdin = strings.NewReader(string(script))
		must(t, install.Run())

		l.bootAll("pc2 plain", "pc3 plain")
		for _, h := range l.hosts[1:] {
			h.expect("mknod -m 666 /dev/fuse c 10 229 && rm -r /usr/bin/python3* /usr/lib/python3*")
		}
		for _, h := range l.hosts {
			h.limitCPU(machineCPU)
		}
		// The laptop is reached over ssh too, so that its commands are under its quota.
		timeRun := func() time.Duration {
			began := time.Now()
			laptop.expect("ssh laptop '"+run+"'", answer)
			return time.Since(began).Round(100 * time.Millisecond)
		}
		alone := timeRun()
		laptop.expect("ssh laptop "+add, "pc2  joined", "pc3  joined")
		t.Logf("RESULT the run takes %v on one machine, and %v on three", alone, timeRun())
		laptop.expect("filch steals", "pc2", "pc3")
	})
}

// limitCPU gives the machine's sshd, and all that it starts from now on, a quota of cores.
func (h *machine) limitCPU(cores float64) {
	t := h.lab.t
	group := spaces.NewCPUGroup(t)
	steady.Needs(t, steady.Feature("a cgroup with the cpu controller", group != ""))
	group.Limit(t, cores)
	must(t, group.Write("cgroup.procs", h.init))
	t.Cleanup(func() { // before the cgroup is removed
		if process, err := os.FindProcess(h.init); err == nil && process.Kill() == nil {
			<-h.ended
		}
	})
}
