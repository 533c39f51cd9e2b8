package carry

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/tree"
)

// A mountedSandbox has a command see this machine with the folder of its home in it, by the list that the home has sent. Contents come when they are read. It is a
// files.Home, of which the folder is the root.
type mountedSandbox struct {
	dir        string
	mountPoint string // where commands find the folder
	user       *proc.User
	remote     *machineClient
	open       func(context.Context, view.Entry) (*os.File, error) // returns a local file with the contents

	mountOnce sync.Once // makes what follows
	view      *view.View
	mountErr  error // this machine shows no files

	mu          sync.Mutex             // guards the rest
	planted     map[string]view.Entry  // what was planted, by path
	omitted     map[string]string      // what of the folder is not shown, by path
	dirs        map[string]tree.Folder // the same as was, by absolute path
	changedDirs map[string]tree.Folder // those that are other than the view was told
	opened      []string               // files that commands have read, each once
	isOpened    map[string]bool        // the same
	missed      []string               // what of left the command has looked for
}

func newMountedSandbox(dir, at string, user *proc.User, from *machineClient, open func(context.Context, view.Entry) (*os.File, error)) *mountedSandbox {
	if !filepath.IsAbs(at) {
		at = fallbackMountPoint
	}
	s := &mountedSandbox{dir: dir, mountPoint: at, user: user, remote: from, open: open, changedDirs: make(map[string]tree.Folder), isOpened: make(map[string]bool)}
	from.describe = s.currentEntry
	return s
}

// fallbackMountPoint is where commands find a folder that has no path at its home which is one here.
const fallbackMountPoint = "/filch"

// mount makes the view. The error wraps errors.ErrUnsupported if this machine shows no files.
func (s *mountedSandbox) mount() error {
	s.mountOnce.Do(func() {
		if s.view, s.mountErr = view.New(s.dir, s, s.owner(), s.user); s.mountErr == nil {
			s.view.At(s.mountPoint)
		}
	})
	return s.mountErr
}

// owner is the user that has all files.
func (s *mountedSandbox) owner() files.Owner {
	if s.user != nil {
		return files.Owner{UID: s.user.UID, GID: s.user.GID, Groups: s.user.Groups}
	}
	return files.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
}

// Plant implements sandbox.
func (s *mountedSandbox) Plant(all []view.Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.planted = make(map[string]view.Entry, len(all))
	folders, names := map[string]tree.Folder{"/": {}}, make(map[string]uint32)
	for _, e := range all {
		s.planted[e.Path] = e
		if e.Mode.IsRegular() {
			names[firstName(&e)]++
		}
	}
	o := s.owner()
	for _, e := range all {
		at := "/" + e.Path
		is := tree.Entry{Name: path.Base(at), Mode: statMode(e.Mode, false), UID: o.UID, GID: o.GID, Nlink: 1, Size: e.Size, MTime: e.MTime, CTime: e.MTime, Ino: inodeOf(e.Path), Dev: 1}
		switch {
		case e.Mode.IsDir():
			folders[at] = tree.Folder{}
			is.Size = 0
		case e.Mode.IsRegular():
			is.Ino, is.Nlink, is.Blocks = inodeOf(firstName(&e))^s.planted[firstName(&e)].Version, names[firstName(&e)], (e.Size+511)/512
		default:
			is.Link = e.Link
		}
		around := folders[path.Dir(at)]
		around.Entries = append(around.Entries, is)
		folders[path.Dir(at)] = around
	}
	for at, was := range s.dirs {
		if now, ok := folders[at]; !ok {
			s.changedDirs[at] = tree.Folder{Missing: true}
		} else if !slices.Equal(was.Entries, now.Entries) {
			s.changedDirs[at] = now
		}
	}
	s.dirs = folders
	return nil
}

func firstName(e *view.Entry) string {
	if e.Link != "" {
		return e.Link
	}
	return e.Path
}

// inodeOf returns what a path has as its inode.
func inodeOf(path string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(path))
	return h.Sum64()
}

// List implements files.Home.
func (s *mountedSandbox) List(_ context.Context, dir string) (tree.Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.dirs[dir]
	f.Missing = !ok
	return f, nil
}

// Look implements files.Home: no folder is partial.
func (s *mountedSandbox) Look(_ context.Context, path string) (tree.Entry, error) {
	return tree.Entry{}, &fs.PathError{Op: "look up", Path: path, Err: fs.ErrNotExist}
}

// Changed implements files.Home.
func (s *mountedSandbox) Changed(context.Context) (map[string]tree.Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	news := s.changedDirs
	s.changedDirs = make(map[string]tree.Folder)
	return news, nil
}

// Open implements files.Home.
func (s *mountedSandbox) Open(ctx context.Context, path string, is *tree.Entry) (files.Contents, error) {
	s.mu.Lock()
	e := s.planted[path[1:]]
	e = s.planted[firstName(&e)]
	if !s.isOpened[e.Path] {
		s.isOpened[e.Path] = true
		s.opened = append(s.opened, e.Path)
	}
	s.mu.Unlock()
	if !e.Mode.IsRegular() || e.Size != is.Size || e.MTime != is.MTime || inodeOf(e.Path)^e.Version != is.Ino {
		return nil, fmt.Errorf("%s: %w", path[1:], errChanged)
	}
	return s.open(ctx, e)
}

// setOmitted says what of the folder is not shown.
func (s *mountedSandbox) setOmitted(left map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.omitted = left
}

// Appends implements files.Appender.
func (s *mountedSandbox) Appends(path string) { s.remote.Appends(path[1:]) }

// currentEntry returns how the home describes a file at this moment, in its time.
func (s *mountedSandbox) currentEntry(ctx context.Context, path string) (view.Entry, error) {
	l, err := s.remote.client.list(ctx)
	if err != nil {
		return view.Entry{}, err
	}
	i := slices.IndexFunc(l.entries, func(e view.Entry) bool { return e.Path == path && e.Mode.IsRegular() })
	if i < 0 {
		return view.Entry{}, errChanged
	}
	return l.entries[i], nil
}

// Missed implements files.Noticer.
func (s *mountedSandbox) Missed(path string) (wanted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, wanted = s.omitted[path[1:]]; wanted && !slices.Contains(s.missed, path[1:]) {
		s.missed = append(s.missed, path[1:])
	}
	return wanted
}

// Fill implements sandbox.
func (s *mountedSandbox) Fill(ctx context.Context, path string) error {
	s.mu.Lock()
	e, ok := s.planted[path]
	s.mu.Unlock()
	if !ok || !e.Mode.IsRegular() {
		return nil
	}
	file, err := s.open(ctx, e)
	if err != nil {
		return err
	}
	return file.Close()
}

// Run implements sandbox.
func (s *mountedSandbox) Run(ctx context.Context, r *proc.Runner, c proc.Command) view.Result {
	if err := s.mount(); err != nil {
		return view.Result{Result: cannotRunResult(err)}
	}
	s.mu.Lock()
	s.missed = nil
	s.mu.Unlock()
	res := s.view.Run(ctx, r, s.withMountPaths(c))
	if len(res.Needs) > 0 && !needsPlainDir(&res) {
		end, ok := s.remote.resultIfInUse(ctx, &res.Result, &res.Needs[0], strings.TrimPrefix(res.Needs[0].Path, "/"))
		if !ok {
			end = s.remote.resultForNeed(&res.Result, &res.Needs[0])
		}
		res.Result, res.Needs = end, nil
	}
	s.remote.appendOnly.Clear() // the next command may read these files
	return res
}

// withMountPaths returns c with the paths that it has here.
func (s *mountedSandbox) withMountPaths(c proc.Command) proc.Command {
	c.Dir, c.Env = filepath.Join(s.mountPoint, c.Dir), withoutPWD(c.Env)
	return c
}

// withoutPWD returns an environment without the working directory of the home; nil is that of this process.
func withoutPWD(env []string, more ...string) []string {
	if env == nil {
		return nil
	}
	return append(slices.DeleteFunc(slices.Clone(env), func(kv string) bool { return strings.HasPrefix(kv, "PWD=") }), more...)
}

// runPlain executes c with an ordinary folder in place of this one.
func (s *mountedSandbox) runPlain(ctx context.Context, r *proc.Runner, c proc.Command, was map[string]view.Entry) (view.Result, func(path string) bool) {
	res, appended := s.view.RunPlain(ctx, r, s.withMountPaths(c), was)
	if len(res.Needs) > 0 {
		if end, ok := s.remote.resultIfInUse(ctx, &res.Result, &res.Needs[0], strings.TrimPrefix(res.Needs[0].Path, "/")); ok {
			res.Result, res.Needs = end, nil
		}
	}
	return res, appended
}

// needsPlainDir reports whether a command has done what works in an ordinary folder only.
func needsPlainDir(res *view.Result) bool {
	return slices.ContainsFunc(res.Needs, func(n view.Need) bool { return errors.Is(n.Why, view.ErrNames) || errors.Is(n.Why, view.ErrRename) })
}

// Close implements sandbox.
func (s *mountedSandbox) Close() error {
	s.mountOnce.Do(func() {})
	if s.view == nil {
		return nil
	}
	return s.view.Close()
}

// accessedPaths returns which files commands have read here, and what the last one has looked for in vain.
func (s *mountedSandbox) accessedPaths() (opened, missed []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.opened), s.missed
}
