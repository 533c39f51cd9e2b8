//go:build system

package sandbox

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/carry/carrytest"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/testbed/steady"
)

// A checking home validates the commands of a node, which runs them in one of the modes.
type checking struct {
	*seeing
	t  *testing.T
	at Place

	pinned bool   // commands cannot run at home
	keepIn string // see folder.Policy.KeepIn
}

const (
	machineMode = "whole machine"
	onDemand    = "directory on demand"
	inAdvance   = "directory in advance"
)

// inModes runs a test for each mode, with a home that has these files.
func inModes(t *testing.T, files map[string]string, modes []string, test func(h *checking)) {
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			h := &checking{seeing: newSeeing(t, t.TempDir(), files), t: t}
			h.at, h.Plain = Place{Home: "home", Path: h.dir, Checks: true}, mode == inAdvance
			h.claimTimeout = time.Minute // a busy disk must not make a reservation look unanswered
			if mode == machineMode {
				h.at.Env = os.Environ()
			}
			test(h)
		})
	}
}

var mounted, allModes = []string{machineMode, onDemand}, []string{machineMode, onDemand, inAdvance}

// pause is the part of a script during which the home changes.
const pause = "; echo >&2; read x; "

// try runs a script and applies its results. It returns the output, and why the command has to run at home, if it has to.
func (h *checking) try(script string, meanwhile func()) (out, rerun string) {
	h.t.Helper()
	asked, asks, err1 := os.Pipe()
	answer, answers, err2 := os.Pipe()
	h.must(err1, err2)
	var res proc.Result
	var changes *proc.Capture
	over := make(chan struct{})
	go func() {
		defer close(over)
		res, changes = h.Run(h.t.Context(), h.r, proc.Command{Argv: []string{"sh", "-c", script}, Stdin: answer, Stderr: asks}, h.at)
		asks.Close()
	}()
	if line, _ := bufio.NewReader(asked).ReadString('\n'); line == "\n" {
		meanwhile()
	}
	answers.Close()
	<-over
	h.must(asked.Close(), answer.Close())
	defer func() { closeOutput(&res); changes.Close() }()
	if why := fmt.Sprint(res.Err); strings.Contains(why, cause.AtHome.String()) {
		return "", why
	}
	if res.State != task.Done {
		h.t.Fatalf("%s: %+v", script, res.Outcome)
	}
	if changes != nil {
		taken, err := h.folder.Commit(changes.Reader, folder.Policy{Succeeded: true, Name: "1", MayRerun: !h.pinned, KeepIn: h.keepIn})
		if err == nil {
			err = taken.Err()
		}
		if errors.As(err, new(*folder.ConflictError)) || h.pinned && err != nil {
			return "", err.Error()
		}
		h.must(err)
	}
	text, _ := io.ReadAll(res.Stdout.Reader())
	return string(text), ""
}

func (h *checking) must(errs ...error) {
	h.t.Helper()
	if err := errors.Join(errs...); err != nil {
		h.t.Fatal(err)
	}
}

func (h *checking) prints(script, want string) {
	h.t.Helper()
	if out, rerun := h.try(script, nil); out != want || rerun != "" {
		h.t.Errorf("%s printed %q, want %q; reason for a rerun: %q", script, out, want, rerun)
	}
}

func (h *checking) reruns(script string, meanwhile func(), reason string) {
	h.t.Helper()
	if out, rerun := h.try(script, meanwhile); !strings.Contains(rerun, reason) {
		h.t.Errorf("%s printed %q, and the reason for a rerun is %q, want %q", script, out, rerun, reason)
	}
}

func (h *checking) open(name string, flag int) *os.File {
	f, err := os.OpenFile(filepath.Join(h.dir, name), flag, 0)
	h.must(err)
	h.t.Cleanup(func() { f.Close() })
	return f
}

func (h *checking) stat(name string) os.FileInfo {
	info, err := os.Stat(filepath.Join(h.dir, name))
	h.must(err)
	return info
}

func (h *checking) lock(name string, how int) *os.File {
	f := h.open(name, os.O_RDONLY)
	h.must(unix.Flock(int(f.Fd()), how))
	return f
}

// lockAfterLapse locks a file at home after the home has lost the holds of the running command, as by a restart.
func (h *checking) lockAfterLapse(name string) *os.File {
	folder.EndHolds(wire.Claimant(h.at.Key, h.at.Task))
	return h.lock(name, unix.LOCK_EX)
}

// disguise replaces a file by one with other text, but with the same size and mtime.
func (h *checking) disguise(name, text string) {
	at, was := filepath.Join(h.dir, name), h.stat(name).ModTime()
	h.must(os.WriteFile(at+".new", []byte(text), 0o644), os.Chtimes(at+".new", was, was), os.Rename(at+".new", at))
}

// TestAFileInUseIsNotServed checks files that are open for writing or locked at home. A command may still append to them.
func TestAFileInUseIsNotServed(t *testing.T) {
	inModes(t, map[string]string{"db": "rows", "log": "1\n", "locked": "x", "shared": "data"}, mounted, func(h *checking) {
		var notices []string
		h.folder.WhenInUse(func(c *folder.ConflictError) { notices = append(notices, c.Path) })
		db := h.open("db", os.O_RDWR)
		h.open("log", os.O_WRONLY|os.O_APPEND)
		h.lock("locked", unix.LOCK_EX)
		h.lock("shared", unix.LOCK_SH)
		h.reruns("cat db", nil, wire.ReasonBeingWritten)
		h.reruns("cat locked", nil, wire.ReasonBeingWritten)
		h.prints("echo 2 >>log; cat shared", "data")
		h.reruns("cat log", nil, wire.ReasonBeingWritten)
		db.Close()
		h.prints("cat db", "rows")
		if got := fmt.Sprint(notices); got != "[db locked log]" {
			h.t.Errorf("the home was told of %s", got)
		}
	})
}

// TestACachedFileIsCheckedAtEachStart changes a file without an event, and without another size or mtime.
func TestACachedFileIsCheckedAtEachStart(t *testing.T) {
	test := func(h *checking) {
		h.prints("cat a", "0000")
		h.disguise("a", "1111")
		h.prints("cat a", "1111")
		file := h.open("a", os.O_RDWR)
		mapped, err := unix.Mmap(int(file.Fd()), 0, 4, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		h.must(err)
		for range 2 {
			mapped[0]++
			if out, rerun := h.try("cat a", nil); rerun == "" && out != string(mapped) {
				h.t.Errorf("the command read %q, and the file has %q", out, mapped)
			}
		}
		mapped[0]++
		h.must(unix.Munmap(mapped), file.Close())
		h.prints("cat a", "4111")
	}
	inModes(t, map[string]string{"a": "0000"}, allModes, test)
}

// TestLocksHoldAcrossMachines checks a lock that the home holds when the command takes it, and one that it takes after a
// hold has lapsed.
func TestLocksHoldAcrossMachines(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	inModes(t, map[string]string{"lock": "", "n": "0", "log": "1\n", "in": "old"}, mounted, func(h *checking) {
		held := h.lock("lock", unix.LOCK_SH)
		h.reruns("flock -n lock echo got it", nil, wire.ReasonLocked)
		h.prints("flock -s -n lock echo got it", "got it\n")
		held.Close()
		const locked = "exec 9<lock; flock 9"
		h.reruns(locked+pause+"echo 1 >n", func() { held = h.lockAfterLapse("lock") }, wire.ReasonLocked)
		held.Close()
		h.reruns(locked+"; wc -l <log >>log"+pause+"true", func() { carrytest.Write(h.t, h.dir, map[string]string{"log": "1\n2\n"}) }, "changed")
		h.reruns(locked+"; cat in >out"+pause+"true", func() { carrytest.Write(h.t, h.dir, map[string]string{"in": "newer"}) }, "held a lock")
		h.reruns("exec 9<lock; flock -s 9; cat in"+pause+"true", func() { carrytest.Write(h.t, h.dir, map[string]string{"in": "newest"}) }, "held a lock")
		h.prints(locked+"; echo 1 >n; cat n", "1\n")
		h.prints("flock -s lock true; flock lock touch made; echo both", "both\n") // its own locks do not conflict
	})
}

// TestAFailedValidationKeepsResults lets a command that cannot run at home fail because of a lock. Its files must
// arrive, but must not replace any.
func TestAFailedValidationKeepsResults(t *testing.T) {
	steady.Needs(t, steady.Program("flock"))
	inModes(t, map[string]string{"lock": "", "n": "0"}, mounted, func(h *checking) {
		h.pinned = true
		var held *os.File
		_, failure := h.try("exec 9<lock; flock 9"+pause+"printf 1 >n; printf 2 >new", func() { held = h.lockAfterLapse("lock") })
		held.Close()
		if failure == "" {
			h.t.Error("the command has not failed")
		}
		for name, want := range map[string]string{"n": "0", "n.filch-1": "1", "new": "2"} {
			if got, err := os.ReadFile(filepath.Join(h.dir, name)); string(got) != want {
				h.t.Errorf("%s has %q, want %q: %v", name, got, want, err)
			}
		}
	})
}

// TestChangesThatSizeAndTimeHideConflict checks replaced files, and the directories around a command's changes.
func TestChangesThatSizeAndTimeHideConflict(t *testing.T) {
	inModes(t, map[string]string{"n": "0", "out/a": "", "old/a": ""}, allModes, func(h *checking) {
		h.reruns("printf 1 >n"+pause+"true", func() { h.disguise("n", "2") }, "was changed")
		if h.at.Env != nil {
			h.reruns("echo >out/b"+pause+"true", func() { h.must(os.Rename(h.dir+"/out", h.dir+"/moved")) }, "was moved")
			h.reruns("rm -r old"+pause+"true", func() { carrytest.Write(h.t, h.dir, map[string]string{"old/b": ""}) }, "new files")
		}
		h.prints("cat n; printf 3 >n; rm -r old; mkdir -p new/dir; echo >new/dir/a", "2")
	})
}

// TestResultsAreOlderThanAnEditOfTheirSource checks what make relies on. Without an edit the results keep their times.
func TestResultsAreOlderThanAnEditOfTheirSource(t *testing.T) {
	inModes(t, map[string]string{"src": "old", "empty": ""}, allModes, func(h *checking) {
		h.prints("cat src", "old")
		const build = "true" + pause + "cp src obj; touch bin; until [ bin -nt obj ]; do touch bin; done"
		h.try(build, func() { carrytest.Write(h.t, h.dir, map[string]string{"src": "newer"}) })
		src, obj, bin := h.stat("src").ModTime(), h.stat("obj").ModTime(), h.stat("bin").ModTime()
		if !obj.Before(bin) || !bin.Before(src) {
			h.t.Errorf("the source is of %v, and its results are of %v and %v", src, obj, bin)
		}
		h.try("cat empty"+pause+"echo >copy", func() { carrytest.Write(h.t, h.dir, map[string]string{"empty": "filled"}) })
		if !h.stat("copy").ModTime().Before(h.stat("empty").ModTime()) {
			h.t.Error("the result is not older than the edit of a file that was empty")
		}
		h.try(build+"; touch -d 2100-01-01 future", func() { carrytest.Write(h.t, h.dir, map[string]string{"unread": ""}) })
		if h.stat("bin").ModTime().Before(h.stat("unread").ModTime()) || h.stat("future").ModTime().Before(time.Now()) {
			h.t.Error("results were dated back without an edit")
		}
	})
}

// TestResultsAreOlderThanAWriteToAMapping edits a source in the one way that no event reports.
func TestResultsAreOlderThanAWriteToAMapping(t *testing.T) {
	inModes(t, map[string]string{"src": "old"}, allModes, func(h *checking) {
		h.try("cat src"+pause+"echo >obj", func() {
			mapped, err := unix.Mmap(int(h.open("src", os.O_RDWR).Fd()), 0, 3, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			h.must(err)
			copy(mapped, "new")
			h.must(unix.Munmap(mapped))
		})
		if !h.stat("obj").ModTime().Before(h.stat("src").ModTime()) {
			h.t.Error("the result is not older than the edit")
		}
	})
}

// TestRenamingALinkOntoAnotherKeepsBoth calls rename(2) through Perl, because mv refuses two links of one file.
func TestRenamingALinkOntoAnotherKeepsBoth(t *testing.T) {
	steady.Needs(t, steady.Program("perl"))
	inModes(t, map[string]string{"a": "1"}, allModes, func(h *checking) {
		h.must(os.Link(filepath.Join(h.dir, "a"), filepath.Join(h.dir, "b")))
		h.try(`perl -e 'rename "b", "a" or die'`, nil)
		if !os.SameFile(h.stat("a"), h.stat("b")) {
			h.t.Error("the names are no longer links of one file")
		}
	})
}
