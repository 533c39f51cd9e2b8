//go:build system

// Package compose tests "filch testbed" with a Docker engine. It is skipped where none answers.
package compose

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/cmd/filch/compose"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// variable names the environment variable that enables the test.
const variable = "FILCH_COMPOSE"

// TestATestbedWorks: its nodes find each other, share the work of a run, and leave nothing behind.
func TestATestbedWorks(t *testing.T) {
	steady.OnRequest(t, os.Getenv(variable) != "", "make clusters")
	engine, err := compose.Find(t.Context())
	if err == nil {
		_, err = compose.FindShell(engine.Arch)
	}
	if errors.As(err, new(*compose.MissingError)) {
		steady.Needs(t, steady.Facility("Docker and busybox", err))
	} else if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	filch := filepath.Join(dir, "filch")
	run := func(name string, args ...string) string {
		t.Helper()
		c := exec.Command(name, args...)
		c.Env = append(os.Environ(), "CGO_ENABLED=0")
		var said bytes.Buffer
		c.Stderr = &said
		out, err := c.Output()
		if err != nil {
			t.Errorf("%s %q: %v\n%s", name, args, err, &said)
		}
		return string(out)
	}
	run("go", "build", "-o", filch, "../../cmd/filch")
	const project = "filchtest"
	where := []string{"--dir", filepath.Join(dir, "testbed")}
	defer func() {
		run(filch, append([]string{"testbed", "down"}, where...)...)
		if left := run("docker", "ps", "--all", "--quiet", "--filter", "name="+project); left != "" {
			t.Errorf("containers are left: %s", left)
		}
	}()
	run(filch, append([]string{"testbed", "up", "--racks", "2", "--nodes", "1", "--slow", "0", "--project", project, "--subnet", "10.81.0.0/16"}, where...)...)
	out := run("docker", "exec", project+"-r1n1", "filch", "run", "-k", "sleep 0.5; echo {} at $(hostname)", ":::", "1", "2", "3", "4", "5", "6")
	if strings.Count(out, " at r") != 6 || !strings.Contains(out, "at r1n1") || !strings.Contains(out, "at r2n1") {
		t.Errorf("six commands on two nodes: %q", out)
	}
}
