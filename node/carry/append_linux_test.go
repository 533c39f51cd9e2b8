//go:build system

package carry

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/testbed/steady"
)

// TestNothingIsAppendedByHalves: results that could not be placed are tried again. Until they are, a log is as it was.
func TestNothingIsAppendedByHalves(t *testing.T) {
	for _, c := range []struct {
		what  string
		text  string
		small bool
	}{
		{"a folder cannot be finished", "end\n", false},
		{"the disk is full", strings.Repeat("end\n", 150_000), true},
	} {
		t.Run(c.what, func(t *testing.T) {
			dir := t.TempDir()
			if c.small {
				steady.Needs(t, steady.Facility("the right to mount", unix.Mount("none", dir, "tmpfs", 0, "size=1m")))
				defer unix.Unmount(dir, unix.MNT_DETACH)
			}
			write(t, dir, map[string]string{"first": "begin\n", "log": "begin\n"})
			f, err := Open(dir, Choice{})
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			was, err := f.Entries()
			if err != nil {
				t.Fatal(err)
			}
			changes := []change{{op: view.Changed, path: "first", text: "begin\nend\n", mode: fs.ModeAppend}, {op: view.Created, path: "new", text: "end\n", mode: fs.ModeAppend},
				{op: view.Changed, path: "log", text: "begin\n" + c.text, mode: fs.ModeAppend}}
			if !c.small {
				changes = append(changes, change{op: view.Created, path: "sub", mode: fs.ModeDir | 0o755})
				if err := os.Symlink("nowhere", filepath.Join(dir, "sub")); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 {
				if _, err := f.Take(results(t, was, changes...), Policy{Succeeded: true, Name: "1"}); err == nil {
					t.Error("the results are placed")
				}
				if first, log, made := textOf(dir, "first"), textOf(dir, "log"), textOf(dir, "new"); first != "begin\n" || log != "begin\n" || made != "" {
					t.Errorf("there are %q, %d bytes, and %q", first, len(log), made)
				}
			}
			if left := temporaries(dir); len(left) > 0 {
				t.Errorf("left behind: %q", left)
			}
			if c.small {
				return
			}
			if err := os.Remove(filepath.Join(dir, "sub")); err != nil {
				t.Fatal(err)
			}
			if _, err := f.Take(results(t, was, changes...), Policy{Succeeded: true, Name: "1"}); err != nil || textOf(dir, "first")+textOf(dir, "log")+textOf(dir, "new") != "begin\nend\nbegin\nend\nend\n" {
				t.Errorf("%v; there are %q, %q and %q", err, textOf(dir, "first"), textOf(dir, "log"), textOf(dir, "new"))
			}
		})
	}
}
