package node

import (
	"context"
	"fmt"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// runCame lists a run. The caller calls left when the run has left.
func (n *Node) runCame(job *home.Stream, about session.About) (left func()) {
	if !session.IsRun(about.ID) {
		about.ID = session.NewID()
	}
	n.work.runs.Add(about, job, time.Now())
	n.work.stir()
	return func() {
		n.work.runs.End(about.ID, time.Now())
		n.work.stir()
	}
}

// Runs returns the runs of command lines ("filch run") that have their home at this node, or lately had, the oldest first.
func (n *Node) Runs() []control.Run {
	all := []control.Run{}
	if !n.isReady() {
		return all
	}
	for _, k := range n.work.runs.All() {
		all = append(all, n.viewRun(&k))
	}
	return all
}

// viewRunFor is viewRun for a request, which may not see the user and tenant of a private run.
func (n *Node) viewRunFor(ctx context.Context, k *runlist.Run) control.Run {
	v := n.viewRun(k)
	if k.HiddenFrom(ctx) {
		v.User, v.Tenant = "", ""
	}
	return v
}

func (n *Node) viewRun(k *runlist.Run) control.Run {
	v := k.Run
	v.Node, v.NodeID = n.config.Name, n.self.identity.ID().String()
	return v
}

// Runs implements control.Backend.
func (a api) Runs(ctx context.Context) ([]control.Run, error) {
	if err := a.up(); err != nil {
		return []control.Run{}, err
	}
	known, members := a.node.work.runs.All(), a.node.Members()
	cores, shares := coresOf(members), a.node.jobShares(ctx, members)
	all := make([]control.Run, len(known))
	err := a.node.work.driver.Ask(ctx, func(c *core.Core) {
		for i := range known {
			all[i] = a.node.viewRunFor(ctx, &known[i])
			if known[i].Stream != nil {
				known[i].AddProgress(&all[i], c, cores)
				all[i].Share = shares[known[i].JobID]
				all[i].NextWaits = a.node.inNames(apiview.WithCompetitor(all[i].Share, lastWaits(c, known[i].JobID))...)
			}
		}
	})
	if err != nil {
		return []control.Run{}, apierr.From(err) // the question may still be answered, into all
	}
	return all, nil
}

// explainRun is the story of a task of a run that this node knows: of its input of that number.
func (n *Node) explainRun(ctx context.Context, k *runlist.Run, number uint64) (control.Explanation, error) {
	run := n.viewRun(k)
	e := control.Explanation{
		Task: fmt.Sprintf("%s/%d", k.ID, number), Home: n.config.Name, Run: &run, Runs: k.Runs, Kind: string(task.KindProc), State: control.TaskWaiting,
	}
	if k.HiddenFrom(ctx) {
		return e, n.isPrivate(k.ID)
	}
	line, err := k.TaskLine(ctx, number, n.work.driver.Ask)
	if err != nil {
		return e, err
	}
	e.Runs = line
	return e, n.complete(ctx, &e, k.Stream.ID, number-1)
}
