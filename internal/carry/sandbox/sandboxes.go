package sandbox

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

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/blob/pieces"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/checkpoint"
	"github.com/filchsched/filch/internal/carry/connections"
	"github.com/filchsched/filch/internal/carry/depot"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/setaside"
	"github.com/filchsched/filch/internal/carry/snapshots"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
)

// Sandboxes runs commands with the files of other nodes. Its methods may be called
// concurrently.
type Sandboxes struct {
	// Rooms are functions that each create a candidate directory for the sandboxes. They are called in order when the
	// first command arrives, and the first directory on a suitable file system is used.
	Rooms []func() (dir string, remove func(), err error)
	Self  string // this node's ID among its peers
	Name  string // this node's name, for messages
	// Dial opens a stream to the Folder that a home serves under a key (see folder.Folder.Serve).
	Dial func(ctx context.Context, home string, key wire.Key) (io.ReadWriteCloser, error)
	// Store returns the node's store, which caches files for later commands. It is called when the first command
	// arrives. If it is nil, nothing is cached.
	Store func() (*store.Store, error)
	// Near fetches pieces of large files from other peers. If it is nil, all pieces come from the home.
	Near Near
	// Distance returns the round-trip time to a home node, or 0 if it is unknown, and whether that node is on another
	// machine. If Distance is nil, all links count as fast.
	Distance func(home string) (roundTrip time.Duration, isOtherMachine bool)
	// Pieces and MayAskRelay let this node take part in referrals (see homeclient.Cache). Both may be nil.
	Pieces      *pieces.Exchange
	MayAskRelay func(home, relay string) bool
	// Memory is the machine's memory in bytes, or 0 if it is unknown. It limits the idle views and sandboxes.
	Memory int64
	// Plain makes commands run in ordinary directories with a full copy of their carried directory, even if this
	// machine could mount the files.
	Plain bool
	// Notice, unless it is nil, is called when a feature is not available on this node, with the reason.
	Notice func(what string, why error)
	// Keeper keeps the files of commands with Place.NodeDirs. If it is nil, they are discarded like those of other commands.
	Keeper *setaside.Keeper
	// Shelf keeps the large values of commands with a channel, which need it. Close closes it.
	Shelf *depot.Shelf

	cpuFeatures  string        // replaces native.Features in tests
	claimTimeout time.Duration // replaces finalQueryTimeout for claims in tests
	fakeNetwork  networkWatch  // replaces the watches of connections in tests
	connections  connections.Monitor

	mu            sync.Mutex
	dir           string
	removeDir     func()            // removes the directory that holds the sandboxes
	cannotMount   bool              // this machine cannot mount the files of a home
	mountErr      error             // why it cannot, unless Plain is set
	cache         *homeclient.Cache // the cache of the homes' files; nil before the first command
	probesByDir   map[string]error  // see probeOnce
	space         diskSpace
	numCreated    int
	numOpen       int // the views and sandboxes that exist
	idle          []*pooledSandbox
	liveSandboxes sync.WaitGroup
	closed        bool

	links     map[string]homeLink // by home node
	views     []*machineView
	lostViews int // how many views have lost their mounts since a command last finished in one

	transfers transferGroup // sends checkpoints home
	ahead     aheadTable

	canaries            []canary // files in dir that reveal, by vanishing, that another program has cleaned it
	numExternalCleanups int      // how often another program has cleaned dir
	restarts            restartCounter
	sentToOrigin        snapshots.SentTasks // the tasks of this node's jobs that must run on their origin, with the reason
}

// A Near fetches as many pieces of f as it can into the store, from the peers in others that are not farther away than
// the home.
type Near func(ctx context.Context, home string, f store.File, others []string)

// A Place describes where a command runs: in which carried directory of which home, and how it is connected to that
// home.
type Place struct {
	Home   string
	Folder wire.Key // identifies the carried directory, so that later jobs reuse its cached files
	Key    wire.Key // the key under which the home serves the carried directory for this job
	Dir    string   // the working directory, relative to the carried directory
	// Path is the carried directory's absolute path at home, which commands also see if possible; "" for any path.
	Path string
	Env  []string // the complete environment at home; set only if the home offers machine mode
	Show []string // the paths outside the project that the job shares
	// NodeDirs lists the absolute paths at which the command sees this node's own directories. It then starts at most once.
	NodeDirs []string
	Task     uint64 // the index of the command in its job
	Input    bool   // the home has a standard input for the command
	Short    bool   // the standard input is a short file, which the peer fetches whole

	// MakeScratch, if not nil, creates the directory that replaces proc.ConfinedHome in the environment of a command in directory
	// mode. Machine mode has the home's environment, and needs no such directory.
	MakeScratch func(owner *proc.User) (dir string, remove func(), err error)

	// Checks is set if the home has the original files and validates commands against them (see folder/validate.go).
	// For homes with a snapshot, see folder/siblings.go.
	Checks bool
	// OriginMayRun is nil unless the home serves a snapshot. It reports whether the job's terms allow the command to run
	// on the machine from which the snapshot was taken.
	OriginMayRun func() bool

	Channel   bool       // the command's standard input is a channel to its run; see package channel
	deliverer *deliverer // set for such a command once it has a view
	// SetResting, if not nil, reports that a command with a channel waits for work, or has work again. Dismissed then receives
	// a value if the command should exit.
	SetResting func(on bool)
	Dismissed  <-chan struct{}

	Repeatable bool         // the user allows a restart even after the command has connected to another machine
	guard      *repeatGuard // nil if the command may be repeated

	Cold            *ColdStart // nil if the command's home is this node
	wasFetchedAhead bool       // the command's inputs have arrived before it started

	Attempt       checkpoint.Attempt
	HasCheckpoint bool            // the task has a checkpoint, whose path the home knows
	checkpoint    *openCheckpoint // set once the attempt of such a task has begun

	keptAttempt *setaside.Attempt // holds the files of a command with NodeDirs; nil for other commands

	WebAssembly bool // the command is a WebAssembly program; in a pooledSandbox, the sandbox is for runResident
}

// A pooledSandbox is a sandbox for directory mode, together with what the peer knows about its carried directory. It
// runs one command at a time, and is reused for later commands of the same carried directory and user.
type pooledSandbox struct {
	sandbox
	Place
	dir                string     // the local directory that holds all files of the sandbox
	user               *proc.User // the owner of the files, or nil for the node's user
	client             *homeclient.Client
	inputs             inputSpace
	listing            *homeclient.Listing   // the home's list of files that the sandbox last showed, or nil
	entries            []view.Entry          // the files that the sandbox shows, with directories before their contents
	filesByPath        map[string]view.Entry // the files that the sandbox shows, by path
	openedFiles        []string              // the files that commands have read in this sandbox
	numEvictedInputs   int                   // how many of the first openedFiles may no longer be on the disk
	prefetcher         atomic.Pointer[prefetcher]
	idleTimer          *time.Timer
	cleanupsAtCreation int // the value of Sandboxes.cleanups when the sandbox was created

	omissionReasons  map[string]string // for each path that was not sent, the reason and the remedy
	homePathMountErr error             // why commands do not find the carried directory at Path, or nil if they do
	nonResidentJob   *wire.Key         // the job in which WebAssembly programs need mounts and cannot stay loaded, or nil
}

// Run executes c with the files of another node. changes holds the command's results for folder.Folder.Commit at
// the home, or is nil if there are none. The caller closes it.
func (s *Sandboxes) Run(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	if len(at.NodeDirs) > 0 && s.Keeper != nil {
		at.keptAttempt = s.Keeper.NewAttempt(at.Home, at.Attempt.Job, at.Task)
		defer func() { endKeptAttempt(&at, &res, changes) }()
	}
	res, changes = s.runWithCheckpoint(ctx, &c, &at, func(ctx context.Context) (proc.Result, *proc.Capture) {
		return s.runInterruptible(ctx, at, func(ctx context.Context) (proc.Result, *proc.Capture) {
			return s.runOrRequestRestart(ctx, at.Key, func() (proc.Result, *proc.Capture) { return s.run(ctx, r, c, at) })
		})
	})
	if len(at.NodeDirs) == 0 { // such a command fails instead
		s.reportSendBack(ctx, at, res.Err)
	}
	res.Err = wire.PrintableError(res.Err)
	return res, changes
}

// run chooses the kind of sandbox for a command, and executes the command in it.
func (s *Sandboxes) run(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	if !at.HasCheckpoint && at.keptAttempt == nil { // the sandbox of a resident is neither watched nor kept
		if res, changes, ok := s.runResident(ctx, r, c, at); ok {
			return res, changes
		}
	}
	ctx, endGuard := s.guardRepeats(ctx, &c, &at)
	defer endGuard()
	at.WebAssembly = false
	if path := s.pathNeededAtOrigin(&at); path != "" {
		return notStartedResult(sendHome(&withheldError{readPath: path})), nil
	}
	res, changes = s.runUnlessStalled(ctx, &at, &c, func(ctx context.Context) (proc.Result, *proc.Capture) {
		var release func()
		at.wasFetchedAhead, release = s.ahead.claim(ctx, taskAt(&at))
		defer release()
		if len(at.Env) > 0 && s.CanMount() {
			return s.runInView(ctx, r, c, at)
		}
		return s.runInDirMode(ctx, r, c, at)
	})
	return s.reportStopAsConflict(ctx, &at, res, changes)
}

// runInDirMode executes c in a sandbox that has only the files of the carried directory.
func (s *Sandboxes) runInDirMode(ctx context.Context, r *proc.Runner, c proc.Command, at Place) (res proc.Result, changes *proc.Capture) {
	if at.Channel {
		return cannotRunResult(errChannelNeedsView), nil
	}
	for _, dir := range at.NodeDirs {
		if isAtOrBelow(dir, at.Path) {
			return cannotRunResult(fmt.Errorf("--node-dir %s lies in the carried directory, which works only if commands see the job's whole machine", dir)), nil
		}
	}
	if tool := attributeToolOf(&c); tool != "" {
		return notStartedResult(sendHome(fmt.Errorf("%s: %w", tool, errAttributeTool))), nil
	}
	removeScratch, err := at.provideScratch(&c)
	if err != nil {
		return cannotRunResult(err), nil
	}
	defer removeScratch()
	// In machine mode all carried directories share one cache key, but in directory mode each needs its own.
	if len(at.Env) > 0 {
		sum := sha256.Sum256(append(at.Folder[:], at.Path+"/./"+at.Dir...))
		copy(at.Folder[:], sum[:])
	}
	b, err := s.acquireSandbox(at, c.User)
	if err != nil {
		return cannotRunResult(err), nil
	}
	defer s.releaseSandbox(b)
	b.client.SwitchJob(at.Key)
	b.client.HomeValidates.Store(at.Checks)
	if err := s.checkProcessor(ctx, b.client, &c); err != nil {
		return notStartedResult(err), nil
	}
	var mounting sync.WaitGroup
	mounting.Go(func() { err = s.mount(b) })
	list, unlisted := listWithoutOwnLocks(ctx, b.client, &at)
	mounting.Wait()
	if err = cmp.Or(err, unlisted); err != nil {
		return cannotRunResult(fmt.Errorf("cannot prepare the command's copy of the files from %s: %w", at.Home, err)), nil
	}
	if ctx, err = s.keepInDirMode(ctx, b, &c, &at); err != nil {
		return cannotRunResult(err), nil
	}
	c.Dir = at.Dir
	ran, release, err := s.runInSandbox(ctx, b, list, r, c, at)
	if err == nil && needsPlainDir(&ran) && len(at.NodeDirs) == 0 && !at.guard.forbidsRepeat() { // rerun the command in a copy
		ran.Close()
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
	if len(ran.Needs) > 0 && at.isFinalStop(ran.Needs[0]) {
		return s.finalStopResult(&ran, b.client, false)
	}
	if len(ran.Needs) > 0 && s.isLastAttempt(ctx, &at, &ran) {
		return s.rejectedResult(&ran, b.client, false, nil)
	}
	if res, ok := resultForStrays(&ran); ok {
		return res, nil
	}
	if res, ok := at.sendHomeIfInterrupted(&ran, &c); ok {
		return res, nil
	}
	if mounted, ok := b.sandbox.(*mountedSandbox); ok && len(ran.Needs) > 0 {
		mounted.setMissingFileResult(&ran)
	}
	return s.collectChanges(ctx, b, &ran, at)
}

// runInSandbox brings a sandbox up to date and executes c in it. The caller calls release, which frees the reserved
// disk space, after it has collected the results.
func (s *Sandboxes) runInSandbox(ctx context.Context, b *pooledSandbox, l *homeclient.Listing, r *proc.Runner, c proc.Command, at Place) (ran view.Result, release func(), err error) {
	known, release, err := s.prepare(ctx, b, l, &c)
	if _, isCopy := b.sandbox.(*copiedSandbox); isCopy {
		at.recordInputs()
	}
	if err != nil {
		return ran, nil, err
	}
	if mounted, ok := b.sandbox.(*mountedSandbox); ok {
		endWatch := s.watchInputs(mounted.remote, &c, aheadPlan{place: at}, b.filesAt)
		defer func() { endWatch(ran.State == task.Done) }()
	}
	end := b.startPrefetch(ctx, slices.Concat(known, b.recentInputs()))
	unread := s.withStreams(ctx, at, c, false, func(ctx context.Context, c proc.Command) *proc.Result {
		ctx = at.checkpoint.withWatch(ctx, &c, false)
		ctx, closeArbiter := s.withArbiter(ctx, &at, b.client, false)
		defer closeArbiter()
		ran = s.runWatchingDisk(s.writableDir(&at), c.User, func() view.Result { return b.runNoticingStrays(ctx, r, c) })
		return &ran.Result
	})
	end()
	if unread != nil {
		ran.Close()
		return view.Result{Result: *unread}, release, nil
	}
	if _, ok := b.sandbox.(*mountedSandbox); ok {
		b.homePathMountErr = ran.Aside
	} else {
		markEnsuredDirs(ran.Changes, &c)
	}
	b.explainAbsolutePath(&ran.Result, c.Argv, c.Shell)
	if s, ok := b.sandbox.(*mountedSandbox); ok {
		var missed []string
		b.openedFiles, missed = s.accessedPaths()
		b.explainOmitted(&ran.Result, missed)
	}
	return ran, release, nil
}

// collectChanges returns the result of a command in directory mode, and its encoded changes if the home wants them.
func (s *Sandboxes) collectChanges(ctx context.Context, b *pooledSandbox, ran *view.Result, at Place) (res proc.Result, changes *proc.Capture) {
	ctx, wanted := view.Collection(ctx, ran.State)
	if !wanted {
		return ran.Result, nil
	}
	if !hasResults(ran, at) {
		at.noteNoResults(ran)
		if ran.State == task.Done {
			s.space.noteResultSize(b.client.Folder, 0)
		}
		return ran.Result, nil
	}
	return s.spoolChanges(ran, b.client, b.changeWriter(ctx, ran, at))
}

// spoolChanges encodes a command's changes with pack, and buffers them until they are sent home. If that fails, the
// command fails.
func (s *Sandboxes) spoolChanges(ran *view.Result, from *homeclient.Client, pack func(io.Writer, []view.Change) error) (res proc.Result, changes *proc.Capture) {
	spool := proc.NewSpool(wire.MaxResultMemory)
	w := homeclient.NewResultSpool(spool, ran.OwnsFiles())
	err := pack(w, ran.Changes)
	if err == nil {
		err = cmp.Or(writeTimes(w, from, ran.Times), w.Flush())
	}
	s.space.noteResultSize(from.Folder, spool.Len())
	changes = spool.Capture()
	if err = errors.Join(err, changes.Err()); err == nil {
		return ran.Result, changes
	}
	changes.Close()
	if wire.IsDiskFull(err) {
		err = fmt.Errorf("%s is full", s.diskName())
	}
	ran.State, ran.Exit, ran.Err = task.Failed, proc.ExitFilchFailed, &proc.Failure{Op: "cannot save the command's result files", Err: err}
	return ran.Result, nil
}

// writeTimes encodes the new times of directories and symbolic links. They follow the end of the changes.
func writeTimes(w io.Writer, home *homeclient.Client, times []view.Change) error {
	if len(times) == 0 {
		return nil
	}
	return home.WriteChanges(w, times)
}

// prepare brings a sandbox up to date, and reserves disk space for a command. known holds the files that the command
// will probably open.
func (s *Sandboxes) prepare(ctx context.Context, b *pooledSandbox, l *homeclient.Listing, c *proc.Command) (known []string, release func(), err error) {
	w, fetches := b.sandbox.(*copiedSandbox)
	if fetches { // a copied sandbox needs space for all files
		w.ctx = ctx
		files := make(map[string]view.Entry, len(l.Entries))
		for _, e := range wire.ResolveHardLinks(l.Entries) {
			if e.MTime -= b.client.ClockOffset(); e.Mode.IsRegular() && e.Link == "" {
				files[e.Path] = e
			}
		}
		if release, err = s.reserve(ctx, b, files); err != nil {
			return nil, nil, err
		}
	}
	if err = b.populateWithRetries(ctx, l); err != nil {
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
	numEvicted := b.numEvictedInputs
	release, err = s.reserve(ctx, b, files)
	if err != nil && b.numEvictedInputs > numEvicted { // the inputs of earlier commands no longer count
		files = b.likelyInputs(c, b.Place)
		release, err = s.reserve(ctx, b, files)
	}
	return slices.Sorted(maps.Keys(files)), release, err
}

// cannotRunResult returns the result of a command that this node could not start, and that another node should try.
func cannotRunResult(err error) proc.Result {
	return notStartedResult(&proc.Failure{Op: opCannotRun, Err: err})
}

const opCannotRun = "cannot run a command with the files of another node"

// notStartedResult returns the result of a command that did not start because of err. If err is a *Later, the command
// counts as cancelled and has no outcome. Otherwise it has failed.
func notStartedResult(err error) proc.Result {
	if errors.As(err, new(*Later)) {
		return proc.Result{Start: time.Now(), Outcome: task.Outcome{State: task.Cancelled, Err: err}}
	}
	return proc.Result{Start: time.Now(), Outcome: task.Outcome{State: task.Failed, Exit: proc.ExitFilchFailed, Err: err}}
}

// populate makes the sandbox match a list of files from the home, for the next command.
func (b *pooledSandbox) populate(l *homeclient.Listing) error {
	_, isShown := b.sandbox.(*mountedSandbox)
	if b.listing != nil && b.listing.Sum == l.Sum {
		if isShown {
			return nil // commands never modify the mounted files
		}
		return b.Plant(b.entries)
	}
	at := b.Path
	if !isShown {
		at = ""
	}
	b.listing = l
	b.setOmitted(b.listFiles(l.Entries, at))
	return b.Plant(b.entries)
}

// sameUser reports whether two users are the same. nil stands for the node's user.
func sameUser(a, b *proc.User) bool { return a == b || a != nil && b != nil && a.UID == b.UID }

// suits reports whether a command of the user u can reuse the sandbox.
func (b *pooledSandbox) suits(at *Place, u *proc.User) bool {
	isSameKind := b.WebAssembly == at.WebAssembly && (b.keptAttempt == nil) == (at.keptAttempt == nil)
	return isSameKind && b.Home == at.Home && b.Folder == at.Folder && sameUser(b.user, u)
}

// acquireSandbox returns an idle sandbox of the same carried directory and user, or creates a new one. The caller
// returns it with releaseSandbox.
func (s *Sandboxes) acquireSandbox(at Place, u *proc.User) (*pooledSandbox, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("this node is shutting down")
	}
	for i, b := range s.idle {
		if b.suits(&at, u) && b.idleTimer.Stop() {
			s.idle = slices.Delete(s.idle, i, i+1)
			return b, nil
		}
	}
	if err := s.ensureDir(); err != nil {
		return nil, err
	}
	s.openCache()
	s.numCreated++
	b := &pooledSandbox{Place: at, user: u, cleanupsAtCreation: s.numExternalCleanups}
	b.client = s.newClient(at)
	s.initDiskSpace()
	b.inputs.space = &s.space
	b.dir = filepath.Join(s.dir, strconv.Itoa(s.numCreated))
	if u != nil { // the user has to traverse a directory that root owns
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
			there.MTime += b.client.ClockOffset()
			b.inputs.noteFetching(&e)
			f, err := from.open(ctx, &there)
			if err == nil {
				b.inputs.noteFetched(&e)
			}
			return f, err
		})
	}
	s.liveSandboxes.Add(1)
	s.numOpen++
	return b, nil
}

// noteMiss tells the prefetcher that a command is waiting for a file, unless ctx belongs to a prefetch.
func (b *pooledSandbox) noteMiss(ctx context.Context, e *view.Entry) {
	if a := b.prefetcher.Load(); a != nil && ctx.Value(prefetchKey{}) == nil {
		a.noteMiss(e.Path)
	}
}

// mount mounts the carried directory in b. If this machine does not support that, it switches b to a full copy.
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

// releaseSandbox returns a sandbox to the pool, from which it is removed after idleTimeout. It does
// not leave the disk full meanwhile.
func (s *Sandboxes) releaseSandbox(b *pooledSandbox) {
	if mounted, ok := b.sandbox.(*mountedSandbox); ok && mounted.remote.trimSpillFiles(0) {
		b.forgetInputs()
	}
	if copied, ok := b.sandbox.(*copiedSandbox); ok && copied.isKept {
		_ = copied.Close() // the files now belong to the Keeper
	} else if s.space.isFull() {
		b.emptyCopy()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || b.cleanupsAtCreation != s.numExternalCleanups {
		go s.destroy(b)
		return
	}
	b.idleTimer = time.AfterFunc(idleTimeout, func() {
		s.mu.Lock()
		s.idle = slices.DeleteFunc(s.idle, func(o *pooledSandbox) bool { return o == b })
		s.mu.Unlock()
		s.destroy(b)
	})
	s.idle = append(s.idle, b)
	s.retireSurplusSandboxes()
}

func (s *Sandboxes) destroy(b *pooledSandbox) {
	defer s.noteClosed()
	b.client.Close()
	_ = errors.Join(b.sandbox.Close(), os.RemoveAll(b.dir)) // any leftovers are in a temporary directory
}

// Close removes the sandboxes. It must not be called while a command is running.
func (s *Sandboxes) Close() {
	s.transfers.close()
	s.connections.Close()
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
	s.liveSandboxes.Wait()
	s.Shelf.Close()
	if s.cache != nil {
		s.cache.Close()
	}
	if s.removeDir != nil {
		s.removeDir()
	}
}
