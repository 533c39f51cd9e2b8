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

// A shownFolder has a command see this machine with the folder of its home in it, by the list that the home has sent. Contents come when they are read. It is a
// files.Home, of which the folder is the root.
type shownFolder struct {
	dir  string
	at   string // where commands find the folder
	user *proc.User
	from *outlook
	open func(context.Context, view.Entry) (*os.File, error) // returns a local file with the contents

	begin sync.Once // makes what follows
	view  *view.View
	err   error // this machine shows no files

	mu      sync.Mutex             // guards the rest
	was     map[string]view.Entry  // what was planted, by path
	left    map[string]string      // what of the folder is not shown, by path
	folders map[string]tree.Folder // the same as was, by absolute path
	news    map[string]tree.Folder // those that are other than the view was told
	opened  []string               // files that commands have read, each once
	read    map[string]bool        // the same
	missed  []string               // what of left the command has looked for
}

func newShownFolder(dir, at string, user *proc.User, from *outlook, open func(context.Context, view.Entry) (*os.File, error)) *shownFolder {
	if !filepath.IsAbs(at) {
		at = anywhere
	}
	s := &shownFolder{dir: dir, at: at, user: user, from: from, open: open, news: make(map[string]tree.Folder), read: make(map[string]bool)}
	from.current = s.now
	return s
}

// anywhere is where commands find a folder that has no path at its home which is one here.
const anywhere = "/filch"

// mount makes the view. The error wraps errors.ErrUnsupported if this machine shows no files.
func (s *shownFolder) mount() error {
	s.begin.Do(func() {
		if s.view, s.err = view.New(s.dir, s, s.owner(), s.user); s.err == nil {
			s.view.At(s.at)
		}
	})
	return s.err
}

// owner is the user that has all files.
func (s *shownFolder) owner() files.Owner {
	if s.user != nil {
		return files.Owner{UID: s.user.UID, GID: s.user.GID, Groups: s.user.Groups}
	}
	return files.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
}

// Plant implements sandbox.
func (s *shownFolder) Plant(all []view.Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.was = make(map[string]view.Entry, len(all))
	folders, names := map[string]tree.Folder{"/": {}}, make(map[string]uint32)
	for _, e := range all {
		s.was[e.Path] = e
		if e.Mode.IsRegular() {
			names[firstName(&e)]++
		}
	}
	o := s.owner()
	for _, e := range all {
		at := "/" + e.Path
		is := tree.Entry{Name: path.Base(at), Mode: changeMode(e.Mode, false), UID: o.UID, GID: o.GID, Nlink: 1, Size: e.Size, MTime: e.MTime, CTime: e.MTime, Ino: numberOf(e.Path), Dev: 1}
		switch {
		case e.Mode.IsDir():
			folders[at] = tree.Folder{}
			is.Size = 0
		case e.Mode.IsRegular():
			is.Ino, is.Nlink, is.Blocks = numberOf(firstName(&e))^s.was[firstName(&e)].Version, names[firstName(&e)], (e.Size+511)/512
		default:
			is.Link = e.Link
		}
		around := folders[path.Dir(at)]
		around.Entries = append(around.Entries, is)
		folders[path.Dir(at)] = around
	}
	for at, was := range s.folders {
		if now, ok := folders[at]; !ok {
			s.news[at] = tree.Folder{Missing: true}
		} else if !slices.Equal(was.Entries, now.Entries) {
			s.news[at] = now
		}
	}
	s.folders = folders
	return nil
}

func firstName(e *view.Entry) string {
	if e.Link != "" {
		return e.Link
	}
	return e.Path
}

// numberOf returns what a path has as its inode.
func numberOf(path string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(path))
	return h.Sum64()
}

// List implements files.Home.
func (s *shownFolder) List(_ context.Context, dir string) (tree.Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.folders[dir]
	f.Missing = !ok
	return f, nil
}

// Look implements files.Home: no folder is partial.
func (s *shownFolder) Look(_ context.Context, path string) (tree.Entry, error) {
	return tree.Entry{}, &fs.PathError{Op: "look up", Path: path, Err: fs.ErrNotExist}
}

// Changed implements files.Home.
func (s *shownFolder) Changed(context.Context) (map[string]tree.Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	news := s.news
	s.news = make(map[string]tree.Folder)
	return news, nil
}

// Open implements files.Home.
func (s *shownFolder) Open(ctx context.Context, path string, is *tree.Entry) (files.Contents, error) {
	s.mu.Lock()
	e := s.was[path[1:]]
	e = s.was[firstName(&e)]
	if !s.read[e.Path] {
		s.read[e.Path] = true
		s.opened = append(s.opened, e.Path)
	}
	s.mu.Unlock()
	if !e.Mode.IsRegular() || e.Size != is.Size || e.MTime != is.MTime || numberOf(e.Path)^e.Version != is.Ino {
		return nil, fmt.Errorf("%s: %w", path[1:], errChanged)
	}
	return s.open(ctx, e)
}

// leave says what of the folder is not shown.
func (s *shownFolder) leave(left map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left = left
}

// Appends implements files.Appender.
func (s *shownFolder) Appends(path string) { s.from.Appends(path[1:]) }

// now returns how the home describes a file at this moment, in its time.
func (s *shownFolder) now(ctx context.Context, path string) (view.Entry, error) {
	l, err := s.from.source.list(ctx)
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
func (s *shownFolder) Missed(path string) (wanted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, wanted = s.left[path[1:]]; wanted && !slices.Contains(s.missed, path[1:]) {
		s.missed = append(s.missed, path[1:])
	}
	return wanted
}

// Fill implements sandbox.
func (s *shownFolder) Fill(ctx context.Context, path string) error {
	s.mu.Lock()
	e, ok := s.was[path]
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
func (s *shownFolder) Run(ctx context.Context, r *proc.Runner, c proc.Command) view.Result {
	if err := s.mount(); err != nil {
		return view.Result{Result: unable(err)}
	}
	s.mu.Lock()
	s.missed = nil
	s.mu.Unlock()
	res := s.view.Run(ctx, r, s.place(c))
	if len(res.Needs) > 0 && !needsFolder(&res) {
		end, ok := s.from.sendHome(ctx, &res.Result, &res.Needs[0], strings.TrimPrefix(res.Needs[0].Path, "/"))
		if !ok {
			end = s.from.without(&res.Result, &res.Needs[0])
		}
		res.Result, res.Needs = end, nil
	}
	s.from.logs.Clear() // the next command may read these files
	return res
}

// place returns c with the paths that it has here.
func (s *shownFolder) place(c proc.Command) proc.Command {
	c.Dir, c.Env = filepath.Join(s.at, c.Dir), withoutPWD(c.Env)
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
func (s *shownFolder) runPlain(ctx context.Context, r *proc.Runner, c proc.Command, was map[string]view.Entry) (view.Result, func(path string) bool) {
	res, appended := s.view.RunPlain(ctx, r, s.place(c), was)
	if len(res.Needs) > 0 {
		if end, ok := s.from.sendHome(ctx, &res.Result, &res.Needs[0], strings.TrimPrefix(res.Needs[0].Path, "/")); ok {
			res.Result, res.Needs = end, nil
		}
	}
	return res, appended
}

// needsFolder reports whether a command has done what works in an ordinary folder only.
func needsFolder(res *view.Result) bool {
	return slices.ContainsFunc(res.Needs, func(n view.Need) bool { return errors.Is(n.Why, view.ErrNames) || errors.Is(n.Why, view.ErrRename) })
}

// Close implements sandbox.
func (s *shownFolder) Close() error {
	s.begin.Do(func() {})
	if s.view == nil {
		return nil
	}
	return s.view.Close()
}

// looks returns which files commands have read here, and what the last one has looked for in vain.
func (s *shownFolder) looks() (opened, missed []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.opened), s.missed
}
