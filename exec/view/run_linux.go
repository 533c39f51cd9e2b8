package view

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
)

// A running command is known by the namespace of mounts that its processes are in.
type runningCommand struct {
	mountNamespace uint64
	cancel         context.CancelCauseFunc

	appends *appendTracker

	mu              sync.Mutex
	needs           []Need
	copiedHardLinks []string // see Result
}

// errMustRunAtHome is why a command was ended that has to run at home.
var errMustRunAtHome = errors.New("the command must run on the job's home node, because it needs files that are not available to other nodes")

// execute runs c, which finds the home's files below at, and ends what it leaves behind. a gets the files that c has only appended to. Without a moment these are in an
// ordinary folder.
func (v *View) execute(ctx context.Context, r *proc.Runner, c proc.Command, m moment, a *appendTracker, at string, res *Result) error {
	inode, err := inodeOf(c.Watch.Namespaces[len(c.Watch.Namespaces)-1])
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	one := &runningCommand{mountNamespace: inode, cancel: cancel, appends: a}
	var renames func(string)
	if v.xattrPrefix == userXattrPrefix && m != nil {
		c.Watch.Filter = renameFilter()
		renames = func(path string) {
			if v.isUnrenamableDir(ctx, m, a.upperDir, path) {
				one.abort(path, ErrRename)
			}
		}
	}
	locks := make(map[Lock]bool) // only the server uses it until it has ended
	s, socket, err := newSeccompServer(a, at, renames, func(l Lock) {
		if !locks[l] {
			locks[l] = true
			v.checkLock(ctx, m, one, l)
		}
	})
	if err != nil {
		return err
	}
	c.Watch.Listener = socket
	v.mu.Lock()
	v.running[inode] = one
	v.mu.Unlock()
	res.Result = r.Run(ctx, c)
	socket.Close()
	if res.State == task.Cancelled {
		cancel(nil)
	}
	behind := &leftoverReaper{mountNamespace: inode, ctx: ctx}
	if m != nil {
		behind.waitingThreads = m.Waiting
	}
	err = s.shutdown(behind)
	res.Locks = slices.Collect(maps.Keys(locks))
	v.mu.Lock()
	delete(v.running, inode)
	v.mu.Unlock()
	one.mu.Lock()
	defer one.mu.Unlock()
	res.copiedHardLinks = one.copiedHardLinks
	if res.Needs = one.needs; behind.killedBusyName != "" && len(one.needs) == 0 {
		res.Needs = []Need{{behind.killedBusyName, errBackgroundProcess}}
	}
	return err
}

// abortThread ends the command to which a thread belongs: it waits for what its home does not give out.
func (v *View) abortThread(thread uint32, path string, why error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, one := range v.commandsOf(int(thread)) {
		one.abort(path, why)
	}
}

// A watcher passes on to the commands of a View what package files sees them do.
type writeWatcher struct{ *View }

func (w writeWatcher) Appends(thread uint32, path string, writeOnly bool) {
	if one := w.uniqueCommandOf(thread); one != nil {
		one.appends.recordAppend(path)
		if writeOnly && w.notifyAppend != nil {
			w.notifyAppend(path)
		}
	}
}

// CopiesLinked notes the file for every running command if it cannot tell to which one the thread belongs, because a
// false alarm costs only a run at home.
func (w writeWatcher) CopiesLinked(thread uint32, path string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, one := range w.commandsOf(int(thread)) {
		one.mu.Lock()
		one.copiedHardLinks = append(one.copiedHardLinks, path)
		one.mu.Unlock()
	}
}

func (w writeWatcher) MovesDeep(thread uint32, path string) {
	if one := w.uniqueCommandOf(thread); one != nil {
		one.abort(path, errDeepRename)
	}
}

// uniqueCommandOf returns the command to which a thread belongs, or nil if that is not known.
func (v *View) uniqueCommandOf(thread uint32) *runningCommand {
	v.mu.Lock()
	defer v.mu.Unlock()
	if all := v.commandsOf(int(thread)); len(all) == 1 {
		return all[0]
	}
	return nil
}

// abort ends a command that has to run at home.
func (r *runningCommand) abort(path string, why error) {
	r.mu.Lock()
	r.needs = append(r.needs, Need{path, why})
	r.mu.Unlock()
	r.cancel(errMustRunAtHome)
	killAll(processesInNamespace(r.mountNamespace))
}

// isUnrenamableDir reports whether rename(2) would fail because a path is a folder of the home: an overlay that an ordinary user mounts returns EXDEV. mv would then copy
// all that is in it.
func (v *View) isUnrenamableDir(ctx context.Context, m moment, upper, path string) bool {
	l := changeCollector{moment: m, xattrPrefix: v.xattrPrefix}
	if opaque, _ := l.overlayXattr(filepath.Join(upper, path), "opaque"); opaque == "y" {
		return false // the command has made it anew
	}
	e, err := m.Find(ctx, path)
	return err == nil && isDir(e)
}

// commandsOf returns the command to which a thread belongs, or all that run if that is not to be known: none may go on with a file that it has not got. This
// process and the holder report their errors themselves. The caller holds the lock.
func (v *View) commandsOf(thread int) []*runningCommand {
	if _, err := os.Stat("/proc/self/task/" + strconv.Itoa(thread)); err == nil {
		return nil
	}
	for p, ok := readProcess(thread); ok; p, ok = readProcess(p.parent) {
		if one := v.running[mountNamespaceOf(p.pid)]; one != nil {
			return []*runningCommand{one}
		}
		if p.pid == v.holder.PID {
			return nil
		}
	}
	return slices.Collect(maps.Values(v.running))
}
