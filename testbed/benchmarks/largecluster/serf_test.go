//go:build system && linux

package largecluster

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
	"github.com/filchsched/filch/testbed/steady"
)

// maxCPUOverSerf is how many times the CPU time of a Serf agent a node may use to form the cluster.
const maxCPUOverSerf = 3

// compareWithSerf compares the cost of forming the cluster with the cost for as many Serf agents.
func compareWithSerf(t *testing.T, c *cluster) {
	ratio := c.filch.cpu.Seconds() / c.serf.cpu.Seconds()
	t.Logf("%d Serf agents: %v", c.size, c.serf)
	t.Logf("a filch node used %.3f s, which is %.1f times as much", c.filch.cpu.Seconds(), ratio)
	c.checkTiming(t, ratio <= maxCPUOverSerf, "want at most %d times the CPU time of Serf", maxCPUOverSerf)
}

// buildSerf builds the serf command of the version that go.mod requires and returns its path. "go install" with a version
// uses Serf's own go.mod, so the dependencies of the command stay out of ours.
func buildSerf(t *testing.T) string {
	t.Helper()
	const module = "github.com/hashicorp/serf"
	version, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Version}}", module).Output()
	if err != nil {
		t.Fatalf("find the version of %s: %v", module, err)
	}
	dir := t.TempDir()
	install := exec.CommandContext(t.Context(), "go", "install", module+"/cmd/serf@"+strings.TrimSpace(string(version)))
	install.Env = append(os.Environ(), "CGO_ENABLED=0", "GOBIN="+dir)
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("build serf: %v\n%sSet %s to use an existing binary.", err, out, serfVariable)
	}
	return filepath.Join(dir, "serf")
}

// An agent is a running "serf agent".
type agent struct {
	cmd *exec.Cmd
	log spaces.Log
}

// serfEvent matches the log lines in which an agent reports that a member has joined or failed.
var serfEvent = regexp.MustCompile(`serf: EventMember(Join|Failed): (\S+)`)

// view returns the number of members that the agent considers alive, and how many failures it has reported.
func (a *agent) view() (alive, failures int) {
	members := make(map[string]bool)
	for _, event := range serfEvent.FindAllStringSubmatch(a.log.String(), -1) {
		if kind, name := event[1], event[2]; kind == "Join" {
			members[name] = true
		} else {
			delete(members, name)
			failures++
		}
	}
	return len(members), failures
}

// formSerf starts agents with encryption at the same pace as the nodes, waits until they see each other, and kills them.
func formSerf(t *testing.T, program string, size int) (f formation) {
	t.Helper()
	key := base64.StdEncoding.EncodeToString(make([]byte, 32))
	address := func(port int) string { return fmt.Sprint("127.0.0.1:", port) }
	var agents []*agent
	defer func() {
		for _, a := range agents {
			a.cmd.Process.Kill()
			a.cmd.Wait()
		}
	}()
	lastStart := startPaced(size, func(i int) {
		a := &agent{cmd: exec.Command("ip", "netns", "exec", namespace, "setsid", program, "agent", fmt.Sprint("-node=n", i),
			"-bind="+address(20000+i), "-rpc-addr="+address(25000+i), "-encrypt="+key)}
		if i > 0 {
			a.cmd.Args = append(a.cmd.Args, "-join="+address(20000))
		}
		a.cmd.Stdout, a.cmd.Stderr = &a.log, &a.log
		if err := a.cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if agents = append(agents, a); i == 0 {
			steady.Until(t, "the first agent runs", func() bool { return serfEvent.MatchString(a.log.String()) }, &a.log)
		}
	})
	awaitEach(t, "every agent sees every other", agents, func(a *agent) bool {
		alive, _ := a.view()
		return alive == size
	})
	f.delay = time.Since(lastStart)
	for _, a := range agents {
		_, failures := a.view()
		f.failures += failures
		f.cpu += cpuTime(t, a.cmd.Process.Pid) / time.Duration(size)
	}
	return f
}
