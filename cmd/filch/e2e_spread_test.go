//go:build system

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

// startCluster starts nodes n0, n1, … with one core each that run commands for each other, and
// waits until all know all. The test goes on beside others: most of it waits.
func startCluster(t *testing.T, n int, args ...string) []*upProcess {
	t.Helper()
	if testing.Short() {
		t.Skip("real nodes and their leases take minutes")
	}
	return startNodes(t, n, args...)
}

// startNodes is startCluster, also with -short.
func startNodes(t *testing.T, n int, args ...string) []*upProcess {
	t.Helper()
	t.Parallel()
	return startNodesIn(t, t.TempDir(), n, args...)
}

// startPair is startCluster for two nodes with two cores each. Each has a name, and flags of its own.
func startPair(t *testing.T, first, second []string) (a, b *upProcess) {
	t.Helper()
	if testing.Short() {
		t.Skip("real nodes take seconds")
	}
	t.Parallel()
	base := t.TempDir()
	up := func(name string, flags ...string) *upProcess {
		return startUp(t, filepath.Join(base, name), "", append([]string{"--listen", "127.0.0.1:0", "--name", name, "--workers", "2", "--accept", "exec"}, flags...)...)
	}
	a = up(first[0], first[1:]...)
	b = up(second[0], append([]string{"--join-file", a.joinFile(t)}, second[1:]...)...)
	for _, p := range []*upProcess{a, b} {
		p.until(t, "all know all", func(m map[string]control.Member) bool { return count(m, control.StateAlive) == 2 })
	}
	return a, b
}

// joblogOf reads a job log.
func joblogOf(t *testing.T, path string) (all []parallel.Entry) {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := parallel.ReadJoblog(f, func(e parallel.Entry, _ int64) { all = append(all, e) }); err != nil {
		t.Fatal(err)
	}
	return all
}

// all3 is a command that ends when three of it run at the same time.
const all3 = `touch began.{}; while test $(ls began.* | wc -l) -lt 3; do sleep 0.1; done; echo {} $GREETING $(pwd) $(umask); echo e{} >&2; exit {}`

func TestARunSpreadsOverNodesWithTheOutputOfOneMachine(t *testing.T) {
	nodes := startCluster(t, 3)
	dir := t.TempDir()
	c := nodes[0].filchRun(t, dir, "-k", "-j1", "--joblog", "log", all3, ":::", "0", "1", "2")
	c.Env = append(c.Env, "GREETING=hello")
	out, errs, code := finish(t, c)
	c = filch(t, "run", "--local", "-k", "-j3", all3, ":::", "0", "1", "2")
	c.Dir = dir
	c.Env = append(c.Env, "GREETING=hello")
	wantOut, wantErrs, wantCode := finish(t, c)
	if out != wantOut || errs != wantErrs || code != wantCode || code != 2 {
		t.Errorf("exit %d\n%s%s\nand alone: exit %d\n%s%s", code, out, errs, wantCode, wantOut, wantErrs)
	}
	var hosts []string
	for _, e := range joblogOf(t, filepath.Join(dir, "log")) {
		hosts = append(hosts, e.Host)
		if (e.Sent > 0) != (e.Host != ":") || e.Received == 0 || e.Exit != int(e.Seq)-1 || e.Start.IsZero() {
			t.Errorf("%+v", e)
		}
	}
	slices.Sort(hosts)
	if !slices.Equal(hosts, []string{":", "n1", "n2"}) {
		t.Errorf("it ran on %q", hosts)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, ".filch-proof-*")); len(left) > 0 {
		t.Errorf("%q is left", left)
	}
}

func TestManyCommandsOverNodesKeepOrderAndOutput(t *testing.T) {
	nodes := startCluster(t, 2)
	dir := t.TempDir()
	var args, want []string
	for i := range steady.Rounds(100, 300) {
		args = append(args, strconv.Itoa(i))
		want = append(want, strconv.Itoa(i))
	}
	out, errs, code := finish(t, nodes[0].filchRun(t, dir, append([]string{"-k", "-j2", "sleep 0.01; echo {}; head -c 70000 /dev/zero | tr '\\0' x; echo", ":::"}, args...)...))
	line := strings.Repeat("x", 70000)
	if code != 0 || errs != "" || out != strings.Join(want, "\n"+line+"\n")+"\n"+line+"\n" {
		t.Errorf("exit %d, %d bytes\n%s", code, len(out), errs)
	}
}

func TestWhereARunGoesIsBounded(t *testing.T) {
	nodes := startCluster(t, 3, "--label", "rack=r1")
	dir := t.TempDir()
	hostsOf := func(args ...string) []string {
		t.Helper()
		log := filepath.Join(t.TempDir(), "log")
		out, errs, code := finish(t, nodes[0].filchRun(t, dir, append([]string{"--joblog", log}, args...)...))
		if code != 0 {
			t.Fatalf("%q: exit %d: %s%s", args, code, out, errs)
		}
		var hosts []string
		for _, e := range joblogOf(t, log) {
			hosts = append(hosts, e.Host)
		}
		slices.Sort(hosts)
		return slices.Compact(hosts)
	}
	six := []string{"sleep 0.05; echo {}", ":::", "1", "2", "3", "4", "5", "6"}
	for _, c := range []struct {
		flags []string
		want  []string
	}{
		{[]string{"--on", "n2"}, []string{"n2"}},
		{[]string{"--max-level", "host"}, []string{":"}},
		{[]string{"--avoid", "n1", "--avoid", "n2"}, []string{":"}},
	} {
		if got := hostsOf(append(c.flags, six...)...); !slices.Equal(got, c.want) {
			t.Errorf("%q: it ran on %q, want %q", c.flags, got, c.want)
		}
	}
	for _, c := range []struct {
		flags []string
		want  string
	}{
		{[]string{"--on", "n7"}, `no node is called "n7": the nodes are n0, n1, n2`},
		{[]string{"--max-level", "zone"}, `has no label "zone"`},
		{[]string{"--on", "n1", "--delay", "1"}, "--delay works only for commands on this machine"},
		{[]string{"--local"}, "--local keeps commands on this machine"},
	} {
		if out, errs, code := finish(t, nodes[0].filchRun(t, dir, append(c.flags, six...)...)); code != 255 || out != "" || !strings.Contains(errs, c.want) {
			t.Errorf("%q: exit %d: %s%s", c.flags, code, out, errs)
		}
	}
	t.Run("one at a time", func(t *testing.T) {
		_, errs, code := finish(t, nodes[0].filchRun(t, dir, "-j4", "--max-running", "1", "mkdir one || exit 1; sleep 0.02; rmdir one; : {}", ":::", "1", "2", "3", "4", "5", "6"))
		if code != 0 {
			t.Errorf("%d ran beside others: %s", code, errs)
		}
	})
	t.Run("more jobs than the node has cores", func(t *testing.T) {
		const all5 = "touch five.{}; while test $(ls five.* | wc -l) -lt 5; do sleep 0.1; done; rm -f six.{}"
		_, errs, code := finish(t, nodes[0].filchRun(t, dir, "-j5", "--max-level", "host", all5, ":::", "1", "2", "3", "4", "5"))
		if code != 0 {
			t.Errorf("exit %d: %s", code, errs)
		}
	})
	t.Run("where no proof can be written", func(t *testing.T) {
		out, errs, code := finish(t, nodes[0].filchRun(t, "/proc/self", "-k", "-j1", "echo", ":::", "1", "2", "3"))
		if code != 0 || out != "1\n2\n3\n" || !strings.Contains(errs, "this machine only") {
			t.Errorf("exit %d: %s%s", code, out, errs)
		}
	})
}

func TestAnywhereIsAnEmptyDirectoryOnEveryMachine(t *testing.T) {
	nodes := startCluster(t, 2)
	c := nodes[0].filchRun(t, t.TempDir(), "-o", "json", "-j1", "--anywhere", "--env", "A", "--env", "B=b", "--env", "UNSET_HERE", "pwd; ls -A; echo $A$B$C; sleep 0.3; : {}", ":::", "1", "2", "3", "4", "5", "6")
	c.Env = append(c.Env, "A=a", "C=c")
	out, errs, code := finish(t, c)
	if code != 0 || errs != "filch: --env UNSET_HERE: there is no such variable in the environment\n" {
		t.Fatalf("exit %d: %s", code, errs)
	}
	dirs := make(map[string]bool)
	hosts := make(map[string]bool)
	for line := range strings.Lines(out) {
		var r struct {
			Host, Stdout string
			Attempts     int
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatal(err)
		}
		f := strings.Split(r.Stdout, "\n")
		if len(f) != 3 || f[1] != "ab" || r.Attempts != 1 {
			t.Errorf("%s", line)
		}
		dirs[f[0]], hosts[r.Host] = true, true
		if _, err := os.Stat(f[0]); err == nil {
			t.Errorf("%s is still there", f[0])
		}
	}
	if len(dirs) != 6 || !hosts[":"] || !hosts["n1"] {
		t.Errorf("in %d directories on %v", len(dirs), hosts)
	}
}

// begin starts a run.
func begin(t *testing.T, run *exec.Cmd) (out, said *lockedBuffer) {
	t.Helper()
	out, said = new(lockedBuffer), new(lockedBuffer)
	run.Stdout, run.Stderr = out, said
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	return out, said
}

// pidsIn waits until so many commands have written their process numbers into a directory.
func pidsIn(t *testing.T, dir string, n int) (pids []int) {
	t.Helper()
	steady.Until(t, fmt.Sprintf("%d commands have written their process IDs", n), func() bool {
		pids = nil
		files, _ := filepath.Glob(filepath.Join(dir, "pid.*"))
		for _, f := range files {
			b, _ := os.ReadFile(f)
			if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil {
				pids = append(pids, pid)
			}
		}
		return len(pids) >= n
	}, &pids)
	return pids
}

// allGone waits until no process is left.
func allGone(t *testing.T, pids []int) {
	t.Helper()
	steady.Until(t, "all processes have ended", func() bool {
		pids = slices.DeleteFunc(pids, gone)
		return len(pids) == 0
	}, &pids)
}

func TestNothingOfARunOutlivesIt(t *testing.T) {
	nodes := startCluster(t, 3)
	for _, c := range []struct {
		name   string
		signal []os.Signal
		code   int
	}{
		{"killed", []os.Signal{syscall.SIGKILL}, -1},
		{"terminated", []os.Signal{syscall.SIGTERM}, 143},
		{"interrupted twice", []os.Signal{syscall.SIGINT, syscall.SIGINT}, 130},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			run := nodes[0].filchRun(t, dir, "-j1", "echo $$ > pid.{}; exec sleep 1000", ":::", "1", "2", "3", "4", "5")
			said := new(lockedBuffer)
			run.Stderr = said
			if err := run.Start(); err != nil {
				t.Fatal(err)
			}
			pids := pidsIn(t, dir, 3)
			for k, s := range c.signal {
				run.Process.Signal(s)
				if k+1 < len(c.signal) { // they would be taken for one
					steady.Until(t, "the run acknowledges the first interrupt", func() bool { return strings.Contains(said.String(), "interrupt again") })
				}
			}
			run.Wait()
			if code := run.ProcessState.ExitCode(); code != c.code {
				t.Errorf("exit %d, want %d: %s", code, c.code, said)
			}
			allGone(t, pids)
			if left, _ := filepath.Glob(filepath.Join(dir, ".filch-proof-*")); c.code > 0 && len(left) > 0 {
				t.Errorf("%q is left", left)
			}
		})
	}
}

func TestARunThatIsInterruptedWaitsForWhatRunsEverywhere(t *testing.T) {
	nodes := startCluster(t, 3)
	dir := t.TempDir()
	run := nodes[0].filchRun(t, dir, "-j1", "-k", "--joblog", "log", "echo $$ > pid.{}; while test ! -e go; do sleep 0.1; done; echo {}", ":::", "1", "2", "3", "4", "5")
	out, said := begin(t, run)
	pidsIn(t, dir, 3)
	run.Process.Signal(syscall.SIGINT)
	steady.Until(t, "the run acknowledges the interrupt", func() bool { return strings.Contains(said.String(), "interrupted") })
	os.WriteFile(filepath.Join(dir, "go"), nil, 0o600)
	err := run.Wait()
	if run.ProcessState.ExitCode() != 130 {
		t.Errorf("%v; %s", err, said)
	}
	if lines := strings.Fields(out.String()); len(lines) != 3 || len(joblogOf(t, filepath.Join(dir, "log"))) != 3 {
		t.Errorf("of three that ran these ended: %q", lines)
	}
}

func TestHaltEndsWhatRunsOnPeersToo(t *testing.T) {
	nodes := startCluster(t, 3)
	dir := t.TempDir()
	_, errs, code := finish(t, nodes[0].filchRun(t, dir, "-j1", "--halt", "now,fail=1",
		"echo $$ > pid.{}; while test $(ls pid.* | wc -l) -lt 3; do sleep 0.1; done; test {} = 2 && exit 7; exec sleep 1000", ":::", "1", "2", "3", "4"))
	if code != 7 || !strings.Contains(errs, "halting") {
		t.Errorf("exit %d: %s", code, errs)
	}
	allGone(t, pidsIn(t, dir, 3))
}

func TestARunWhoseNodeIsKilledGoesOnAloneAndRunsNothingTwice(t *testing.T) {
	nodes := startCluster(t, 1)
	dir := t.TempDir()
	run := nodes[0].filchRun(t, dir, "-j1", "-k", "--max-level", "host", "echo {} >> ran; echo $$ > pid.{}; while test {} = 1 -a ! -e go; do sleep 0.1; done; echo {}", ":::", "1", "2", "3")
	out, said := begin(t, run)
	pidsIn(t, dir, 1)
	nodes[0].Process.Kill()
	nodes[0].waited()
	steady.Until(t, "the run notices that its node is gone", func() bool { return strings.Contains(said.String(), "continuing on this machine only") })
	os.WriteFile(filepath.Join(dir, "go"), nil, 0o600)
	err := run.Wait()
	ran, _ := os.ReadFile(filepath.Join(dir, "ran"))
	if err != nil || out.String() != "1\n2\n3\n" || string(ran) != "1\n2\n3\n" {
		t.Errorf("%v: %q; these ran: %q\n%s", err, out, ran, said)
	}
}

// A peer that has lost its connection to the run's home cannot deliver; its commands end before home starts them again.
func TestCommandsOnPeersOfANodeThatIsKilledComeBackAndNeverRunTwiceAtATime(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	nodes := startCluster(t, 3)
	dir := t.TempDir()
	run := nodes[0].filchRun(t, dir, "-j1", "-k", "flock -n -E 99 lock.{} sh -c 'echo $$ > pid.{}; while test ! -e go; do sleep 0.1; done; echo {}'", ":::", "1", "2", "3", "4")
	out, said := begin(t, run)
	elsewhere := pidsIn(t, dir, 3)
	nodes[0].Process.Kill()
	nodes[0].waited()
	steady.Until(t, "the run notices that its node is gone", func() bool { return strings.Contains(said.String(), "continuing on this machine only") })
	// One of the three runs here and goes on; the others end with their lease.
	steady.Until(t, "the commands on the peers have ended", func() bool {
		elsewhere = slices.DeleteFunc(elsewhere, gone)
		return len(elsewhere) <= 1
	}, &elsewhere)
	os.WriteFile(filepath.Join(dir, "go"), nil, 0o600)
	err := run.Wait()
	if err != nil || out.String() != "1\n2\n3\n4\n" {
		t.Errorf("%v: %q\n%s", err, out, said)
	}
}

func TestRetriesTimeOutsAndOutputsOfFailuresAreAsAtHome(t *testing.T) {
	nodes := startCluster(t, 2)
	dir := t.TempDir()
	out, errs, code := finish(t, nodes[0].filchRun(t, dir, "-k", "--on", "n1", "--retries", "2", "--timeout", "2", "--joblog", "log", "{}", ":::",
		"echo $FILCH_ATTEMPT; test $FILCH_ATTEMPT = 2", "echo late; exec sleep 1000", "kill -9 $$; :", "no-such-program", "echo out; echo err >&2; exit 3"))
	if code != 4 || out != "2\nlate\nout\n" {
		t.Errorf("exit %d: %q", code, out)
	}
	if !strings.Contains(errs, "task 2 timed out after 2s: echo late") || !strings.Contains(errs, "no-such-program") || !strings.Contains(errs, "err\n") {
		t.Errorf("%s", errs)
	}
	ends := make(map[uint64][2]int)
	for _, e := range joblogOf(t, filepath.Join(dir, "log")) {
		ends[e.Seq] = [2]int{e.Exit, e.Signal}
	}
	for seq, want := range map[uint64][2]int{1: {0, 0}, 2: {-1, 15}, 3: {0, 9}, 4: {127, 0}, 5: {3, 0}} {
		if ends[seq] != want {
			t.Errorf("task %d: exit and signal %v, want %v", seq, ends[seq], want)
		}
	}
}

func TestWithoutANodeARunIsAlone(t *testing.T) {
	t.Parallel()
	none := filepath.Join(t.TempDir(), "none.sock")
	c := withoutNodeEnv(filch(t, "run", "-k", "echo", ":::", "1", "2"), "FILCH_SOCKET="+none)
	if out, errs, code := finish(t, c); code != 0 || out != "1\n2\n" || errs != "" {
		t.Errorf("exit %d: %s%s", code, out, errs)
	}
	for _, flags := range [][]string{{"--on", "n1"}, {"--require", "a=b"}, {"--anywhere"}} {
		c := withoutNodeEnv(filch(t, append(append([]string{"run"}, flags...), "echo", ":::", "1")...), "FILCH_SOCKET="+none)
		if out, errs, code := finish(t, c); code != 255 || out != "" || !strings.Contains(errs, "filch up") {
			t.Errorf("%q: exit %d: %s%s", flags, code, out, errs)
		}
	}
	if out, errs, code := finish(t, withoutNodeEnv(filch(t, "run", "--socket", none, "echo", ":::", "1"))); code != 255 || out != "" || !strings.Contains(errs, "no node") {
		t.Errorf("a node that was named: exit %d: %s%s", code, out, errs)
	}
}

// An input that cannot be passed to a command fails at once with its reason, and not as a task with a description that
// never arrives at the node that is to run it.
func TestAnInputThatNoCommandCanBeGivenFailsAtOnceOnAPeerToo(t *testing.T) {
	nodes := startCluster(t, 2)
	run := nodes[0].filchRun(t, t.TempDir(), "-k", "--on", "n1", "--joblog", "log", "echo")
	run.Stdin = strings.NewReader("a\x00b\nc\n")
	out, errs, code := finish(t, run)
	if code != 1 || out != "c\n" || !strings.Contains(errs, "task 1: the input contains a NUL byte") {
		t.Errorf("exit %d\n%s%s", code, out, errs)
	}
	if log := joblogOf(t, filepath.Join(run.Dir, "log")); len(log) != 2 {
		t.Errorf("the log has %+v", log)
	}
}

// A run reads the large outputs of peers from its node's files, so it needs no room of its own for them.
func TestARunNeedsNoRoomForWhatPeersSend(t *testing.T) {
	nodes := startCluster(t, 2)
	run := nodes[0].filchRun(t, t.TempDir(), "-k", "--on", "n1", "head -c 20000000 /dev/zero; : {}", ":::", "1", "2")
	run.Env = append(run.Env, "TMPDIR=/proc/nonexistent/for/outputs")
	if out, errs, code := finish(t, run); code != 0 || out != strings.Repeat("\x00", 40_000_000) {
		t.Errorf("exit %d after %d bytes\n%s", code, len(out), errs)
	}
}

// TestCommandsThatNeedThisMachineShareTheCoresOfItsNode: the command of a second run waits for the core that the first has, as the node's other work
// does, until it is entitled to a share of it.
func TestCommandsThatNeedThisMachineShareTheCoresOfItsNode(t *testing.T) {
	nodes := startCluster(t, 1)
	dir := t.TempDir()
	first := nodes[0].filchRun(t, dir, "-j1", "--line-buffer", "touch began; until test -e go; do sleep 0.1; done; echo {}", ":::", "1")
	var out, errs lockedBuffer
	first.Stdout, first.Stderr = &out, &errs
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	steady.Until(t, "the first command runs", func() bool { _, err := os.Stat(filepath.Join(dir, "began")); return err == nil })
	if out, errs, _ := finish(t, withoutNodeEnv(filch(t, "jobs", "--runs", "--socket", nodes[0].socket))); !strings.Contains(out, "touch began") {
		t.Errorf("the run is not listed: %s%s", out, errs)
	}
	if out, errs, code := finish(t, withoutNodeEnv(filch(t, "explain", "--socket", nodes[0].socket, "run/1"))); code != 0 || !strings.Contains(out, "running") {
		t.Errorf("its command is not explained: exit %d: %s%s", code, out, errs)
	}
	begun := time.Now()
	second, said, code := finish(t, nodes[0].filchRun(t, dir, "-j1", "--line-buffer", "date +%s%N; : {}", ":::", "1"))
	started, err := strconv.ParseInt(strings.TrimSpace(second), 10, 64)
	if waited := time.Unix(0, started).Sub(begun); err != nil || code != 0 || said != "" || waited < time.Second {
		t.Errorf("it waited %v, exit %d: %s%s", waited, code, second, said)
	}
	if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := first.Wait(); err != nil || out.String() != "1\n" || errs.String() != "" {
		t.Errorf("%v: %s%s", err, out.String(), errs.String())
	}
	steady.Until(t, "the story is remembered", func() bool {
		out, _, code := finish(t, withoutNodeEnv(filch(t, "explain", "--socket", nodes[0].socket, "run/1")))
		return code == 0 && strings.Contains(out, "done")
	})
}

// TestCommandsThatNeedThisMachineOutliveItsNode: those that run go on, the others start without it, and each runs once.
func TestCommandsThatNeedThisMachineOutliveItsNode(t *testing.T) {
	nodes := startCluster(t, 1)
	dir := t.TempDir()
	var rows, want []string
	for i := range 40 {
		rows, want = append(rows, strconv.Itoa(i)), append(want, fmt.Sprintf("%02d", i))
	}
	run := nodes[0].filchRun(t, dir, append([]string{"-j3", "--line-buffer", "printf '%02d\\n' {}; echo >> lines; until test -e go; do sleep 0.1; done; exit 1", ":::"}, rows...)...)
	var out, errs lockedBuffer
	run.Stdout, run.Stderr = &out, &errs
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	lines := func() int64 {
		info, err := os.Stat(filepath.Join(dir, "lines"))
		if err != nil {
			return 0
		}
		return info.Size()
	}
	steady.Until(t, "three run on a node with one core", func() bool { return lines() == 3 })
	nodes[0].Process.Kill()
	steady.Until(t, "the run notices", func() bool { return strings.Contains(errs.String(), "continuing on this machine only") })
	if n := lines(); n != 3 {
		t.Errorf("%d commands have started", n)
	}
	if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	run.Wait()
	got := strings.Fields(out.String())
	slices.Sort(got)
	if code := run.ProcessState.ExitCode(); code != len(rows) || !slices.Equal(got, want) {
		t.Errorf("exit %d: %q\n%s", code, got, errs.String())
	}
}
