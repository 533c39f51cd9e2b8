package control

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// This file reports what failed in the last day: jobs and runs, which their homes remember, and nodes, which each member remembers.

const failuresPath = "/" + Version + "/failures"

// Failures is the answer to GET /v1/failures.
type Failures struct {
	Jobs    []FailedJob `json:"jobs"`    // the latest failure first
	More    int         `json:"more"`    // jobs that failed in that time and are not listed: each home lists its latest 100
	Lost    []LostNode  `json:"lost"`    // as the asked node saw it, the latest first
	Silent  []Silent    `json:"silent"`  // homes that did not answer
	Unasked int         `json:"unasked"` // how many more members may have failures: at most 64 are asked
}

// A FailedJob is a job or a run with at least one failed task. It may still run.
type FailedJob struct {
	// Job has, of a run, the ID that nodes use among each other (Run.Job) and Run.Started as Submitted. Its State is JobLost if the home was
	// restarted without it.
	Job
	Run    string    `json:"run,omitempty"` // the run's ID; "": it is a job
	Home   string    `json:"home"`          // name of the node
	HomeID string    `json:"home_id"`
	Last   time.Time `json:"last_failure"`
	// First are the three tasks that failed first; none of a private job. Those of a run have RUN/N as their ID, with N counted from 1 as
	// in its job log, and N as their Index.
	First []Task `json:"first_failed"`
	// Outputs reports whether the home still has the job, so that its outputs can be asked for. Those of a run went to its terminal.
	Outputs bool `json:"outputs"`
}

// A LostNode is a member that vanished without leaving.
type LostNode struct {
	Node   string     `json:"node"` // its name
	NodeID string     `json:"node_id"`
	At     time.Time  `json:"at"`   // when it was declared failed
	Back   *time.Time `json:"back"` // when it returned; null: it has not
	// Jobs are what it last announced as their home: those that had not ended (JobRunning), the newest first, then those that had failed
	// (JobFailed); four at most. They have ID, Name, State, Tasks, Done and Failed. None once the node is back: it answers itself then.
	Jobs     []Job `json:"jobs"`
	MoreJobs int   `json:"more_jobs"` // of both kinds, beyond those
}

// Failures returns what failed in the cluster since a time, and at most in the last day. The zero time stands for that day.
func (c *Client) Failures(ctx context.Context, since time.Time) (all Failures, err error) {
	q := url.Values{}
	setTime(q, "since", since)
	err = c.call(ctx, http.MethodGet, failuresPath+"?"+q.Encode(), &all)
	return all, err
}

// setTime adds a time to a query, unless it is zero.
func setTime(q url.Values, name string, t time.Time) {
	if !t.IsZero() {
		q.Set(name, t.UTC().Format(time.RFC3339Nano))
	}
}
