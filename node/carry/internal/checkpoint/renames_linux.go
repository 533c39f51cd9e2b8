package checkpoint

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// openFlags keep a command from making the node wait for a pipe.
const openFlags = os.O_RDONLY | syscall.O_NONBLOCK

// A renameWatch uses inotify to tell when something is renamed to a path from the same directory. A rename from
// elsewhere does not count, because an overlay also uses one to copy up a file that is about to be modified.
//
// In an overlay's upper layer, the path's directory appears only with the first write below it. Until then, the watch is on
// its deepest ancestor.
type renameWatch struct {
	wake    chan struct{} // receives a value when there may be events
	file    *os.File
	fd      int
	reading sync.WaitGroup

	mu        sync.Mutex // guards the fields below
	isClosed  bool
	dir       string   // the directory that is being watched
	watched   int32    // its watch descriptor
	missing   []string // the elements of the path below dir
	cookie    uint32   // identifies the last rename from the path's directory
	isRenamed bool     // the last event about the path was a rename to it
	isNews    bool     // poll has not reported that rename
}

const watchedEvents = unix.IN_MOVE | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MODIFY | unix.IN_CLOSE_WRITE | unix.IN_ONLYDIR | unix.IN_DONT_FOLLOW

func watchRenames(dir, at string) (*renameWatch, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("cannot watch the checkpoint (raise fs.inotify.max_user_instances): %w", err)
	}
	w := &renameWatch{wake: make(chan struct{}, 1), file: os.NewFile(uintptr(fd), "inotify"), fd: fd, dir: dir, missing: strings.Split(path.Clean(at), "/")}
	watched, err := unix.InotifyAddWatch(fd, dir, watchedEvents)
	if err != nil {
		w.file.Close()
		return nil, fmt.Errorf("cannot watch the checkpoint (raise fs.inotify.max_user_watches): %w", err)
	}
	w.watched = int32(watched)
	w.descend()
	conn, _ := w.file.SyscallConn() // fails only for a closed file
	w.reading.Go(func() {
		_ = conn.Read(func(uintptr) bool { // returns when the file is closed
			w.mu.Lock()
			defer w.mu.Unlock()
			w.drain()
			return false
		})
	})
	return w, nil
}

// descend moves the watch as close to the path as possible.
func (w *renameWatch) descend() {
	for len(w.missing) > 1 {
		below := filepath.Join(w.dir, w.missing[0])
		watched, err := unix.InotifyAddWatch(w.fd, below, watchedEvents)
		if err != nil {
			return
		}
		_, _ = unix.InotifyRmWatch(w.fd, uint32(w.watched)) // its events would be ignored
		w.dir, w.watched, w.missing = below, int32(watched), w.missing[1:]
	}
}

// drain handles the waiting events. The caller must hold w.mu.
func (w *renameWatch) drain() {
	var buffer [4096]byte
	for {
		n, err := unix.Read(w.fd, buffer[:])
		if err == unix.EINTR {
			continue
		}
		if n <= 0 {
			return
		}
		for b := buffer[:n]; len(b) >= unix.SizeofInotifyEvent; {
			field := func(i int) uint32 { return binary.NativeEndian.Uint32(b[4*i:]) }
			end := unix.SizeofInotifyEvent + int(field(3))
			w.handle(int32(field(0)), field(1), field(2), strings.TrimRight(string(b[unix.SizeofInotifyEvent:end]), "\x00"))
			b = b[end:]
		}
	}
}

func (w *renameWatch) handle(watched int32, mask, cookie uint32, name string) {
	if mask&unix.IN_Q_OVERFLOW != 0 {
		w.isRenamed = false
	}
	if len(w.missing) > 1 {
		w.descend()
	}
	if watched != w.watched {
		return
	}
	if mask&unix.IN_MOVED_FROM != 0 {
		// An exchange of two names, as over an overlay's whiteout, also reports a rename away from the path. If the path
		// is really gone, whatever takes its place causes another event.
		w.cookie = cookie
		return
	}
	if name != w.missing[0] {
		return
	}
	w.isRenamed = mask&unix.IN_MOVED_TO != 0 && cookie == w.cookie
	w.isNews = w.isRenamed
	if mask&unix.IN_MODIFY == 0 {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// poll reports whether something has been renamed to the path since the last call, and is still there.
func (w *renameWatch) poll() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drain()
	isNews := w.isNews && w.isRenamed
	w.isNews = false
	return isNews
}

// isUntouched reports whether nothing has happened to the path since the rename that poll has reported.
func (w *renameWatch) isUntouched() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drain()
	return w.isRenamed && !w.isNews
}

func (w *renameWatch) catchUp() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isClosed {
		w.descend()
	}
}

func (w *renameWatch) close() {
	w.mu.Lock()
	w.isClosed = true
	w.mu.Unlock()
	w.file.Close()
	w.reading.Wait()
}

// isAsRenamed reports whether the timestamps of a version that was renamed into place show no later change, such as the
// beginning of its deletion. A rename sets the ctime of a directory, and a change of its entries also sets its mtime.
func isAsRenamed(v *Version) bool {
	top := v.entries[0]
	if !top.info.IsDir() {
		return true
	}
	now, err := top.file.Stat()
	if err != nil || ctimeOf(now) != ctimeOf(top.info) {
		return false
	}
	renamedAt := ctimeOf(now)
	isExplained := now.ModTime().UnixNano() != renamedAt
	for _, e := range v.entries[1:] {
		if ctimeOf(e.info) > renamedAt {
			return false
		}
		// The last file may have been created within the same tick of the clock as the rename.
		isExplained = isExplained || ctimeOf(e.info) == renamedAt
	}
	return isExplained
}

func ctimeOf(info fs.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Ctim.Nano() }

// checkClosed returns errWriting if a process has the file open for writing. The kernel refuses a read lease then.
func checkClosed(file *os.File) error {
	conn, err := file.SyscallConn()
	if err != nil {
		return err
	}
	_ = conn.Control(func(fd uintptr) { // SyscallConn has shown that the file is open
		// A broken lease raises SIGIO by default. The Go runtime already uses and ignores SIGURG.
		_, _ = unix.FcntlInt(fd, unix.F_SETSIG, int(unix.SIGURG))
		if _, err = unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_RDLCK); err == nil {
			_, _ = unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_UNLCK) // fails only if another check has released it
		}
	})
	switch err {
	case nil:
		return nil
	case unix.EAGAIN:
		return errWriting
	}
	return fmt.Errorf("the node's file system cannot tell whether it is still being written: %w", err)
}
