package carry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/exec/view/files"
)

// A scene is a home's machine as commands of one user see it on this node. Commands that know the same folder of the home share it.
type scene struct {
	at      Place
	user    *proc.User
	dir     string
	outlook *outlook

	begin sync.Once // makes what follows
	view  *view.View
	err   error // the home could not be asked, or this machine cannot show it

	gone     bool        // its mounts are: the next command gets another scene; guarded by Sandboxes.mu, like the rest
	keys     map[Key]int // of the jobs whose commands run in it
	users    int
	commands int         // all that have used it
	since    *time.Timer // closes it when no command has come for a while; nil: it has users
}

// awayPatience is how long a command that has ended waits for a home that is away. Then its results do.
const awayPatience = 2 * time.Second

// sceneFor is how long a scene waits for the next command: to list the folders of a home again takes some seconds.
const sceneFor = 10 * time.Minute

// sees reports whether commands can see all of their home's machine here.
func (s *Sandboxes) sees() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.closed && s.makeRoom() == nil && !s.whole
}

// enter returns the scene for a command. The caller leaves it.
func (s *Sandboxes) enter(at Place, u *proc.User) (*scene, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("this node is shutting down")
	}
	if err := s.makeRoom(); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(s.scenes, func(c *scene) bool {
		return !c.gone && c.at.Home == at.Home && c.at.Folder == at.Folder && sameUser(c.user, u)
	})
	if i < 0 {
		s.openStock()
		s.watchDisk()
		s.made++
		c := &scene{at: at, user: u, dir: filepath.Join(s.dir, strconv.Itoa(s.made)), keys: make(map[Key]int)}
		c.outlook = newOutlook(s.newSource(at), filepath.Join(c.dir, "kept"))
		c.outlook.source.hello = appendText([]byte{askName}, s.Name)
		s.used.Add(1)
		i, s.scenes = len(s.scenes), append(s.scenes, c)
	}
	c := s.scenes[i]
	if c.since != nil {
		c.since.Stop() // if it is too late, close finds the user
		c.since = nil
	}
	c.users++
	c.commands++
	c.keys[at.Key]++
	c.outlook.source.turnTo(at.Key)
	c.outlook.source.checks.Store(at.Checks)
	return c, nil
}

// lose has later commands run in another scene: the process with the mounts of this one was killed. It is false for a command that has no use of
// another one: mounts are lost again and again.
func (s *Sandboxes) lose(c *scene) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.gone = true
	s.losses++
	return s.losses <= maxLosses
}

// retire has later commands run in another scene, and this one closed after its last command, with all that it keeps on the disk. It returns false if that
// makes no room for the only command that it had.
func (s *Sandboxes) retire(c *scene) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.gone = true
	return c.commands > 1
}

// maxLosses is how many scenes a node makes anew.
const maxLosses = 100

// leave ends the use of a scene by a command.
func (s *Sandboxes) leave(c *scene, at Place) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.keys[at.Key]--; c.keys[at.Key] == 0 {
		delete(c.keys, at.Key)
		for key := range c.keys {
			c.outlook.source.turnTo(key) // the other jobs are of the same home
			break
		}
	}
	if c.users--; c.users > 0 {
		return
	}
	patience := sceneFor
	if s.closed || c.gone || c.err != nil && !errors.Is(c.err, errors.ErrUnsupported) {
		c.gone, patience = true, 0
	}
	c.since = time.AfterFunc(patience, func() { s.closeScene(c) })
}

// closeScene closes a scene that has no users.
func (s *Sandboxes) closeScene(c *scene) {
	s.mu.Lock()
	i := slices.Index(s.scenes, c)
	if c.users > 0 || i < 0 {
		s.mu.Unlock()
		return
	}
	s.scenes = slices.Delete(s.scenes, i, i+1)
	s.mu.Unlock()
	defer s.used.Done()
	c.outlook.source.close()
	if c.view != nil {
		_ = c.view.Close() // what is left of it is in a folder for such things
	}
	_ = os.RemoveAll(c.dir)
}

// open asks the home for its user, and mounts its machine.
func (c *scene) open(ctx context.Context) error {
	c.begin.Do(func() {
		var owner files.Owner
		if owner, c.err = c.outlook.owner(beforeStart(ctx)); c.err == nil {
			c.err = os.MkdirAll(c.outlook.kept, 0o700)
		} else if ctx.Err() != nil { // other commands wait for this scene, too
			c.err = &Later{c.err}
		}
		if c.err == nil {
			if c.view, c.err = view.New(filepath.Join(c.dir, "view"), c.outlook, owner, c.user); c.err == nil {
				c.outlook.offer = c.view.Offer
			}
		}
	})
	return c.err
}

// runSeeing executes c so that it sees its home's machine. changes are for Folder.Take there; the caller closes them. nil: there are none.
func (s *Sandboxes) runSeeing(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	sc, err := s.enter(at, c.User)
	if err != nil {
		return unable(err), nil
	}
	defer s.leave(sc, at)
	err = sc.open(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return s.follow(ctx, r, c, at)
	}
	if err != nil {
		return unable(fmt.Errorf("cannot mount the files from %s: %w", at.Home, err)), nil
	}
	release, err := s.reserveIn(ctx, sc)
	if err != nil {
		return notStarted(err), nil
	}
	defer release()
	inside := c
	inside.Dir, inside.Env = filepath.Join(at.Path, at.Dir), at.Env
	defer sc.outlook.fetchAhead(ctx)()
	var ran view.Result
	defer ran.Close()
	program := programOf(&inside)
	var began start
	unread := s.withStreams(ctx, at, inside, func(ctx context.Context, c proc.Command) *proc.Result {
		ctx = context.WithValue(context.WithValue(ctx, beganWith{}, &began), startsProgram{}, program)
		ran = s.watchingDisk(func() view.Result { return sc.view.Run(ctx, r, c) })
		return &ran.Result
	})
	collection, wanted := view.Collection(ctx, ran.State)
	if !wanted {
		collection = ctx
	}
	soon, cancel := context.WithTimeout(collection, awayPatience)
	defer cancel()
	var telling sync.WaitGroup
	telling.Go(func() {
		sc.outlook.track(soon, program)
		sc.outlook.source.tell(soon, func() []view.Entry { return sc.outlook.large(at.Path) })
	})
	defer telling.Wait()
	if unread != nil {
		return *unread, nil
	}
	if errors.Is(ran.Err, view.ErrGone) && ctx.Err() == nil && s.lose(sc) {
		drop(&ran.Result)
		release()
		return s.runSeeing(ctx, r, c, at)
	}
	if len(ran.Needs) > 0 {
		return s.without(soon, sc, &ran.Result, &ran.Needs[0]), nil
	}
	if ran.State == task.Failed && ran.Exit == proc.ExitNotFound && sc.outlook.lacks(ctx, &c, at.Env) {
		drop(&ran.Result)
		release()
		return s.follow(ctx, r, c, at)
	}
	return s.collectSeen(soon, sc, &ran, at, began)
}

// lacks reports whether the home does not have the program with which a command begins, and this machine does. What the command starts later is looked for at
// home alone: else it would run for a second time, with the files of the folder only.
func (o *outlook) lacks(ctx context.Context, c *proc.Command, env []string) bool {
	program := firstWord(c)
	if _, err := exec.LookPath(program); err != nil || strings.Contains(program, "/") && !filepath.IsAbs(program) {
		return false
	}
	places := []string{""}
	if !filepath.IsAbs(program) {
		for _, kv := range env {
			if path, ok := strings.CutPrefix(kv, "PATH="); ok {
				places = filepath.SplitList(path)
			}
		}
	}
	for _, dir := range places {
		if _, err := o.Look(ctx, filepath.Join(dir, program)); !errors.Is(err, fs.ErrNotExist) {
			return false
		}
	}
	return true
}

// collectSeen packs what a command in a scene has made, if it may change that.
func (s *Sandboxes) collectSeen(ctx context.Context, c *scene, ran *view.Result, at Place, began start) (res proc.Result, changes *proc.Capture) {
	if !hasResults(ran, at) {
		return ran.Result, nil
	}
	refused, first, err := c.outlook.mayChange(ctx, ran.Changes, began)
	if len(refused) > 0 {
		return withheld(&ran.Result, refused, true), nil
	}
	ahead := c.outlook.source.ahead
	first.date(ran, ahead)
	return s.keep(ran, c.outlook.source, func(w io.Writer, changes []view.Change) error {
		if err == nil && at.Checks {
			err = premisesOf(ran, true, first.path, ahead, func(was *view.Entry) uint64 { return was.Version + uint64(ahead) }).write(w)
		}
		if err != nil {
			return err
		}
		return c.outlook.pack(w, changes)
	})
}

// drop closes the output of a command that another one replaces.
func drop(r *proc.Result) {
	r.Stdout.Close()
	r.Stderr.Close()
}
