//go:build system

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/testbed/steady"
)

// A terminal is our end of a pseudo-terminal.
type terminal struct {
	t    *testing.T
	keys *os.File
	mu   sync.Mutex // guards seen
	seen string     // what was on the screen and has not been expected yet
}

// onTerminal starts cmd on a terminal of its own.
func onTerminal(t *testing.T, cmd *exec.Cmd) *terminal {
	t.Helper()
	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	steady.Needs(t, steady.Facility("pseudo-terminals", err))
	number, err := unix.IoctlGetInt(int(keys.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keys.Fd()), unix.TIOCSPTLCK, 0)
	}
	steady.Needs(t, steady.Facility("pseudo-terminals", err))
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	steady.Needs(t, steady.Facility("pseudo-terminals", err))
	defer tty.Close()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	cmd.WaitDelay = 0
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	term := &terminal{t: t, keys: keys}
	go func() {
		buf := make([]byte, 4096)
		for {
			n, err := keys.Read(buf)
			term.mu.Lock()
			term.seen += string(buf[:n])
			term.mu.Unlock()
			if err != nil {
				return
			}
		}
	}()
	t.Cleanup(func() {
		for _, p := range inSession(cmd.Process.Pid) {
			syscall.Kill(p.pid, syscall.SIGKILL) // of a test that failed jobs may be stopped, which only KILL ends
		}
		cmd.Process.Kill()
		cmd.Wait()
		keys.Close()
	})
	return term
}

// A sessionProcess is one of a session.
type sessionProcess struct {
	pid         int
	name, state string
}

// inSession returns what is in the session that leader began, if that is still there.
func inSession(leader int) (all []sessionProcess) {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range stats {
		text, _ := os.ReadFile(path)
		before, after, _ := strings.Cut(string(text), ") ")
		f := strings.Fields(after)
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path))); err == nil && len(f) > 3 && f[3] == strconv.Itoa(leader) {
			_, name, _ := strings.Cut(before, "(")
			all = append(all, sessionProcess{pid, name, f[0]})
		}
	}
	return all
}

// press types.
func (term *terminal) press(keys string) {
	term.t.Helper()
	if _, err := term.keys.WriteString(keys); err != nil {
		term.t.Fatal(err)
	}
}

// expect waits until the screen shows what, and forgets everything before it.
func (term *terminal) expect(what string) {
	term.t.Helper()
	var screen string
	steady.Until(term.t, fmt.Sprintf("the screen shows %q", what), func() bool {
		term.mu.Lock()
		defer term.mu.Unlock()
		screen = term.seen
		_, after, found := strings.Cut(screen, what)
		if found {
			term.seen = after
		}
		return found
	}, &screen)
}

// A command has the terminal: it reads from it, and Ctrl-C is its own.
func TestExecOnTerminal(t *testing.T) {
	t.Parallel()
	cmd := filch(t, "exec", "sh", "-c", `test -t 0 && test -t 1 && echo ready; read a; echo "<$a>"; trap "exit 9" INT; echo again; while :; do sleep 0.1; done`)
	term := onTerminal(t, cmd)
	term.expect("ready")
	term.press("hello\n")
	term.expect("<hello>")
	term.expect("again")
	term.press("\x03")
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != 9 {
		t.Errorf("exit code %d", code)
	}
}

// Under a shell with job control filch and its command are one job: Ctrl-Z stops both, fg and bg
// go on, in the background a reader of the terminal is stopped, and so is filch.
func TestExecIsOneJob(t *testing.T) {
	t.Parallel()
	bash := steady.ProgramPath(t, "bash")
	self := filch(t)
	cmd := exec.Command(bash, "--norc", "--noprofile", "-i")
	cmd.Env = append(self.Env, "PS1=ready>", "SELF="+self.Path, "HISTFILE=", "TERM=dumb")
	term := onTerminal(t, cmd)
	term.expect("ready>")
	term.press("$SELF exec sh -c 'echo up; exec cat'\n")
	term.expect("\r\nup\r\n") // before, what is typed may be bash's
	term.press("one\n")
	term.expect("one\r\none\r\n")
	term.press("\x1a")
	term.expect("Stopped")
	term.expect("ready>")
	steady.Until(t, "cat is stopped", func() bool { // bash waits for filch alone, and until then cat takes what is typed
		stopped := false
		for _, p := range inSession(cmd.Process.Pid) {
			stopped = stopped || p.name == "cat" && p.state == "T"
		}
		return stopped
	})
	term.press("bg; until jobs -s | grep 'S[t]opped'; do sleep 0.1; done\n") // bash itself may report it only at a later prompt
	term.expect("Stopped")                                                   // cat wants to read
	term.expect("ready>")
	term.press("fg\n")
	term.expect("exec cat'\r\n")
	term.press("two\n")
	term.expect("two\r\ntwo\r\n")
	term.press("\x04")
	term.expect("ready>")
	term.press("echo code=$?\n")
	term.expect("code=0\r\n")
	term.press("exit\n")
	cmd.Wait()
}

// A shell in filch exec has job control itself, and what it leaves in the background ends with it.
func TestExecOfInteractiveShell(t *testing.T) {
	t.Parallel()
	steady.Needs(t, steady.Program("bash"))
	cmd := filch(t, "exec", "bash", "--norc", "--noprofile", "-i")
	cmd.Env = append(cmd.Env, "PS1=ready>", "HISTFILE=", "TERM=dumb")
	term := onTerminal(t, cmd)
	term.expect("ready>")
	term.press("sh -c 'echo up; exec sleep 1000'\n")
	term.expect("\r\nup\r\n") // by then it has the terminal; the shell itself ignores the key
	term.press("\x1a")
	term.expect("Stopped")
	term.expect("ready>")
	term.press("bg; set -b; echo pid=$!.\n")
	term.expect("pid=$!.\r\n")
	term.expect("pid=")
	term.expect("ready>")
	term.press("sh -c 'echo there; exec cat'\n")
	term.expect("\r\nthere\r\n")
	term.press("\x03")
	term.expect("ready>")
	term.press("exit 7\n")
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != 7 {
		t.Errorf("exit code %d", code)
	}
}

// A program that stops itself, as a pager does that was told to by a key, is a stopped job.
func TestExecStopsWithItsCommand(t *testing.T) {
	t.Parallel()
	bash := steady.ProgramPath(t, "bash")
	self := filch(t)
	cmd := exec.Command(bash, "--norc", "--noprofile", "-i")
	cmd.Env = append(self.Env, "PS1=ready>", "SELF="+self.Path, "HISTFILE=", "TERM=dumb")
	term := onTerminal(t, cmd)
	term.expect("ready>")
	term.press("$SELF exec sh -c 'kill -TSTP $$; echo went on'\n")
	term.expect("\r\n")
	term.expect("Stopped")
	term.expect("ready>")
	term.press("fg\n")
	term.expect("\r\nwent on\r\n")
	term.expect("ready>")
	term.press("exit\n")
	cmd.Wait()
}

func TestLatestLineStaysInItsPlace(t *testing.T) {
	t.Parallel()
	run := filch(t, "run", "-j1", "--latest-line", "--tagstring", "{#}", ":::", "echo x; echo y", "echo z >&2")
	screen := onTerminal(t, run)
	screen.expect("\x1b[1A\r\x1b[K1       y\r\x1b[1B")
	screen.expect("\x1b[1A\r\x1b[K2       z\r\x1b[1B")
	if err := run.Wait(); err != nil {
		t.Error(err)
	}
}

// TestCommandsStopWithTheirRun: Ctrl-Z stops filch and what it runs, and both go on together.
func TestCommandsStopWithTheirRun(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run := withoutNodeEnv(filch(t, "run", "-j2", "echo $$ >{}.new; mv {}.new {}; until test -e go; do sleep 0.1; done", ":::", "1", "2"))
	run.Dir, run.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Kill(-run.Process.Pid, syscall.SIGCONT); run.Process.Kill() })
	pids := []string{strconv.Itoa(run.Process.Pid)}
	for _, name := range []string{"1", "2"} {
		steady.Until(t, "the command has begun", func() bool {
			pid, err := os.ReadFile(filepath.Join(dir, name))
			if err == nil {
				pids = append(pids, strings.TrimSpace(string(pid)))
			}
			return err == nil
		})
	}
	state := regexp.MustCompile(`\) [TD] `) // D: a shell waits until its new process is a program, and that one is stopped
	stopped := func() (n int) {
		for _, pid := range pids {
			if stat, err := os.ReadFile("/proc/" + pid + "/stat"); err == nil && state.Match(stat) {
				n++
			}
		}
		return n
	}
	for range 2 {
		syscall.Kill(-run.Process.Pid, syscall.SIGTSTP)
		steady.Until(t, "all are stopped", func() bool { return stopped() == 3 })
		syscall.Kill(-run.Process.Pid, syscall.SIGCONT)
		steady.Until(t, "all go on", func() bool { return stopped() == 0 })
	}
	if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := run.Wait(); err != nil {
		t.Error(err)
	}
}
