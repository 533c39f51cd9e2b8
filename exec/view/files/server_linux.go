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
	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view/tree"
)

// A Server answers the kernel's requests for one mounted file system. Its methods may be called concurrently.
type Server struct {
	home       Home
	owner      Owner
	onNeed     Needs
	fuseServer *fuse.Server
	fuseFD     int           // of /dev/fuse
	serveDone  chan struct{} // closed when no request is read any more

	ctx        context.Context // of questions to the home
	cancel     context.CancelFunc
	goroutines sync.WaitGroup // questions, and calls of needs

	beginMu         sync.Mutex // held by the one Begin that asks the home
	mu              sync.Mutex
	tree            *tree.Tree
	pendingRequests map[string]*homeRequest // under way
	waitsByThread   map[uint32]int          // how many answers threads wait for
	openFiles       openFiles

	watcher atomic.Pointer[Watcher]
	foreign foreignNodes
}

// Serve answers requests from fd, an open /dev/fuse that is mounted, until Close. The process that mounted it shares the caller's PID namespace.
// It works with copies of fd: the caller closes that, or else the kernel does not learn when this process has ended.
//
// Mount it read-only, with allow_other and without default_permissions. A Go program must not open files below its own mount before a thread has
// called poll(2) on one there.
func Serve(fd *os.File, h Home, o Owner, n Needs) (*Server, error) {
	var copies [2]int // for go-fuse, and for Close
	for i := range copies {
		one, err := unix.FcntlInt(fd.Fd(), unix.F_DUPFD_CLOEXEC, 3)
		if err == nil {
			err = unix.SetNonblock(one, false) // this is of all copies
		}
		if err != nil {
			if i > 0 {
				_ = unix.Close(copies[0])
			}
			return nil, fmt.Errorf("cannot duplicate the file descriptor of /dev/fuse: %w", err)
		}
		copies[i] = one
	}
	s := &Server{home: h, owner: o, onNeed: n, fuseFD: copies[1], serveDone: make(chan struct{}), tree: tree.New(), pendingRequests: make(map[string]*homeRequest), waitsByThread: make(map[uint32]int)}
	s.openFiles.byNode = make(map[uint64]*openFile)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	var err error
	s.fuseServer, err = fuse.NewServer(&fuseHandler{fuse.NewDefaultRawFileSystem(), s}, fmt.Sprint("/dev/fd/", copies[0]), &fuse.MountOptions{
		MaxWrite:                 maxRead,
		MaxBackground:            64,
		EnableSymlinkCaching:     true,
		ExplicitDataCacheControl: true,
		Logger:                   log.New(io.Discard, "", 0), // each request of a killed process would be a line
		PanicHandler:             func(why any) fuse.Status { panic(why) },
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

// Close ends all questions to the home and all requests. What is still mounted then fails with ENOTCONN. Close is called once.
func (s *Server) Close() error {
	s.cancel()
	s.stopReading()
	s.goroutines.Wait()
	s.openFiles.closeAll()
	return unix.Close(s.fuseFD)
}

// stopReading ends the threads that wait for requests. They do not end by themselves as long as any namespace of the machine has a copy of the mount.
// A signal has them call read(2) again, which no longer waits. SIGURG is the one that the Go runtime interrupts threads with, too.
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

// A Moment is what the home had when a command began. Folders that no command had looked into by then are as they were at the first look.
type Moment struct {
	server     *Server
	treeMoment *tree.Moment
}

// Begin asks the home for changes, and returns the moment for a command that starts after this call.
func (s *Server) Begin(ctx context.Context) (*Moment, error) {
	s.beginMu.Lock()
	defer s.beginMu.Unlock()
	changed, err := s.home.Changed(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot ask the home node which files have changed: %w", err)
	}
	s.mu.Lock()
	m, stale := s.tree.Begin(changed)
	s.mu.Unlock()
	s.invalidate(stale)
	return &Moment{s, m}, nil
}

// invalidate makes the kernel forget. It takes locks of the kernel that other requests hold, so the caller holds none.
func (s *Server) invalidate(all []tree.Stale) {
	for _, stale := range all {
		if stale.Name != "" { // an error means that the kernel does not have it
			_ = s.fuseServer.EntryNotify(stale.Node, stale.Name)
		} else {
			_ = s.fuseServer.InodeNotify(stale.Node, 0, 0)
		}
	}
}

// Layers returns the folders in the root of the mount that show the moment together, as lower layers of an overlay, the uppermost first.
func (m *Moment) Layers() []string { return m.treeMoment.Layers() }

// Find returns what the command saw at an absolute path of the home, nil if nothing was there. Links in the path are not followed.
func (m *Moment) Find(ctx context.Context, path string) (e *tree.Entry, err error) {
	err = m.server.resolve(caller{cancel: ctx.Done()}, func() (q *tree.Question) {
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

// Waiting returns the threads that wait for the home.
func (m *Moment) Waiting() []uint32 {
	m.server.mu.Lock()
	defer m.server.mu.Unlock()
	return slices.Collect(maps.Keys(m.server.waitsByThread))
}

// Owner returns type, permissions and owner of an entry as the file system shows them.
func (m *Moment) Owner(e *tree.Entry) (mode, uid, gid uint32) {
	return m.server.owner.shownOwnership(e)
}

// End releases the layers. Before, the caller has ended the processes that use them, and unmounted the overlay. It is called once.
func (m *Moment) End() {
	m.server.mu.Lock()
	stale := m.server.tree.End(m.treeMoment)
	m.server.mu.Unlock()
	m.server.invalidate(stale)
}
