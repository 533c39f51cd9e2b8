//go:build system

package sandbox

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/carrytest"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/testbed/steady"
)

// A steppedCommand is a running script, which stops at each pause until the test lets it continue.
type steppedCommand struct {
	h       *checking
	paused  *bufio.Reader
	answers *os.File
	cancel  context.CancelFunc
	done    chan struct{}
	res     proc.Result
	changes *proc.Capture
}

// start starts a script as the task with an index, and waits for its first pause.
func (h *checking) start(index uint64, script string) *steppedCommand {
	h.t.Helper()
	asked, asks, err1 := os.Pipe()
	answer, answers, err2 := os.Pipe()
	h.must(err1, err2)
	ctx, cancel := context.WithCancel(h.t.Context())
	c := &steppedCommand{h: h, paused: bufio.NewReader(asked), answers: answers, cancel: cancel, done: make(chan struct{})}
	at := h.at
	at.Task = index
	go func() {
		defer close(c.done)
		c.res, c.changes = h.Run(ctx, h.r, proc.Command{Argv: []string{"sh", "-c", script}, Stdin: answer, Stderr: asks}, at)
		asks.Close()
	}()
	h.t.Cleanup(func() {
		c.discard()
		closeOutput(&c.res)
		c.changes.Close()
		h.must(asked.Close(), answer.Close())
	})
	c.awaitPause()
	return c
}

func (c *steppedCommand) awaitPause() {
	c.h.t.Helper()
	if line, _ := c.paused.ReadString('\n'); line != "\n" {
		c.discard()
		c.h.t.Fatalf("the command has printed %q instead of pausing: %+v", line, c.res.Outcome)
	}
}

func (c *steppedCommand) resume() {
	_, err := c.answers.WriteString("\n")
	c.h.must(err)
}

func (c *steppedCommand) discard() {
	c.cancel()
	<-c.done
	c.answers.Close()
}

// finish lets the script run to its end, commits its results, and returns its output or the reason why it has none.
func (c *steppedCommand) finish() (string, error) {
	c.answers.Close()
	<-c.done
	if c.changes != nil {
		taken, err := c.h.folder.Commit(c.changes.Reader, folder.Policy{Succeeded: true, Name: "1", MayRerun: true, KeepIn: c.h.t.TempDir()})
		if err = errors.Join(err, taken.Err()); err != nil {
			return "", err
		}
	}
	if c.res.State != task.Done {
		return "", errors.Join(errors.New("the command has failed"), c.res.Err)
	}
	out, err := io.ReadAll(c.res.Stdout.Reader())
	return string(out), err
}

func (c *steppedCommand) prints(want string) {
	c.h.t.Helper()
	if out, err := c.finish(); out != want || err != nil {
		c.h.t.Errorf("the command has printed %q, want %q: %v", out, want, err)
	}
}

// A lockKind is a way in which scripts exclude each other.
type lockKind struct {
	name, tryLock, unlock string
	isName                bool
}

var lockKinds = []lockKind{
	{"old.lock", "{ exec 9>old.lock; flock -n 9; }", "exec 9>&-", false},
	{"new.lock", "{ exec 9>new.lock; flock -n 9; }", "flock -u 9", false},
	{"data", "{ exec 9<data; flock -n 9 && cat data >/dev/null; }", "exec 9<&-", false},
	{"file.lock", "(set -C; echo $$ >file.lock) 2>/dev/null", "rm file.lock", true},
	{"link.lck", "ln -s $$ link.lck 2>/dev/null", "rm link.lck", true},
	{".lockdir", "mkdir .lockdir 2>/dev/null", "rmdir .lockdir", true},
}

var lockFiles = map[string]string{"old.lock": "", "data": "rows", "log": "", "counter": "0\n"}

// isTaken reports whether a process at home would fail to get a lock.
func (h *checking) isTaken(kind lockKind) bool {
	file, err := os.Open(filepath.Join(h.dir, kind.name))
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	h.must(err)
	defer file.Close()
	return kind.isName || unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil
}

// TestOnlyOneProcessIsInsideALock checks that a command's lock excludes the processes at home and other commands, and
// that it ends with its release. The commands count as connected, so none may be repeated or fail.
func TestOnlyOneProcessIsInsideALock(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	inModes(t, lockFiles, mounted, func(h *checking) {
		h.fakeNetwork = fakeNetwork(true)
		for _, kind := range lockKinds {
			rival := h.start(2, "true"+pause+"if "+kind.tryLock+"; then echo inside; fi"+pause+"true")
			holder := h.start(1, kind.tryLock+" || exit 1"+pause+kind.unlock+pause+"true")
			if !h.isTaken(kind) {
				h.t.Errorf("%s is free at home while a command has it", kind.name)
			}
			rival.resume()
			rival.awaitPause()
			holder.resume()
			steady.Until(h.t, "the release of "+kind.name, func() bool { return !h.isTaken(kind) })
			holder.prints("")
			if out, _ := rival.finish(); out != "" {
				h.t.Errorf("two commands were inside %s", kind.name)
			}
		}
	})
}

// TestALockLastsUntilItsChangesHaveArrived lets a second command wait for a lock under which the first one appends.
func TestALockLastsUntilItsChangesHaveArrived(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	inModes(t, lockFiles, []string{machineMode}, func(h *checking) {
		h.fakeNetwork = fakeNetwork(true)
		first := h.start(1, "(flock 9; echo 1 >>log) 9>new.lock"+pause+"true")
		second := h.start(2, "true"+pause+"(flock 9; echo 2 >>log) 9>new.lock")
		second.resume()
		h.prints("flock -w 0.3 new.lock echo inside; echo $?", "1\n") // a signal ends the wait
		first.prints("")
		second.prints("")
		if log, err := os.ReadFile(filepath.Join(h.dir, "log")); string(log) != "1\n2\n" {
			h.t.Errorf("the log has %q: %v", log, err)
		}
		if h.stat("new.lock"); h.isTaken(lockKinds[1]) {
			h.t.Error("the lock has outlasted its commands")
		}
	})
}

// TestNoCommandActsOnOutdatedFilesInsideALock changes files after a command has begun, and before it takes its lock.
func TestNoCommandActsOnOutdatedFilesInsideALock(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	for _, c := range []struct{ before, inside, changed string }{
		{"cat counter", "flock old.lock sh -c 'read n <counter; echo acts >&2'", "counter"},
		{"true", "flock old.lock sh -c 'test -e done || echo acts >&2'", "done"},
		{"exec 9<>counter", "flock 9; echo acts >&2", "counter"},
		{"true", "mkdir x.lock; test -e done || echo acts >&2", "done"},
	} {
		inModes(t, lockFiles, []string{machineMode}, func(h *checking) {
			command := h.start(1, c.before+pause+c.inside)
			carrytest.Write(h.t, h.dir, map[string]string{c.changed: "10\n"})
			command.resume()
			if printed, _ := io.ReadAll(command.paused); strings.Contains(string(printed), "acts") {
				h.t.Errorf("%s has acted on an outdated %s", c.inside, c.changed)
			}
		})
	}
	inModes(t, lockFiles, []string{machineMode}, func(h *checking) {
		command := h.start(1, "true"+pause+"flock old.lock true; ls >/dev/null; echo outside")
		carrytest.Write(h.t, h.dir, map[string]string{"sibling": "result"})
		command.prints("outside\n")
	})
}

// TestADiscardedAttemptLeavesNoLock stops a command inside its lock, and starts its task again while it is still there.
func TestADiscardedAttemptLeavesNoLock(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	inModes(t, lockFiles, mounted, func(h *checking) {
		for _, kind := range lockKinds {
			h.start(1, kind.tryLock+" || exit 1"+pause+"true").discard()
			_, existed := lockFiles[kind.name]
			if _, err := os.Lstat(filepath.Join(h.dir, kind.name)); h.isTaken(kind) || !existed && err == nil {
				h.t.Errorf("%s has outlasted its attempt", kind.name)
			}
			lost := h.start(1, kind.tryLock+" || exit 1"+pause+"true")
			h.start(1, kind.tryLock+" || exit 1"+pause+"true").discard()
			lost.discard()
		}
	})
}

// TestAKeptLockComesBack checks locks that are themselves among the results.
func TestAKeptLockComesBack(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	inModes(t, lockFiles, mounted, func(h *checking) {
		h.prints("set -C; echo mine >a.claim; mkdir b.lock; ln -s a.claim c.lock", "")
		h.prints("flock d.pid sh -c 'echo 7 >d.pid'; flock e.lock rm e.lock", "")
		h.prints("cat c.lock d.pid; ls -d b.lock/ e.* 2>/dev/null; true", "mine\n7\nb.lock/\n")
	})
}
