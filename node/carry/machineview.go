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
type machineView struct {
	place  Place
	user   *proc.User
	dir    string
	remote *machineClient

	openOnce sync.Once // makes what follows
	view     *view.View
	openErr  error // the home could not be asked, or this machine cannot show it

	retired       bool        // its mounts are: the next command gets another scene; guarded by Sandboxes.mu, like the rest
	commandsByJob map[Key]int // of the jobs whose commands run in it
	numCommands   int
	totalCommands int         // all that have used it
	idleTimer     *time.Timer // closes it when no command has come for a while; nil: it has users
}

// homeAwayTimeout is how long a command that has ended waits for a home that is away. Then its results do.
const homeAwayTimeout = 2 * time.Second

// viewIdleTimeout is how long a scene waits for the next command: to list the folders of a home again takes some seconds.
const viewIdleTimeout = 10 * time.Minute

// canMount reports whether commands can see all of their home's machine here.
func (s *Sandboxes) canMount() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.closed && s.ensureDir() == nil && !s.cannotMount
}

// acquireView returns the scene for a command. The caller leaves it.
func (s *Sandboxes) acquireView(at Place, u *proc.User) (*machineView, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("this node is shutting down")
	}
	if err := s.ensureDir(); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(s.views, func(c *machineView) bool {
		return !c.retired && c.place.Home == at.Home && c.place.Folder == at.Folder && sameUser(c.user, u)
	})
	if i < 0 {
		s.openCache()
		s.initDiskSpace()
		s.numCreated++
		c := &machineView{place: at, user: u, dir: filepath.Join(s.dir, strconv.Itoa(s.numCreated)), commandsByJob: make(map[Key]int)}
		c.remote = newMachineClient(s.newClient(at), filepath.Join(c.dir, "kept"))
		c.remote.client.hello = appendText([]byte{requestPeerName}, s.Name)
		s.live.Add(1)
		i, s.views = len(s.views), append(s.views, c)
	}
	c := s.views[i]
	if c.idleTimer != nil {
		c.idleTimer.Stop() // if it is too late, close finds the user
		c.idleTimer = nil
	}
	c.numCommands++
	c.totalCommands++
	c.commandsByJob[at.Key]++
	c.remote.client.switchJob(at.Key)
	c.remote.client.homeValidates.Store(at.Checks)
	return c, nil
}

// markViewLost has later commands run in another scene: the process with the mounts of this one was killed. It is false for a command that has no use of
// another one: mounts are lost again and again.
func (s *Sandboxes) markViewLost(c *machineView) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.retired = true
	s.lostViews++
	return s.lostViews <= maxLostViews
}

// retireView has later commands run in another scene, and this one closed after its last command, with all that it keeps on the disk. It returns false if that
// makes no room for the only command that it had.
func (s *Sandboxes) retireView(c *machineView) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.retired = true
	return c.totalCommands > 1
}

// maxLostViews is how many scenes a node makes anew.
const maxLostViews = 100

// releaseView ends the use of a scene by a command.
func (s *Sandboxes) releaseView(c *machineView, at Place) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.commandsByJob[at.Key]--; c.commandsByJob[at.Key] == 0 {
		delete(c.commandsByJob, at.Key)
		for key := range c.commandsByJob {
			c.remote.client.switchJob(key) // the other jobs are of the same home
			break
		}
	}
	if c.numCommands--; c.numCommands > 0 {
		return
	}
	patience := viewIdleTimeout
	if s.closed || c.retired || c.openErr != nil && !errors.Is(c.openErr, errors.ErrUnsupported) {
		c.retired, patience = true, 0
	}
	c.idleTimer = time.AfterFunc(patience, func() { s.closeView(c) })
}

// closeView closes a scene that has no users.
func (s *Sandboxes) closeView(c *machineView) {
	s.mu.Lock()
	i := slices.Index(s.views, c)
	if c.numCommands > 0 || i < 0 {
		s.mu.Unlock()
		return
	}
	s.views = slices.Delete(s.views, i, i+1)
	s.mu.Unlock()
	defer s.live.Done()
	c.remote.client.close()
	if c.view != nil {
		_ = c.view.Close() // what is left of it is in a folder for such things
	}
	_ = os.RemoveAll(c.dir)
}

// open asks the home for its user, and mounts its machine.
func (c *machineView) open(ctx context.Context) error {
	c.openOnce.Do(func() {
		var owner files.Owner
		if owner, c.openErr = c.remote.askOwner(beforeStart(ctx)); c.openErr == nil {
			c.openErr = os.MkdirAll(c.remote.spillDir, 0o700)
		} else if ctx.Err() != nil { // other commands wait for this scene, too
			c.openErr = &Later{c.openErr}
		}
		if c.openErr == nil {
			if c.view, c.openErr = view.New(filepath.Join(c.dir, "view"), c.remote, owner, c.user); c.openErr == nil {
				c.remote.offerToKernel = c.view.Offer
			}
		}
	})
	return c.openErr
}

// runInView executes c so that it sees its home's machine. changes are for Folder.Take there; the caller closes them. nil: there are none.
func (s *Sandboxes) runInView(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	sc, err := s.acquireView(at, c.User)
	if err != nil {
		return cannotRunResult(err), nil
	}
	defer s.releaseView(sc, at)
	err = sc.open(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return s.runInDirMode(ctx, r, c, at)
	}
	if err != nil {
		return cannotRunResult(fmt.Errorf("cannot mount the files from %s: %w", at.Home, err)), nil
	}
	release, err := s.reserveForView(ctx, sc)
	if err != nil {
		return notStartedResult(err), nil
	}
	defer release()
	inside := c
	inside.Dir, inside.Env = filepath.Join(at.Path, at.Dir), at.Env
	defer sc.remote.startPrefetch(ctx)()
	var ran view.Result
	defer ran.Close()
	program := programOf(&inside)
	var began startState
	unread := s.withStreams(ctx, at, inside, func(ctx context.Context, c proc.Command) *proc.Result {
		ctx = context.WithValue(context.WithValue(ctx, startStateKey{}, &began), programKey{}, program)
		ran = s.runWatchingDisk(func() view.Result { return sc.view.Run(ctx, r, c) })
		return &ran.Result
	})
	collection, wanted := view.Collection(ctx, ran.State)
	if !wanted {
		collection = ctx
	}
	soon, cancel := context.WithTimeout(collection, homeAwayTimeout)
	defer cancel()
	var telling sync.WaitGroup
	telling.Go(func() {
		sc.remote.reportTrail(soon, program)
		sc.remote.client.reportCached(soon, func() []view.Entry { return sc.remote.largeCachedFiles(at.Path) })
	})
	defer telling.Wait()
	if unread != nil {
		return *unread, nil
	}
	if errors.Is(ran.Err, view.ErrGone) && ctx.Err() == nil && s.markViewLost(sc) {
		closeOutput(&ran.Result)
		release()
		return s.runInView(ctx, r, c, at)
	}
	if len(ran.Needs) > 0 {
		return s.resultForNeed(soon, sc, &ran.Result, &ran.Needs[0]), nil
	}
	if ran.State == task.Failed && ran.Exit == proc.ExitNotFound && sc.remote.isProgramLocalOnly(ctx, &c, at.Env) {
		closeOutput(&ran.Result)
		release()
		return s.runInDirMode(ctx, r, c, at)
	}
	return s.collectViewChanges(soon, sc, &ran, at, began)
}

// isProgramLocalOnly reports whether the home does not have the program with which a command begins, and this machine does. What the command starts later is looked for at
// home alone: else it would run for a second time, with the files of the folder only.
func (o *machineClient) isProgramLocalOnly(ctx context.Context, c *proc.Command, env []string) bool {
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

// collectViewChanges packs what a command in a scene has made, if it may change that.
func (s *Sandboxes) collectViewChanges(ctx context.Context, c *machineView, ran *view.Result, at Place, began startState) (res proc.Result, changes *proc.Capture) {
	if !hasResults(ran, at) {
		return ran.Result, nil
	}
	refused, first, err := c.remote.askMayChange(ctx, ran.Changes, began)
	if len(refused) > 0 {
		return withheldResult(&ran.Result, refused, true), nil
	}
	ahead := c.remote.client.clockOffset
	first.backdate(ran, ahead)
	return s.spoolChanges(ran, c.remote.client, func(w io.Writer, changes []view.Change) error {
		if err == nil && at.Checks {
			err = premisesOf(ran, true, first.path, ahead, func(was *view.Entry) uint64 { return was.Version + uint64(ahead) }).write(w)
		}
		if err != nil {
			return err
		}
		return c.remote.writeChanges(w, changes)
	})
}

// closeOutput closes the output of a command that another one replaces.
func closeOutput(r *proc.Result) {
	r.Stdout.Close()
	r.Stderr.Close()
}
