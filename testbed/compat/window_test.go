//go:build system && unix

package compat

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/node/control"
)

// These tests check the window of docs/reference/upgrading.md: what each release is given, and how the user learns the rest.

// isInWindow reports whether the release's nodes still get more than plain commands and Go functions.
func (r release) isInWindow() bool { return r.name != "first" && r.name != "second" }

// lastWithoutFeatures returns the newest release that neither announces features nor reads their labels.
func lastWithoutFeatures() release {
	all := allReleases()
	return all[slices.IndexFunc(all, func(r release) bool { return r.name == "fourth" })]
}

// withFewOpenFiles returns b for a user whose shell has run "ulimit -n 4096".
func (b built) withFewOpenFiles(t *testing.T) built {
	t.Helper()
	script := filepath.Join(t.TempDir(), "filch")
	writeFile(t, script, fmt.Sprintf("ulimit -n 4096 && exec %q \"$@\"\n", b.filch), 0o644)
	b.filch, b.before = "/bin/sh", []string{script}
	return b
}

// namesOld reports whether a message names the node "old", an ability that it lacks, and the remedy.
func namesOld(message, ability string) bool {
	lacks := regexp.MustCompile("an older release of filch, which cannot .*" + regexp.QuoteMeta(ability))
	return lacks.MatchString(message) && strings.Contains(message, `upgrade old with "filch upgrade"`)
}

// TestAReleaseGetsWhatItCanRunAndIsNamedOtherwise asks for each feature once on the released node alone, and once with
// the choice of both nodes.
func TestAReleaseGetsWhatItCanRunAndIsNamedOtherwise(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		current := thisTree(t)
		home := current.up(t, "new", dataDir(t), "")
		assemble(t, home, r.build(t).up(t, "old", dataDir(t), home.join))
		nodes, doctor := current.must(t, home, "nodes"), current.command(t, home, "doctor").out
		hasLimits := r.has(t, wholeOutput)
		for _, c := range []struct {
			user        built
			args        []string
			ability     string
			isSupported bool
		}{
			{current, []string{"run", "--anywhere", "--private"}, "--private", r.isInWindow()},
			{current, []string{"run", "--carry"}, "--carry", r.isInWindow()},
			{current, []string{"submit", "--anywhere", "--gang", "2"}, "--gang", r.isInWindow()},
			{current, []string{"run", "--anywhere", "--line-buffer"}, "--line-buffer", hasLimits},
			{current.withFewOpenFiles(t), []string{"run", "--anywhere"}, "ulimit", hasLimits},
		} {
			run := func(flags ...string) finished {
				got := c.user.command(t, home, slices.Concat(c.args, flags, []string{"--", "echo", ":::", "a", "a"})...)
				if job := strings.TrimSpace(got.out); c.args[0] == "submit" && got.code == 0 {
					current.must(t, home, "wait", job)
					got.out = current.must(t, home, "logs", job) + "\n"
				}
				return got
			}
			success := finished{out: "a\na\n"}
			pinned, free := run("--on", "old"), run()
			if c.isSupported && (pinned != success || free != success) {
				t.Errorf("%s: %+v on the released node and %+v anywhere, want only the output", c.ability, pinned, free)
			}
			if !c.isSupported && (pinned.code != 255 || !namesOld(pinned.errs, c.ability)) {
				t.Errorf("%s on the released node: %+v, want a refusal that names it", c.ability, pinned)
			}
			if !c.isSupported && (free.code != 0 || free.out != success.out || !namesOld(free.errs, c.ability) || strings.Count(free.errs, "\n") != 1) {
				t.Errorf("%s: %+v, want the output and one notice that names the released node", c.ability, free)
			}
			if namesOld(nodes, c.ability) == c.isSupported || namesOld(doctor, c.ability) == c.isSupported {
				t.Errorf("%s is supported: %v, but filch nodes prints\n%s\nand filch doctor prints\n%s", c.ability, c.isSupported, nodes, doctor)
			}
		}
	})
}

// TestAPrivateJobNeverReachesANodeOutsideTheWindow lets the old node join while a private job waits at a cordoned home
// node. The old node then runs a job that was submitted later, so it has been offered the private one too.
func TestAPrivateJobNeverReachesANodeOutsideTheWindow(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		if r.isInWindow() {
			return // this release hides private commands
		}
		current := thisTree(t)
		for name, b := range map[string]built{"this tree": current, "a release": lastWithoutFeatures().build(t)} {
			home := b.up(t, "home", dataDir(t), "")
			current.must(t, home, "cordon")
			submit := func() string { return current.must(t, home, "submit", "--anywhere", "--private", "--", "true") }
			var private []string
			// A released home node cannot keep out a later 5404487, which does hide the commands that it gets.
			if r.isFirst() || name == "this tree" {
				private = append(private, submit())
			}
			assemble(t, home, r.build(t).up(t, "old", dataDir(t), home.join))
			private = append(private, submit())
			current.must(t, home, "wait", current.must(t, home, "submit", "--anywhere", "--", "true"))
			for _, job := range private {
				if d, err := home.client().Job(t.Context(), job, 0, 1); err != nil || d.Done+d.Failed+d.Running > 0 {
					t.Errorf("with %s as its home node, a private job has started: %+v, %v", name, d, err)
				}
			}
			if name == "this tree" {
				eventually(t, "filch explain names the old node", func(context.Context) error {
					if got := current.must(t, home, "explain", private[0]+"/0"); !namesOld(got, "--private") {
						return fmt.Errorf("it prints %s", got)
					}
					return nil
				})
			}
			current.must(t, home, "uncordon")
			current.must(t, home, append([]string{"wait"}, private...)...)
		}
	})
}

// TestAPrivateJobStaysHiddenWhenAReleaseBecomesItsHomeNode hands a waiting private job to a node of the fourth release,
// which knows nothing of features. The node of the first release then runs a job that was submitted later.
func TestAPrivateJobStaysHiddenWhenAReleaseBecomesItsHomeNode(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		if !r.isFirst() {
			return // every other release hides private commands
		}
		current := thisTree(t)
		released := lastWithoutFeatures().build(t)
		for _, way := range []string{"rollback", "takeover"} {
			t.Run(way, func(t *testing.T) {
				home := current.up(t, "home", dataDir(t), "")
				current.must(t, home, "cordon")
				// The start time holds the job back, because the release starts restored tasks before it reads its cordon.
				submit, successor := []string{"submit", "--anywhere", "--private", "--at", "+1h"}, home
				if way == "takeover" {
					submit = append(submit, "--copies", "1")
					successor = released.up(t, "successor", dataDir(t), home.join)
					assemble(t, home, successor)
					released.must(t, successor, "cordon")
				}
				job := current.must(t, home, append(submit, "--", "true")...)
				home.kill()
				if way == "takeover" {
					job = released.must(t, successor, "take", "--force", job)
				} else {
					successor = released.up(t, "home", home.dir, "")
				}
				if _, err := successor.client().Continue(t.Context(), job); err != nil {
					t.Fatal(err)
				}
				assemble(t, successor, r.build(t).up(t, "old", dataDir(t), successor.join))

				released.must(t, successor, "wait", released.must(t, successor, "submit", "--anywhere", "--", "true"))
				if d, err := successor.client().Job(t.Context(), job, 0, 1); err != nil || d.Done+d.Failed+d.Running > 0 {
					t.Errorf("the private job has started: %+v, %v", d, err)
				}
				released.must(t, successor, "uncordon")
				released.must(t, successor, "wait", job)
			})
		}
	})
}

// TestAHomeNodeOutsideTheWindowRefusesAPrivateJob checks that the refusal names the node and the remedy.
func TestAHomeNodeOutsideTheWindowRefusesAPrivateJob(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		got := thisTree(t).command(t, r.build(t).up(t, "old", dataDir(t), ""), "submit", "--anywhere", "--private", "--", "true")
		isRefused := got.code != 0 && strings.Contains(got.errs, "old runs an older release of filch, which cannot run commands with --private") &&
			strings.Contains(got.errs, "filch upgrade")
		if isRefused == r.isInWindow() {
			t.Errorf("the submission ends with %+v", got)
		}
	})
}

// TestARunBesideAReleaseNamesTheNodeThatLacksItsLimits has a home node that cannot tell the releases of its members.
func TestARunBesideAReleaseNamesTheNodeThatLacksItsLimits(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		if !r.isInWindow() || r.has(t, wholeOutput) {
			return
		}
		home := r.build(t).up(t, "home", dataDir(t), "")
		assemble(t, home, r.build(t).up(t, "old", dataDir(t), home.join))
		got := thisTree(t).withFewOpenFiles(t).command(t, home, "run", "--anywhere", "--on", "old", "--", "echo", ":::", "a")
		if got.code == 0 || !strings.Contains(got.errs, "old runs an older release of filch, which cannot apply your resource limits") {
			t.Errorf("the run ends with %+v", got)
		}
	})
}

// TestAJobWithFeaturesSurvivesARollback checks that the labels of features stay out of the journal, because a release
// would find no node with them.
func TestAJobWithFeaturesSurvivesARollback(t *testing.T) {
	t.Parallel()
	forEachWith(t, journals, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		n := current.up(t, "home", dataDir(t), "")
		current.must(t, n, "cordon")
		job := current.must(t, n, "submit", "--anywhere", "--private", "--gang", "2", "--", "true", ":::", "a", "b")
		n.kill()

		n = released.up(t, "home", n.dir, "")
		released.must(t, n, "uncordon")
		n.awaitJob(t, job, "the job is done", func(j control.Job) bool { return j.Done == 2 })
	})
}
