//go:build system && linux

package carry

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/nodes"
	"github.com/filchsched/filch/testbed/spaces"
)

const (
	faultInputs = 24
	faultSize   = 1 << 20
)

// inputsOf makes a folder with inputs of a megabyte. Each command doubles one, so that a half file would be seen.
func (r *rig) inputsOf(t *testing.T, name string) (dir string, names []string) {
	t.Helper()
	dir = r.folder(t, name, nil)
	for i := range faultInputs {
		names = append(names, write(t, dir, fmt.Sprint("in", i), faultSize, uint64(i)))
	}
	return dir, names
}

const doubling = "cat {} {} > {}.2 && sleep 0.2"

// check requires each result to be whole, and nothing else in the folder but temporary files of a home that was killed: those go a day later. some: a result
// may be missing.
func check(t *testing.T, what, dir string, names []string, some bool) (there int) {
	t.Helper()
	for _, name := range names {
		in, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil || len(in) != faultSize {
			t.Errorf("%s: the input %s has %d bytes: %v", what, name, len(in), err)
		}
		out, err := os.ReadFile(filepath.Join(dir, name+".2"))
		switch {
		case os.IsNotExist(err) && some:
			continue
		case err != nil || string(out) != string(in)+string(in):
			t.Errorf("%s: %s.2 is not whole: %d bytes, %v", what, name, len(out), err)
		}
		there++
	}
	all, _ := filepath.Glob(filepath.Join(dir, "*")) // hidden files, too
	all = slices.DeleteFunc(all, func(path string) bool { return strings.HasPrefix(filepath.Base(path), ".filch-new-") })
	if n := len(all) - len(names) - there; n != 0 {
		t.Errorf("%s: %d files are left behind: %q", what, n, all)
	}
	return there
}

// TestNothingIsLostOrHalf: whatever ends or fills up, a result is whole or not there, and what a run says to have done is done.
func TestNothingIsLostOrHalf(t *testing.T) {
	isolated(t, func(t *testing.T, r *rig) {
		for _, part := range []struct {
			what string
			do   func()
		}{
			{"the other end killed", func() { eachMoment(t, r.killPeer) }},
			{"the home killed", func() { eachMoment(t, r.killHome) }},
			{"a full disk at home", func() { r.fullAtHome(t) }},
			{"a full disk at another node", func() { r.fullAway(t) }},
			{"outputs without their home", func() { r.undelivered(t) }},
			{"an input that changes", func() { r.changes(t) }},
		} {
			if isWanted(part.what) {
				part.do()
			}
		}
	})
}

func eachMoment(t *testing.T, do func(t *testing.T, after time.Duration)) {
	for _, after := range []time.Duration{300 * ms, 700 * ms, 1500 * ms} {
		do(t, after)
	}
}

// killPeer ends a node that runs commands, which then run elsewhere.
func (r *rig) killPeer(t *testing.T, after time.Duration) {
	what := fmt.Sprintf("the other end killed after %v", after)
	dir, names := r.inputsOf(t, fmt.Sprint("peer", after))
	begun := time.Now()
	time.AfterFunc(after, func() { r.hidden.Kill() }) // the moment is what is tested
	_, errs, code := r.run(t, dir, append([]string{"run", "--carry", doubling, ":::"}, names...)...)
	if code != 0 {
		t.Errorf("%s: exit %d: %s", what, code, errs)
	}
	t.Logf("%s: %d of %d results are there and whole, in %v", what, check(t, what, dir, names, false), len(names), time.Since(begun).Round(100*ms))
	r.hidden.Start(t, r.join)
	nodes.Assemble(t, []*nodes.Process{r.home, r.hidden}, nil)
}

// killHome ends the home of a submitted job, which goes on when that is back.
func (r *rig) killHome(t *testing.T, after time.Duration) {
	what := fmt.Sprintf("the home killed after %v", after)
	dir, names := r.inputsOf(t, fmt.Sprint("home", after))
	begun := time.Now()
	job, errs, code := r.run(t, dir, append(append(append([]string{"submit"}, r.others()...), doubling, ":::"), names...)...)
	if code != 0 {
		t.Errorf("%s: submit: exit %d: %s", what, code, errs)
		return
	}
	time.Sleep(after) // the moment is what is tested
	r.home.Kill()
	r.home.Start(t, r.join)
	if _, errs, code := r.run(t, dir, "wait", strings.TrimSpace(job)); code != 0 {
		tasks, _, _ := r.run(t, dir, "jobs", strings.TrimSpace(job))
		t.Errorf("%s: wait: exit %d: %s%s", what, code, errs, tasks)
	}
	t.Logf("%s: %d of %d results are there and whole, in %v", what, check(t, what, dir, names, false), len(names), time.Since(begun).Round(100*ms))
}

// fullAtHome: the home's disk has room for the inputs, and for some of the results.
func (r *rig) fullAtHome(t *testing.T) {
	const what = "a full disk at home"
	small := r.folder(t, "small", map[string]string{"x/y": ""})
	spaces.Run(t, "mount -t tmpfs -o size=40m none "+small)
	defer spaces.Run(t, "umount -l "+small)
	dir, names := r.inputsOf(t, "small/full")
	_, errs, code := r.run(t, dir, append(append(append([]string{"run"}, r.others()...), doubling, ":::"), names...)...)
	there := check(t, what, dir, names, true)
	if code != len(names)-there || !strings.Contains(errs, "no space left") {
		t.Errorf("%s: %d results are there, and exit %d: %s", what, there, code, errs)
	}
	t.Logf("%s: %d of %d results are there and whole; the others failed: exit %d", what, there, len(names), code)
}

// fullAway: a node's disk has no room for the files, so that others run the commands.
func (r *rig) fullAway(t *testing.T) {
	const what = "a full disk at another node"
	spaces.Add(t, "tiny", "10.99.0.12")
	tiny := r.node(t, "tiny", "10.99.0.12", "2", "mkdir /run/tiny && mount -t tmpfs -o size=2m none /run/tiny && export TMPDIR=/run/tiny && "+bare)
	nodes.Assemble(t, []*nodes.Process{r.home, tiny}, nil)
	dir, names := r.inputsOf(t, "away")
	begun := time.Now()
	_, errs, code := r.run(t, dir, append(append(append([]string{"run"}, r.others()...), doubling, ":::"), names...)...)
	if code != 0 {
		t.Errorf("%s: exit %d: %s", what, code, errs)
	}
	t.Logf("%s: %d of %d results are there and whole, in %v", what, check(t, what, dir, names, false), len(names), time.Since(begun).Round(100*ms))
	_, errs, code = r.run(t, dir, "run", "--carry", "--on", "tiny", "cp in0 copy #", ":::", "1")
	if _, err := os.Stat(filepath.Join(dir, "copy")); code == 0 || err == nil || !strings.Contains(errs, "the disk of node tiny") {
		t.Errorf("%s, and no other node may run it: exit %d: %s", what, code, errs)
	}
	t.Logf("%s, and no other node may run it: %s", what, strings.TrimSpace(errs))
	tiny.Kill()
}

// undelivered: a node whose outputs have nowhere to go says so, and takes no more work until their home is back.
func (r *rig) undelivered(t *testing.T) {
	const what = "outputs without their home"
	spaces.Add(t, "loaded", "10.99.0.13")
	loaded := r.node(t, "loaded", "10.99.0.13", "2", "mkdir /run/loaded && mount -t tmpfs -o size=40m none /run/loaded && export TMPDIR=/run/loaded && "+bare)
	nodes.Assemble(t, []*nodes.Process{r.home, loaded}, nil)
	defer loaded.Kill()
	dir := r.folder(t, "undelivered", map[string]string{"in": ""})
	const programs = "sleep 0 && head -c 0 /dev/null && " // which come from the home: without it the command would wait for them
	job, errs, code := r.run(t, dir, "submit", "--carry", "--on", "loaded", programs+"touch /dev/shm/began{} {}.out && head -c 12000000 /dev/urandom && sleep 2", ":::", "1", "2")
	if code != 0 {
		t.Errorf("%s: submit: exit %d: %s", what, code, errs)
		return
	}
	problem := func(want bool) (said string) {
		for late := time.Now().Add(time.Minute); time.Now().Before(late); time.Sleep(100 * ms) { // the moment when it ends is not announced
			n, err := loaded.Client().Node(t.Context())
			said = strings.Join(n.Problems, "\n")
			if err == nil && strings.Contains(said, "outputs: this node has stopped taking tasks from other nodes") == want {
				return said
			}
		}
		t.Errorf("%s: want a problem: %v; the node reports %q", what, want, said)
		return said
	}
	began := 0
	for late := time.Now().Add(time.Minute); began < 2 && time.Now().Before(late); time.Sleep(10 * ms) { // a busy machine takes its time
		all, _ := filepath.Glob("/dev/shm/began*") // the only folder here that they see
		began = len(all)
	}
	if began < 2 {
		t.Errorf("%s: only %d of 2 commands have begun", what, began)
	}
	r.home.Kill()
	said := problem(true)
	r.home.Start(t, r.join)
	if _, errs, code := r.run(t, dir, "wait", strings.TrimSpace(job)); code != 0 {
		t.Errorf("%s: wait: exit %d: %s", what, code, errs)
	}
	problem(false)
	nodes.Assemble(t, []*nodes.Process{r.home, loaded}, nil)
	all, _ := filepath.Glob(filepath.Join(dir, "*.out"))
	if len(all) != 2 {
		t.Errorf("%s: %q", what, all)
	}
	t.Logf("%s: %s; then %d results are there", what, said, len(all))
	// The node notices the full disk either while the command runs, or when it saves the results.
	namesTheDisk := regexp.MustCompile(`the disk of node loaded that holds \S+ (is|was) full`)
	for _, command := range []string{"head -c 100000000 /dev/zero > large", "head -c 100000000 /dev/zero > large; true"} {
		_, errs, code = r.run(t, dir, "run", "--carry", "--on", "loaded", command+" #", ":::", "1")
		if _, err := os.Stat(filepath.Join(dir, "large")); code == 0 || err == nil || !namesTheDisk.MatchString(errs) {
			t.Errorf("%q, more than its node has room for: exit %d: %s", command, code, errs)
		}
		t.Logf("%q, more than its node has room for: %s", command, strings.TrimSpace(errs))
	}
}

// changes: an input is replaced again and again while commands read it. Each of them has one version: if it does not get one elsewhere it runs at home.
func (r *rig) changes(t *testing.T) {
	const what = "an input that changes"
	dir := r.folder(t, "changes", map[string]string{"in": strings.Repeat("0", faultSize)})
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for i := 1; ; i++ {
			select {
			case <-stop:
				return
			case <-time.After(20 * ms):
			}
			next := filepath.Join(r.work, "next")
			if err := os.WriteFile(next, []byte(strings.Repeat(fmt.Sprint(i%10), faultSize)), 0o644); err == nil {
				os.Rename(next, filepath.Join(dir, "in"))
			}
		}
	}()
	args := []string{"run", "--carry", "cat in > out{} && fold -w1 out{} | sort -u | wc -l", ":::"}
	for i := range faultInputs {
		args = append(args, fmt.Sprint(i))
	}
	out, errs, code := r.run(t, dir, args...)
	close(stop)
	<-stopped
	if code != 0 || out != strings.Repeat("1\n", faultInputs) {
		t.Errorf("%s: exit %d, %q: %s", what, code, out, errs)
	}
	t.Logf("%s: %d commands had one version each: %s", what, strings.Count(out, "1\n"), errs)
}
