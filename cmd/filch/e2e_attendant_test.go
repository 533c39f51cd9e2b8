//go:build system && linux

package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/filchsched/filch/cmd/filch/attendant"
	"github.com/filchsched/filch/testbed/steady"
)

// attendantsIn returns the numbers of the attendants with a working directory.
func attendantsIn(dir string) (pids []string) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range all {
		line, _ := os.ReadFile(p + "/cmdline")
		if at, _ := os.Readlink(p + "/cwd"); at == dir && strings.HasSuffix(string(line), "\x00"+attendant.Name+"\x00") {
			pids = append(pids, filepath.Base(p))
		}
	}
	return pids
}

// TestCommandsShareAnAttendant: one process runs the commands of all exec --carry, and each of them is as if it had no attendant.
func TestCommandsShareAnAttendant(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	node := startCluster(t, 2)[0]
	limited := func(seconds string, args ...string) *exec.Cmd {
		c := withoutNodeEnv(filch(t, args...), "FILCH_SOCKET="+node.socket)
		c.Args = append([]string{"sh", "-c", `ulimit -t "$0"; exec "$@"`, seconds, c.Path}, c.Args[1:]...)
		c.Dir, c.Path = dir, "/bin/sh"
		return c
	}
	client := func(args ...string) *exec.Cmd { return limited("unlimited", args...) }
	t.Cleanup(func() {
		for _, pid := range attendantsIn(dir) {
			_ = exec.Command("kill", pid).Run()
		}
	})
	for _, on := range []string{"n0", "n1", "n1"} {
		c := client("exec", "--carry", "--on", on, "--", "sh", "-c", `cat; echo "$0"; echo err >&2; echo x >> made; exit 3`, "a b\n")
		c.Stdin = strings.NewReader("for the command, ")
		out, errs, code := finish(t, c)
		if out != "for the command, a b\n\n" || errs != "err\n" || code != 3 {
			t.Errorf("on %s: %q, %q, exit %d", on, out, errs, code)
		}
		if n := len(attendantsIn(dir)); n != 1 {
			t.Errorf("%d attendants", n)
		}
	}
	if text, _ := os.ReadFile(filepath.Join(dir, "made")); string(text) != "x\nx\nx\n" {
		t.Errorf("the commands have made %q", text)
	}
	before, _, _ := finish(t, client("exec", "--carry", "--on", "n0", "nice"))
	if out, _, code := finish(t, client("exec", "--carry", "--on", "n0", "--nice", "5", "nice")); code != 0 || out != "5\n" {
		t.Errorf("what an attendant does not do: %q, exit %d", out, code)
	}
	if after, _, _ := finish(t, client("exec", "--carry", "--on", "n0", "nice")); after != before {
		t.Errorf("what an attendant does not do has changed its nice value from %q to %q", before, after)
	}
	if out, errs, code := finish(t, limited("77", "exec", "--carry", "--on", "n0", "ulimit -t")); code != 0 || out != "77\n" {
		t.Errorf("with a limit of its own: %q, exit %d: %s", out, code, errs)
	}
	if _, errs, code := finish(t, client("exec", "--carry", "--no-such-flag", "x")); code != 125 || !strings.Contains(errs, "no-such-flag") {
		t.Errorf("a wrong flag: exit %d, %s", code, errs)
	}

	// A client that is killed ends its command; an attendant that is killed ends its clients.
	ends := map[string]syscall.Signal{"client": syscall.SIGTERM, "client of a Ctrl-\\": syscall.SIGQUIT, "client of a USR1": syscall.SIGUSR1}
	for _, victim := range append(slices.Sorted(maps.Keys(ends)), "attendant") {
		begun := filepath.Join(dir, strings.Fields(victim)[0]+fmt.Sprint(ends[victim]))
		c := client("exec", "--carry", "--on", "n0", "--", "sh", "-c", "echo $$ > '"+filepath.Base(begun)+"'; exec sleep 100")
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		steady.Until(t, "the command has begun", func() bool { text, _ := os.ReadFile(begun); return len(text) > 1 })
		sig, isClient := ends[victim]
		if isClient {
			_ = c.Process.Signal(sig)
		} else {
			_ = exec.Command("kill", append([]string{"-9"}, attendantsIn(dir)...)...).Run()
		}
		if _ = c.Wait(); !isClient && c.ProcessState.ExitCode() != 125 {
			t.Errorf("without its attendant a client ends with %v", c.ProcessState)
		}
		if is := c.ProcessState.Sys().(syscall.WaitStatus); isClient && is.Signal() != sig {
			t.Errorf("%v ends a client with %v", sig, c.ProcessState)
		}
		pid, _ := os.ReadFile(begun)
		steady.Until(t, "the command has ended", func() bool {
			_, err := os.Stat("/proc/" + strings.TrimSpace(string(pid)))
			return err != nil
		})
	}
}

// TestAnAttendantGivesEachCommandItsOwnEnvironment runs commands with different variables in turn, and then at the same time.
// --on implies --carry.
func TestAnAttendantGivesEachCommandItsOwnEnvironment(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	node := startCluster(t, 2)[0]
	t.Cleanup(func() {
		for _, pid := range attendantsIn(dir) {
			_ = exec.Command("kill", pid).Run()
		}
	})
	client := func(on, script string, env ...string) *exec.Cmd {
		c := withoutNodeEnv(filch(t, "exec", "--on", on, "--", "sh", "-c", script), append(env, "FILCH_SOCKET="+node.socket)...)
		c.Dir = dir
		return c
	}
	expect := func(on, want string, env ...string) {
		t.Helper()
		if out, errs, code := finish(t, client(on, `echo "$A,$B"`, env...)); out != want+"\n" || code != 0 {
			t.Errorf("on %s with %q: %q, exit %d: %s", on, env, out, code, errs)
		}
	}
	for _, on := range []string{"n0", "n1"} {
		expect(on, "1,x", "A=1", "B=x")
		expect(on, "2,", "A=2")
	}
	if n := len(attendantsIn(dir)); n != 1 {
		t.Errorf("commands that ran in turn had %d attendants", n)
	}

	steady.Needs(t, steady.Program("bash"), steady.Program("dash"))
	for _, sh := range []string{"bash", "dash", "bash"} { // the attendant outlives the shell that has started it
		c := client("n1", "", "PARALLEL_SHELL=")
		c.Args, c.Path = []string{"env", sh, "-c", `"$0" exec --on n1 'echo ${BASH_VERSION:+ba}sh'; true`, c.Path}, "/usr/bin/env"
		if out, errs, _ := finish(t, c); (out == "bash\n") != (sh == "bash") {
			t.Errorf("a command line from %s has printed %q: %s", sh, out, errs)
		}
	}

	var out strings.Builder
	waiting := client("n0", `touch begun; read line; echo "$A"`, "A=first")
	waiting.Stdout = &out
	input, err := waiting.StdinPipe()
	if err = errors.Join(err, waiting.Start()); err != nil {
		t.Fatal(err)
	}
	steady.Until(t, "the command has begun", func() bool { _, err := os.Stat(filepath.Join(dir, "begun")); return err == nil })
	expect("n1", "second,", "A=second")
	if err := errors.Join(input.Close(), waiting.Wait()); err != nil || out.String() != "first\n" {
		t.Errorf("the first command has printed %q: %v", out.String(), err)
	}
}

// TestAnAttendantIsIdleOnlyAfterItsCommand checks that the time of a command does not count towards the idle timeout.
func TestAnAttendantIsIdleOnlyAfterItsCommand(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	const commandSeconds = 3
	c := withoutNodeEnv(filch(t, "exec", "--carry", "sleep", fmt.Sprint(commandSeconds)), "FILCH_SOCKET="+startCluster(t, 1)[0].socket)
	c.Dir = dir
	began := time.Now()
	if _, errs, code := finish(t, c); code != 0 {
		t.Fatalf("exit %d: %s", code, errs)
	}
	steady.Until(t, "the attendant has exited", func() bool { return len(attendantsIn(dir)) == 0 })
	if lived := time.Since(began); lived < (commandSeconds+attendant.PatienceSeconds)*time.Second {
		t.Errorf("the attendant exited after %v", lived)
	}
}

// TestAFolderIsMadeAnew: an attendant does not serve, after its folder was deleted, commands of a new folder with the same path.
func TestAFolderIsMadeAnew(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	node, build := startCluster(t, 1)[0], filepath.Join(dir, "build")
	for range 2 {
		if err := os.Mkdir(build, 0o755); err != nil {
			t.Fatal(err)
		}
		c := withoutNodeEnv(filch(t, "exec", "--carry", "--", "sh", "-c", "echo x > made"), "FILCH_SOCKET="+node.socket)
		c.Dir = build
		_, errs, code := finish(t, c)
		if text, _ := os.ReadFile(filepath.Join(build, "made")); code != 0 || string(text) != "x\n" {
			t.Errorf("exit %d, %q: %s", code, text, errs)
		}
		for _, pid := range attendantsIn(build) {
			t.Cleanup(func() { _ = exec.Command("kill", pid).Run() })
		}
		if err := os.RemoveAll(build); err != nil {
			t.Fatal(err)
		}
	}
}
