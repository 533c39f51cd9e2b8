package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/exec/again"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/lending"
	"github.com/filchsched/filch/steal/core"
)

// This file lets an operator cordon a node in order to empty it; see steal/core/cordon.go. The cordon is stored on
// disk, because it often prepares for a restart.

// maxCordonPiecesListed limits the number of running pieces that cordonStatus lists.
const maxCordonPiecesListed = 100

// setCordon stops the node from starting tasks, or lets it start them again.
func (w *work) setCordon(on bool) {
	w.cordoned.Store(on)
	_ = w.driver.Tell(core.Cordon{On: on}) // fails only if the node has stopped
	w.load.Stir()
}

// setUpLending prepares Config.LendWhile. The node takes no work from other nodes until that command has succeeded.
func (w *work) setUpLending(n *Node) {
	if w.lender = lending.New(n.config.LendWhile); w.lender == nil {
		return
	}
	w.lender.Log, w.lender.Tell = n.log, w.driver.Tell
	w.lender.Announce = func(refusal string) {
		if err := n.network.cluster.SetRecord(func(r *gossipcore.Record) { r.NotLending = refusal }); err != nil {
			n.log.Warn("cannot tell other nodes whether this node is lending its cores", "err", err)
		}
		w.load.Stir()
	}
	_ = w.driver.Tell(core.Lending{Refusal: w.lender.Refusal()})
}

// Cordon implements control.Backend.
func (a api) Cordon(ctx context.Context, what control.Cordoning, within time.Duration) (is control.Cordon, err error) {
	n := a.node
	if err := a.checkReady(); err != nil {
		return is, err
	}
	if what.On != nil {
		if err := datadir.SaveCordon(n.self.dir, *what.On); err != nil {
			return is, err
		}
		n.work.setCordon(*what.On)
		n.log.Info("the node's cordon setting, which stops it from starting new tasks, was changed", "cordoned", *what.On)
	}
	if what.Evict {
		_ = n.work.driver.Tell(core.Evict{})
	}
	until := time.Now().Add(within)
	err = again.Until(ctx, time.Millisecond, 50*time.Millisecond, func() (bool, error) {
		is, err = n.cordonStatus(ctx)
		return is.Empty || time.Now().After(until), err
	})
	return is, err
}

// cordonStatus reports whether the node is cordoned, and which tasks it still has.
func (n *Node) cordonStatus(ctx context.Context) (control.Cordon, error) {
	is := control.Cordon{Node: n.config.Name, NodeID: n.self.identity.ID().String(), Cordoned: n.work.cordoned.Load(), Busy: []control.Busy{}}
	var busy []core.Busy
	var held uint64
	err := n.work.driver.Ask(ctx, func(c *core.Core) { busy, held = c.Busy(maxCordonPiecesListed), c.Owed() })
	if err != nil {
		return is, err
	}
	for _, b := range busy {
		is.Busy = append(is.Busy, control.Busy{Job: b.Job.String(), Runs: b.Name, Tasks: int(b.Len()), RanSeconds: b.For.Seconds()})
	}
	is.Tasks = int(held)
	is.Empty = len(busy) == 0 && held == 0 && n.work.tally.BusyCores() == 0
	return is, nil
}
