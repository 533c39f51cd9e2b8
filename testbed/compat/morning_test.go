//go:build system && unix

package compat

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/filchsched/filch/node/control"
)

// TestTheMorningWithAnOlderHomeNode lets this tree choose a release as the home node, find the job again after a
// restart, and retry it with a corrected file after its results were fetched.
func TestTheMorningWithAnOlderHomeNode(t *testing.T) {
	t.Parallel()
	forEachWith(t, leftJobs, func(t *testing.T, r release) {
		p := newProject(t)
		released, current := r.build(t), thisTree(t)
		server := released.up(t, "server", dataDir(t), "")
		laptop := p.startLaptop(t, current, dataDir(t), server.join)
		assemble(t, server, laptop)
		user := current.as(p.home, p.dir, "PATH=/usr/bin:/bin")
		job := user.must(t, laptop, "run", "--home", "auto", "--carry", "cat {} && echo $FILCH_TASK_ID >>log", ":::", "in", "late")
		server.awaitJob(t, job, "one task has failed", func(j control.Job) bool { return j.State == control.JobFailed && j.Done == 1 })
		laptop.kill()

		laptop = p.startLaptop(t, current, laptop.dir, server.join)
		assemble(t, server, laptop)
		eventually(t, "the laptop lists the job", func(context.Context) error {
			if got := user.command(t, laptop, "jobs", "--state", "failed"); !strings.Contains(got.out, "\nserver/1.1 ") {
				return fmt.Errorf("filch jobs: %+v", got)
			}
			return nil
		})
		if got := user.must(t, laptop, "logs", "last/0"); got != "as submitted" {
			t.Errorf("filch logs last/0 prints %q", got)
		}
		current.fetchAll(t, laptop, "last")
		server.awaitCleanup(t)
		p.write(t, "late", "corrected\n")
		user.must(t, laptop, "retry", "last")
		if got := current.fetchAll(t, laptop, "last"); got.Results != 1 || got.Failed != 0 {
			t.Errorf("filch fetch reports %+v for the retry, want 1 result", got)
		}
		p.checkFiles(t, map[string]string{"log": "1\n2\n"})
	})
}
