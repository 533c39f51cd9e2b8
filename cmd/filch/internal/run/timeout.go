package run

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
)

// A timeoutError is the cause of an attempt that ran too long.
type timeoutError struct{ limit time.Duration }

func (t timeoutError) Error() string {
	return fmt.Sprintf("timed out after %v", t.limit.Round(time.Millisecond))
}

// A timekeeper ends attempts that run too long. If the limit is a part of the
// median it is not known at first, and changes as commands end; the limit then holds
// for those that run already, too. It is safe for concurrent use.
type timeoutTracker struct {
	timeout parallel.Timeout

	mu         sync.Mutex
	median     parallel.Median
	armedLimit time.Duration // the limit that timers were set for last
	running    map[*timedAttempt]struct{}
}

// A timed is an attempt that runs.
type timedAttempt struct {
	tracker   *timeoutTracker
	startedAt time.Time
	leash     *proc.Leash // that stops the attempt now and then; nil: none does
	cancel    context.CancelCauseFunc
	timer     *time.Timer // nil while there is no limit
}

func newTimeoutTracker(t parallel.Timeout) *timeoutTracker {
	return &timeoutTracker{timeout: t, running: map[*timedAttempt]struct{}{}}
}

// begin starts the clock of an attempt. The context ends with a timeoutError when its time is
// up. end must be called when the attempt has ended; it says whether that was by
// itself, so that its time counts. The time in which the command is stopped on a leash, which may be nil, does not count.
func (k *timeoutTracker) begin(parent context.Context, l *proc.Leash) (ctx context.Context, end func(byItself bool)) {
	if k.timeout == (parallel.Timeout{}) {
		return parent, func(bool) {}
	}
	ctx, cancel := context.WithCancelCause(parent)
	t := &timedAttempt{tracker: k, startedAt: time.Now(), leash: l, cancel: cancel}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.running[t] = struct{}{}
	t.arm(k.timeout.Limit(&k.median))
	return ctx, t.end
}

// elapsed returns how long the attempt has run.
func (t *timedAttempt) elapsed() time.Duration {
	d := time.Since(t.startedAt)
	if t.leash != nil {
		d -= t.leash.Slept()
	}
	return d
}

// minRecheckDelay is the least time until a timer looks again whether its attempt is still stopped.
const minRecheckDelay = 50 * time.Millisecond

func (t *timedAttempt) end(byItself bool) {
	k := t.tracker
	took := t.elapsed()
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.running, t)
	if t.timer != nil {
		t.timer.Stop()
	}
	t.cancel(nil)
	if k.timeout.Percent == 0 || !byItself {
		return
	}
	k.median.Add(took)
	limit := k.timeout.Limit(&k.median)
	// A timer that comes early is set again; only those that would come late need care.
	const worthIt = 0.9
	if limit != 0 && (k.armedLimit == 0 || float64(limit) < float64(k.armedLimit)*worthIt) {
		k.armedLimit = limit
		for r := range k.running {
			r.arm(limit)
		}
	}
}

// limit is how long an attempt may take that begins now; 0 is without limit.
func (k *timeoutTracker) limit() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.timeout.Limit(&k.median)
}

// recordRunTime counts an attempt that ended by itself elsewhere.
func (k *timeoutTracker) recordRunTime(took time.Duration) {
	if k.timeout.Percent == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.median.Add(took)
}

// arm sets the timer of t. The caller holds k.mu.
func (t *timedAttempt) arm(limit time.Duration) {
	if limit == 0 {
		return
	}
	left := max(0, limit-t.elapsed())
	if t.leash != nil {
		left = max(left, minRecheckDelay)
	}
	if t.timer == nil {
		t.timer = time.AfterFunc(left, t.expire)
	} else {
		t.timer.Reset(left)
	}
}

// expire ends the attempt, unless the limit has grown since the timer was set.
func (t *timedAttempt) expire() {
	t.tracker.mu.Lock()
	defer t.tracker.mu.Unlock()
	limit := t.tracker.timeout.Limit(&t.tracker.median)
	if t.elapsed() < limit {
		t.arm(limit)
		return
	}
	t.cancel(timeoutError{limit})
}

// parseTermSeq reads --term-seq: names or numbers of signals, each with how long a command has to act on it, in milliseconds.
func parseTermSeq(s string) (asks []proc.Ask, err error) {
	for words := strings.Split(s, ","); len(words) > 0; {
		a := proc.Ask{Signal: signalNamed(strings.TrimPrefix(strings.ToUpper(words[0]), "SIG"))}
		if n, err := strconv.Atoi(words[0]); err == nil {
			a.Signal = syscall.Signal(n)
		}
		if a.Signal <= 0 || a.Signal > maxSignal {
			return nil, fmt.Errorf("%q is not a signal: give alternating signals and milliseconds, such as INT,5000,TERM,200", words[0])
		}
		if words = words[1:]; len(words) > 0 {
			n, err := strconv.ParseUint(words[0], 10, 31)
			if err != nil {
				return nil, fmt.Errorf("%q is not a number of milliseconds: give alternating signals and milliseconds, such as INT,5000,TERM,200", words[0])
			}
			a.Wait, words = time.Duration(n)*time.Millisecond, words[1:]
		}
		asks = append(asks, a)
	}
	return asks, nil
}

// maxSignal is the largest number of a signal, of Linux.
const maxSignal = 64
