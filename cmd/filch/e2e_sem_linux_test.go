//go:build system

package main

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// semaphored is a filch that runs its command in a slot of a semaphore in home.
func semaphored(t *testing.T, home string, args ...string) (out string, code int) {
	t.Helper()
	c := filch(t, append([]string{"run", "--semaphore", "--semaphore-name", "s"}, args...)...)
	c.Env = append(c.Env, "PARALLEL_HOME="+home)
	file := filepath.Join(t.TempDir(), "out") // a pipe would stay open as long as the command in the background
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	c.Stdout, c.Stderr = f, os.Stderr
	if err := c.Run(); c.ProcessState == nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text), c.ProcessState.ExitCode()
}

// TestSemaphoreRunsNoMoreThanItsSlots starts many processes at once, and half of the commands stay in the background. Each command makes one of two directories, and fails if both are
// there.
func TestSemaphoreRunsNoMoreThanItsSlots(t *testing.T) {
	t.Parallel()
	home, dir := t.TempDir(), t.TempDir()
	command := "cd " + dir + "; d=; for i in 1 2; do mkdir $i 2>/dev/null && d=$i && break; done; [ \"$d\" ] || echo >> over; echo >> ran; sleep 0.02; rmdir $d"
	const processes = 16
	var all sync.WaitGroup
	for i := range processes {
		all.Go(func() {
			args := []string{"-j2", command}
			if i%2 == 0 {
				args = append([]string{"--fg"}, args...)
			}
			if _, code := semaphored(t, home, args...); code != 0 {
				t.Errorf("exit code %d", code)
			}
		})
	}
	all.Wait()
	if _, code := semaphored(t, home, "--wait"); code != 0 {
		t.Errorf("--wait: exit code %d", code)
	}
	if _, err := os.Stat(filepath.Join(dir, "over")); err == nil {
		t.Error("three commands ran at a time")
	}
	if ran, _ := os.ReadFile(filepath.Join(dir, "ran")); len(ran) != processes {
		t.Errorf("--wait returned when %d of %d commands had run", len(ran), processes)
	}
	if left, _ := os.ReadDir(filepath.Join(home, "semaphores")); len(left) > 0 {
		t.Errorf("%s is left", left[0].Name())
	}
}

// TestKilledSemaphoreIsFree kills the process that has the slot.
func TestKilledSemaphoreIsFree(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	c := filch(t, "run", "--semaphore", "--semaphore-name", "s", "--fg", "--line-buffer", "echo started; sleep 1000")
	c.Env = append(c.Env, "PARALLEL_HOME="+home)
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("%q: %v", line, err)
	}
	if _, code := semaphored(t, home, "--semaphore-timeout", "-0.05", "--fg", "true"); code != 1 {
		t.Errorf("beside a command that runs: exit code %d", code)
	}
	if out, code := semaphored(t, home, "--semaphore-timeout", "0.05", "--fg", "echo", "over"); out != "over\n" || code != 0 {
		t.Errorf("a slot that is taken over: %q, exit code %d", out, code)
	}
	c.Process.Kill()
	c.Wait()
	if out, code := semaphored(t, home, "--fg", "env"); code != 0 || strings.Contains(out, "HELD_SLOT") {
		t.Errorf("after kill -9: exit code %d, %s", code, out)
	}
}
