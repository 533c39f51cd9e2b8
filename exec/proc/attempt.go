package proc

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// scarcePatience is how long a command waits for an exhausted system resource while no other command of the Runner
	// is running that could release it.
	scarcePatience = 20 * time.Second

	// busyPatience is how long a start is retried after ETXTBSY. The program's writer is probably about to close it.
	busyPatience = 2 * time.Second

	// mostKilled is the number of supervisors that may die before starting a command until the command fails.
	mostKilled = 5

	scarceFirst = 5 * time.Millisecond
	scarceMost  = time.Second
)

// attempt starts l, waits for it to exit, and records the result in res. It retries a failed start as long as that may
// help: through an interpreter after ENOEXEC, outside the command's cgroups if they cannot be entered, and, like xargs,
// whenever another command exits if the system is out of processes, file descriptors or memory. It returns an error
// only if l could not be started.
func (r *Runner) attempt(ctx context.Context, l *launch, w *limited, res *Result) error {
	var since time.Time // when l first had to wait
	killed := 0         // supervisors that died before they started l
	for pause := scarceFirst; ; res.Start = time.Now() {
		err := r.execute(ctx, r.starter, l, w, res)
		patience := scarcePatience
		switch {
		case err == nil:
			r.running.vain.Store(false)
			return nil
		case errors.Is(err, syscall.ENOEXEC) && r.interpreted(l):
			continue
		case errors.Is(err, errNotBegun):
			if killed++; killed < mostKilled {
				continue
			}
			return &Failure{Op: "cannot start a command", Err: ErrSupervisorLost}
		case exhausted(err):
			r.tellScarce(err)
			if r.running.any() {
				since = time.Time{}
				r.running.vain.Store(false)
			}
		case errors.Is(err, syscall.ETXTBSY):
			patience = busyPatience
		case w.leaveGroups(r, l):
			continue
		default:
			return err
		}
		if since.IsZero() {
			since = time.Now()
		}
		if vain := r.running.vain.Load(); vain && exhausted(err) || time.Since(since) > patience {
			r.running.vain.Store(vain || exhausted(err))
			return err
		}
		again := time.NewTimer(pause)
		select {
		case <-r.running.next():
		case <-again.C:
			pause = min(2*pause, scarceMost)
		case <-ctx.Done():
			again.Stop()
			res.stopped(ctx)
			return nil
		}
		again.Stop()
	}
}

// tellScarce gives notice, once per Runner, that commands are waiting for an exhausted resource.
func (r *Runner) tellScarce(err error) {
	if r.notice != nil {
		r.running.once.Do(func() { r.notice("new commands are waiting for running commands to finish: " + exhaustedHint(err)) })
	}
}

// running is the set of a Runner's running commands.
type running struct {
	once  sync.Once   // for tellScarce
	waits sync.Once   // for the Notice of a command that waits for devices or memory
	vain  atomic.Bool // the last command that waited for a resource timed out, so later commands fail at once

	mu    sync.Mutex // guards the rest
	all   map[process]*launch
	ended chan struct{} // closed when the next started command exits; nil if there is no waiter
}

// add registers p until the returned function is called.
func (r *running) add(p process, l *launch) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all == nil {
		r.all = make(map[process]*launch)
	}
	r.all[p] = l
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.all, p)
		if r.ended != nil && p.pid() > 0 {
			close(r.ended)
			r.ended = nil
		}
	}
}

// Signal sends sig to the process groups of all running commands. It skips Foreground commands, which already receive
// the terminal's signals, and commands that their Leash has suspended, which stay suspended.
func (r *Runner) Signal(sig syscall.Signal) {
	r.running.mu.Lock()
	defer r.running.mu.Unlock()
	for p, l := range r.running.all {
		if !l.foreground && !l.leash.stops() && p.pid() > 0 {
			p.signal(sig)
		}
	}
}

// any reports whether any command has started and not yet exited.
func (r *running) any() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for p := range r.all {
		if p.pid() > 0 {
			return true
		}
	}
	return false
}

// next returns a channel that is closed when the next command ends.
func (r *running) next() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended == nil {
		r.ended = make(chan struct{})
	}
	return r.ended
}
