//go:build amd64 || arm64

package view

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/carry/view/files"
)

// This file notices that a command waits for a lock file of another process. The command's view never shows the release,
// so it is aborted once the home node reports it. If the command gives up before that, Claims.Awaited lets the home node
// decide whether the failure counts.

const (
	// RenewalInterval is how often a running command renews its reservations, and asks for the names that it waits for.
	RenewalInterval = time.Second
	// A command counts as waiting for a name after minAttempts uses of it. Uses within attemptDuration are one attempt,
	// because most programs look a name up several times to use it once.
	minAttempts, attemptDuration = 3, 5 * time.Millisecond
	// maxAttemptedNames limits the names that are tracked for one command. At the limit, those that it has used only once
	// are forgotten.
	maxAttemptedNames = 4096
)

// attempts counts how often a command has used a name that may be a lock.
type attempts struct {
	count   int
	last    time.Time
	isClaim bool // the command has tried to create the name
}

// recordAttempt records that the command uses an existing name that may be a lock.
func (r *runningCommand) recordAttempt(at string, isClaim bool) {
	t, now := &r.creations.claims, time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.attempts[at]
	if a == nil {
		if len(t.attempts) >= maxAttemptedNames {
			maps.DeleteFunc(t.attempts, func(_ string, a *attempts) bool { return a.count == 1 })
		}
		if t.attempts == nil || len(t.attempts) >= maxAttemptedNames {
			t.attempts = make(map[string]*attempts)
		}
		a = new(attempts)
		t.attempts[at] = a
	}
	a.isClaim = a.isClaim || isClaim
	if now.Sub(a.last) >= attemptDuration {
		a.count, a.last = a.count+1, now
	}
}

// UsesPossibleLock implements files.ClaimWatcher.
func (w writeWatcher) UsesPossibleLock(thread uint32, at string) {
	if one := w.uniqueCommandOf(thread); one != nil {
		one.recordAttempt(at, false)
	}
}

// awaitedNames returns the possible locks for whose attempts matters is true. A name that the command has changed is not
// the lock of another process.
func (r *runningCommand) awaitedNames(matters func(attempts) bool) (all []AwaitedName) {
	t, matching := &r.creations.claims, make(map[string]attempts)
	t.mu.Lock()
	for at, a := range t.attempts {
		if matters(*a) {
			matching[at] = *a
		}
	}
	t.mu.Unlock()
	for at, a := range matching {
		if r.hasTouched(at) {
			continue
		}
		if _, isTaken := t.takenDir(at); isTaken {
			all = append(all, AwaitedName{Path: at, IsNew: true})
		} else if e := r.original(at); e != nil {
			name := AwaitedName{Path: at}
			// A small file with contents may be a setting or a counter, and a new version of it releases nothing.
			if isLock := a.isClaim || e.Size == 0 && !isDir(e) || files.HasLockName(at); isLock && a.count >= minAttempts {
				name.MTime = e.MTime
			}
			all = append(all, name)
		}
	}
	return all
}

// missedNames returns Claims.Missed. It leaves out the names that the command has created since, because the home node
// checks them as new files, and adds the directories that it has moved or removed without knowing their entries.
func (r *runningCommand) missedNames() (all []string) {
	t := &r.creations.claims
	t.mu.Lock()
	missed, taken := slices.Collect(maps.Keys(t.missed)), slices.Collect(maps.Keys(t.takenDirs))
	t.mu.Unlock()
	for _, at := range missed {
		if slices.Contains(taken, at) || !r.hasTouched(at) {
			all = append(all, at)
		}
	}
	for _, dir := range taken {
		if _, exists := r.typeOf(dir); !exists {
			all = append(all, dir)
		}
	}
	return all
}

// heldDirs returns the reserved directories that the command still has, and whether it has removed any since the last
// call. A command that has released a lock must not keep others from taking it. A directory is reserved before its mkdir
// proceeds, so it counts as removed only if its reservation is at least as old as grace.
func (r *runningCommand) heldDirs(grace time.Duration) (held []string, hasReleased bool) {
	t := &r.creations.claims
	t.mu.Lock()
	defer t.mu.Unlock()
	before := len(t.held)
	maps.DeleteFunc(t.held, func(dir string, since time.Time) bool { return time.Since(since) >= grace && !r.hasTouched(dir) })
	return slices.Collect(maps.Keys(t.held)), len(t.held) < before
}

// watchClaims connects a command that is about to start to the Arbiter of its context. The returned function sets
// res.Claims once the command has ended, and ends the reservations that its results do not need.
func (v *View) watchClaims(one *runningCommand, handlers *seccompHandlers) (end func(res *Result)) {
	if one.filesAtStart == nil {
		return func(*Result) {}
	}
	handlers.onClaim = func(n *seccompNotification, call *claimSyscall) { v.handleClaim(one, n, call) }
	arbiter, ok := one.ctx.Value(arbiterKey{}).(Arbiter)
	if !ok {
		return func(*Result) {}
	}
	one.creations.claims.connect(arbiter)
	one.holds.holder, one.holds.byPath, one.holds.unavailable = arbiter, make(map[string]*heldLock), make(map[string]bool)
	one.holds.recheck = func(ctx context.Context) error { return v.recheck(ctx, one.moment, one.mayStayOutdatedUnderLock) }
	ctx, cancel := context.WithCancel(one.ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() { one.keepRenewingClaims(ctx) })
	return func(res *Result) {
		cancel()
		renewing.Wait()
		res.Claims = Claims{Claimant: arbiter.Claimant(), Missed: one.missedNames(), HasMarker: one.hasMarker()}
		one.endHolds(res, res.State == task.Cancelled || len(res.Needs) > 0)
		if res.State == task.Failed {
			res.Claims.Awaited = one.awaitedNames(func(attempts) bool { return true })
		}
		held, hasReleased := one.heldDirs(0)
		if res.State != task.Done || len(res.Needs) > 0 { // the attempt may be discarded
			held, hasReleased = nil, hasReleased || len(held) > 0
		}
		if hasReleased {
			arbiter.Renew(context.WithoutCancel(ctx), held, new(Claims))
		}
	}
}

// keepRenewingClaims renews the command's reservations until ctx ends. It aborts the command if it waits in vain.
func (r *runningCommand) keepRenewingClaims(ctx context.Context) {
	tick := time.NewTicker(RenewalInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if need := r.renewClaims(ctx); need != nil && ctx.Err() == nil {
			r.abort(need.Path, need.Why)
			return
		}
	}
}

// renewClaims calls Arbiter.Renew if the command has claims, or has had some since the last call.
func (r *runningCommand) renewClaims(ctx context.Context) *Need {
	isWaiting := func(a attempts) bool { return a.count >= minAttempts && time.Since(a.last) < RenewalInterval }
	claims := Claims{Missed: r.missedNames(), Awaited: r.awaitedNames(isWaiting)}

	t := &r.creations.claims
	t.turn <- struct{}{}
	defer func() { <-t.turn }()
	held, hasReleased := r.heldDirs(RenewalInterval)
	if !hasReleased && len(held)+len(claims.Missed)+len(claims.Awaited) == 0 {
		return nil
	}
	return t.arbiter.Renew(ctx, held, &claims)
}
