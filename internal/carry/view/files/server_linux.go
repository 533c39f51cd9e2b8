//go:build amd64 || arm64

package files

import (
	"context"
	"errors"
	"fmt"
	"io"

	"log"
	"maps"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"github.com/hanwen/go-fuse/v2/splice"
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A Server answers the kernel's requests for one mounted file system. Its methods may be called concurrently.
type Server struct {
	home            Home
	owner           Owner
	onMustRunAtHome Needs
	fuseServer      *fuse.Server
	fuseFD          int           // a descriptor of /dev/fuse
	serveDone       chan struct{} // closed when go-fuse has stopped reading requests

	ctx        context.Context // context of the requests to the home node
	cancel     context.CancelFunc
	goroutines sync.WaitGroup // counts the goroutines that ask the home node or call onMustRunAtHome

	beginMu         sync.Mutex // held by Begin while it asks the home node for changes
	mu              sync.Mutex
	tree            *tree.Tree
	pendingRequests map[string]*homeRequest // requests to the home node that are in progress, by name
	waitsByThread   map[uint32]int          // the number of answers that each thread is waiting for
	openFiles       openFiles
	lateListings    sync.Map // by node ID, the []tree.Entry that awaitListing has received

	// mu also guards these fields; see causality_linux.go.
	moments               map[*Moment]bool  // the Moments that have not ended
	isBeginning           bool              // Begin is waiting for the home node
	answersWhileBeginning []tree.LateAnswer // they may be newer than the changes that Begin receives

	watcher          atomic.Pointer[Watcher]
	lastInspected    syscallFile
	missingNames     missingNameCounter
	looks            lookCounter
	servedPaths      sync.Map // see noteServed
	numPlaceholders  atomic.Uint64
	trueOwnerEntries trueOwnerEntries
	outdated         outdatedPaths
}

// Serve answers the requests on fd, a mounted /dev/fuse descriptor, until Close. The process that mounted it must share
// the caller's PID namespace. Serve works with duplicates of fd. The caller has to close the original, or the kernel
// will not notice when this process ends.
//
// Mount the file system read-only, with allow_other and without default_permissions. A Go program must not open files
// below its own mount until some thread has called poll(2) on a file there.
func Serve(fd *os.File, h Home, o Owner, n Needs) (*Server, error) {
	var copies [2]int // duplicates of fd: one for go-fuse and one for Close
	for i := range copies {
		one, err := unix.FcntlInt(fd.Fd(), unix.F_DUPFD_CLOEXEC, 3)
		if err == nil {
			err = unix.SetNonblock(one, false) // all duplicates share this flag
		}
		if err != nil {
			if i > 0 {
				_ = unix.Close(copies[0])
			}
			return nil, fmt.Errorf("cannot duplicate the file descriptor of /dev/fuse: %w", err)
		}
		copies[i] = one
	}
	s := &Server{home: h, owner: o, onMustRunAtHome: n, fuseFD: copies[1], serveDone: make(chan struct{}), tree: tree.New(), pendingRequests: make(map[string]*homeRequest), waitsByThread: make(map[uint32]int)}
	s.openFiles.byNode, s.openFiles.running = make(map[uint64]*openFile), make(map[*Moment]bool)
	s.outdated.byMoment, s.outdated.cachedMisses = make(map[*Moment]map[string]marks), make(map[tree.Stale]bool)
	s.outdated.ahead, s.moments = make(map[*Moment]map[tree.Subject]*answerAhead), make(map[*Moment]bool)
	s.outdated.uncached = make(map[tree.Subject]int)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	var err error
	s.fuseServer, err = fuse.NewServer(&fuseHandler{fuse.NewDefaultRawFileSystem(), s}, fmt.Sprint("/dev/fd/", copies[0]), &fuse.MountOptions{
		MaxWrite:                 maxReadBytes,
		MaxBackground:            64,
		EnableSymlinkCaching:     true,
		ExplicitDataCacheControl: true,
		// go-fuse would log every request of a killed process.
		Logger:       log.New(io.Discard, "", 0),
		PanicHandler: func(why any) fuse.Status { panic(why) },
	})
	if err != nil {
		s.cancel()
		_ = unix.Close(s.fuseFD)
		return nil, fmt.Errorf("cannot start the FUSE server that gives commands the home node's files: %w", err)
	}
	go func() {
		defer close(s.serveDone)
		s.fuseServer.Serve()
	}()
	return s, nil
}

// Close cancels all requests to the home node and stops serving. Accesses to a remaining mount then fail with ENOTCONN.
// Call Close only once.
func (s *Server) Close() error {
	s.cancel()
	s.stopReading()
	s.goroutines.Wait()
	s.openFiles.closeAll()
	s.lastInspected.close()
	splice.ClearSplicePool() // go-fuse never closes its unused pipes
	return unix.Close(s.fuseFD)
}

// stopReading stops the threads that are blocked reading requests. They do not stop by themselves while any namespace
// on the machine has a copy of the mount. A signal makes them retry read(2), which is non-blocking by then. SIGURG is
// harmless, because the Go runtime already uses it to preempt threads.
func (s *Server) stopReading() {
	_ = unix.SetNonblock(s.fuseFD, true)
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for {
		threads, _ := os.ReadDir("/proc/self/task")
		for _, t := range threads {
			if id, err := strconv.Atoi(t.Name()); err == nil {
				_ = unix.Tgkill(os.Getpid(), id, unix.SIGURG)
			}
		}
		select {
		case <-s.serveDone:
			return
		case <-again.C:
		}
	}
}

// A Moment is a snapshot of the home node's files, taken when a command started. Directories that no command had
// accessed by then appear as they were at their first access.
type Moment struct {
	server     *Server
	treeMoment *tree.Moment
	recheckMu  sync.Mutex
	generation int // the tree.Tree.Generation at Begin, or at the latest Recheck
	catchUpMu  sync.Mutex
	knownUntil int64 // see Live.ChangesKnownUntil

	misses   map[tree.Stale]bool // see outdatedPaths.cachedMisses; outdatedPaths.mu guards this and hasEnded
	hasEnded bool
}

// Begin asks the home node for changes, and returns the Moment for a command that starts after this call.
func (s *Server) Begin(ctx context.Context) (*Moment, error) {
	s.beginMu.Lock()
	defer s.beginMu.Unlock()
	s.mu.Lock()
	s.isBeginning = true
	s.mu.Unlock()
	changed, err := s.home.Changed(ctx)
	if err != nil {
		s.mu.Lock()
		s.isBeginning, s.answersWhileBeginning = false, nil
		s.mu.Unlock()
		return nil, fmt.Errorf("cannot ask the home node which files have changed: %w", err)
	}
	moment, stale := s.addMoment(changed)
	s.outdated.forgetMisses(stale)
	s.invalidate(stale)
	s.openFiles.beginCommand(moment)
	return moment, nil
}

// addMoment applies the home node's changes. It returns the Moment that results, and what the kernel has to forget.
func (s *Server) addMoment(changed map[string]tree.Folder) (m *Moment, stale []tree.Stale) {
	m = &Moment{server: s, misses: make(map[tree.Stale]bool)}
	if home, ok := s.home.(Live); ok {
		m.knownUntil = home.ChangesKnownUntil()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m.treeMoment, stale = s.tree.Begin(changed)
	m.generation = s.tree.Generation()
	s.noteLateAnswers()
	m.noteAhead(s.answersWhileBeginning, nil)
	s.isBeginning, s.answersWhileBeginning, s.moments[m] = false, nil, true
	return m, stale
}

// invalidate removes stale names and files from the kernel's cache. That takes kernel locks which pending requests may
// hold, so the caller must not hold s.mu.
func (s *Server) invalidate(all []tree.Stale) {
	for _, stale := range all {
		if stale.Name != "" { // an error only means that the kernel has not cached the entry
			_ = s.fuseServer.EntryNotify(stale.Node, stale.Name)
		} else {
			_ = s.fuseServer.InodeNotify(stale.Node, 0, 0)
		}
	}
}

// Layers returns the directories in the root of the mount that make up the Moment, as lower layers for an overlay. The
// uppermost comes first.
func (m *Moment) Layers() []string { return m.treeMoment.Layers() }

// Find returns the entry that the command saw at an absolute path, or nil if the path did not exist. It does not follow
// symbolic links.
func (m *Moment) Find(ctx context.Context, path string) (e *tree.Entry, err error) {
	err = m.server.askHomeUntilResolved(caller{interrupted: ctx.Done()}, func() (q *tree.Question) {
		e, q = m.server.tree.Find(m.treeMoment, path)
		return q
	})
	if errors.Is(err, errKilled) {
		err = ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot ask the home node for %s: %w", path, err)
	}
	return e, nil
}

// Waiting returns the threads that are waiting for the home node.
func (m *Moment) Waiting() []uint32 {
	m.server.mu.Lock()
	defer m.server.mu.Unlock()
	return slices.Collect(maps.Keys(m.server.waitsByThread))
}

// Owner returns the mode and owner of an entry as the file system shows them.
func (m *Moment) Owner(e *tree.Entry) (mode, uid, gid uint32) {
	return m.server.owner.shownOwnership(e)
}

// End releases the overlay layers that make up the snapshot. The caller must first end the processes that use them and
// unmount the overlay. Call End only once.
func (m *Moment) End() {
	m.server.openFiles.endCommand(m)
	m.server.lastInspected.close()
	m.server.mu.Lock()
	delete(m.server.moments, m)
	stale := m.server.tree.End(m.treeMoment)
	m.server.mu.Unlock()
	m.server.outdated.forget(m)
	m.server.invalidate(stale)
}
