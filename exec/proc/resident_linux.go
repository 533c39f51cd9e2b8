package proc

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// residentIdle is how long a resident waits for its next command. It keeps its memory and its directory for so long.
	residentIdle = 3 * time.Second

	// maxIdleResidents bounds the idle residents of a Runner. There are at most two for each CPU, too.
	maxIdleResidents = 256

	// stopPatience is how long the threads of a confined resident may take to stop. After that the resident is killed.
	stopPatience = time.Second

	// maxLeftInMemory is how many bytes of files in memory (tmpfs) the commands of a resident may leave in its cgroup. They count against the next command.
	maxLeftInMemory = 1 << 20
)

// A resident is a process that keeps one WebAssembly program loaded and runs its commands, one at a time, each in a new instance (turn_linux.go). To
// the supervisor it is one long command, so signals, leashes and cgroups work as for any process. A resident that got a signal, or whose leash took effect, runs no
// further command.
type resident struct {
	key      string // what its commands have in common; see residentKey
	process  *supervisedProcess
	launch   *launch
	limits   *limited // its cgroups; nil: none
	socket   int      // takes its commands
	confined bool

	// The goroutine of its present command owns these.
	spent ended // by all its earlier commands
	peak  int64 // memory of its last command, bytes
	dead  bool  // process.wait has returned

	spoiled atomic.Bool // it must not get another command
	idle    *time.Timer // ends it; guarded by residents.mu
}

// residents are the idle residents of a Runner. The zero value is ready, and safe for concurrent use.
type residents struct {
	wanted atomic.Bool    // the Runner has started a WebAssembly program, so it looks at the programs of later commands
	alive  sync.WaitGroup // idle or not

	mu   sync.Mutex
	idle []*resident // the oldest first
}

// runResident has a resident run l, and records the end in res. false: l has not started, and needs a process of its own.
func (r *Runner) runResident(ctx context.Context, c *Command, l *launch, res *Result) bool {
	key, program := r.residentKey(c, l)
	if key == "" {
		return false
	}
	r.meetWebAssembly()
	for {
		h := r.residents.take(key)
		fresh := h == nil
		if fresh {
			if h = r.startResident(c, l, key, program); h == nil {
				return false
			}
		}
		turn, w := *l, h.limits.forNext()
		if c.Within == nil {
			turn.interpret(nil)
		}
		err := r.execute(ctx, h, &turn, w, res)
		if w != nil && w.killed {
			h.spoiled.Store(true)
		} else if err == nil && !fresh && h.peak > 0 {
			res.Usage.MaxMemory = h.peak // that of its cgroup is of all its commands
		}
		r.rest(h)
		if err == nil || fresh {
			return err == nil
		}
	}
}

// residentKey returns all that a process cannot change between two commands, and the program of l. "": l needs a process of its own. The resident itself
// compares the contents of the program.
func (r *Runner) residentKey(c *Command, l *launch) (key, program string) {
	s, ok := r.starter.(*supervisedStarter)
	if !ok || !Interprets() || c.Within == nil && !r.residents.wanted.Load() && (s.one || !strings.HasSuffix(l.path, ".wasm")) {
		return "", "" // to look at each program would slow all other commands down
	}
	if r.reserved > 0 || l.watch != nil || l.foreground || len(l.locks) > 0 || c.Memory > 0 && c.Memory < leastMemory {
		return "", ""
	}
	if program = l.path; c.Within != nil {
		program = c.Argv[0]
	} else if first, ok := firstLine(fromDir(l.dir, program)); !ok || !isWebAssembly(first) || unix.Access(fromDir(l.dir, program), unix.X_OK) != nil {
		return "", ""
	}
	key = fmt.Sprintf("%q %d %d %v %d %d %d %t %t", program, l.umask, l.nice, l.user, c.Memory, c.MemoryRequest, c.MilliCores, l.leash != nil, c.Within != nil)
	for _, f := range append(slices.Clip(c.Within), Folder{Path: fromDir(l.dir, ".")}) {
		var is unix.Stat_t
		if unix.Stat(f.Path, &is) != nil {
			return "", ""
		}
		key += fmt.Sprintf(" %q %d %d", f, is.Dev, is.Ino) // a resident holds its folders, so no other one gets their numbers
	}
	return key, program
}

// startResident starts a resident for commands like c. After nil the caller starts c in the ordinary way, which retries and explains.
func (r *Runner) startResident(c *Command, like *launch, key, program string) *resident {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	in := os.NewFile(uintptr(ends[1]), "resident")
	defer in.Close()
	nowhere := outlet{file: r.null} // until its first command
	l := &launch{path: ownProgram(), argv: []string{WebAssemblyName, residentWord, program}, dir: like.dir, umask: like.umask, nice: like.nice, user: like.user, class: like.class,
		stdin: in, out: nowhere, err: nowhere}
	if like.leash != nil {
		l.leash = NewLeash(Forever) // so the supervisor watches its slot
	}
	h := &resident{key: key, launch: l, socket: ends[0], confined: c.Within != nil}
	if h.limits, err = r.prepareLimits(c, l); err == nil {
		h.process = &supervisedProcess{streams: newStreams(l), from: r.starter.(*supervisedStarter)}
		if err = h.process.from.request(l, h.process); err != nil {
			h.process.release()
		}
	}
	if err != nil {
		h.limits.drop(r, l)
		unix.Close(h.socket)
		return nil
	}
	r.residents.alive.Add(1)
	return h
}

// forNext returns the same limits for another command. w may be nil.
func (w *limited) forNext() *limited {
	if w == nil {
		return nil
	}
	return &limited{groups: w.groups, limit: w.limit}
}

// take removes the resident from the idle ones that has waited least for such a command; nil: there is none.
func (s *residents) take(key string) *resident {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, h := range slices.Backward(s.idle) {
		if h.key == key && h.idle.Stop() {
			s.idle = slices.Delete(s.idle, i, i+1)
			return h
		}
	}
	return nil
}

// rest has h wait for its next command, or ends it.
func (r *Runner) rest(h *resident) {
	if h.dead || h.spoiled.Load() || h.leftInMemory() > maxLeftInMemory || h.confined && !h.stop() {
		r.endResident(h)
		return
	}
	s := &r.residents
	s.mu.Lock()
	defer s.mu.Unlock()
	h.idle = time.AfterFunc(residentIdle, func() {
		s.mu.Lock()
		s.idle = slices.DeleteFunc(s.idle, func(o *resident) bool { return o == h })
		s.mu.Unlock()
		r.endResident(h)
	})
	s.idle = append(s.idle, h)
	s.expire(len(s.idle) - min(maxIdleResidents, 2*runtime.NumCPU()))
}

// expire has the oldest n idle residents end now. The caller has mu.
func (s *residents) expire(n int) {
	for ; n > 0; n-- {
		if h := s.idle[0]; h.idle.Stop() {
			h.idle.Reset(0)
		}
		s.idle = s.idle[1:]
	}
}

// endAll ends the idle residents, and returns when they have ended. No Run may be under way.
func (s *residents) endAll() {
	s.mu.Lock()
	s.expire(len(s.idle))
	s.mu.Unlock()
	s.alive.Wait()
}

// endResident kills h, waits for its end, and frees what it held.
func (r *Runner) endResident(h *resident) {
	defer r.residents.alive.Done()
	if !h.dead {
		h.signal(unix.SIGKILL)
		_, _ = h.await() // no command has an interest in how it ends
	}
	unix.Close(h.socket)
	h.process.release()
	h.limits.drop(r, h.launch)
}

// await waits for the end of the process. A resident starts no processes, so its end leaves no strays.
func (h *resident) await() (ended, error) {
	h.dead = true
	var f finished
	if err := h.process.read(&f); err != nil {
		return ended{}, err
	}
	return f.ended(), f.notStarted()
}

// signal sends sig unless the process has ended: then its number may be another's.
func (h *resident) signal(sig syscall.Signal) bool {
	return !h.process.ended() && h.process.signal(sig)
}

// stop stops all threads of h, and reports whether they have stopped. So a program that has got out of its instance cannot change its folders while this process, which
// may be root's, reads and fills them.
func (h *resident) stop() bool {
	if !h.signal(unix.SIGSTOP) {
		return false
	}
	runs := func(thread string) bool {
		n, _ := strconv.Atoi(filepath.Base(thread))
		return !isStopped(n)
	}
	for look, late := 50*time.Microsecond, time.Now().Add(stopPatience); time.Now().Before(late); look = min(2*look, groupLookMax) {
		threads, _ := filepath.Glob(h.file("task/*"))
		if !slices.ContainsFunc(threads, runs) {
			return len(threads) > 0
		}
		_ = poll(nil, look) // time.Sleep takes a millisecond at least
	}
	return false
}

// file is the path of a file of h in /proc.
func (h *resident) file(name string) string {
	return "/proc/" + strconv.Itoa(h.process.pid()) + "/" + name
}

// leftInMemory returns how many bytes of files in memory count against the limit of h.
func (h *resident) leftInMemory() int64 {
	if h.limits == nil {
		return 0
	}
	g, ok := h.limits.memoryGroup()
	if !ok {
		return 0
	}
	text, _ := field(filepath.Join(g.dir, "memory.stat"), "shmem ")
	n, _ := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	return n
}
