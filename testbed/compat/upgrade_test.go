//go:build system

package compat

import (
	"bytes"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// These tests run "filch upgrade" on a cluster that the release's "filch add" has built.

// An addedCluster is the user's machine and one host, which both run a node of a release.
type addedCluster struct {
	machine, host     host // the user's own machine, and the one that was added
	own, added        *process
	released, current built // as the user calls them
}

func newAddedCluster(t *testing.T, r release) addedCluster {
	t.Helper()
	c := addedCluster{host: newHost(t)}
	steady.Needs(t, steady.Feature("a static test binary", r.build(t).isStatic(t) && thisTree(t).isStatic(t)))
	machine, own, env := newOwnMachine(t, c.host)
	env = append(env, "FILCH_NAME=laptop")
	c.released, c.current = r.build(t).as(machine.home, "", env...), thisTree(t).as(machine.home, "", env...)
	c.machine, c.own, c.added = machine, own, &process{name: "the host", dir: c.host.dataDir()}
	c.released.must(t, c.own, "add", hostTarget)
	for _, p := range []*process{c.own, c.added} {
		p.id, _ = values(t, get(t, p, "/v1/node"))[".id"].(string)
	}
	assemble(t, c.own, c.added)
	return c
}

// checkProgram checks which binary the host has.
func (c addedCluster) checkProgram(t *testing.T, want built) {
	t.Helper()
	if !bytes.Equal(readFile(t, c.host.program()), readFile(t, want.filch)) {
		t.Fatalf("the host does not have the program %s", want.filch)
	}
}

// TestUpgradeEndsWithTheOwnNode checks that filch first names a waiting job, and restarts the laptop last.
func TestUpgradeEndsWithTheOwnNode(t *testing.T) {
	t.Parallel()
	forEachSupported(t, func(t *testing.T, r release) {
		c := newAddedCluster(t, r)
		job := c.released.must(t, c.own, "submit", "--anywhere", "--avoid", "laptop", "--name", "nightly", "--at", "+1h", "--", "/bin/echo", "late")

		merged := c.current
		merged.filch, merged.before = "/bin/sh", []string{"-c", `exec "$0" "$@" 2>&1`, c.current.filch}
		inOrder := regexp.MustCompile(`(?s)upgrade: job laptop/1.1 \(nightly\) may pause.*\nkitchen.invalid +upgraded\n.*laptop +restarted with this release$`)
		if got := merged.must(t, c.own, "upgrade"); !inOrder.MatchString(got) {
			t.Errorf("filch upgrade prints\n%s\nwant the job, the host and the laptop in this order", got)
		}
		reconnect(t, c.own, c.added)
		if nodes := c.current.must(t, c.own, "nodes"); strings.Contains(nodes, "release") {
			t.Errorf("a node is outdated after the upgrade:\n%s", nodes)
		}
		if status, err := c.own.client().Cordon(t.Context(), "", control.Cordoning{}, 0); err != nil || status.Cordoned {
			t.Errorf("the laptop is still cordoned: %+v, %v", status, err)
		}
		if _, err := c.own.client().Continue(t.Context(), job); err != nil {
			t.Fatal(err)
		}
		c.current.must(t, c.own, "wait", job)
		if got := c.current.must(t, c.own, "upgrade"); got != "kitchen.invalid  already has this release" {
			t.Errorf("a second upgrade prints %q", got)
		}

		c.machine.killNode(t) // as a reboot does
		c.own.awaitExit(t)
		c.current.expect(t, c.own, "jobs", true, "filch has started it again")
	})
}

// TestARollbackWorksOrRefuses rolls a host back while it has only a job of the release. After another upgrade, it stores a job
// in the format of this tree.
func TestARollbackWorksOrRefuses(t *testing.T) {
	t.Parallel()
	forEachSupported(t, func(t *testing.T, r release) {
		c := newAddedCluster(t, r)
		earlier := c.released.must(t, c.own, "submit", "--home", c.added.id, "--anywhere", "--avoid", "laptop", "--", "/bin/echo", "kept")
		c.added.awaitJob(t, earlier, "the job has ended", hasEnded)
		c.current.must(t, c.own, "upgrade")
		for range 2 { // a second rollback does not undo the first
			c.current.expect(t, c.own, "upgrade --back", true, "rolled back")
			c.checkProgram(t, c.released)
		}
		if got := c.released.must(t, c.added, "logs", earlier); got != "kept" {
			t.Errorf("after the rollback, the job has the output %q", got)
		}

		c.current.must(t, c.own, "upgrade")
		reconnect(t, c.own, c.added)
		later := c.current.must(t, c.own, "submit", "--home", c.added.id, "--anywhere", "--", "/bin/true")
		c.current.expect(t, c.own, "upgrade --back", false, "could not safely read some jobs of that machine (1)", "/"+filepath.Base(later))
		c.checkProgram(t, c.current)
		c.current.must(t, c.own, "wait", later)
		c.current.expect(t, c.own, "upgrade --back --force", true, "rolled back")
		c.checkProgram(t, c.released)
	})
}
