//go:build system && unix

package compat

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/compat/member"
)

// TestReleasedAndNewNodesShareWork: in one cluster each version runs the other's commands and Go functions. Either version's command line
// submits jobs to either version's node. A run of the first release beside a later node, or the other way round, executes its commands
// itself, and says so; later releases have such runs share the cluster, too.
func TestReleasedAndNewNodesShareWork(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		old := released.up(t, "old", dataDir(t), "")
		new := current.up(t, "new", dataDir(t), old.join)
		oldProgram, newProgram := released.program(t, "old-program", new.join), current.program(t, "new-program", old.join)
		assemble(t, old, new, oldProgram, newProgram)

		checkCalls(t, oldProgram, newProgram)
		checkMoments(t, r, checkCalls(t, newProgram, oldProgram))
		jobs := make(map[*process]string)
		for _, filch := range []struct {
			name string
			built
		}{{"released", released}, {"new", current}} {
			for _, c := range []struct{ beside, on *process }{{old, new}, {new, old}} {
				// Each prints which node runs it, and text that a shell would change.
				args := []string{"run", "-k", "--anywhere", "--on", c.on.name, `printf '%s %s\n' {} "$(cat; pwd | wc -l)"`, ":::", "1", "a  b", "$x"}
				want := finished{out: "1 1\na  b 1\n$x 1\n"}
				if r.isFirst() && filch.name == "released" != (c.beside == old) {
					isCurrent := filch.name == "new" // the first release does not know why it is refused
					got := filch.command(t, c.beside, args...)
					if got.code != 255 || isCurrent && !blamesRelease(got.errs) {
						t.Errorf("the %s filch beside %s, on %s: %+v, want the reason why not", filch.name, c.beside.name, c.on.name, got)
					}
					got = filch.command(t, c.beside, "run", "-k", "echo", ":::", "1", "a  b")
					if got.code != 0 || got.out != "1\na  b\n" || !strings.Contains(got.errs, "on this machine only") || isCurrent && !blamesRelease(got.errs) {
						t.Errorf("the %s filch beside %s: %+v, want its commands to run here, and a line about that", filch.name, c.beside.name, got)
					}
				} else if got := filch.command(t, c.beside, args...); got != want {
					t.Fatalf("the %s filch beside %s, on %s: %+v, want %+v", filch.name, c.beside.name, c.on.name, got, want)
				}
				job := filch.command(t, c.beside, "submit", "--anywhere", "--on", c.on.name, "--", "test", "{}", "=", "a  b", ":::", "a  b", "c")
				jobs[c.beside] = strings.TrimSpace(job.out)
				if got := filch.command(t, c.beside, "wait", jobs[c.beside]); got.code != 1 {
					t.Fatalf("submitted by the %s filch beside %s, on %s: %+v, %+v, want one success and one failure", filch.name, c.beside.name, c.on.name, job, got)
				}
			}
		}
		checkAnswers(t, r, released, current, old, new, jobs[old], jobs[new])
	})
}

// checkCalls has a node call functions at another.
func checkCalls(t *testing.T, from, to *process) member.Reply {
	t.Helper()
	r := from.ask(t, to.id)
	var want []member.Answer
	for i := range 10 {
		q := member.Question{N: i, Text: "é\x00", Bytes: []byte{0, 255}, Parts: map[string]float64{"half": 0.5}, Asked: time.Minute}
		want = append(want, member.Answer{Question: q, Square: i * i, Node: to.id})
	}
	if r.Error != "" || !reflect.DeepEqual(r.Answers, want) || r.Total != 328350 || !strings.Contains(r.Failure, "a negative number") {
		t.Fatalf("%s called functions at %s: %+v, want %+v", from.name, to.name, r, want)
	}
	if first := seen(member.Moments()[0]); r.Saw[0] != first {
		t.Errorf("%s called a function at %s, which saw %q, want %q", from.name, to.name, r.Saw[0], first)
	}
	return r
}

// checkMoments checks what the new version's program said of values that nodes of the first release would change: a call that has to run
// there fails at once, and others stay on nodes that see the value as it is. Later releases take each value as it is.
func checkMoments(t *testing.T, to release, r member.Reply) {
	t.Helper()
	const refused = "upgrade"
	all := member.Moments()
	all[0].When = all[0].When.Add(time.Hour) // what comes back in the end
	for i, saw := range append(r.Saw[1:], r.Later) {
		if want := seen(all[(i+1)%len(all)]); !to.isFirst() && saw != want {
			t.Errorf("call %d at a released node saw %q, want %q", i, saw, want)
		}
		if to.isFirst() && (!strings.HasPrefix(saw, "error: ") || !strings.Contains(saw, refused)) {
			t.Errorf("call %d at a released node, which would change the value: %q, want an error that says %q", i, saw, refused)
		}
	}
	if want := []string{seen(member.Moments()[2]), ""}; !slices.Equal(r.Shared, want) {
		t.Errorf("at nodes that had room the function saw %q, want %q", r.Shared, want)
	}
}

// seen is what member's function says of a value that has not changed.
func seen(m member.Moment) string { return fmt.Sprintf("%v %T", m.When, m.Extra) }

// TestAnUpgradeDuringARunLosesNothing: a node is replaced by one of the new version on its data directory while a run goes on
// beside another. It comes back by itself, without a join string, with its identity in its cluster.
func TestAnUpgradeDuringARunLosesNothing(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		first, second := dataDir(t), dataDir(t)
		a := released.up(t, "a", first, "")
		b := released.up(t, "b", second, a.join)
		assemble(t, a, b)
		const tasks = 60
		rows := numbers(tasks)
		wait := released.begin(t, a, append([]string{"run", "--anywhere", "-j2", "sleep 0.1; echo", ":::"}, rows...)...)
		b.end(t)
		b2 := current.up(t, "b", second, "")
		assemble(t, a, b2)
		if b2.id != b.id {
			t.Errorf("after the upgrade b is %s, before %s", b2.id, b.id)
		}
		got := wait()
		lines := strings.Fields(got.out)
		slices.Sort(lines)
		slices.Sort(rows)
		if got.code != 0 || !slices.Equal(lines, rows) {
			t.Errorf("%+v, want each of %v once", got, rows)
		}
	})
}

func numbers(n int) (all []string) {
	for i := range n {
		all = append(all, strconv.Itoa(i))
	}
	return all
}

// blamesRelease reports whether a message gives an old release as the reason, in the released wording or the current one.
func blamesRelease(message string) bool {
	return strings.Contains(message, "earlier release") || strings.Contains(message, "older release")
}
