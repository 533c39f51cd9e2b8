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

// takers refuses a run of which no known node could take a command, after a while if a node that could is down or
// restarts. Where the node of this machine has not joined its cluster yet, such nodes may still come.
func (s *spread) takers() error {
	if s.cluster.node.Joined {
		if err := s.awaitTakers(); err != nil {
			return err
		}
	}
	self := slices.DeleteFunc(slices.Clone(s.cluster.members), func(m control.Member) bool { return !m.Self })
	s.here = s.fits(self).Able > 0
	if s.cluster.node.Joined {
		if lacked := fit.Unpreferred(s.terms.Prefer, s.cluster.members); lacked != "" && !s.run.options.quiet {
			fmt.Fprintf(s.run.streams.err, "filch: %s\n", lacked)
		}
		return fit.Admit(&s.terms, s.withJobs(s.cluster.members))
	}
	err := s.fits(s.cluster.members).Err()
	if err == nil {
		return nil
	}
	if !s.run.options.quiet {
		fmt.Fprintf(s.run.streams.err, "filch: waiting for this machine's node to join its cluster, because so far %v\n", err)
	}
	text := err.Error()
	s.unfit.Store(&text)
	return nil
}

// awaitTakers waits for the nodes that could take commands and are away, if all are.
func (s *spread) awaitTakers() error {
	away := func(members []control.Member) []string {
		t, err := s.run.options.job.among(s.cluster.node, members)
		if err != nil {
			return nil
		}
		// a name may mean another node now
		s.cluster.members, s.terms.Where.On, s.terms.Where.Avoid = members, t.Where.On, t.Where.Avoid
		return fit.Returning(&s.terms, s.withJobs(members))
	}
	if len(away(s.cluster.members)) == 0 {
		return nil
	}
	awaitBack(s.run.stopper.Feeding, s.cluster.client, away, func(format string, args ...any) {
		if !s.run.options.quiet {
			fmt.Fprintf(s.run.streams.err, "filch: "+format+"\n", args...)
		}
	})
	return context.Cause(s.run.stopper.Feeding)
}

// counted returns what the commands of a run need that belongs to the whole cluster. The node of this machine counts
// it, so they cannot run without that node.
func (p *runPlan) counted() []task.Need { return p.needs.ClusterWide() }

// needsNode reports whether commands cannot run without the node of this machine.
func (c *client) needsNode() bool { return len(c.run.plan.counted()) > 0 || c.run.spread.needsPeers() }

// errUncounted is why a run ends with its node: what its commands hold would be lent to others when the node starts
// again.
var errUncounted = errors.New("the commands were stopped because the node that manages their cluster-wide resource (--need) stopped " +
	"responding; when it is back, continue with --joblog and --resume")

// checkCounted returns why commands of a run cannot have what they need of the whole cluster; nil if they can, or need
// nothing of it.
func (s *spread) checkCounted() error {
	m, need, err := fit.Counter(&s.run.plan.needs, s.cluster.members)
	switch {
	case need == "":
		return nil
	case s.run.options.job.cutOff == cutOffKeep:
		return fmt.Errorf("--need %s: a cluster-wide resource cannot be used with --cut-off keep, because a "+
			"command on a disconnected node would keep using the resource after filch has reassigned it", need)
	case err == nil && !m.Self:
		return fmt.Errorf("--need %s: node %s manages this cluster-wide resource, so a run on this machine cannot use it: use \"filch submit\" or "+
			"--detach", need, cmp.Or(m.Name, m.ID))
	}
	return err
}

// fits judges the members.
func (s *spread) fits(members []control.Member) fit.Verdict {
	return fit.Check(&s.terms, s.withJobs(members))
}

// withJobs returns the members; that of this machine has what --jobs adds to it.
func (s *spread) withJobs(members []control.Member) []control.Member {
	all := slices.Clone(members)
	for k := range all {
		if all[k].Self {
			all[k].Cores += s.extra
		}
	}
	return all
}

// lookForTakers is how often a run checks whether any node could still take the commands that wait.
const lookForTakers = 2 * time.Second

// watchTakers prints what keeps commands from being run. That no node can take them any more it prints once, and again
// only after a node could: members come and go. Where this machine may run them it does not ask.
func (s *spread) watchTakers(ctx context.Context, c *client) {
	var idle sync.WaitGroup
	defer idle.Wait()
	idle.Go(func() { s.watchIdle(ctx, c) })
	if s.here {
		return
	}
	for range again.Every(ctx, lookForTakers) {
		members, err := s.cluster.client.Members(ctx)
		if err != nil {
			continue // the link notices if the node is gone
		}
		why := s.fits(members).Err()
		if why == nil {
			s.unfit.Store(nil)
			continue
		}
		text := why.Error()
		if s.unfit.Swap(&text) == nil {
			s.run.notice("commands are waiting: %v", why)
		}
	}
}

const (
	// backWithin is how long a run or a job waits for a node that restarts, if no other node could take its commands.
	backWithin = 10 * time.Second
	// lookForBack is the pause between two looks at the members.
	lookForBack = 200 * time.Millisecond
)

// awaitBack waits until no node is missing that is worth waiting for, and for backWithin at most. away returns the names of
// those that are; say tells the user once.
func awaitBack(ctx context.Context, node interface {
	Members(context.Context) ([]control.Member, error)
}, away func([]control.Member) []string, say func(format string, args ...any)) {
	ctx, cancel := context.WithTimeout(ctx, backWithin)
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
			say("waiting up to %v for %s to come back: no other node can run these commands", backWithin, strings.Join(names, ", "))
		}
		select {
		case <-ctx.Done():
		case <-time.After(lookForBack):
		}
	}
}

// awaited returns the nodes that a submitted job has to wait for.
func awaited(s *control.Submission, members []control.Member) []string {
	t, err := fit.TermsAmong(&s.Demands, members)
	if err != nil {
		return nil // the node refuses it
	}
	return fit.Returning(&t, members)
}

// watchIdle prints what keeps idle nodes from this run's commands, and ends a run of which no node can run any. One that
// has come further waits: it may have been possible before.
func (s *spread) watchIdle(ctx context.Context, c *client) {
	node, ok := s.cluster.client.(interface {
		Explain(context.Context, string) (control.Explanation, error)
	})
	if !ok {
		return
	}
	newest := func() (string, bool) {
		index, ok := c.newest()
		return fmt.Sprintf("%s/%d", c.id, index+1), ok
	}
	w := cli.IdleWatch{Node: node, Task: newest, Say: func(text string) { s.run.notice("%s", text) }}
	why := w.Watch(ctx)
	if why == nil {
		return
	}
	if c.anyEnded() {
		s.run.notice("commands are waiting: %v", why)
	} else {
		s.run.stopper.Stop(why)
	}
}

// Explain asks the run's own node.
func (o *ownNode) Explain(ctx context.Context, task string) (control.Explanation, error) {
	return o.node.Explain(ctx, task)
}

// nameStrangers prints after IdleCheckDelay that commands stay here although a node runs: one of another user, or with its
// socket elsewhere. The caller calls end when the commands have ended.
func (x *execution) nameStrangers() (end func()) {
	if x.strangers == nil {
		return func() {}
	}
	return cli.InBackground(context.Background(), func(ctx context.Context) {
		select {
		case <-ctx.Done():
		case <-time.After(cli.IdleCheckDelay):
			x.notice("commands run on this machine only: %v", x.strangers)
		}
	})
}
