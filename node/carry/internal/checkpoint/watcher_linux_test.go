//go:build system

package checkpoint

import (
	"io"
	"os"
	"os/exec"
	"testing"
)

// TestOnlyCompleteVersionsCount runs scripts as a command would, and looks at the result only when that has been stopped.
func TestOnlyCompleteVersionsCount(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		script    string
		hasExited bool
		want      string // the contents of the last file of the version, or "" for no version
	}{
		{"printf a >new; mv new state", false, "a"},
		{"printf a >state", false, ""},
		{"printf a >state", true, "a"},
		{"printf a >new; mv new state; printf b >>state", false, ""},
		{"mkdir other; printf a >other/new; mv other/new state", false, ""},
		{"mkdir new; printf a >new/file; mv new state", false, "a"},
		{"mkdir state; printf a >state/file", true, ""},
		{"mkdir new; ln -s /etc/passwd new/file; mv new state", false, ""},
		{"mkfifo new; mv new state", true, ""},
	} {
		dir, got := t.TempDir(), ""
		root, err := os.OpenRoot(dir)
		if err != nil {
			t.Fatal(err)
		}
		w := &Watcher{root: root, path: "state", isStopping: func() bool { return !c.hasExited }, stop: make(chan struct{}), done: make(chan struct{})}
		w.found = func(v *Version, _ error) {
			if v != nil {
				text, _ := io.ReadAll(v.entries[len(v.entries)-1].file)
				got = "version:" + string(text)
				v.release()
			}
		}
		if w.renames, err = watchRenames(dir, w.path); err != nil {
			t.Fatal(err)
		}
		close(w.done)
		script := exec.Command("sh", "-ec", c.script)
		script.Dir = dir
		if out, err := script.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", c.script, err, out)
		}
		w.Stop(c.hasExited)
		if c.want == "" && got != "" || c.want != "" && got != "version:"+c.want {
			t.Errorf("%s (exited: %v): got %q, want %q", c.script, c.hasExited, got, c.want)
		}
	}
}
