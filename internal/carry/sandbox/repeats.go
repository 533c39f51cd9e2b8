package sandbox

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/homeclient"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/view/files"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file decides whether a command may be repeated. One that has connected to another machine may have sent a request that
// must not be sent twice, so its home lets it fail after a conflict (folder.ErrNotRepeated).

// A networkWatch observes the connections of a command; see connections.Watch.
type networkWatch interface {
	HasConnected() bool
	Close()
}

// A repeatGuard watches a command from its start. Its methods may be called concurrently.
type repeatGuard struct {
	mu    sync.Mutex
	watch networkWatch // nil until the command starts
}

// forbidsRepeat reports whether the command may have connected to another machine. g is nil if that does not matter.
func (g *repeatGuard) forbidsRepeat() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.watch != nil && g.watch.HasConnected()
}

// guardRepeats sets at.guard, unless c may be repeated or has no network. It returns the context in which c has to run, and a
// function to call once its results are complete.
func (s *Sandboxes) guardRepeats(ctx context.Context, c *proc.Command, at *Place) (_ context.Context, release func()) {
	activity := new(view.Activity)
	if at.Repeatable || at.WebAssembly || c.Within != nil {
		return activity.Attach(ctx), func() {}
	}
	if c.Used == nil {
		c.Used = new(proc.Used)
	}
	guard, used := new(repeatGuard), c.Used
	at.guard = guard
	ctx = view.WithSalvage(ctx, at.isFinalStop)
	activity.OnBegin = sync.OnceFunc(func() {
		guard.mu.Lock()
		defer guard.mu.Unlock()
		if guard.watch = s.fakeNetwork; guard.watch == nil {
			guard.watch = s.connections.Watch(used.Family)
		}
	})
	return activity.Attach(ctx), func() {
		if guard.watch != nil {
			guard.watch.Close()
		}
	}
}

// obstacleOf returns the wire.Premises.Obstacle for the reason why a command was stopped. It returns "" if the command needs
// a file that is not shared, or if this node has failed, because even a command that has connected restarts in these cases.
func obstacleOf(why error) string {
	switch {
	case errors.Is(why, view.ErrLocked):
		return wire.ReasonLocked
	case errors.Is(why, wire.ErrInUse):
		return wire.ReasonBeingWritten
	case errors.Is(why, files.ErrOutdated), wire.IsFileChangedError(why):
		return reasonChangedBeforeRead
	}
	for _, limit := range []error{view.ErrNames, view.ErrRename, view.ErrAttributes, errAttributeTool, errOtherProcessor} {
		if errors.Is(why, limit) {
			return fmt.Sprintf("%s (%.500v)", wire.ReasonNeedsHome, why)
		}
	}
	return ""
}

const reasonChangedBeforeRead = "was changed by another process before the command could read it"

var errInterruptedCall = errors.New("a signal may have interrupted one of its system calls, which can happen only on another node")

// sendHomeIfInterrupted returns the result that restarts a failed command at home, if it may have failed because observing
// it has caused an EINTR. It returns false for any other command, and for one that must not be repeated.
func (at *Place) sendHomeIfInterrupted(ran *view.Result, c *proc.Command) (proc.Result, bool) {
	hasFailed := ran.State == task.Failed && ran.Signal == 0 && ran.Exit != proc.ExitFilchFailed && ran.HasFinished
	mayRunAtHome := at.Cold != nil && at.Cold.MayYield && at.OriginMayRun == nil && len(at.NodeDirs) == 0
	if !ran.MayHaveBeenInterrupted || !hasFailed || !mayRunAtHome || at.guard.forbidsRepeat() || !c.Printed.Withhold() {
		return proc.Result{}, false
	}
	return replaceResultWithError(&ran.Result, sendHome(errInterruptedCall)), true
}

// isFinalStop reports whether a command that was stopped because of need must not restart.
func (at *Place) isFinalStop(need view.Need) bool {
	return obstacleOf(need.Why) != "" && at.guard.forbidsRepeat()
}

// finalStopResult returns the result of a command for which isFinalStop is true, with the files that its home will keep.
func (s *Sandboxes) finalStopResult(ran *view.Result, home *homeclient.Client, wholeMachine bool) (proc.Result, *proc.Capture) {
	need := ran.Needs[0]
	if ran.HasFinished || ran.IsSalvaged {
		ran.Changes = ran.Abandoned
	}
	ran.State, ran.Exit, ran.Signal, ran.Err = task.Failed, proc.ExitFilchFailed, 0, nil
	p := stopPremises(need.Path, obstacleOf(need.Why), wholeMachine)
	p.HasConnected, p.ReadOnly = true, len(ran.Changes) == 0
	return s.spoolRejected(ran, home, p)
}

func stopPremises(at, obstacle string, wholeMachine bool) *wire.Premises {
	return &wire.Premises{Machine: wholeMachine, ReadOnly: true, Outdated: path.Clean(strings.TrimPrefix(at, "/")), Obstacle: obstacle}
}

// reportStopAsConflict replaces the result of a command that is about to be sent home because of a file that is in use or keeps
// changing, if the command must not or cannot restart there. The home then treats the stop like any other conflict, so that
// a job which excludes it tries again on a peer.
func (s *Sandboxes) reportStopAsConflict(ctx context.Context, at *Place, res proc.Result, changes *proc.Capture) (proc.Result, *proc.Capture) {
	var p *wire.Premises
	if inUse, ok := errors.AsType[*inUseError](res.Err); ok {
		p = stopPremises(inUse.path, inUse.reason, path.IsAbs(inUse.path))
	} else if changing, ok := errors.AsType[*changingFileError](res.Err); ok {
		p = stopPremises(changing.path, reasonChangedBeforeRead, path.IsAbs(changing.path))
	} else if errors.Is(res.Err, view.ErrAttributes) && at.guard.forbidsRepeat() {
		p = stopPremises(".", obstacleOf(res.Err), false)
	}
	if p == nil || !at.Checks {
		return res, changes
	}
	p.HasConnected = at.guard.forbidsRepeat()
	hasOwnRetries := at.Channel // the executor of a Python worker repeats its calls
	if !p.HasConnected && (hasOwnRetries || !s.homeWantsRejectedResults(ctx, at)) {
		return res, changes
	}
	changes.Close()
	res.Err = errors.New(p.Outdated + " " + p.Obstacle)
	return res, spoolPremises(p)
}

// spoolPremises returns results that have no changes.
func spoolPremises(p *wire.Premises) *proc.Capture {
	spool := proc.NewSpool(wire.MaxResultMemory)
	_ = p.Write(spool) // a spool reports its errors when it is read
	_, _ = spool.Write([]byte{wire.EndOfResults})
	return spool.Capture()
}
