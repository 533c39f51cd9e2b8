//go:build system && linux

package carry

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// A job is what people type in a project; see testdata/jobs.txt.
type job struct {
	name   string
	needs  []string // programs
	setup  string
	script string
}

func jobs(t *testing.T) (all []job) {
	t.Helper()
	text, err := os.ReadFile("testdata/jobs.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range strings.Split(string(text), "\n=== ")[1:] {
		head, rest, _ := strings.Cut(part, "\n")
		setup, script, ok := strings.Cut(rest, "\n---\n")
		name, needs, named := strings.Cut(head, ": ")
		if !ok || !named {
			t.Fatalf("testdata/jobs.txt: the job %q has no programs or no second part", head)
		}
		all = append(all, job{name, strings.Fields(needs), setup, script})
	}
	return all
}

// ran is what a job has done.
type ran struct {
	out, errs string
	code      int
	left      []string
	took      time.Duration
}

// notices are lines of filch. They may differ: a failure has an exit code, too.
var notices = regexp.MustCompile(`(?m)^filch: .*\n`)

// typed runs a job at home, in a new project below the user's home directory. run stands before its commands.
func (r *rig) typed(t *testing.T, j *job, run string) (done ran) {
	t.Helper()
	project := filepath.Join(os.Getenv("HOME"), "filch-jobs")
	dir := filepath.Join(project, "src")
	defer os.RemoveAll(project)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := r.shell(dir, "git init -q ..; "+j.setup).CombinedOutput(); err != nil {
		t.Errorf("%s: its files cannot be made: %v\n%s", j.name, err, out)
	}
	c := r.shell(dir, strings.ReplaceAll(j.script, "RUN ", run))
	var out, errs bytes.Buffer
	c.Stdout, c.Stderr = &out, &errs
	begun := time.Now()
	if err := c.Run(); c.ProcessState == nil {
		t.Fatal(err)
	}
	done.took = time.Since(begun).Round(10 * ms)
	done.out, done.errs, done.code = out.String(), errs.String(), c.ProcessState.ExitCode()
	done.left = contents(t, project)
	return done
}

// shell runs a script on the home's machine.
func (r *rig) shell(dir, script string) *exec.Cmd {
	c := r.home.In("bash", "-c", script)
	c.Dir = dir
	c.Env = append(os.Environ(), "FILCH_SOCKET="+r.home.Socket())
	return c
}

// TestJobs: on a machine with nothing but filch, each job does what it does at home.
func TestJobs(t *testing.T) {
	isolated(t, func(t *testing.T, r *rig) {
		useDefaultGoDirectories(t)
		there := []string{"hidden", "far"}
		if r.far == nil {
			there = there[:1]
		}
		for i, j := range jobs(t) {
			if !isWanted(j.name) {
				continue
			}
			if n := slices.IndexFunc(j.needs, func(name string) bool { _, err := exec.LookPath(name); return err != nil }); n >= 0 {
				t.Logf("SKIPPED: %s: this machine has no %s", j.name, j.needs[n])
				continue
			}
			here := r.typed(t, &j, "")
			name := there[i%len(there)]
			away := r.typed(t, &j, r.program+" exec --carry --on "+name+" ")
			if here.code != away.code || here.out != away.out || here.errs != notices.ReplaceAllString(away.errs, "") {
				t.Errorf("%s: at home exit %d: %s%s\non %s exit %d: %s%s", j.name, here.code, here.out, here.errs, name, away.code, away.out, away.errs)
			}
			if a, b := missing(here.left, away.left), missing(away.left, here.left); len(a)+len(b) > 0 {
				t.Errorf("%s: only at home %q\nonly on %s %q", j.name, a, name, b)
			}
			t.Logf("%-40s %3d files the same; at home %6v, on %-6s %6v", j.name+":", len(away.left), here.took, name, away.took)
		}
	})
}
