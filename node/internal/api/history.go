package api

import (
	"context"
	"time"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apiview"
)

// This file has the control API's handlers for a node's history, which package recorder maintains.

// History implements control.Backend.
func (a *Backend) History(ctx context.Context, q control.HistoryQuery) (control.History, error) {
	if err := a.CheckReady(); err != nil {
		return control.History{}, err
	}
	id, _, _ := a.members.ParseJob(q.Job, false) // if it is not an ID, q.Job is a job's name
	h, found := a.parts.Recorder.History(q, id)
	listed := control.Activity{Jobs: []control.ActiveJob{}}
	jobs := a.newActiveJobs(ctx, &listed)
	for _, j := range found {
		jobs.indexOf(j)
	}
	h.Node, h.NodeID, h.Cores, h.Jobs = a.node.Name, a.parts.ID, a.node.Cores(), listed.Jobs
	return h, nil
}

// Usage implements control.Backend.
func (a *Backend) Usage(_ context.Context, first, last time.Time) (control.Usage, error) {
	if err := a.CheckReady(); err != nil {
		return control.Usage{}, err
	}
	rows, lacks := a.parts.Recorder.Usage(first, last)
	u := control.Usage{Rows: rows}
	if lacks != "" {
		u.Silent = []control.Silent{{Node: a.node.Name, Why: lacks}}
	}
	return u, nil
}

// Roster implements control.Backend.
func (a *Backend) Roster() ([]control.Acquaintance, []control.LostNode) {
	if a.CheckReady() != nil {
		return nil, nil
	}
	return a.parts.Recorder.KnownMembers()
}

// Failures implements control.Backend.
func (a *Backend) Failures(ctx context.Context) (control.HomeFailures, error) {
	if err := a.CheckReady(); err != nil {
		return control.HomeFailures{}, err
	}
	all := control.HomeFailures{Jobs: []control.FailedJob{}}
	for _, at := range a.parts.Recorder.Crashes() {
		at = apiview.ToCurrentClock(at)
		all.Crashes = append(all.Crashes, control.LostNode{Node: a.node.Name, NodeID: a.parts.ID, At: at, Back: &at, Crashed: true, Jobs: []control.Job{}})
	}
	for _, j := range a.parts.Recorder.Failures(ctx) {
		if j.View == nil {
			all.Older = append(all.Older, j.Last.Unix())
			continue
		}
		v := *j.View
		v.Home, v.HomeID, v.Last = a.node.Name, a.parts.ID, j.Last
		if id, _, err := a.members.ParseJob(v.ID, false); err == nil {
			v.Outputs = a.parts.Table.Job(id) != nil
		}
		if v.Runs == control.Private && !control.SeesPrivate(ctx, j.By) {
			v.Job, v.First, v.Outputs = apiview.NameAndCounts(v.Job), nil, false
		}
		v.First = append([]control.Task{}, v.First...)
		all.Jobs = append(all.Jobs, v)
	}
	return all, nil
}
