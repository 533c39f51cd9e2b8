package view

import (
	"context"
	"sync"
)

// An Activity observes a command in order to decide whether it is stalled, and whether it can be stopped. It is safe for
// concurrent use.
type Activity struct {
	// OnBegin, unless it is nil, is called just before the command starts. Set it before Attach.
	OnBegin func()

	mu         sync.Mutex
	command    Observed // nil unless the command is running
	hasStarted bool
	stopped    bool
}

// An Observed is a running command.
type Observed interface {
	// IsBlocked reports whether the command waits for the home node.
	IsBlocked() bool
	// Freeze suspends the command's processes until thaw is called. It returns false if some of them may still run.
	Freeze() (thaw func(), ok bool)
}

type activityKey struct{}

// Attach returns a context that connects the command of View.Run to a.
func (a *Activity) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, activityKey{}, a)
}

// ActivityOf returns the Activity that is attached to ctx, or a new one that nobody observes.
func ActivityOf(ctx context.Context) *Activity {
	if a, ok := ctx.Value(activityKey{}).(*Activity); ok {
		return a
	}
	return new(Activity)
}

// Begin records that the command is about to start, and returns false if Stop has forbidden that. A command that is
// not observed is passed as nil, and cannot be stopped. View.Run calls Begin and End itself.
func (a *Activity) Begin(command Observed) bool {
	if a.OnBegin != nil {
		a.OnBegin()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.hasStarted, a.command = true, command
	return !a.stopped
}

// End records that the command has ended.
func (a *Activity) End() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.command = nil
}

// IsWaiting reports whether the command is still being prepared, or is waiting for the home node.
func (a *Activity) IsWaiting() bool {
	a.mu.Lock()
	command, hasStarted := a.command, a.hasStarted
	a.mu.Unlock()
	return !hasStarted || command != nil && command.IsBlocked()
}

// MayStop reports whether Stop would succeed now.
func (a *Activity) MayStop() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mayStop()
}

func (a *Activity) mayStop() bool {
	return !a.hasStarted || a.command != nil
}

// Stop returns false if the command is not observed or has ended, or if confirm returns false. Otherwise the
// command can no longer start or continue, and the caller must cancel it. The command is frozen during the call of confirm, so
// that it cannot make the answer untrue.
func (a *Activity) Stop(confirm func() bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stopped || !a.mayStop() {
		return a.stopped
	}
	thaw, isFrozen := func() {}, true
	if a.command != nil {
		thaw, isFrozen = a.command.Freeze()
	}
	a.stopped = isFrozen && confirm()
	if !a.stopped {
		thaw()
	}
	return a.stopped
}
