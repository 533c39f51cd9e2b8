//go:build system

package steady

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

// failureMode in the environment selects how TestWithDaemon fails.
const failureMode = "FILCH_TEST_FAILURE_MODE"

// TestWithDaemon starts a daemon that no cleanup function knows of, and then fails.
func TestWithDaemon(t *testing.T) {
	mode := os.Getenv(failureMode)
	OnRequest(t, mode != "", "TestAHangingTestReportsItsStateAndLeavesNoProcess runs it")
	c := exec.Command("sh", "-c", `sleep 1000 >/dev/null 2>&1 & echo $!`)
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	pid, err := c.Output()
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("daemon %s", pid)
	OnTimeout(t, func() string { return "the node has 1 member" })
	switch mode {
	case "poll":
		var queued atomic.Int32
		last := "not asked"
		Until(t, "the queue is empty", func() bool { queued.Store(7); last = "busy"; return false }, &queued, &last)
	case "kill":
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	select {}
}

func TestAHangingTestReportsItsStateAndLeavesNoProcess(t *testing.T) {
	for _, c := range []struct {
		name, mode, timeout string
		watchdog            string
		want                []string
	}{
		{"Until gives up", "poll", "10s", "", []string{
			"gave up waiting until the queue is empty", "last seen: 7", "last seen: busy", "the node has 1 member",
		}},
		{"the watchdog fires", "block", "8s", "1", []string{
			"TestWithDaemon has not finished\nthe node has 1 member", "no test has started or finished for 4s",
			"steady.TestWithDaemon(",
		}},
		{"Go's timeout expires", "block", "4s", "", []string{"test timed out"}},
		{"the test binary is killed", "kill", "10m", "", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			inner := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestWithDaemon$", "-test.timeout="+c.timeout)
			inner.Env = append(os.Environ(), tokenVariable+"=", failureMode+"="+c.mode, withWatchdog+"="+c.watchdog)
			out, err := inner.CombinedOutput()
			daemon := regexp.MustCompile(`daemon (\d+)`).FindSubmatch(out)
			if err == nil || daemon == nil {
				t.Fatalf("the test did not start its daemon and fail: %v\n%s", err, out)
			}
			for _, want := range c.want {
				if !strings.Contains(string(out), want) {
					t.Errorf("the output lacks %q:\n%s", want, out)
				}
			}
			var stat string
			Until(t, "the daemon has ended", func() bool {
				text, err := os.ReadFile(fmt.Sprintf("/proc/%s/stat", daemon[1]))
				stat = string(text)
				return err != nil || strings.Contains(stat, ") Z ")
			}, &stat)
		})
	}
}
