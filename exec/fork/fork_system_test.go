//go:build system

package fork

import (
	"os"
	osexec "os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// TestAFunctionMayKeepItsThread: with the thread it keeps a goroutine, so that this runs in a program of its own.
func TestAFunctionMayKeepItsThread(t *testing.T) {
	const child = "FILCH_TEST_KEEPS_THREAD"
	if os.Getenv(child) == "" {
		cmd := osexec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), child+"=1")
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != "ok" {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	keeps := Define(func(_ *Task, keep bool) bool {
		if keep {
			runtime.LockOSThread()
		}
		return keep
	})
	for _, keep := range []bool{false, false, true, true, false} {
		if got, err := Run(t.Context(), keeps, keep); got != keep || err != nil {
			t.Fatalf("Run(%v) = %v, %v", keep, got, err)
		}
	}
	os.Stdout.WriteString("ok")
	os.Exit(0)
}

// TestWorkersComeToLongRuns: also when the function neither spawns nor joins any more.
func TestWorkersComeToLongRuns(t *testing.T) {
	for range 20 {
		var begun atomic.Bool
		child := Define(func(*Task, int) int { begun.Store(true); return 1 })
		parent := Define(func(c *Task, long bool) int {
			if !long {
				return 1
			}
			kid := child.Spawn(c, 0)
			for start := time.Now(); !begun.Load() && time.Since(start) < 10*time.Second; {
			}
			if !begun.Load() {
				t.Error("no worker has taken the child")
			}
			return kid.Join(c)
		})
		for _, long := range []bool{false, true} { // the second one begins as what the first one was
			if got, err := Run(t.Context(), parent, long); got != 1 || err != nil {
				t.Fatalf("got %d, %v", got, err)
			}
		}
	}
	ended(t)
}

// TestForksBringNoCgo: a program that only forks is linked statically, also where there is a C compiler.
func TestForksBringNoCgo(t *testing.T) {
	out, err := osexec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range strings.Fields(string(out)) {
		if p == "runtime/cgo" || p == "os/user" || p == "net" {
			t.Errorf("package %s is imported, which uses C", p)
		}
	}
}
