package node

import (
	"context"
	"time"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/apiview"
)

// This file has the control API's handlers for a node's history, which package recorder maintains.

// History implements control.Backend.
func (a api) History(ctx context.Context, q control.HistoryQuery) (control.History, error) {
	n := a.node
	if err := a.checkReady(); err != nil {
		return control.History{}, err
	}
	id, _, _ := n.parseJob(q.Job, false) // if it is not an ID, q.Job is a job's name
	h, found := n.work.recorder.History(q, id)
	listed := control.Activity{Jobs: []control.ActiveJob{}}
	jobs := n.newActiveJobs(ctx, &listed)
	for _, j := range found {
		jobs.indexOf(j)
	}
	h.Node, h.NodeID, h.Cores, h.Jobs = n.config.Name, n.ID(), n.cores(), listed.Jobs
	return h, nil
}

// Usage implements control.Backend.
func (a api) Usage(_ context.Context, first, last time.Time) (control.Usage, error) {
	if err := a.checkReady(); err != nil {
		return control.Usage{}, err
	}
	rows, lacks := a.node.work.recorder.Usage(first, last)
	u := control.Usage{Rows: rows}
	if lacks != "" {
		u.Silent = []control.Silent{{Node: a.node.config.Name, Why: lacks}}
	}
	return u, nil
}

// Roster implements control.Backend.
func (a api) Roster() ([]control.Acquaintance, []control.LostNode) {
	if a.checkReady() != nil {
		return nil, nil
	}
	return a.node.work.recorder.KnownMembers()
}

// Failures implements control.Backend.
func (a api) Failures(ctx context.Context) (control.HomeFailures, error) {
	n := a.node
	if err := a.checkReady(); err != nil {
		return control.HomeFailures{}, err
	}
	all := control.HomeFailures{Jobs: []control.FailedJob{}}
	for _, j := range n.work.recorder.Failures(ctx) {
		if j.View == nil {
			all.Older = append(all.Older, j.Last.Unix())
			continue
		}
		v := *j.View
		v.Home, v.HomeID, v.Last = n.config.Name, n.ID(), j.Last
		if id, _, err := n.parseJob(v.ID, false); err == nil {
			v.Outputs = n.work.table.Job(id) != nil
		}
		if v.Runs == control.Private && !control.SeesPrivate(ctx, j.By) {
			v.Job, v.First, v.Outputs = apiview.NameAndCounts(v.Job), nil, false
		}
		v.First = append([]control.Task{}, v.First...)
		all.Jobs = append(all.Jobs, v)
	}
	return all, nil
}
