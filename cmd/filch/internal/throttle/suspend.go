package throttle

import (
	"context"
	"slices"
	"sync"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/exec/proc"
)

// A Suspender stops the youngest commands while memory is short, and resumes them when there is more, as --memsuspend
// asks. One command always runs, so that memory becomes free. A nil Suspender stops nothing. It is safe for concurrent
// use.
type Suspender struct {
	size int64 // bytes: below, one command runs; below twice as many, fewer than now

	mu      sync.Mutex
	leashes []*proc.Leash // of the commands, the oldest first
	awake   int           // commands that may run: the first ones
}

// Begin registers a command that is about to start. It returns the command's leash and a function to call when the
// command has ended.
func (s *Suspender) Begin() (*proc.Leash, func()) {
	if s == nil {
		return nil, func() {}
	}
	l := proc.NewSleep(proc.Forever)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leashes = append(s.leashes, l)
	if s.awake++; s.awake < len(s.leashes) {
		s.awake--
		l.Freeze()
	}
	return l, func() { s.end(l) }
}

// end forgets a command that has ended.
func (s *Suspender) end(l *proc.Leash) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.leashes, l)
	s.leashes = slices.Delete(s.leashes, i, i+1)
	if i < s.awake {
		s.awake--
	}
	s.allow(s.awake)
}

// look stops a command, or lets one go on, for so many free bytes.
func (s *Suspender) look(free int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case free < s.size:
		s.allow(1)
	case free < 2*s.size:
		s.allow(s.awake - 1)
	default:
		s.allow(s.awake + 1)
	}
}

// allow has the n oldest commands run, at least one, and no others. The caller has mu.
func (s *Suspender) allow(n int) {
	n = min(max(n, 1), len(s.leashes))
	for ; s.awake < n; s.awake++ {
		s.leashes[s.awake].Thaw()
	}
	for ; s.awake > n; s.awake-- {
		s.leashes[s.awake-1].Freeze()
	}
}

// Watch monitors the free memory of this machine until end is called.
func (s *Suspender) Watch() (end func()) {
	if s == nil {
		return func() {}
	}
	return cli.InBackground(context.Background(), func(ctx context.Context) {
		for range again.Every(ctx, throttlePeriod) {
			if free, err := freeMemory(); err == nil {
				s.look(free)
			}
		}
	})
}
