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

// loadPeriod is how often a busy node samples its load for the gossip layer. An idle node does not sample it.
const loadPeriod = time.Second

// A loadReporter tells the gossip layer how busy the node is. It samples the load every loadPeriod while tasks start,
// finish or wait. Otherwise it sleeps, without a timer, until Stir wakes it.
type loadReporter struct {
	recorder.Signal
	samples atomic.Uint64 // the number of samples taken
	// hasShares keeps the reporter awake while any job is unfinished. A task that becomes ready under a full ceiling
	// neither starts nor counts as surplus, but the other home nodes must learn that it waits.
	hasShares bool
}

func newLoadReporter() *loadReporter { return &loadReporter{Signal: recorder.NewSignal()} }

// run samples the load with now and passes changes to tell, until ctx is done.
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
			return nil // the driver has stopped, so the node is stopping too
		}
		if first || is != was {
			tell(is)
		}
		was, first = is, false
		resting := is.Waiting == 0 && is.Queued == 0 && is.Uses == [gossipcore.MaxUses]gossipcore.Use{} && !(l.hasShares && is.Working)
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

// loadNow returns this node's load: its free cores, and the queued work that other nodes could take. It also calls
// Config.OnBusy.
func (n *Node) loadNow(ctx context.Context) (gossipcore.Load, error) {
	var surplus time.Duration
	var uses []core.Use
	err := n.work.driver.Ask(ctx, func(c *core.Core) { surplus, uses = c.Surplus(), c.Uses() })
	if err != nil {
		return gossipcore.Load{}, err
	}
	is := gossipcore.Load{FreeCores: max(0, n.work.cores()-n.work.tally.BusyCores()), Queued: surplus}
	if _, homes := n.work.driver.Waiting(); len(homes) > 0 || n.work.lender.Refusal() != "" {
		is.FreeCores = 0 // a node that has a backlog of output, or is not lending, takes no tasks from other nodes
	}
	for k, u := range uses {
		is.Uses[k] = gossipcore.Use{Of: u.Ceiling, Held: uint64(u.Held), Next: uint64(u.Next), Idle: u.Idle}
	}
	if surplus > 0 {
		is.Waiting = 1
	}
	is.Working = n.work.unfinishedJobs() > 0 || slices.ContainsFunc(n.work.runs.All(), func(k runlist.Run) bool { return k.Ended == nil })
	if n.config.OnBusy != nil {
		n.config.OnBusy(is.Working || n.work.tally.BusyCores() > 0 || n.work.files.InUse())
	}
	if n.work.cordoned.Load() {
		is.FreeCores, is.Cordoned = 0, true
	}
	return is, err
}
