package carry

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/machine"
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
		dry := (&Validated{folder: f, results: func() io.Reader { return bytes.NewReader(data) }, mayRerun: true}).Check(true)
		_, err = f.Apply(func() io.Reader { return bytes.NewReader(data) }, true, "", true)
		conflict := new(ConflictError)
		switch after := describeTree(t, dir, c.other != nil); {
		case c.path == "":
			if err != nil || dry != nil || textOf(dir, "a")+textOf(dir, "log")+textOf(dir, "new/x") != "minelinemine" || len(temporaries(dir)) > 0 {
				t.Errorf("no conflict: %v, %v\n%s", err, dry, after)
			}
		case err == nil || c.other != nil && (!errors.As(err, &conflict) || conflict.Path != c.path || fmt.Sprint(dry) != err.Error()):
			t.Errorf("%s: Apply returns %v, and Check %v", c.path, err, dry)
		case after != before:
			t.Errorf("%s: the conflict leaves\n%swant\n%s", c.path, after, before)
		}
	}
}

// sharedACL gives the owner and the user 4321 these rights, and the group the right to read.
func sharedACL(rights uint16) []byte {
	b := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][2]uint16{{0x01, rights}, {0x02, rights}, {0x04, 4}, {0x10, rights}, {0x20, 0}} {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(b, e[0]), e[1]), 4321)
	}
	return b
}

// TestAFileIsMoreThanItsBytes compares commands on another node with local ones, in both modes.
func TestAFileIsMoreThanItsBytes(t *testing.T) {
	if err := view.Probe(t.TempDir()); err != nil || os.Geteuid() != 0 {
		t.Skip("this test needs root and overlays: ", err)
	}
	r, err := proc.New(proc.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	prepare := func(dir string) {
		write(t, dir, map[string]string{"a": "1\n", "b": "", "team/x": "", "stamp/x": "", "built/x": ""})
		old := time.Unix(1_600_000_000, 0)
		err := errors.Join(os.Chown(dir+"/a", -1, 100), unix.Setxattr(dir+"/a", "user.k", []byte("v"), 0), unix.Setxattr(dir+"/a", "system.posix_acl_access", sharedACL(6), 0),
			os.Chown(dir+"/team", -1, 100), os.Chmod(dir+"/team", fs.ModeSetgid|0o770), unix.Setxattr(dir+"/team", "system.posix_acl_default", sharedACL(7), 0),
			os.Symlink("a", dir+"/link"), os.Chtimes(dir+"/stamp", old, old), os.Chtimes(dir+"/built", old, old))
		if err != nil {
			t.Skip("the file system has no ACLs: ", err)
		}
	}
	const inherits = "umask 007; echo 3 >team/new; mkdir -p team/d/e; echo 4 >team/d/e/f" // another umask would send it home
	const faithful = "echo 2 >a; (umask 77; echo 5 >own); " +
		"touch stamp; mkdir made; echo >made/x; echo >built/y; ln -s a new; touch -h -d @1500000000 link new; touch done"
	local := t.TempDir()
	prepare(local)
	if res := r.Run(t.Context(), proc.Command{Argv: []string{"sh", "-c", "(" + inherits + "); " + faithful}, Dir: local}); res.Err != nil {
		t.Fatal(res.Err)
	}
	for _, wholeMachine := range []bool{false, true} {
		f, dir := folder(t, nil)
		prepare(dir)
		at := Place{Home: "home"}
		if wholeMachine {
			m, err := machine.Open(machine.Project{Dir: dir, Env: []string{"HOME=/nowhere"}})
			if err != nil {
				t.Fatal(err)
			}
			f.See(m, false)
			at.Path, at.Env = dir, os.Environ()
		}
		boxes := boxesOf(t, f, false)
		commit := func(script string) error {
			res, changes := boxes.Run(t.Context(), r, proc.Command{Argv: []string{"sh", "-c", script}}, at)
			if changes == nil {
				return fmt.Errorf("no changes: %w", res.Err)
			}
			defer changes.Close()
			_, err := f.Apply(func() io.Reader { return changes.Reader() }, true, "", true)
			return err
		}
		for _, script := range []string{"sed -i s/1/2/ a", "mv a c; echo 2 >>c", "mv team other", "install -m 604 b team/new"} {
			if err := commit(script); err == nil || !errors.As(err, new(*ConflictError)) && !errors.Is(err, view.ErrAttributes) {
				t.Errorf("whole machine %v: %s does not run at home: %v", wholeMachine, script, err)
			}
		}
		if err := errors.Join(commit(inherits), commit(faithful)); err != nil {
			t.Fatal(err)
		}
		if got, want := describeTree(t, dir, false), describeTree(t, local, false); got != want {
			t.Errorf("whole machine %v:\n%swant\n%s", wholeMachine, got, want)
		}
		mtime := func(name string) int64 {
			info, err := os.Lstat(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			return info.ModTime().UnixNano()
		}
		for _, name := range []string{"stamp", "made", "built"} {
			if mtime(name) < mtime("a") || mtime(name) > mtime("done") {
				t.Errorf("whole machine %v: the time of %s is not between those of the first and the last file", wholeMachine, name)
			}
		}
		if mtime("link") != 1_500_000_000e9 || mtime("new") != 1_500_000_000e9 {
			t.Errorf("whole machine %v: the links have the times %d and %d", wholeMachine, mtime("link"), mtime("new"))
		}
	}
}

// TestWithoutARerunAReplacedFileKeepsItsAttributes applies the result of sed -i, and a write to a file that has a reader.
func TestWithoutARerunAReplacedFileKeepsItsAttributes(t *testing.T) {
	f, dir := folder(t, map[string]string{"a": "1", "read": "1"})
	if err := unix.Setxattr(dir+"/a", "user.k", []byte("v"), 0); err != nil {
		t.Skip("the file system has no extended attributes: ", err)
	}
	was, err := f.Entries()
	reader, bad := os.Open(dir + "/read")
	if err = errors.Join(err, bad); err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	apply := func(name string, fresh bool) error {
		c := fileChange{Change: view.Change{Entry: view.Entry{Path: name, Mode: 0o644, Size: 1}, Op: view.Changed, Was: find(t, was, name), Fresh: fresh}}
		c.Was.Version = 0
		got, err := f.Apply(func() io.Reader { return bytes.NewReader(append(c.appendTo(nil), '2', endOfResults)) }, true, "1", false)
		return errors.Join(err, got.Err())
	}
	if err := apply("a", true); err != nil || !strings.Contains(describeTree(t, dir, false), `"2" user.k=76`) {
		t.Errorf("%v\n%s", err, describeTree(t, dir, false))
	}
	if err := apply("read", false); err == nil || textOf(dir, "read")+textOf(dir, "read.filch-1") != "12" {
		t.Errorf("%v\n%s", err, describeTree(t, dir, false))
	}
}

// TestTheNextRunRemovesTemporaryFiles leaves files of an ended process and of a live one in a directory that the next run
// does not write to.
func TestTheNextRunRemovesTemporaryFiles(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	ended := exec.Command("true")
	if err := ended.Run(); err != nil {
		t.Fatal(err)
	}
	killed, dir := folder(t, map[string]string{"sub/x": ""})
	d := new(delivery)
	d.begin(killed.root)
	defer d.tx.Close()
	live := killed.newTempPath(d, "sub")
	died := strings.NewReplacer(fmt.Sprintf("-%d-", os.Getpid()), fmt.Sprintf("-%d-", ended.Process.Pid))
	write(t, dir, map[string]string{live: "", died.Replace(live): ""})
	if err := os.Rename(filepath.Join(stagingRecordDir(), killed.tempNameTag()), filepath.Join(stagingRecordDir(), died.Replace(killed.tempNameTag()))); err != nil {
		t.Fatal(err)
	}
	folder(t, nil)
	records, _ := os.ReadDir(stagingRecordDir())
	if left := temporaries(dir); len(left) != 1 || left[0] != filepath.Join(dir, live) || len(records) > 0 {
		t.Errorf("there are %q and the records %v; want only %s", left, records, live)
	}
}
