package carry

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// Sandboxes are where a node runs commands with the files of other nodes. Its methods may be called concurrently.
type Sandboxes struct {
	// Rooms make a folder for them. The first is taken with a file system that can have sandboxes. They are called when there is a first command.
	Rooms []func() (dir string, remove func(), err error)
	Self  string // the name of this node among its peers
	Name  string // of this node, for messages
	// Dial opens a stream to the folder of a key, which a home serves (Folder.Serve).
	Dial func(ctx context.Context, home string, key Key) (io.ReadWriteCloser, error)
	// Store returns the node's store, which keeps the files for later commands. It is called when there is a first command; nil: there is none.
	Store func() (*store.Store, error)
	// Near fetches large files from other peers; nil: the home sends them.
	Near Near
	// Plain has commands run in ordinary folders, with all files of their homes, also where this machine could show them others.
	Plain bool
	// Notice is told what works less well here than elsewhere, and why; nil: it is dropped.
	Notice func(what string, why error)

	mu          sync.Mutex
	dir         string
	removeDir   func()     // removes dir
	cannotMount bool       // this machine cannot show files of another one
	cache       *fileCache // nil before the first command
	space       diskSpace
	numCreated  int
	idle        []*pooledSandbox
	live        sync.WaitGroup
	closed      bool

	views     []*machineView
	lostViews int // scenes whose mounts were lost

	canaries []canary // in dir
	cleanups int      // how often dir has been cleaned
	restarts restartCounter
}

// A Key is a secret name. Only nodes that have a command of the job know it.
type Key [16]byte

// A Place is where a command runs: in a folder of a home.
type Place struct {
	Home   string
	Folder Key      // the folder: its files are used again for the next job that knows this name
	Key    Key      // where the home serves it for this job
	Dir    string   // the working directory, relative to the folder
	Path   string   // the folder, at the home; absolute. Commands find it there, if this machine lets them; "": anywhere
	Env    []string // the whole environment at home, if that shows commands all of its machine
	Task   uint64   // the index of the command in its job
	Input  bool     // the home has a standard input for the command
	Short  bool     // that is a short file
	Shows  [2]int64 // from how many bytes on the home shows standard output and error while the command runs; 0: it does not

	// Checks is set if the home has the original files and validates commands against them: see validate.go. Homes of
	// earlier releases and homes with a snapshot do not.
	Checks bool

	WebAssembly bool // the command is such a program; in a box: the box is for runResident
}

// A box is a sandbox, and what is known of its folder.
type pooledSandbox struct {
	sandbox
	Place
	dir        string     // has all files of the box
	user       *proc.User // owner of the files; nil: the node's user
	client     *homeClient
	inputs     inputSpace
	listing    *listing              // that was planted last; nil: none
	entries    []view.Entry          // what was planted of it, folders before their contents
	planted    map[string]view.Entry // the same, by path
	opened     []string              // files that commands have read here
	prefetcher atomic.Pointer[prefetcher]
	idleTimer  *time.Timer
	epoch      int // Sandboxes.cleanups when it was created

	omitted        map[string]string // what the folder has and the sandbox not: why, and what to do
	pathErr        error             // why commands do not find the folder at its Path; nil: they do
	nonResidentJob *Key              // the job that runResident leaves to sandboxes with mounts; nil: none
}

const (
	// sandboxIdleTimeout is how long a sandbox waits for the next command of its job.
	sandboxIdleTimeout = time.Minute
	// maxResultMemory is how much of a command's results stays in memory on their way into a file.
	maxResultMemory = 64 << 10
)

// Run executes c with the files of another node. changes are for Folder.Take there; the caller closes them. nil: there are none.
func (s *Sandboxes) Run(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	res, changes = s.runInterruptible(ctx, at, func(ctx context.Context) (proc.Result, *proc.Capture) {
		return s.runRestarting(ctx, at.Key, func() (proc.Result, *proc.Capture) { return s.run(ctx, r, c, at) })
	})
	s.reportReturn(ctx, at, res.Err)
	res.Err = PrintableError(res.Err)
	return res, changes
}

// run chooses the kind of sandbox for a command, and executes it there.
func (s *Sandboxes) run(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	if res, changes, ok := s.runResident(ctx, r, c, at); ok {
		return res, changes
	}
	at.WebAssembly = false
	if len(at.Env) > 0 && s.canMount() {
		return s.runInView(ctx, r, c, at)
	}
	return s.runInDirMode(ctx, r, c, at)
}

// runInDirMode executes c in a sandbox with the files of the home's folder.
func (s *Sandboxes) runInDirMode(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	if len(at.Env) > 0 { // all folders of the home's machine have one name, and their files have paths that begin at the folder
		sum := sha256.Sum256(append(at.Folder[:], at.Path+"/./"+at.Dir...))
		copy(at.Folder[:], sum[:])
	}
	b, err := s.acquireSandbox(at, c.User)
	if err != nil {
		return cannotRunResult(err), nil
	}
	defer s.releaseSandbox(b)
	b.client.switchJob(at.Key)
	b.client.homeValidates.Store(at.Checks)
	var mounting sync.WaitGroup
	mounting.Go(func() { err = s.mount(b) })
	list, unlisted := b.client.list(beforeStart(ctx))
	mounting.Wait()
	if err = cmp.Or(err, unlisted); err != nil {
		return cannotRunResult(fmt.Errorf("cannot prepare the command's copy of the files from %s: %w", at.Home, err)), nil
	}
	c.Dir = at.Dir
	ran, release, err := s.runInSandbox(ctx, b, list, r, c, at)
	if err == nil && len(ran.Needs) > 0 { // it works in an ordinary folder only
		release()
		ran.Stdout.Close()
		ran.Stderr.Close()
		if err = s.switchToCopy(b, ran.Needs[0].Why); err == nil {
			ran, release, err = s.runInSandbox(ctx, b, list, r, c, at)
		}
	}
	if err != nil {
		return notStartedResult(err), nil
	}
	defer release()
	defer ran.Close()
	return s.collectChanges(ctx, b, &ran, at)
}

// runInSandbox brings a sandbox up to date and executes c there. The caller calls release when the results are on their way.
func (s *Sandboxes) runInSandbox(ctx context.Context, b *pooledSandbox, l *listing, r *proc.Runner, c proc.Command, at Place) (ran view.Result, release func(), err error) {
	known, release, err := s.prepare(ctx, b, l, &c)
	if err != nil {
		return ran, nil, err
	}
	end := b.startPrefetch(ctx, slices.Concat(known, b.opened))
	unread := s.withStreams(ctx, at, c, func(ctx context.Context, c proc.Command) *proc.Result {
		ran = s.runWatchingDisk(func() view.Result { return b.sandbox.Run(ctx, r, c) })
		return &ran.Result
	})
	end()
	if unread != nil {
		ran.Close()
		return view.Result{Result: *unread}, release, nil
	}
	if _, ok := b.sandbox.(*mountedSandbox); ok {
		b.pathErr = ran.Aside
	}
	b.explainAbsolutePath(&ran.Result, c.Argv, c.Shell)
	if s, ok := b.sandbox.(*mountedSandbox); ok {
		var missed []string
		b.opened, missed = s.accessedPaths()
		b.explainOmitted(&ran.Result, missed)
	}
	return ran, release, nil
}

// collectChanges packs what a command has made.
func (s *Sandboxes) collectChanges(ctx context.Context, b *pooledSandbox, ran *view.Result, at Place) (res proc.Result, changes *proc.Capture) {
	ctx, wanted := view.Collection(ctx, ran.State)
	if !wanted {
		return ran.Result, nil
	}
	if !hasResults(ran, at) {
		if ran.State == task.Done {
			s.space.noteResultSize(b.client.folder, 0)
		}
		return ran.Result, nil
	}
	return s.spoolChanges(ran, b.client, b.changeWriter(ctx, ran, at))
}

// spoolChanges has pack write what a command in a folder has changed, on its way home.
func (s *Sandboxes) spoolChanges(ran *view.Result, from *homeClient, pack func(io.Writer, []view.Change) error) (res proc.Result, changes *proc.Capture) {
	spool := proc.NewSpool(maxResultMemory)
	err := pack(spool, ran.Changes)
	if err == nil {
		err = from.writeTimes(spool, ran.Times)
	}
	s.space.noteResultSize(from.folder, spool.Len())
	changes = spool.Capture()
	if err = errors.Join(err, changes.Err()); err == nil {
		return ran.Result, changes
	}
	changes.Close()
	if isDiskFull(err) {
		err = fmt.Errorf("%s is full", s.diskName())
	}
	ran.State, ran.Exit, ran.Err = task.Failed, proc.ExitFilchFailed, &proc.Failure{Op: "cannot save the command's result files", Err: err}
	return ran.Result, nil
}

// prepare brings a sandbox up to date, and reserves room for a command. known are the files that the command will probably open.
func (s *Sandboxes) prepare(ctx context.Context, b *pooledSandbox, l *listing, c *proc.Command) (known []string, release func(), err error) {
	w, fetches := b.sandbox.(*copiedSandbox)
	if fetches { // all files
		w.ctx = ctx
		files := make(map[string]view.Entry, len(l.entries))
		for _, e := range resolveHardLinks(l.entries) {
			if e.MTime -= b.client.clockOffset; e.Mode.IsRegular() && e.Link == "" {
				files[e.Path] = e
			}
		}
		if release, err = s.reserve(ctx, b, files); err != nil {
			return nil, nil, err
		}
	}
	if err = b.plantLatest(ctx, l); err != nil {
		b.listing = nil
		if fetches {
			release()
		}
		return nil, nil, &proc.Failure{Op: opCannotRun, Err: fmt.Errorf("cannot prepare the command's copy of the files from %s: %w", b.Home, err)}
	}
	if fetches {
		return nil, release, nil
	}
	files := b.likelyInputs(c, b.Place)
	release, err = s.reserve(ctx, b, files)
	return slices.Sorted(maps.Keys(files)), release, err
}

// cannotRunResult is the result of a command that was not started here: another node may do better.
func cannotRunResult(err error) proc.Result {
	return notStartedResult(&proc.Failure{Op: opCannotRun, Err: err})
}

const opCannotRun = "cannot run a command with the files of another node"

// notStartedResult is the same with a Failure. After a *Later the command has no outcome.
func notStartedResult(err error) proc.Result {
	if errors.As(err, new(*Later)) {
		return proc.Result{Start: time.Now(), Outcome: task.Outcome{State: task.Cancelled, Err: err}}
	}
	return proc.Result{Start: time.Now(), Outcome: task.Outcome{State: task.Failed, Exit: proc.ExitFilchFailed, Err: err}}
}

// plant has the next command see what a home has listed.
func (b *pooledSandbox) plant(l *listing) error {
	shown, isShown := b.sandbox.(*mountedSandbox)
	if b.listing != nil && b.listing.sum == l.sum {
		if isShown {
			return nil // no command has changed it
		}
		return b.Plant(b.entries)
	}
	b.omitted = make(map[string]string)
	all := slices.DeleteFunc(resolveHardLinks(l.entries), func(e view.Entry) bool {
		if e.Mode == modeOmitted {
			b.noteOmitted(&e)
		}
		return e.Mode == modeOmitted
	})
	for i := range all {
		all[i].MTime -= b.client.clockOffset
	}
	at := b.Path
	if !isShown {
		at = ""
	}
	all, out := sanitizeList(all, at)
	for _, e := range out { // links that lead out have no meaning here
		b.noteOmitted(&e)
	}
	b.listing, b.entries, b.planted = l, all, make(map[string]view.Entry, len(all))
	for _, e := range all {
		b.planted[e.Path] = e
	}
	if isShown {
		shown.setOmitted(b.omitted)
	}
	return b.Plant(all)
}

// sameUser compares two users, of which nil is the node's.
func sameUser(a, b *proc.User) bool { return a == b || a != nil && b != nil && a.UID == b.UID }

// acquireSandbox returns a sandbox for a command of a user: one in which a command of the same folder and user has run, or a new one.
func (s *Sandboxes) acquireSandbox(at Place, u *proc.User) (*pooledSandbox, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("this node is shutting down")
	}
	for i, b := range s.idle {
		if b.Home == at.Home && b.Folder == at.Folder && b.WebAssembly == at.WebAssembly && sameUser(b.user, u) && b.idleTimer.Stop() {
			s.idle = slices.Delete(s.idle, i, i+1)
			return b, nil
		}
	}
	if err := s.ensureDir(); err != nil {
		return nil, err
	}
	s.openCache()
	s.numCreated++
	b := &pooledSandbox{Place: at, user: u, epoch: s.cleanups}
	b.client = s.newClient(at)
	s.initDiskSpace()
	b.inputs.space = &s.space
	b.dir = filepath.Join(s.dir, strconv.Itoa(s.numCreated))
	if u != nil { // it enters a folder of root's
		if err := os.Chmod(s.dir, 0o711); err != nil {
			return nil, err
		}
	}
	from := newMachineClient(b.client, filepath.Join(b.dir, "kept"))
	if err := os.MkdirAll(from.spillDir, 0o755); err != nil {
		return nil, err
	}
	if s.cannotMount || at.WebAssembly {
		if err := s.switchToCopy(b, errors.ErrUnsupported); err != nil {
			return nil, err
		}
	} else {
		b.sandbox = newMountedSandbox(filepath.Join(b.dir, "view"), at.Path, u, from, func(ctx context.Context, e view.Entry) (*os.File, error) {
			b.noteMiss(ctx, &e)
			there := e
			there.MTime += b.client.clockOffset
			f, err := from.open(ctx, &there)
			if err == nil {
				b.inputs.noteFetched(&e)
			}
			return f, err
		})
	}
	s.live.Add(1)
	return b, nil
}

// noteMiss notes that a command waits for a file, unless that is fetched ahead of it.
func (b *pooledSandbox) noteMiss(ctx context.Context, e *view.Entry) {
	if a := b.prefetcher.Load(); a != nil && ctx.Value(prefetchKey{}) == nil {
		a.noteMiss(e.Path)
	}
}

// mount has b show the folder of its home to commands, or fetch all of it where that is not possible.
func (s *Sandboxes) mount(b *pooledSandbox) error {
	shown, ok := b.sandbox.(*mountedSandbox)
	if !ok {
		return nil
	}
	err := shown.mount()
	if errors.Is(err, errors.ErrUnsupported) {
		return s.switchToCopy(b, err)
	}
	return err
}

// newClient returns the way to the files of a home. The caller has mu, and has opened the stock.
func (s *Sandboxes) newClient(at Place) *homeClient {
	return &homeClient{self: s.Self, cache: s.cache, folder: folderID{at.Home, at.Folder}, dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) {
		return s.Dial(ctx, at.Home, key)
	}}
}

// openCache has the store opened. Commands run without one, too. The caller has mu.
func (s *Sandboxes) openCache() {
	if s.cache != nil {
		return
	}
	s.cache = &fileCache{near: s.Near}
	if s.Store == nil {
		return
	}
	kept, err := s.Store()
	if err == nil {
		s.cache.store = kept
	} else if s.Notice != nil {
		s.Notice("cannot cache files from other nodes for later commands", err)
	}
}

func (s *Sandboxes) releaseSandbox(b *pooledSandbox) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || b.epoch != s.cleanups {
		go s.destroy(b)
		return
	}
	b.idleTimer = time.AfterFunc(sandboxIdleTimeout, func() {
		s.mu.Lock()
		s.idle = slices.DeleteFunc(s.idle, func(o *pooledSandbox) bool { return o == b })
		s.mu.Unlock()
		s.destroy(b)
	})
	s.idle = append(s.idle, b)
}

func (s *Sandboxes) destroy(b *pooledSandbox) {
	defer s.live.Done()
	b.client.close()
	_ = errors.Join(b.sandbox.Close(), os.RemoveAll(b.dir)) // what is left of it is in a folder for such things
}

// Close removes the sandboxes. No command may run any more.
func (s *Sandboxes) Close() {
	s.mu.Lock()
	s.closed = true
	idle, scenes := s.idle, slices.Clone(s.views)
	s.idle = nil
	s.mu.Unlock()
	for _, c := range scenes {
		s.closeView(c)
	}
	for _, b := range idle {
		if b.idleTimer.Stop() {
			s.destroy(b)
		}
	}
	s.live.Wait()
	if s.removeDir != nil {
		s.removeDir()
	}
}
