//go:build system

package compat

import (
	"path/filepath"
	"strings"
	"testing"
)

// These tests check what a node of a release and an upgraded node share: membership and plain commands from d14b83ee on, and
// no work at all before that.

// inShell runs a script beside a node, in which "$0" is b's program.
func (b built) inShell(t *testing.T, beside *process, script string) finished {
	t.Helper()
	program := b.filch
	b.filch = "/bin/sh"
	return b.command(t, beside, "-c", script, program)
}

// TestPlainCommandsRunInBothDirections has each version send plain commands to the other, with their input, output and exit code.
func TestPlainCommandsRunInBothDirections(t *testing.T) {
	t.Parallel()
	forEachSupported(t, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		old := released.up(t, "old", dataDir(t), "")
		new := current.up(t, "new", dataDir(t), old.join)
		assemble(t, old, new)
		jobs := make(map[*process]string)
		for _, c := range []struct {
			built
			beside, on *process
		}{{released, old, new}, {current, new, old}} {
			for script, want := range map[string]finished{
				`"$0" run -k --anywhere --on NODE echo ::: 1 'a  b' '$x'`:                                               {out: "1\na  b\n$x\n"},
				`"$0" run --anywhere --on NODE seq ::: 100000 | wc -l`:                                                  {out: "100000\n"},
				`seq 200000 >in; "$0" exec --anywhere --on NODE sh -c 'wc -l; exit 3' <in`:                              {out: "200000\n", code: 3},
				`echo piped | "$0" run --each --on NODE cat`:                                                            {out: c.on.name + "\tpiped\n"},
				`echo stored >in; job=$("$0" submit --each --on NODE 'grep stored' <in) && "$0" wait "$job" >/dev/null`: {},
			} {
				script = strings.ReplaceAll(script, "NODE", c.on.name)
				if got := c.inShell(t, c.beside, script); got.out != want.out || got.code != want.code {
					t.Errorf("beside %s: %s: %+v, want %+v", c.beside.name, script, got, want)
				}
			}
			jobs[c.beside] = c.must(t, c.beside, "submit", "--anywhere", "--on", c.on.name, "--", "test", "{}", "=", "a", ":::", "a", "b")
			if got := c.command(t, c.beside, "wait", jobs[c.beside]); got.code != 1 {
				t.Fatalf("submitted beside %s: %+v, want one success and one failure", c.beside.name, got)
			}
		}
		checkAnswers(t, released, current, old, new, jobs[old], jobs[new])
		released.must(t, old, "drain", "new")
		current.must(t, new, "drain", "old")
	})
}

// TestACarriedJobNamesTheOutdatedNodeOnce checks that neither version gives the other a command with files, and that the user
// learns why.
func TestACarriedJobNamesTheOutdatedNodeOnce(t *testing.T) {
	t.Parallel()
	forEachSupported(t, func(t *testing.T, r release) {
		const outdated = "old runs an older release of filch"
		p, released, current := newProject(t), r.build(t), thisTree(t)
		old := released.up(t, "old", dataDir(t), "")
		new := current.up(t, "new", dataDir(t), old.join)
		assemble(t, old, new)
		current.expect(t, new, "nodes", true, outdated)
		if got := current.command(t, new, "doctor"); !strings.Contains(got.out, outdated) {
			t.Errorf("filch doctor: %+v", got)
		}

		run := append([]string{"run", "--carry", "--joblog", "log", "sleep 0.1; : {}", ":::"}, numbers(8)...)
		for _, c := range []struct {
			built
			beside, other *process
		}{{released, old, new}, {current, new, old}} {
			user := c.as(p.home, p.dir, "PATH=/usr/bin:/bin")
			got := user.command(t, c.beside, run...)
			if log := string(readFile(t, filepath.Join(p.dir, "log"))); got.code != 0 || strings.Contains(log, "\t"+c.other.name+"\t") {
				t.Errorf("the carried job beside %s ends with %+v, and has the log\n%s", c.beside.name, got, log)
			}
			if c.beside == new && (strings.Count(got.errs, outdated) != 1 || strings.Count(got.errs, "\n") != 1) {
				t.Errorf("the carried job prints %q, want one line that names the outdated node", got.errs)
			}
			user.expect(t, c.beside, "run --carry --on "+c.other.name+" true ::: a", false, c.other.name+" runs a")
			user.expect(t, c.beside, "submit --carry --home "+c.other.name+" true", false)
			if c.beside == new {
				user.expect(t, new, "run --each --carry true", false, "old cannot run this command")
			}
		}
	})
}

// TestANodeBeforeD14b83eeGetsNoWork runs a job on each of two nodes while the other node is idle.
func TestANodeBeforeD14b83eeGetsNoWork(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		if r.isSupported() {
			return
		}
		const tooOld = "old runs a release of filch that is too old to take any work"
		released, current := r.build(t), thisTree(t)
		new := current.up(t, "new", dataDir(t), "")
		old := released.up(t, "old", dataDir(t), new.join)
		assemble(t, new, old)
		current.expect(t, new, "nodes", true, tooOld, `"filch upgrade"`)
		current.expect(t, new, "run --anywhere --on old true ::: a", false, tooOld)

		// Each job is too long for its home node alone, so the other node would steal from it.
		for _, c := range []struct {
			built
			home *process
		}{{current, new}, {released, old}} {
			job := c.must(t, c.home, append([]string{"submit", "--anywhere", "--", "sleep 0.2; : {}", ":::"}, numbers(20)...)...)
			c.must(t, c.home, "wait", job)
			detail, err := c.home.client().Job(t.Context(), job, 0, 20)
			if err != nil {
				t.Fatal(err)
			}
			for _, task := range detail.Page {
				if task.HostID != c.home.id {
					t.Errorf("a task of %s has run on %s", c.home.name, task.Host)
				}
			}
		}
	})
}

// TestAnOutdatedNodeSelectsAndRetriesNoJob uses this tree's program beside a node of a release, which does not say whose jobs it
// lists, and then through an upgraded node.
func TestAnOutdatedNodeSelectsAndRetriesNoJob(t *testing.T) {
	t.Parallel()
	forEachSupported(t, func(t *testing.T, r release) {
		const ambiguous, outdated = "could select another user's job", "runs an older release of filch"
		released, current := r.build(t), thisTree(t)
		old := released.up(t, "old", dataDir(t), "")
		new := current.up(t, "new", dataDir(t), old.join)
		assemble(t, old, new)
		job := released.must(t, old, "submit", "--name", "train", "--local", "false")
		released.command(t, old, "wait", job)
		for _, line := range []string{"cancel last", "cancel train", "cancel all", "wait last", "logs train/0", "explain last", "fetch train"} {
			current.expect(t, old, line, false, ambiguous, outdated, `"filch jobs"`)
		}
		for _, line := range []string{"cancel old/last", "logs old/train"} {
			current.expect(t, new, line, false, ambiguous, "old "+outdated, `"filch jobs --home old"`)
		}
		for _, beside := range []*process{old, new} {
			current.expect(t, beside, "retry "+job, false, outdated, `"filch upgrade"`)
			current.expect(t, beside, "jobs --home old", true, "train")
			current.expect(t, beside, "jobs old/all", true, "train")
			current.expect(t, beside, "cancel "+job, true)
		}
	})
}

// TestACommandFailsIfAnOutdatedNodeDeletesItsFiles writes to ~ on a device of d14b83ee, which has no lasting directory.
func TestACommandFailsIfAnOutdatedNodeDeletesItsFiles(t *testing.T) {
	t.Parallel()
	forEachSupported(t, func(t *testing.T, r release) {
		if !strings.HasPrefix(r.commit, "d14b83ee") {
			return
		}
		released, current := r.build(t), thisTree(t)
		old := released.up(t, "old", dataDir(t), "")
		new := current.up(t, "new", dataDir(t), old.join)
		assemble(t, old, new)
		for _, script := range []string{
			`"$0" run --each --on old 'echo printed; touch ~/FILE'`,
			`"$0" exec --anywhere --on old sh -c 'echo printed; touch FILE'`,
			`job=$("$0" submit --each --on old 'echo printed; touch ~/FILE'); "$0" wait "$job"; code=$?; "$0" logs "$job"; exit $code`,
		} {
			got := current.inShell(t, new, script)
			if all := got.out + got.errs; got.code == 0 || !strings.Contains(all, "printed") || !strings.Contains(all, "old has deleted the files") {
				t.Errorf("%s: %+v, want a failure with the command's output and the cause", script, got)
			}
			script = strings.ReplaceAll(script, "touch", "! test -e")
			if got := current.inShell(t, new, script); got.code != 0 {
				t.Errorf("%s: %+v, want a success", script, got)
			}
		}
	})
}
