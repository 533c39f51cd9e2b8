//go:build system

package sandbox

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/carry/carrytest"
)

var markerFiles = map[string]string{"data": "old\n", "other": "same\n", "sub/busy": "", "sub/deeper/file": "old\n"}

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
		"removed":   {"test ! -e sub/busy", func(h *checking, _ string) { h.must(os.Remove(filepath.Join(h.dir, "sub/busy"))) }},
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
