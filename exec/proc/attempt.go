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
	// scarcePatience is how long a command waits for what the system has too little of while no
	// other command of the Runner holds any of it.
	scarcePatience = 20 * time.Second

	// busyPatience is how long a program may be open for writing (ETXTBSY): what writes it is about to close it.
	busyPatience = 2 * time.Second

	// mostKilled is how many supervisors may be killed, one after the other, before they have started a command.
	mostKilled = 5

	scarceFirst = 5 * time.Millisecond
	scarceMost  = time.Second
)

// attempt starts l, waits for its end and records that in res. It tries again as long as that may help: by an interpreter;
// outside of its cgroups, if these let nothing in; and, if the system has no more processes, open files or
// memory, whenever another command has ended, as xargs does. An error says why l could not be started.
func (r *Runner) attempt(ctx context.Context, l *launch, w *limited, res *Result) error {
	var since time.Time // when l had to wait first
	killed := 0         // how many supervisors were killed before they started l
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

// tellScarce logs once what commands wait for.
func (r *Runner) tellScarce(err error) {
	if r.notice != nil {
		r.running.once.Do(func() { r.notice("commands wait until others have ended: " + exhaustedHint(err)) })
	}
}

// running are the commands that run.
type running struct {
	once  sync.Once   // for tellScarce
	waits sync.Once   // for the Notice of a command that waits for devices or memory
	vain  atomic.Bool // the last command that waited for its start got none: the next ones need not

	mu    sync.Mutex // guards the rest
	all   map[process]*launch
	ended chan struct{} // closed when the next one that has started ends; nil while nothing waits for that
}

// add counts p until the function that it returns is called.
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

// Signal sends a signal to all commands that run, with what they have started in their groups. Those with Foreground are left out: they get what a terminal sends
// without that. And what a Leash has stopped stays so.
func (r *Runner) Signal(sig syscall.Signal) {
	r.running.mu.Lock()
	defer r.running.mu.Unlock()
	for p, l := range r.running.all {
		if !l.foreground && !l.leash.stops() && p.pid() > 0 {
			p.signal(sig)
		}
	}
}

// any reports whether a command has started and not ended.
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
