//go:build system && (amd64 || arm64)

package view

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) {
	proc.Supervise()
	if dir := os.Getenv(otherHome); dir != "" {
		imitate()
		os.Exit(serve(&home{dir: dir, told: make(map[string]tree.Folder)}))
	}
	goleak.VerifyTestMain(steady.Tests(m))
}

// ann is the user of homes.
var ann = files.Owner{UID: 1234, GID: 1234}

// A home is another machine: a copy of this one that may be changed, with a user ann, an own /tmp, and nothing else in /home.
type home struct {
	dir string

	mu       sync.Mutex
	told     map[string]tree.Folder
	withheld map[string]bool // paths that do not travel
	closed   map[string]bool // paths that the user may not read

	slow   atomic.Int64 // how long an answer takes, in nanoseconds
	opened sync.Map     // the set of paths whose contents were requested
}

func newHome(t testing.TB) *home {
	t.Helper()
	steady.Needs(t, steady.Root())
	at := t.TempDir()
	h := &home{dir: filepath.Join(at, "root"), told: make(map[string]tree.Folder), withheld: make(map[string]bool), closed: make(map[string]bool)}
	for _, d := range []string{"upper/home/ann", "upper/tmp", "work", "root"} {
		if err := os.MkdirAll(filepath.Join(at, d), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, d := range []string{"tmp", "home"} {
		err := unix.Lsetxattr(filepath.Join(at, "upper", d), "trusted.overlay.opaque", []byte("y"), 0)
		steady.Needs(t, steady.Facility("extended attributes for overlays", err))
	}
	options := fmt.Sprintf("volatile,redirect_dir=off,lowerdir=/,upperdir=%s/upper,workdir=%[1]s/work", at)
	steady.Needs(t, steady.Facility("the right to mount overlays", unix.Mount("overlay", h.dir, "overlay", 0, options)))
	t.Cleanup(func() {
		if err := unix.Unmount(h.dir, unix.MNT_DETACH); err != nil {
			t.Error("unmount the home: ", err)
		}
	})
	for _, d := range []string{"/proc", "/dev"} {
		if err := unix.Mount(d, h.path(d), "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			t.Fatal(err)
		}
	}
	users, err := os.ReadFile(h.path("/etc/passwd"))
	err = errors.Join(err, os.WriteFile(h.path("/etc/passwd"), append(users, "ann:x:1234:1234::/home/ann:/bin/sh\n"...), 0o644),
		os.Chown(h.path("/home/ann"), 1234, 1234), os.Chmod(h.path("/tmp"), 0o777|fs.ModeSticky))
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *home) path(p string) string { return filepath.Join(h.dir, p) }

func (h *home) entry(path string) (tree.Entry, error) {
	var st unix.Stat_t
	if err := unix.Lstat(h.path(path), &st); err != nil {
		return tree.Entry{}, &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	e := tree.Entry{Name: filepath.Base(path), Mode: st.Mode, UID: st.Uid, GID: st.Gid, Nlink: uint32(st.Nlink), Size: st.Size, Blocks: st.Blocks,
		MTime: st.Mtim.Nano(), CTime: st.Ctim.Nano(), Ino: st.Ino, Dev: st.Dev, Rdev: st.Rdev, Withheld: h.withheld[path]}
	if e.Type() == tree.TypeLink {
		e.Link, _ = os.Readlink(h.path(path))
	}
	return e, nil
}

func (h *home) list(dir string) (l tree.Folder) {
	names, err := os.ReadDir(h.path(dir))
	if err != nil {
		return tree.Folder{Missing: true}
	}
	l.Own, _ = h.entry(dir)
	for _, d := range names {
		if e, err := h.entry(filepath.Join(dir, d.Name())); err == nil {
			l.Entries = append(l.Entries, e)
		}
	}
	return l
}

func (h *home) List(_ context.Context, dir string) (tree.Folder, error) {
	time.Sleep(time.Duration(h.slow.Load()))
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.list(dir)
	if !l.Missing && (dir == "/" || strings.HasPrefix(dir, "/home") || strings.HasPrefix(dir, "/tmp")) { // the rest does not change
		h.told[dir] = l
	}
	return l, nil
}

func (h *home) Look(_ context.Context, path string) (tree.Entry, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.entry(path)
}

func (h *home) Open(ctx context.Context, path string, e *tree.Entry) (files.Contents, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	h.opened.Store(path, true)
	if h.closed[path] {
		return nil, files.ErrUnreadable
	}
	f, err := os.Open(h.path(path))
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || info.Size() != e.Size || info.ModTime().UnixNano() != e.MTime {
		f.Close()
		return nil, fmt.Errorf("%s has changed (%w)", path, err)
	}
	return f, nil
}

func (h *home) Changed(context.Context) (map[string]tree.Folder, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	changed := make(map[string]tree.Folder)
	for dir, was := range h.told {
		if l := h.list(dir); !reflect.DeepEqual(l, was) {
			changed[dir] = l
			if h.told[dir] = l; l.Missing {
				delete(h.told, dir)
			}
		}
	}
	return changed, nil
}

// environ is the environment of ann's commands.
var environ = []string{"HOME=/home/ann", "USER=ann", "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin", "LC_ALL=C.UTF-8"}

// project is where ann's commands run.
const project = "/home/ann/w/p"

// An end is what a command has printed and ended in.
type end struct {
	Code        int // 128 and more: of a signal
	Out, Errors string
	Needs       string // a path of the home; nothing else counts
}

// run has ann run a shell script on the home itself.
func (h *home) run(t testing.TB, dir, script string) end {
	t.Helper()
	var streams [2]*os.File
	var texts [2]string
	var reading sync.WaitGroup
	for i := range streams {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if err := w.Chown(int(ann.UID), int(ann.GID)); err != nil { // she may open /dev/stdout
			t.Fatal(err)
		}
		streams[i] = w
		reading.Go(func() {
			text, _ := io.ReadAll(r)
			texts[i] = string(text)
		})
	}
	c := &exec.Cmd{
		Path: "/bin/bash", Args: []string{"bash", "-c", script}, Dir: dir, Env: append([]string{"PWD=" + dir}, environ...), Stdout: streams[0], Stderr: streams[1],
		SysProcAttr: &syscall.SysProcAttr{Chroot: h.dir, Credential: &syscall.Credential{Uid: ann.UID, Gid: ann.GID}},
	}
	err := c.Run()
	streams[0].Close()
	streams[1].Close()
	reading.Wait()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	code := c.ProcessState.ExitCode()
	if status := c.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		code = 128 + int(status.Signal())
	}
	return end{Code: code, Out: texts[0], Errors: texts[1]}
}

// in has ann run a shell script in a view, and brings home what it has changed. What a view cannot do runs at home.
func (h *home) in(t testing.TB, v *View, r *proc.Runner, script string) end {
	t.Helper()
	e := h.see(v, r, script)
	if e.Needs != "" {
		return h.run(t, project, script)
	}
	return e
}

// see is in without the home.
func (h *home) see(v *View, r *proc.Runner, script string) end {
	res := v.Run(context.Background(), r, proc.Command{Argv: []string{"bash", "-c", script}, Dir: project, Env: environ})
	defer res.Close()
	e := end{Code: res.Exit, Out: text(res.Stdout), Errors: text(res.Stderr)}
	if len(res.Needs) > 0 {
		e.Needs = res.Needs[0].Path
		return e
	}
	if res.Signal != 0 {
		e.Code = 128 + res.Signal
	}
	var err error
	if !errors.As(res.Err, new(*proc.ExitError)) {
		err = res.Err
	}
	for _, c := range res.Changes { // a file that has moved has one of its names at any moment
		if c.From != "" {
			_ = os.MkdirAll(filepath.Dir(h.path(c.Path)), 0o700)
			err = errors.Join(err, os.Link(h.path(c.From), h.path(c.Path)+".from"))
		}
	}
	for _, c := range res.Changes {
		err = errors.Join(err, h.take(&c))
	}
	for _, c := range res.Changes { // what is done in a folder changes its time
		if c.Mode.IsDir() && c.Op != Deleted {
			_ = os.Chtimes(h.path(c.Path), time.Time{}, time.Unix(0, c.MTime))
		}
	}
	if err != nil {
		e.Errors += "filch: " + err.Error()
	}
	return e
}

// take changes the home as a command has changed the view.
func (h *home) take(c *Change) error {
	at := h.path(c.Path)
	part := at + ".part"
	switch {
	case c.Op == Deleted:
		return os.Remove(at)
	case c.Mode.IsDir():
		if c.Op == Changed {
			if err := os.Remove(at); err != nil {
				return err
			}
		}
		if err := os.Mkdir(at, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		return errors.Join(os.Chown(at, int(ann.UID), int(ann.GID)), os.Chmod(at, c.Mode))
	case c.Mode.Type() == fs.ModeSymlink:
		if err := os.Symlink(c.Link, part); err != nil {
			return err
		}
		return errors.Join(os.Lchown(part, int(ann.UID), int(ann.GID)), os.Rename(part, at))
	case c.Op == Attributes:
		return errors.Join(os.Chmod(at, c.Mode), os.Chtimes(at, time.Time{}, time.Unix(0, c.MTime)))
	case c.From != "":
		return errors.Join(os.Rename(at+".from", at), os.Chmod(at, c.Mode), os.Chtimes(at, time.Time{}, time.Unix(0, c.MTime)))
	case c.Link != "" && c.Link != c.Path:
		return errors.Join(os.Link(h.path(c.Link), part), os.Rename(part, at))
	}
	text, err := os.ReadFile(c.File)
	if err == nil && c.Mode&fs.ModeAppend != 0 {
		var was []byte
		if was, err = os.ReadFile(at); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		if !strings.HasPrefix(string(text), string(was)) {
			err = errors.New("not appended")
		}
	}
	return errors.Join(err, os.WriteFile(part, text, 0o600), os.Chown(part, int(ann.UID), int(ann.GID)), os.Chmod(part, c.Mode&^fs.ModeAppend),
		os.Chtimes(part, time.Time{}, time.Unix(0, c.MTime)), os.Rename(part, at))
}

// files describes what is below the folders that ann may change.
func (h *home) files(t testing.TB) map[string]string {
	t.Helper()
	all := make(map[string]string)
	for _, top := range []string{"/home/ann", "/tmp"} {
		err := filepath.WalkDir(h.path(top), func(at string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := d.Info()
			if err != nil {
				return err
			}
			is := info.Mode().String()
			switch info.Mode().Type() {
			case 0:
				text, err := os.ReadFile(at)
				if err != nil {
					return err
				}
				is += fmt.Sprintf(" %d names, %d bytes: %.200q %x", info.Sys().(*syscall.Stat_t).Nlink, len(text), text, crc32.ChecksumIEEE(text))
			case fs.ModeSymlink:
				to, err := os.Readlink(at)
				if err != nil {
					return err
				}
				is += " to " + to
			}
			if d.Name() != "index" { // of git, which has times and inodes
				all[strings.TrimPrefix(at, h.dir)] = is
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// begin makes ann's files anew, and runs a script in ~/w/p.
func (h *home) begin(t testing.TB, setup string) {
	t.Helper()
	for _, dir := range []string{"/home/ann", "/tmp"} {
		old, err := os.ReadDir(h.path(dir))
		for _, d := range old {
			err = errors.Join(err, os.RemoveAll(filepath.Join(h.path(dir), d.Name())))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if e := h.run(t, "/home/ann", "mkdir -p w/p && cd w/p && exec sh -ec '"+strings.ReplaceAll(setup, "'", `'\''`)+"'"); e.Code != 0 {
		t.Fatalf("setup: %+v", e)
	}
}

// view returns a view of the home. In the end nothing is left of it.
func (h *home) view(t testing.TB) *View {
	t.Helper()
	return h.viewAs(t, nil)
}

func (h *home) viewAs(t testing.TB, u *proc.User) *View {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "view")
	v, err := New(dir, h, ann, u)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := v.Close(); err != nil {
			t.Error(err)
		}
		mounts, err := os.ReadFile("/proc/self/mounts")
		if _, there := os.Lstat(dir); err != nil || there == nil || strings.Contains(string(mounts), dir) || len(processesWith(t, dir)) > 0 {
			t.Errorf("something is left of the view: %v, processes %v, mounts\n%s", err, processesWith(t, dir), mounts)
		}
	})
	return v
}

func newRunner(t testing.TB) *proc.Runner {
	t.Helper()
	r, err := proc.New(proc.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

// text reads a stream and closes it.
func text(c *proc.Capture) string {
	if c == nil {
		return ""
	}
	defer c.Close()
	var b strings.Builder
	_, _ = c.WriteTo(&b)
	return b.String()
}

// processesWith returns the processes that have a text in their command line.
func processesWith(t testing.TB, word string) (pids []string) {
	t.Helper()
	all, err := os.ReadDir("/proc")
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range all {
		line, _ := os.ReadFile("/proc/" + d.Name() + "/cmdline")
		if strings.Contains(string(line), word) && d.Name() != "self" && d.Name() != "thread-self" {
			pids = append(pids, d.Name())
		}
	}
	return pids
}

// A silentHome never answers a request for a directory below the root. It calls onRequest instead.
type silentHome struct {
	*home
	onRequest func()
}

func (h silentHome) List(ctx context.Context, dir string) (tree.Folder, error) {
	if dir == "/" {
		return h.home.List(ctx, dir)
	}
	h.onRequest()
	<-ctx.Done()
	return tree.Folder{}, ctx.Err()
}

func TestACommandCanBeCancelledWhileItsMountsWaitForTheHomeNode(t *testing.T) {
	steady.Needs(t, steady.Root(), steady.Facility("views", Probe(t.TempDir())))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	v, err := New(filepath.Join(t.TempDir(), "view"), silentHome{newHome(t), cancel}, ann, nil)
	if err != nil {
		t.Fatal(err)
	}
	res := v.Run(ctx, nil, proc.Command{Argv: []string{"true"}, Dir: "/"})
	res.Close()
	if !errors.Is(res.Err, context.Canceled) {
		t.Errorf("the command has ended with %v, want a cancellation", res.Err)
	}
	if err := v.Close(); err != nil {
		t.Error(err)
	}
}
