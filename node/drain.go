package node

import (
	"context"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/base/again"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/steal/core"
)

// shutDownGracefully drains the node and announces its departure. It does so once, and later calls wait for the first.
// The shortest of their timeouts limits the wait for running tasks.
func (n *Node) shutDownGracefully(within time.Duration) {
	defer time.AfterFunc(within*3/4, n.expireDrain).Stop() // the last quarter is for announcing the departure
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	n.shutdownOnce.Do(func() {
		n.leaving.Store(true)
		if n.network == nil {
			n.drain(n.drainCtx)
			return
		}
		drainAndHandOver(n, min(within, n.config.DrainTimeout)/8)
		if err := n.network.Cluster.Leave(ctx); err != nil {
			// The other nodes will detect the departure themselves, so the shutdown continues.
			n.log.Warn("other nodes may not have been told that this node is leaving", "err", err)
		}
	})
}

// drainAndHandOver drains a node in a cluster so that its peers have to repeat as little work as possible. It hands
// over the results that it retains for them, and returns the calls that do not finish in time. This may take up to
// grace longer than the wait for running tasks.
func drainAndHandOver(n *Node, grace time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	background.Go(func() {
		select {
		case <-n.drainCtx.Done():
		case <-ctx.Done():
		}
		select {
		case <-time.After(grace):
			cancel()
		case <-ctx.Done():
		}
	})
	x, handed := retainedExchange(n), make(chan struct{})
	background.Go(func() { defer close(handed); x.HandOver(ctx) })
	// Commands that can resume get half of the time to finish, and their last checkpoints get the rest. That may be too
	// little for a large file or on a busy machine, so the versions that exist already leave at once.
	sandboxes := n.work.commands.Sandboxes
	sandboxes.SendCheckpoints()
	defer time.AfterFunc(4*grace, sandboxes.StopResumable).Stop()
	background.Go(func() { handOverPureResults(ctx, n) })
	n.drain(n.drainCtx)
	brief, cancelBrief := context.WithTimeout(ctx, grace/2)
	defer cancelBrief()
	handOverPureResults(brief, n) // the latest results must be announced before the calls are repeated
	interruptCalls(ctx, n.work)
	if sandboxes.AwaitLastVersions(ctx) != nil {
		n.log.Warn("the node is shutting down before it has sent the last checkpoints of its commands")
	}
	if sandboxes.Shelf.HandOver(ctx) != nil {
		n.log.Warn("the node is shutting down before it has handed over all results of Python calls, so these may run again")
	}
	<-handed
	// The first HandOver has missed the results of calls with outcomes that were still on their way to the home node.
	if lost := x.HandOver(ctx); lost > 0 {
		n.log.Warn("the node is shutting down before it has handed over all results, so their calls may run again", "results", lost)
	}
}

// interruptCalls cancels the running calls of other nodes, and waits briefly until those nodes have taken them back.
func interruptCalls(ctx context.Context, w *work) {
	if w.callExecutor == nil || !w.callExecutor.Interrupt() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cancelGracePeriod)
	defer cancel()
	_ = again.Until(ctx, time.Millisecond, 20*time.Millisecond, func() (bool, error) {
		var held uint64
		if err := w.driver.Ask(ctx, func(c *core.Core) { held = c.Owed() }); err != nil {
			return false, err
		}
		return held == 0, nil
	})
}

// drain waits for running tasks until ctx is done, and logs any work that remains unfinished.
func (n *Node) drain(ctx context.Context) {
	if err := n.work.drain(ctx); err != nil {
		n.log.Warn("the node is shutting down with tasks still running", "err", err)
	}
	if err := n.work.commands.Starts.SaveOutcomes(n.work.isHeld); err != nil {
		n.log.Warn("cannot save the outcomes that their home nodes have not received, so those will be unknown", "err", err)
	}
	if n.work.unfinishedJobs() > 0 {
		n.logUnfinished(ctx)
	}
}

// isHeld reports whether this node may still hold a piece of another node, or its outcome.
func (w *work) isHeld(p core.Piece) bool {
	isHeld := true
	_ = w.driver.Ask(context.Background(), func(c *core.Core) { isHeld = len(c.HeldOf(p)) > 0 }) // fails if the driver has stopped
	return isHeld
}

// awaitJobs waits until no task of this node's jobs is running on any node, or until ctx is done. It returns the jobs
// that still have tasks without an outcome. Unless they are durable, those jobs are lost when this node stops.
func (n *Node) awaitJobs(ctx context.Context) (open []*home.Job) {
	for _, j := range n.work.table.Jobs() {
		if !n.awaitJob(ctx, j) {
			open = append(open, j)
		}
	}
	return open
}

// awaitJob waits for as long as any task of the job is running, and reports whether the job has finished.
func (n *Node) awaitJob(ctx context.Context, j *home.Job) bool {
	for pause := time.Millisecond; j.Ended().IsZero(); pause = min(2*pause, 50*time.Millisecond) {
		var queued, held uint64
		if n.work.driver.Ask(ctx, func(c *core.Core) { queued, held, _ = c.Counts(j.ID) }) != nil {
			return false
		}
		if held == 0 && queued > 0 { // no task is running, although all free cores have had their chance
			return false
		}
		select {
		case <-j.Done(): // also covers a last outcome that is still on its way from the scheduler
		case <-time.After(pause):
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// logUnfinished logs the jobs that will be lost with this node, or will resume at its next start.
func (n *Node) logUnfinished(ctx context.Context) {
	for _, j := range n.awaitJobs(ctx) {
		if j.Durable() {
			n.log.Info("an unfinished job will resume when this node restarts", "job", j.ID, "name", j.Title, "tasks", j.Len(), "without outcome", j.Len()-j.Counts().Ended())
			continue
		}
		n.log.Warn("a job is lost because its home node is shutting down before all tasks have finished: submit it again on another node",
			"job", j.ID, "name", j.Title, "tasks", j.Len(), "without outcome", j.Len()-j.Counts().Ended())
	}
}
