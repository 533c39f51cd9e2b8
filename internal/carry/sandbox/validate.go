package sandbox

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/command/proc"
)

// This file collects the premises of a command, which its home validates (see folder/validate.go).

// premisesOf returns the facts about the home that a finished command has relied on. edited is the first change at
// home while the command ran. ahead is the offset of the home's clock in nanoseconds. version returns the
// version that a file had at home.
func premisesOf(ran *view.Result, wholeMachine bool, edited wire.HomeEdit, ahead int64, version func(was *view.Entry) uint64) *wire.Premises {
	p := &wire.Premises{Machine: wholeMachine, ReadOnly: len(ran.Changes) == 0, ClaimedDirs: claimedDirs(ran.Changes)}
	p.Claims = wire.Claims{Claimant: ran.Claims.Claimant, Expected: expectedNames(&ran.Claims, ahead, withoutRoot)}
	p.Claims.Holds = holdValues(ran.Claims.Holds, withoutRoot)
	p.Claims.SawCurrentFiles = ran.Claims.SawCurrentFiles && wholeMachine // a carried directory is listed only once
	exclusive := slices.ContainsFunc(ran.Locks, func(l view.Lock) bool { return l.Exclusive })
	changed := make(map[string]*view.Change, len(ran.Changes))
	deleted := make(map[string]uint64) // how many names were deleted in each directory
	for i := range ran.Changes {
		c := &ran.Changes[i]
		appended := c.Mode&fs.ModeAppend != 0
		if c.Op == view.Deleted {
			deleted[path.Dir(c.Path)]++
		}
		if !appended {
			changed[path.Join("/", c.Path)] = c
		}
		if was := wire.RootRelative(c.Was); was.Path != "" && was.Mode.IsRegular() && (!appended || exclusive) {
			was.MTime, was.Version = was.MTime+ahead, version(&was)
			p.Files = append(p.Files, wire.FilePremise{Entry: was, AppendedUnderLock: appended})
		}
	}
	if wholeMachine { // otherwise the command sees only a part of each directory
		addDirectories(p, ran.Changes, changed, deleted)
	}
	for i := 0; i < len(ran.Absent) && (!p.ReadOnly || exclusive); i++ {
		p.Absent = append(p.Absent, ran.Absent[i][1:])
	}
	for _, l := range ran.Locks {
		c := changed[l.Path]
		l.Path, p.Edited = l.Path[1:], strings.TrimPrefix(edited.Path, "/")
		if edited.IsUnknown {
			p.Edited = cmp.Or(l.Path, ".") // the lock stands for the files that it protects
		}
		p.Guarded = p.Guarded || l.Exclusive && (c == nil && !l.Record || c != nil && c.Size == 0)
		if c != nil && !c.Mode.IsDir() {
			l.Path = wire.SkippedLockPlaceholder // the home checks this file for locks, and must not find the command's own
		}
		p.Locks = append(p.Locks, l)
	}
	if ran.Claims.HasMarker || len(ran.Claims.Holds) > 0 { // the home writes the results of a command with a lock without a gap after their check
		p.Locks = append(p.Locks, wire.MarkerLock)
	}
	return p
}

func addDirectories(p *wire.Premises, changes []view.Change, changed map[string]*view.Change, deleted map[string]uint64) {
	parents := make(map[string]bool)
	for i := range changes {
		c := &changes[i]
		dir := path.Dir(c.Path)
		switch {
		case c.Op == view.Deleted && c.Mode.IsDir():
			p.Emptied = append(p.Emptied, wire.PathValue{Path: c.Path[1:], Is: deleted[c.Path]})
		case c.Op != view.Deleted && dir != "/" && !parents[dir] && (changed[dir] == nil || changed[dir].Op == view.Attributes):
			parents[dir] = true
			p.Parents = append(p.Parents, dir[1:])
		}
	}
}

// changeWriter backdates the changes of a command in directory mode if a file was edited meanwhile. It returns a
// function that encodes the changes with the facts that the command has relied on.
func (b *pooledSandbox) changeWriter(ctx context.Context, ran *view.Result, at Place) func(io.Writer, []view.Change) error {
	if !at.Checks {
		return b.client.WriteChanges
	}
	first := b.askFirstHomeEdit(ctx, ran)
	backdateResults(first, ran, b.client.ClockOffset())
	p := premisesOf(ran, false, first, b.client.ClockOffset(), func(was *view.Entry) uint64 { return b.filesByPath[was.Path].Version })
	p.KeptAttempt, p.HasConnected = at.receiptRequest(ran), at.guard.forbidsRepeat()
	p.Originals = findOriginals(ran.Changes, b.mayHaveRead(), func(at string) (int64, bool) {
		e, ok := b.filesByPath[at]
		return e.MTime, ok && e.Mode.IsRegular()
	})
	return func(w io.Writer, changes []view.Change) error {
		if err := p.Write(w); err != nil {
			return err
		}
		return b.client.WriteChanges(w, changes)
	}
}

// hasResults reports whether a command has anything for its home to validate or apply.
func hasResults(ran *view.Result, at Place) bool {
	hasPremises := len(ran.Locks)+len(ran.Claims.Holds)+len(ran.Claims.Missed)+len(ran.Claims.Awaited) > 0
	return len(ran.Changes)+len(ran.Times) > 0 || at.Checks && hasPremises && ran.State != task.Cancelled
}

// outdatedReadResult returns the result of a command that could not read a file of a snapshot, because other tasks keep
// changing it. The home treats the results as a conflict, so the command eventually runs alone. Sending it to the
// machine with the original files would not help, and that machine may be off.
func (s *Sandboxes) outdatedReadResult(c *machineView, ran *view.Result) (proc.Result, *proc.Capture) {
	at := ran.Needs[0].Path
	failed := view.Result{Result: proc.Result{Start: ran.Start, Outcome: task.Outcome{
		State: task.Failed, Exit: proc.ExitFilchFailed, Wall: ran.Wall, Err: errors.New(at + " " + wire.ReasonOtherTask + " before the command could read it"),
	}}}
	return s.spoolChanges(&failed, c.remote.client, func(w io.Writer, none []view.Change) error {
		p := wire.Premises{Machine: true, ReadOnly: true, Outdated: strings.TrimPrefix(at, "/")}
		if err := p.Write(w); err != nil {
			return err
		}
		return c.remote.writeChanges(w, none)
	})
}
