package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/internal/recorder"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/steal/core"
)

// loadPeriod is how often a node that is at work looks at its load, for the news. One
// at rest does not look.
const loadPeriod = time.Second

// loadReporter reports to gossip how busy the node is. While anything begins or ends, or waits, it looks
// once a period; when all is still it sleeps until stirred, without a timer.
type loadReporter struct {
	recorder.Signal
	samples atomic.Uint64 // how often it looked
}

func newLoadReporter() *loadReporter { return &loadReporter{Signal: recorder.NewSignal()} }

// run looks and tells until ctx is done.
func (l *loadReporter) run(ctx context.Context, now func(context.Context) (gossipcore.Load, error), tell func(gossipcore.Load)) error {
	var was gossipcore.Load
	first := true
	pause := time.NewTimer(loadPeriod)
	defer pause.Stop()
	for {
		l.Clear()
		l.samples.Add(1)
		is, err := now(ctx)
		if err != nil {
			return nil // the driver has ended, and so will the node
		}
		if first || is != was {
			tell(is)
		}
		was, first = is, false
		resting := is.Waiting == 0 && is.Queued == 0 && is.Uses == [gossipcore.MaxUses]gossipcore.Use{}
		pause.Reset(loadPeriod)
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		if !resting {
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-l.Wake:
		}
	}
}

// loadNow is this node's load: cores that no task holds, and what waits that others could run.
func (n *Node) loadNow(ctx context.Context) (gossipcore.Load, error) {
	var surplus time.Duration
	var uses []core.Use
	err := n.work.driver.Ask(ctx, func(c *core.Core) { surplus, uses = c.Surplus(), c.Uses() })
	if err != nil {
		return gossipcore.Load{}, err // the question may still be answered, into these variables
	}
	is := gossipcore.Load{FreeCores: max(0, n.work.cores()-n.work.exec.BusyCores()), Queued: surplus}
	if _, homes := n.work.driver.Waiting(); len(homes) > 0 {
		is.FreeCores = 0 // for others
	}
	for k, u := range uses {
		is.Uses[k] = gossipcore.Use{Of: u.Ceiling, Held: uint64(u.Held), Next: uint64(u.Next), Idle: u.Idle}
	}
	if surplus > 0 {
		is.Waiting = 1
	}
	is.Working = n.work.unfinishedJobs() > 0 || slices.ContainsFunc(n.work.runs.All(), func(k runlist.Run) bool { return k.Ended == nil })
	if n.work.cordoned.Load() {
		is.FreeCores, is.Cordoned = 0, true
	}
	return is, err
}

// slackReporter reports to stealing the cores that it counts as busy and the engine leaves idle: their tasks wait, for children that
// other nodes have, say. So such a core looks for other work.
type slackReporter struct {
	idle     atomic.Int64 // workers of the engine that sleep
	reported atomic.Int64 // cores that the state machine was told last; -1 while that is found out
	cores    func() int
	exec     atomic.Pointer[recorder.Tally] // nil until there is one
	wake     chan struct{}
}

func (s *slackReporter) init(cores func() int) { s.cores, s.wake = cores, make(chan struct{}, 1) }

// unusedCores returns how many cores functions hold without using them. Commands do not count, because a worker sleeps for
// each core that a command uses.
func (s *slackReporter) unusedCores() int64 {
	x := s.exec.Load()
	if x == nil {
		return 0
	}
	return max(0, s.idle.Load()-int64(max(0, s.cores()-x.FunctionCores())))
}

// setIdle takes from the engine how many workers sleep. It does not block, and wakes no goroutine while all sleeping
// workers are free cores: each call begins and ends so.
func (s *slackReporter) setIdle(idle int) {
	s.idle.Store(int64(idle))
	if s.unusedCores() == 0 && s.reported.Load() == 0 {
		return
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run passes it on, at the pace of the driver.
func (s *slackReporter) run(ctx context.Context, w *work) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		}
		was := s.reported.Swap(-1) // so that what changes from here on wakes us again
		now := s.unusedCores()
		s.reported.Store(now)
		if was == 0 && now == 0 {
			continue // while there is some it is told again: what was told may have been used up, and come to wait as well
		}
		if w.driver.Tell(core.Slack{Cores: int(now)}) != nil {
			return nil // it has ended
		}
	}
}
