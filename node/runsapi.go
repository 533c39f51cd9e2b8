package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// registerRun adds a run to the node's list. The caller must call left when the run disconnects.
func (n *Node) registerRun(job *home.Stream, about session.About) (left func()) {
	if !session.IsRun(about.ID) {
		about.ID = session.NewID()
	}
	n.work.runs.Add(about, job, time.Now())
	n.work.notifyActivity()
	return func() {
		n.work.runs.End(about.ID, time.Now())
		n.work.notifyActivity()
	}
}

// Runs implements control.Backend.
func (a api) Runs(ctx context.Context) ([]control.Run, error) {
	if err := a.checkReady(); err != nil {
		return []control.Run{}, err
	}
	known, members := a.node.work.runs.All(), a.node.Members()
	cores, shares := memberCoresFunc(members), a.node.jobShares(ctx, members)
	all := make([]control.Run, len(known))
	err := a.node.work.driver.Ask(ctx, func(c *core.Core) {
		for i := range known {
			if all[i] = known[i].View(a.node.config.Name, a.node.ID()); known[i].HiddenFrom(ctx) {
				all[i].User, all[i].Tenant = "", ""
			}
			if known[i].Stream != nil {
				known[i].AddProgress(&all[i], c, cores)
				all[i].Share, all[i].PassedOver = shares[known[i].JobID], c.PassedOver(known[i].JobID)
				all[i].NextWaits = a.node.formatReasons(apiview.WithCompetitor(all[i].Share, lastTaskWaitReasons(c, known[i].JobID))...)
			}
		}
	})
	if err != nil {
		return []control.Run{}, apierr.From(err)
	}
	return all, nil
}
