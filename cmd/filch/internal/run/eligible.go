package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
)

// checkEligibleNodes refuses a run of which no known node could take a command, after a while if a node that could is down or
// restarts. Where the node of this machine has not joined its cluster yet, such nodes may still come.
func (d *distributor) checkEligibleNodes() error {
	if d.cluster.node.Joined {
		if err := d.awaitEligibleNodes(); err != nil {
			return err
		}
	}
	self := slices.DeleteFunc(slices.Clone(d.cluster.members), func(m control.Member) bool { return !m.Self })
	d.canRunLocally = d.checkFit(self).Able > 0
	if d.cluster.node.Joined {
		if lacked := fit.Unpreferred(d.terms.Prefer, d.cluster.members); lacked != "" && !d.run.options.quiet {
			fmt.Fprintf(d.run.streams.err, "filch: %s\n", lacked)
		}
		return fit.Admit(&d.terms, d.withExtraCores(d.cluster.members))
	}
	err := d.checkFit(d.cluster.members).Err()
	if err == nil {
		return nil
	}
	if !d.run.options.quiet {
		fmt.Fprintf(d.run.streams.err, "filch: waiting for this machine's node to join its cluster, because so far %v\n", err)
	}
	text := err.Error()
	d.unfitReason.Store(&text)
	return nil
}

// awaitEligibleNodes waits for the nodes that could take commands and are away, if all are.
func (d *distributor) awaitEligibleNodes() error {
	away := func(members []control.Member) []string {
		t, err := d.run.options.job.resolveTerms(d.cluster.node, members)
		if err != nil {
			return nil
		}
		// a name may mean another node now
		d.cluster.members, d.terms.Where.On, d.terms.Where.Avoid = members, t.Where.On, t.Where.Avoid
		return fit.Returning(&d.terms, d.withExtraCores(members))
	}
	if len(away(d.cluster.members)) == 0 {
		return nil
	}
	awaitReturningNodes(d.run.stopper.Feeding, d.cluster.client, away, func(format string, args ...any) {
		if !d.run.options.quiet {
			fmt.Fprintf(d.run.streams.err, "filch: "+format+"\n", args...)
		}
	})
	return context.Cause(d.run.stopper.Feeding)
}

// clusterResources returns what the commands of a run need that belongs to the whole cluster. The node of this machine counts
// it, so they cannot run without that node.
func (p *runPlan) clusterResources() []task.Need { return p.needs.ClusterWide() }

// needsNode reports whether commands cannot run without the node of this machine.
func (c *client) needsNode() bool {
	return len(c.run.plan.clusterResources()) > 0 || c.run.distributor.needsPeers()
}

// errResourceManagerLost is why a run ends with its node: what its commands hold would be lent to others when the node starts
// again.
var errResourceManagerLost = errors.New("the commands were stopped because the node that manages their cluster-wide resource (--need) stopped " +
	"responding; when it is back, continue with --joblog and --resume")

// checkClusterResources returns why commands of a run cannot have what they need of the whole cluster; nil if they can, or need
// nothing of it.
func (d *distributor) checkClusterResources() error {
	m, need, err := fit.Counter(&d.run.plan.needs, d.cluster.members)
	switch {
	case need == "":
		return nil
	case d.run.options.job.cutOffAction == cutOffKeep:
		return fmt.Errorf("--need %s: a cluster-wide resource cannot be used with --cut-off keep, because a "+
			"command on a disconnected node would keep using the resource after filch has reassigned it", need)
	case err == nil && !m.Self:
		return fmt.Errorf("--need %s: node %s manages this cluster-wide resource, so a run on this machine cannot use it: use \"filch submit\" or "+
			"--detach", need, cmp.Or(m.Name, m.ID))
	}
	return err
}

// checkFit judges the members.
func (d *distributor) checkFit(members []control.Member) fit.Verdict {
	return fit.Check(&d.terms, d.withExtraCores(members))
}

// withExtraCores returns the members; that of this machine has what --jobs adds to it.
func (d *distributor) withExtraCores(members []control.Member) []control.Member {
	all := slices.Clone(members)
	for k := range all {
		if all[k].Self {
			all[k].Cores += d.extraCores
		}
	}
	return all
}

// eligibilityPollInterval is how often a run checks whether any node could still take the commands that wait.
const eligibilityPollInterval = 2 * time.Second

// watchEligibility prints what keeps commands from being run. That no node can take them any more it prints once, and again
// only after a node could: members come and go. Where this machine may run them it does not ask.
func (d *distributor) watchEligibility(ctx context.Context, c *client) {
	var idle sync.WaitGroup
	defer idle.Wait()
	idle.Go(func() { d.watchIdleNodes(ctx, c) })
	if d.canRunLocally {
		return
	}
	for range again.Every(ctx, eligibilityPollInterval) {
		members, err := d.cluster.client.Members(ctx)
		if err != nil {
			continue // the link notices if the node is gone
		}
		why := d.checkFit(members).Err()
		if why == nil {
			d.unfitReason.Store(nil)
			continue
		}
		text := why.Error()
		if d.unfitReason.Swap(&text) == nil {
			d.run.notice("commands are waiting: %v", why)
		}
	}
}

const (
	// nodeReturnTimeout is how long a run or a job waits for a node that restarts, if no other node could take its commands.
	nodeReturnTimeout = 10 * time.Second
	// nodeReturnPollInterval is the pause between two looks at the members.
	nodeReturnPollInterval = 200 * time.Millisecond
)

// awaitReturningNodes waits until no node is missing that is worth waiting for, and for nodeReturnTimeout at most. away returns the names of
// those that are; say tells the user once.
func awaitReturningNodes(ctx context.Context, node interface {
	Members(context.Context) ([]control.Member, error)
}, away func([]control.Member) []string, say func(format string, args ...any)) {
	ctx, cancel := context.WithTimeout(ctx, nodeReturnTimeout)
	defer cancel()
	for said := false; ctx.Err() == nil; {
		members, err := node.Members(ctx)
		if err != nil {
			return // the next question to the node says why
		}
		names := away(members)
		if len(names) == 0 {
			return
		}
		if !said {
			said = true
			say("waiting up to %v for %s to come back: no other node can run these commands", nodeReturnTimeout, strings.Join(names, ", "))
		}
		select {
		case <-ctx.Done():
		case <-time.After(nodeReturnPollInterval):
		}
	}
}

// returningNodesFor returns the nodes that a submitted job has to wait for.
func returningNodesFor(s *control.Submission, members []control.Member) []string {
	t, err := fit.TermsAmong(&s.Demands, members)
	if err != nil {
		return nil // the node refuses it
	}
	return fit.Returning(&t, members)
}

// watchIdleNodes prints what keeps idle nodes from this run's commands, and ends a run of which no node can run any. One that
// has come further waits: it may have been possible before.
func (d *distributor) watchIdleNodes(ctx context.Context, c *client) {
	node, ok := d.cluster.client.(interface {
		Explain(context.Context, string) (control.Explanation, error)
	})
	if !ok {
		return
	}
	newest := func() (string, bool) {
		index, ok := c.newestRow()
		return fmt.Sprintf("%s/%d", c.id, index+1), ok
	}
	w := cli.IdleWatch{Node: node, Task: newest, Say: func(text string) { d.run.notice("%s", text) }}
	why := w.Watch(ctx)
	if why == nil {
		return
	}
	if c.hasAnyOutcome() {
		d.run.notice("commands are waiting: %v", why)
	} else {
		d.run.stopper.Stop(why)
	}
}

// Explain asks the run's own node.
func (o *tempNode) Explain(ctx context.Context, task string) (control.Explanation, error) {
	return o.node.Explain(ctx, task)
}

// warnOfForeignNodes prints after IdleCheckDelay that commands stay here although a node runs: one of another user, or with its
// socket elsewhere. The caller calls end when the commands have ended.
func (x *execution) warnOfForeignNodes() (end func()) {
	if x.foreignNodes == nil {
		return func() {}
	}
	return cli.InBackground(context.Background(), func(ctx context.Context) {
		select {
		case <-ctx.Done():
		case <-time.After(cli.IdleCheckDelay):
			x.notice("commands run on this machine only: %v", x.foreignNodes)
		}
	})
}
