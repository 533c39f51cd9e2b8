package view

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/exec/view/files"
	"github.com/filchsched/filch/exec/view/holder"
	"github.com/filchsched/filch/exec/view/tree"
)

// A View shows the machine of a home to commands here. It is safe for concurrent use.
type View struct {
	dir            string
	user           *proc.User // that runs the commands; nil: this process's user
	layerOwner     *proc.User // of upper layers, as this machine numbers users; nil: this process's user
	holder         *holder.Holder
	xattrPrefix    string // begins the names of the overlay's attributes
	lower          lowerSource
	lastCommandID  atomic.Int64      // number of the last command
	gpuDriver      *gpuDriver        // of this machine's GPU; nil: there is none
	isDriverPlaced bool              // commands find the driver; guarded by placing
	notifyAppend   func(path string) // see files.Appender; nil: the home is none
	locker         Locker            // nil: the home is none
	mountPoint     string            // see At
	fileCreator    *proc.User        // owns the files that commands create; nil: commands cannot give files to others

	driverMu sync.Mutex
	cleanups sync.WaitGroup // the folders of former commands

	mu      sync.Mutex
	running map[uint64]*runningCommand // by the inode of their namespace of mounts
}

// What the names of an overlay's attributes begin with.
const (
	rootXattrPrefix = "trusted.overlay."
	userXattrPrefix = "user.overlay."
)

// New returns a view of the home h, and keeps its files in dir, which it makes. o is the home's user, and u the user of this machine that runs the commands;
// nil: that of this process. If root runs this process and u has the number of o, or is nil, commands run as the home's user with all groups. Else their user
// seems to have the number of the home's, and all files of others seem to be that user's. An error that wraps errors.ErrUnsupported says that this machine
// shows no files, and why.
func New(dir string, h files.Home, o files.Owner, u *proc.User) (*View, error) {
	p := newPlan(dir, &o, u)
	v, err := startView(p, &o)
	if err != nil {
		return nil, err
	}
	s, err := files.Serve(v.holder.Fuse, h, o, v.abortThread)
	if err != nil {
		v.holder.Close()
		return nil, err
	}
	v.holder.Fuse = nil // it is the server's
	v.gpuDriver = findDriver("")
	v.lower = &homeSource{s, h}
	v.locker, _ = h.(Locker)
	if a, ok := h.(files.Appender); ok {
		v.notifyAppend = a.Appends
	}
	s.Watch(writeWatcher{v})
	if err := v.holder.Ready(); err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// newPlan decides which user commands run as, and whether in a namespace of users.
func newPlan(dir string, o *files.Owner, u *proc.User) *holder.Plan {
	p := &holder.Plan{Dir: dir, UID: o.UID, GID: o.GID}
	o.All = proc.MayChangeUser() && (u == nil || u.UID == o.UID)
	if p.Own = !o.All; p.Own {
		p.Runs = proc.User{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
		if u != nil {
			p.Runs = *u
		}
	}
	return p
}

// startView returns a view without lower layers, and its holder.
func startView(p *holder.Plan, o *files.Owner) (*View, error) {
	dir, err := filepath.Abs(p.Dir)
	if err != nil {
		return nil, err
	}
	p.Dir = dir
	v := &View{dir: dir, xattrPrefix: rootXattrPrefix, running: make(map[uint64]*runningCommand)}
	if p.Own {
		v.xattrPrefix = userXattrPrefix
		if int(p.Runs.UID) != os.Geteuid() {
			v.layerOwner = &p.Runs
		}
	}
	if v.layerOwner != nil || !p.Own && int(o.UID) != os.Geteuid() {
		v.user = &proc.User{Name: "the home's user", UID: o.UID, GID: o.GID}
		if !p.Own {
			v.user.Groups = o.Groups
		}
	}
	if !p.Own {
		v.fileCreator = cmp.Or(v.user, &proc.User{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())})
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return nil, err
	}
	if err := v.makeDirs(dir, holder.View); err != nil {
		return nil, err
	}
	_ = unix.Removexattr(dir, defaultACL) // files of commands must not inherit an ACL of this machine
	if v.holder, err = holder.Start(p); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return v, nil
}

// makeDirs makes a folder with others in it, for the user that mounts there.
func (v *View) makeDirs(dir string, names ...string) error {
	for _, at := range append([]string{""}, names...) {
		at = filepath.Join(dir, at)
		if err := os.Mkdir(at, 0o755); err != nil {
			return err
		}
		if v.layerOwner != nil {
			if err := os.Chown(at, int(v.layerOwner.UID), int(v.layerOwner.GID)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Run executes c, as r.Run does, on the home's files: c.Dir, its program and c.Env are those of the home. c.User is ignored. The caller closes the Result.
//
// What the command leaves behind is ended: nothing that it makes could get home any more.
func (v *View) Run(ctx context.Context, r *proc.Runner, c proc.Command) (res Result) {
	m, err := v.lower.Begin(ctx)
	if err != nil {
		return failedResult(err)
	}
	defer m.End()
	n := strconv.FormatInt(v.lastCommandID.Add(1), 10)
	scratch := filepath.Join(v.dir, n)
	res.removeFiles = func() {
		v.cleanups.Go(func() { _ = removeAll(scratch) }) // which takes as long as a short command. Close tries again
	}
	defer func() {
		if len(res.Changes) == 0 {
			res.Close()
		}
	}()
	err = v.makeDirs(scratch, "upper", "work", "root")
	if err == nil && v.mountPoint != "" && v.user != nil && v.layerOwner == nil {
		err = os.Chown(filepath.Join(scratch, "upper"), int(v.user.UID), int(v.user.GID)) // the folder itself
	}
	if err != nil {
		res.fail(err)
		return res
	}
	var namespaces []*os.File
	var at string
	layers, err := v.lowerLayers(ctx, m)
	if err == nil {
		namespaces, at, err = v.mountRoot(layers, n, &c, &res)
	}
	if err != nil {
		res.fail(err)
		return res
	}
	v.prepareCommand(&c, namespaces)
	a := &appendTracker{upperDir: filepath.Join(scratch, "upper"), sizeByPath: make(map[string]int64)}
	err = v.execute(ctx, r, c, m, a, at, &res)
	namespaces[len(namespaces)-1].Close()
	switch ctx, wanted := Collection(ctx, res.State); {
	case err != nil:
		res.fail(err)
	case len(res.Needs) > 0 || !wanted || errors.As(res.Err, new(*proc.StartError)):
	default:
		l := changeCollector{moment: m, upperDir: a.upperDir, xattrPrefix: v.xattrPrefix, appends: a, fileCreator: v.fileCreator, commandFailed: res.State == task.Failed, copiedHardLinks: res.copiedHardLinks}
		if res.Changes, err = l.collect(ctx, filepath.Join(scratch, "root")); err != nil {
			res.fail(fmt.Errorf("cannot collect the command's result files: %w", err))
		} else if res.Needs = l.needs; len(l.needs) > 0 {
			res.Changes = nil
		} else {
			res.Times = l.mtimeChanges
		}
	}
	return res
}

// lowerLayers returns the folders that lie under the upper layer of a command, the uppermost first.
func (v *View) lowerLayers(ctx context.Context, m moment) (all []string, err error) {
	if v.gpuDriver != nil && v.mountPoint == "" {
		v.driverMu.Lock()
		defer v.driverMu.Unlock()
		if !v.isDriverPlaced {
			err = v.placeDriver(ctx, m)
			v.isDriverPlaced = err == nil
		}
		all = append(all, driverLayer)
	}
	for _, layer := range m.Layers() {
		all = append(all, holder.View+"/"+layer)
	}
	return all, err
}

// prepareCommand has c enter the namespaces.
func (v *View) prepareCommand(c *proc.Command, namespaces []*os.File) {
	c.Watch = &proc.Watch{Filter: baseFilter(), MaxFiles: v.holder.MaxFiles, Namespaces: namespaces, Owner: v.layerOwner}
	c.User = v.user
	if c.Env != nil && !slices.ContainsFunc(c.Env, func(kv string) bool { return strings.HasPrefix(kv, "PWD=") }) {
		c.Env = append(slices.Clone(c.Env), "PWD="+c.Dir)
	}
}

// Offer has commands find the contents of a file of the home without a question, as files.Server.Offer does.
func (v *View) Offer(path string, e *tree.Entry, contents []byte) {
	if h, ok := v.lower.(*homeSource); ok {
		h.Server.Offer(path, e, contents)
	}
}

// Close ends the view, and deletes its files. No command may run, and all Results are closed.
func (v *View) Close() error {
	v.cleanups.Wait()
	v.holder.Close()
	return errors.Join(v.lower.Close(), removeAll(v.dir))
}

// fail records that the command did not have what it needs, or that its results are lost.
func (r *Result) fail(err error) {
	r.Changes = nil
	if r.Start.IsZero() {
		r.Start = time.Now()
	}
	r.State, r.Exit, r.Signal, r.Err = task.Failed, proc.ExitFilchFailed, 0, &proc.Failure{Op: "cannot run a command with the files of another machine", Err: err}
}

func failedResult(err error) (r Result) {
	r.fail(err)
	return r
}

// removeAll is os.RemoveAll, also for folders that their owner may not write to.
func removeAll(path string) error {
	err := os.RemoveAll(path)
	if !errors.Is(err, fs.ErrPermission) || os.Geteuid() == 0 { // root needs no permissions, and follows no path that another user may change
		return err
	}
	_ = filepath.WalkDir(path, func(p string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			return os.Chmod(p, 0o700) // before it is read
		}
		return nil
	})
	return os.RemoveAll(path)
}
