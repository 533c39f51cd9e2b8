//go:build system

package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/filchsched/filch/internal/carry/carrytest"
	"github.com/filchsched/filch/testbed/steady"
)

var markerFiles = map[string]string{"data": "old\n", "other": "same\n", "sub/busy": "", "spare/moved/file": "", "sub/deeper/file": "old\n"}

// restarts checks that a command is stopped because a path has changed.
func (c *steppedCommand) restarts(changed string) {
	c.h.t.Helper()
	out, err := c.finish()
	if !errors.As(err, new(*Later)) || !strings.Contains(err.Error(), changed+" changed after the command started") {
		c.h.t.Errorf("the command has printed %q instead of restarting for %s: %v", out, changed, err)
	}
}

// TestACommandSeesNoMarkerBesideOlderData changes a file that a command has cached, and then a directory that it has not
// accessed yet. outside is a directory that may not be listed.
func TestACommandSeesNoMarkerBesideOlderData(t *testing.T) {
	create := func(name string) func(h *checking, outside string) {
		return func(h *checking, _ string) { carrytest.Write(h.t, h.dir, map[string]string{name: "new\n"}) }
	}
	for name, c := range map[string]struct {
		test string
		mark func(h *checking, outside string)
	}{
		"created":   {"test -e sub/ready", create("sub/ready")},
		"listed":    {"ls sub | grep -q ready", create("sub/ready")},
		"rewritten": {"grep -q new sub/deeper/file", create("sub/deeper/file")},
		"moved in": {"test -d sub/moved", func(h *checking, _ string) {
			h.must(os.Rename(filepath.Join(h.dir, "spare/moved"), filepath.Join(h.dir, "sub/moved")))
		}},
		"removed": {"test ! -e sub/busy", func(h *checking, _ string) { h.must(os.Remove(filepath.Join(h.dir, "sub/busy"))) }},
		"created outside": {"test -e $OUTSIDE/ready", func(h *checking, outside string) {
			carrytest.Write(h.t, outside, map[string]string{"ready": ""})
		}},
		"removed outside": {"test ! -e $OUTSIDE/busy", func(h *checking, outside string) { h.must(os.Remove(filepath.Join(outside, "busy"))) }},
	} {
		t.Run(name, func(t *testing.T) {
			inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
				outside := h.t.TempDir()
				carrytest.Write(h.t, outside, map[string]string{"busy": ""})
				command := h.start(1, "OUTSIDE="+outside+"; cat data >/dev/null; test -e $OUTSIDE/x"+pause+c.test+" && cat data")
				carrytest.Write(h.t, h.dir, map[string]string{"data": "newer\n"})
				c.mark(h, outside)
				command.restarts("data")
			})
		})
	}
}

// TestAMarkerThatAnotherCommandHasFetchedCounts lets a later command fill the kernel's cache with the marker.
func TestAMarkerThatAnotherCommandHasFetchedCounts(t *testing.T) {
	for _, test := range []string{"test -e sub/ready", "test $(echo sub/r*) = sub/ready"} {
		inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
			command := h.start(1, "cat data >/dev/null; test -d sub"+pause+test+" && cat data")
			carrytest.Write(h.t, h.dir, map[string]string{"data": "newer\n", "sub/ready": ""})
			h.prints("ls -l sub >/dev/null; "+test+" && cat data", "newer\n")
			command.restarts("data")
		})
	}
}

// TestAMarkerMakesAMissedFileOutdated creates a file whose absence the command's overlay has cached.
func TestAMarkerMakesAMissedFileOutdated(t *testing.T) {
	inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
		command := h.start(1, "test -e extra"+pause+"test -e sub/ready && { test -e extra || echo missing; }")
		carrytest.Write(h.t, h.dir, map[string]string{"extra": "new\n", "sub/ready": ""})
		command.restarts("extra")
	})
}

// TestAMarkerOutdatesWhatNeedsNoLookup changes files that a command reaches through a descriptor, its working directory or a
// directory of its own.
func TestAMarkerOutdatesWhatNeedsNoLookup(t *testing.T) {
	for _, c := range []struct{ before, change, after, changed string }{
		{"mkdir -p out", "mkdir out; echo new >out/result", "ls out", "out"},
		{"cat data >/dev/null; exec 3<data", "echo new >data; mv data moved", "cat <&3", "data"},
		{"test -d sub", "chmod 700 sub", "stat -c %a sub", "sub"},
		{"cd sub/deeper; cat file >/dev/null", "echo new >sub/deeper/file; mv sub/deeper sub/moved", "cat file", "deeper"},
		{"cd sub/deeper", "mv sub/deeper sub/moved", "cat file", "deeper"},
	} {
		inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
			h.must(os.Mkdir(filepath.Join(h.dir, "marks"), 0o755))
			command := h.start(1, c.before+pause+"test -e "+h.dir+"/marks/ready && "+c.after)
			h.must(exec.Command("sh", "-c", `cd "$0"; `+c.change+"; touch marks/ready", h.dir).Run())
			command.restarts(c.changed)
		})
	}
}

// TestSiblingsDoNotRestartACommand creates a file that another command has missed, and a file beside the command's output.
func TestSiblingsDoNotRestartACommand(t *testing.T) {
	for _, script := range []string{
		"test -e sub/mine || cp other sub/mine; ls >/dev/null", // nothing was removed from sub, so the command sees no change
		"echo >sub/deeper/mine; ls >/dev/null",                 // the same, although the home has not watched that directory
		"test -e sub/theirs",                                   // it sees a change, but does not use the missed file
	} {
		inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
			h.prints("cat other", "same\n")
			awaitTimestampAfter(h, time.Now().Add(20*time.Millisecond)) // the home's watch of sub is older than the command
			command := h.start(1, "ls >/dev/null"+pause+script+" && echo fine")
			h.prints("cat result 2>/dev/null; true", "")
			carrytest.Write(h.t, h.dir, map[string]string{"result": "", "sub/theirs": "", "sub/deeper/theirs": ""})
			command.prints("fine\n")
		})
	}
}

// TestAStrangersDirectoryRestartsNoCommand removes a directory that the command has never entered, as other programs keep doing
// in /tmp, and then lets the command see a later change.
func TestAStrangersDirectoryRestartsNoCommand(t *testing.T) {
	inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
		command := h.start(1, "ls -l >/dev/null"+pause+"test -e sub/ready && cat other")
		h.must(os.RemoveAll(filepath.Join(h.dir, "spare")))
		carrytest.Write(h.t, h.dir, map[string]string{"sub/ready": ""})
		command.prints("same\n")
	})
}

// awaitTimestampAfter returns once a new file gets a timestamp after a moment.
func awaitTimestampAfter(h *checking, moment time.Time) {
	probe := filepath.Join(h.t.TempDir(), "probe")
	steady.Until(h.t, "the clock of the file system has advanced", func() bool {
		h.must(os.WriteFile(probe, []byte("x"), 0o644))
		info, err := os.Stat(probe)
		return err == nil && info.ModTime().After(moment)
	})
}

// TestThreadsCatchUpWithoutADeadlock lets many processes enter many directories, all of which keep changing.
func TestThreadsCatchUpWithoutADeadlock(t *testing.T) {
	const numDirs = 40
	files := make(map[string]string)
	for i := range numDirs {
		files[fmt.Sprint(i, "/busy")], files[fmt.Sprint(i, "/other")] = "", ""
	}
	inModes(t, files, []string{machineMode}, func(h *checking) {
		script := fmt.Sprintf("for p in $(seq 16); do (for i in $(seq 0 %d); do test -e $i/missing$p; done) & done; wait; echo fine", numDirs-1)
		command := h.start(1, "ls >/dev/null"+pause+script)
		ctx, stop := context.WithCancel(h.t.Context())
		var changing sync.WaitGroup
		defer changing.Wait()
		defer stop()
		changing.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				dir := filepath.Join(h.dir, fmt.Sprint(i%numDirs))
				_ = os.Remove(filepath.Join(dir, "busy"))
				_ = os.WriteFile(filepath.Join(dir, "busy"), nil, 0o644)
			}
		})
		command.prints("fine\n")
	})
}

// TestAMarkerRestartsNoInnocentCommand runs commands whose results are possible on the home node too.
func TestAMarkerRestartsNoInnocentCommand(t *testing.T) {
	for script, want := range map[string]string{
		"test -e sub/ready && cat other": "same\n", // it does not use the old data again
		"cat data":                       "old\n",  // it does not see the marker, although another command does
	} {
		inModes(t, markerFiles, []string{machineMode}, func(h *checking) {
			command := h.start(1, "cat data >/dev/null"+pause+script)
			carrytest.Write(h.t, h.dir, map[string]string{"data": "newer\n", "sub/ready": ""})
			h.prints("ls sub >/dev/null; cat data", "newer\n")
			command.prints(want)
		})
	}
	inModes(t, markerFiles, []string{machineMode}, func(h *checking) { // the data changes only after the marker
		command := h.start(1, "cat data >/dev/null"+pause+"test -e sub/ready"+pause+"cat data")
		carrytest.Write(h.t, h.dir, map[string]string{"sub/ready": ""})
		command.resume()
		command.awaitPause()
		carrytest.Write(h.t, h.dir, map[string]string{"data": "newer\n"})
		command.prints("old\n")
	})
}
