package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// sayGoodbye ends the work of this node and announces to the others that it leaves. That happens once, and later calls
// wait for it; the shortest of their timeouts limits the wait for running tasks.
func (n *Node) sayGoodbye(within time.Duration) {
	defer time.AfterFunc(within*3/4, n.hurry).Stop() // the rest is for telling the others
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	n.goodbye.Do(func() {
		n.leaving.Store(true)
		n.drain(n.hurried)
		if n.network == nil {
			return
		}
		if err := n.network.cluster.Leave(ctx); err != nil {
			// The others will find out by themselves; the node ends all the same.
			n.log.Warn("other nodes may not have been told that this node is leaving", "err", err)
		}
	})
}

// drain ends the work, within ctx.
func (n *Node) drain(ctx context.Context) {
	if err := n.work.drain(ctx); err != nil {
		n.log.Warn("the node is shutting down with tasks still running", "err", err)
	}
	if n.work.unfinished() > 0 {
		n.logUnfinished(ctx)
	}
}

// unfinished waits while tasks of this node's own jobs run, here or at peers, until ctx is done. It returns
// the jobs that still have tasks without an outcome. Those that are not durable are lost with this node, their home.
func (n *Node) unfinished(ctx context.Context) (open []*Job) {
	for _, j := range n.work.table.Jobs() {
		if !n.comesToItsEnd(ctx, j) {
			open = append(open, j)
		}
	}
	return open
}

// comesToItsEnd waits for a job for as long as any of its tasks runs.
func (n *Node) comesToItsEnd(ctx context.Context, j *Job) bool {
	for pause := time.Millisecond; j.Ended().IsZero(); pause = min(2*pause, 50*time.Millisecond) {
		var queued, held uint64
		if n.work.driver.Ask(ctx, func(c *core.Core) { queued, held, _ = c.Counts(j.ID) }) != nil {
			return false
		}
		if held == 0 && queued > 0 { // no core runs any of it, though all free cores were offered
			return false
		}
		select {
		case <-j.Done(): // also when the last outcome is on its way from the state machine
		case <-time.After(pause):
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// logUnfinished names the jobs that are lost with this node, or wait for its next start.
func (n *Node) logUnfinished(ctx context.Context) {
	for _, j := range n.unfinished(ctx) {
		if j.Durable() {
			n.log.Info("an unfinished job will resume when this node restarts", "job", j.ID, "name", j.Title, "tasks", j.N, "without outcome", j.N-j.Counts().Ended())
			continue
		}
		n.log.Warn("a job is lost because its home node is shutting down before all tasks have finished: submit it again on another node",
			"job", j.ID, "name", j.Title, "tasks", j.N, "without outcome", j.N-j.Counts().Ended())
	}
}
