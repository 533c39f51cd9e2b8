package checkpoint

import (
	"errors"
	"io/fs"
	"os"
	"time"
)

// pollInterval is how often a Watcher looks at a file that is written in place. A file that was found closed counts one
// interval later, which shows that the command was not dying, for example for lack of memory.
const pollInterval = 100 * time.Millisecond

// A Watcher finds the complete versions of a checkpoint while one command runs.
type Watcher struct {
	root       *os.Root
	path       string
	isStopping func() bool
	found      func(*Version, error)
	renames    *renameWatch
	stop, done chan struct{}

	// Only the Watcher's goroutine uses the remaining fields, until done is closed.
	accepted    fs.FileInfo // the checkpoint when it was last complete, or when the command started; may be nil
	unconfirmed *Version    // a file that was closed at the last poll, or nil
	problem     error       // why the checkpoint's present state is not complete, or nil
}

var (
	errNotRenamed = errors.New("a directory must be written under another name beside it, and then renamed")
	errKilled     = errors.New("the command was stopped while it may have been writing the file: write another file beside it, and rename that")
)

// watch starts to watch a path below dir, to which a command is about to write. It passes each complete version to found,
// which must release it. isStopping reports whether the command may have been told to stop.
func watch(dir, path string, isStopping func() bool, found func(*Version, error)) (*Watcher, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	w := &Watcher{root: root, path: path, isStopping: isStopping, found: found, stop: make(chan struct{}), done: make(chan struct{})}
	if w.renames, err = watchRenames(dir, path); err != nil {
		root.Close()
		return nil, err
	}
	w.accepted, _ = root.Lstat(path)
	go w.run()
	return w, nil
}

func (w *Watcher) run() {
	defer close(w.done)
	polls := time.NewTicker(pollInterval)
	defer polls.Stop()
	for {
		select {
		case <-w.renames.wake:
		case <-polls.C:
			w.confirm()
		case <-w.stop:
			return
		}
		w.look(false)
		if w.unconfirmed != nil {
			polls.Reset(pollInterval)
		}
	}
}

// look examines the checkpoint if it has changed. hasExited says that the command has ended without being killed.
func (w *Watcher) look(hasExited bool) {
	wasRenamed := w.renames.poll()
	info, err := w.root.Lstat(w.path)
	switch {
	case err != nil || info.Mode()&fs.ModeCharDevice != 0: // an overlay marks a deleted file with a device
		return
	case !wasRenamed && isSameVersion(info, w.accepted):
		return
	case !wasRenamed && w.unconfirmed != nil && isSameVersion(info, w.unconfirmed.entries[0].info):
		return
	case !wasRenamed && info.IsDir():
		w.problem = errNotRenamed
		return
	}
	v, err := openVersion(w.root, w.path)
	if w.problem = err; err != nil {
		return
	}
	isRenamed := wasRenamed && w.renames.isUntouched() && isAsRenamed(v)
	switch {
	case isRenamed, hasExited && !v.entries[0].info.IsDir():
		w.accept(v)
	case v.entries[0].info.IsDir():
		w.problem = errNotRenamed
		v.release()
	case w.isStopping():
		w.problem = errKilled
		v.release()
	default:
		w.unconfirmed.release()
		w.unconfirmed = v
	}
}

// confirm accepts the file that was found closed, unless it has changed since.
func (w *Watcher) confirm() {
	v := w.unconfirmed
	w.unconfirmed = nil
	if v != nil && v.entries[0].check() == nil {
		w.accept(v)
	} else {
		v.release()
	}
}

func (w *Watcher) accept(v *Version) {
	w.unconfirmed.release()
	w.unconfirmed, w.accepted = nil, v.entries[0].info
	w.found(v, nil)
}

// CatchUp makes sure that the Watcher sees a rename that follows, even if the checkpoint's directory has only just appeared.
// It may be called at any time, and w may be nil.
func (w *Watcher) CatchUp() {
	if w != nil {
		w.renames.catchUp()
	}
}

// Stop looks at the checkpoint for the last time, after the command has ended. hasExited says that
// no signal has ended the command. w may be nil.
func (w *Watcher) Stop(hasExited bool) {
	if w == nil {
		return
	}
	close(w.stop)
	<-w.done
	isStopping := w.isStopping()
	if hasExited || isStopping { // otherwise an unannounced kill may have closed the file
		w.confirm()
	}
	w.look(hasExited && !isStopping)
	if w.unconfirmed != nil {
		w.unconfirmed.release()
		w.problem = errKilled
	}
	if w.problem != nil {
		w.found(nil, w.problem)
	}
	w.renames.close()
	w.root.Close()
}
