package carry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view"
)

// describeTree returns a line for each file below dir, with its contents, owner and extended attributes.
func describeTree(t *testing.T, dir string, times bool) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		fmt.Fprintf(&b, "%s %v group %d", path[len(dir):], info.Mode(), info.Sys().(*syscall.Stat_t).Gid)
		if times {
			fmt.Fprint(&b, " ", info.ModTime().UnixNano())
		}
		if info.Mode().IsRegular() {
			fmt.Fprintf(&b, " %q", textOf(path, ""))
		}
		for _, name := range []string{"user.k", "system.posix_acl_access", "system.posix_acl_default"} {
			value := make([]byte, 256)
			if n, err := unix.Lgetxattr(path, name, value); err == nil {
				fmt.Fprintf(&b, " %s=%x", name, value[:n])
			}
		}
		b.WriteString("\n")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// TestAConflictLeavesNothingBehind commits one result with every kind of change, after another process has interfered.
// The conflict must leave all files at home unchanged.
func TestAConflictLeavesNothingBehind(t *testing.T) {
	hold := func(name string, flag int) func(string) error {
		return func(dir string) error {
			file, err := os.OpenFile(filepath.Join(dir, name), flag, 0)
			t.Cleanup(func() { file.Close() })
			return err
		}
	}
	rewrite := func(name, text string) func(string) error {
		return func(dir string) error {
			return errors.Join(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644), os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Unix(5, 0)))
		}
	}
	tooLong := "sub/" + strings.Repeat("z", 300)
	for _, c := range []struct {
		path  string // of the conflict
		other func(dir string) error
	}{
		{"", hold("log", os.O_WRONLY|os.O_APPEND)},
		{"", rewrite("__pycache__/x", "theirs")},
		{"a", rewrite("a", "mine")}, // equal bytes are no excuse
		{"a", hold("a", os.O_RDONLY)},
		{"a", func(dir string) error { return os.Remove(filepath.Join(dir, "a")) }},
		{"sub/made", rewrite("sub/made", "mine")},
		{"sub", func(dir string) error { return os.Rename(filepath.Join(dir, "sub"), filepath.Join(dir, "moved")) }},
		{"old/gone", hold("old/gone", os.O_RDONLY)},
		{"old/more", rewrite("old/more", "theirs")},
		{"mode", rewrite("mode", "theirs")},
		{tooLong, nil}, // the last step fails
	} {
		f, dir := folder(t, map[string]string{"a": "1", "log": "", "mode": "", "turns": "", "old/gone": "2", "sub/x": "", "__pycache__/x": ""})
		was, err := f.Entries()
		if err != nil {
			t.Fatal(err)
		}
		changes := []change{
			{op: view.Deleted, path: "old/gone"}, {op: view.Deleted, path: "old"}, {op: view.Changed, path: "__pycache__/x", text: "mine"}, {op: view.Changed, path: "a", text: "mine"},
			{op: view.Changed, path: "log", text: "line", mode: fs.ModeAppend}, {op: view.Attributes, path: "mode", mode: 0o600},
			{op: view.Created, path: "new", mode: fs.ModeDir | 0o755}, {op: view.Created, path: "new/x", text: "mine"}, {op: view.Created, path: "sub/made", text: "mine"},
			{op: view.Changed, path: "turns", mode: fs.ModeDir | 0o755},
		}
		if c.other == nil {
			changes = append(changes, change{op: view.Created, path: tooLong, mode: fs.ModeSymlink | fs.ModeAppend})
		} else if err := c.other(dir); err != nil {
			t.Fatal(err)
		}
		data, _ := io.ReadAll(results(t, was, changes...))
		before := describeTree(t, dir, c.other != nil)
		dry := checkOnlyResults(f, bytes.NewReader(data))
		_, err = f.Commit(func() io.Reader { return bytes.NewReader(data) }, Policy{Succeeded: true, MayRerun: true})
		conflict := new(ConflictError)
		switch after := describeTree(t, dir, c.other != nil); {
		case c.path == "":
			if err != nil || dry != nil || textOf(dir, "a")+textOf(dir, "log")+textOf(dir, "new/x") != "minelinemine" || len(temporaries(dir)) > 0 {
				t.Errorf("no conflict: %v, %v\n%s", err, dry, after)
			}
		case err == nil || c.other != nil && (!errors.As(err, &conflict) || conflict.Path != c.path || fmt.Sprint(dry) != err.Error()):
			t.Errorf("%s: Commit returns %v, and with a queue %v", c.path, err, dry)
		case after != before:
			t.Errorf("%s: the conflict leaves\n%swant\n%s", c.path, after, before)
		}
	}
}
