package api

import (
	"context"
	"net"
	"time"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/internal/job/session"
	"github.com/filchsched/filch/steal/core"
)

// registerRun adds a run to the node's list. The caller must call left when the run disconnects.
func (a *Backend) registerRun(job *home.Stream, about session.About) (left func()) {
	if !session.IsRun(about.ID) {
		about.ID = session.NewID()
	}
	a.parts.Runs.Add(about, job, time.Now())
	a.parts.NotifyActivity()
	return func() {
		a.parts.Runs.End(about.ID, time.Now())
		a.parts.NotifyActivity()
	}
}

// Runs implements control.Backend.
func (a *Backend) Runs(ctx context.Context) ([]control.Run, error) {
	if err := a.CheckReady(); err != nil {
		return []control.Run{}, err
	}
	known, members := a.parts.Runs.All(), a.members.Members()
	cores, shares := memberCoresFunc(members), a.jobShares(ctx, members)
	all := make([]control.Run, len(known))
	err := a.parts.Driver.Ask(ctx, func(c *core.Core) {
		for i := range known {
			if all[i] = known[i].View(a.node.Name, a.parts.ID); known[i].HiddenFrom(ctx) {
				all[i].User, all[i].Tenant = "", ""
			}
			if known[i].Stream != nil {
				known[i].AddProgress(&all[i], c, cores)
				all[i].Share, all[i].PassedOver = shares[known[i].JobID], c.PassedOver(known[i].JobID)
				terms, _ := c.Terms(known[i].JobID)
				why := apiview.WithCompetitor(all[i].Share, lastTaskWaitReasons(c, known[i].JobID))
				all[i].NextWaits = a.FormatReasons(blameCordons(why, &terms, members)...)
			}
		}
	})
	if err != nil {
		return []control.Run{}, apierr.From(err)
	}
	return all, nil
}

// Files relays files between a "filch run" process and one peer. It closes conn before it returns.
func (a *Backend) Files(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	return a.WhenReady(ctx, func() error { return a.parts.Transfers.HandOver(ctx, conn) })
}

// Session serves a "filch run" process that uses this node as its home node. It closes conn before it returns.
func (a *Backend) Session(ctx context.Context, conn net.Conn) error {
	if !a.members.IsReady() {
		conn.Close()
		return ErrNotReady
	}
	desk := session.Desk{Table: a.parts.Table, Came: a.registerRun, Away: a.countTasksOnPeers, Past: a.earlierProcessJobID, Leaving: a.node.Stopping, Check: a.node.PrepareRunTerms}
	desk.Locations = &a.parts.Transfers.Locations
	return desk.Serve(ctx, conn)
}

// earlierProcessJobID returns the ID of this node's job with the given number, and reports whether an earlier process started it.
func (a *Backend) earlierProcessJobID(number uint64) (core.JobID, bool) {
	start := number >> 32
	return core.JobID{Home: core.PeerID(a.parts.ID), Seq: number}, start > 0 && start < a.parts.Incarnation
}

// countTasksOnPeers returns the number of a job's tasks that peers hold.
func (a *Backend) countTasksOnPeers(ctx context.Context, id core.JobID) (tasks uint64, err error) {
	err = a.parts.Driver.Ask(ctx, func(c *core.Core) { tasks = c.Away(id) })
	return tasks, err
}
