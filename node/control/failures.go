package control

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// This file reports the failures of the last day. Failed jobs and runs are recorded by their home nodes, and lost nodes
// are recorded by every member.

const (
	failuresPath = "/" + Version + "/failures"
	failuresKept = 5 * time.Second
	maxFailures  = 2 << 20 // bytes in a member's response
	// askedAlways is the number of other members up to which all of them are queried. In a larger cluster, a member is
	// queried only if its gauges suggest failures, although gauges arrive with a delay.
	askedAlways = 32
)

// Failures is the response to GET /v1/failures.
type Failures struct {
	Jobs    []FailedJob `json:"jobs"`    // latest failure first
	More    int         `json:"more"`    // failed jobs beyond the latest 100 per home and 500 in total
	Lost    []LostNode  `json:"lost"`    // as seen by the queried node, latest first
	Silent  []Silent    `json:"silent"`  // homes that did not respond
	Unasked int         `json:"unasked"` // members that may have failures, beyond the 64 that are queried
}

// A FailedJob is a job or run with at least one failed task. It may still be running.
type FailedJob struct {
	// Job describes the job. For a run, ID is the internal ID (Run.Job) and Submitted is Run.Started. State is JobLost
	// if the job did not survive a restart of its home.
	Job
	Run    string    `json:"run,omitempty"` // the run's ID; empty for a submitted job
	Home   string    `json:"home"`          // the home node's name
	HomeID string    `json:"home_id"`
	Last   time.Time `json:"last_failure"`
	// First holds up to three tasks that failed first, or none for a private job. A run's tasks have the ID RUN/N and
	// the Index N, where N counts from 1 as in the job log.
	First []Task `json:"first_failed"`
	// Outputs reports whether the home still stores the job, so that its output can be requested. A run's output went
	// to its terminal instead.
	Outputs bool `json:"outputs"`
}

// A LostNode is a member that vanished without leaving.
type LostNode struct {
	Node   string     `json:"node"` // the node's name
	NodeID string     `json:"node_id"`
	At     time.Time  `json:"at"`   // when it was declared failed
	Back   *time.Time `json:"back"` // when it returned; nil if it has not
	// Jobs lists up to four jobs that the node last announced as their home: unfinished jobs (JobRunning), newest
	// first, and then failed jobs (JobFailed). Only ID, Name, State, Tasks, Done and Failed are set. The list is empty
	// once the node is back and can report its jobs itself.
	Jobs     []Job `json:"jobs"`
	MoreJobs int   `json:"more_jobs"` // unfinished and failed jobs omitted from Jobs
}

// HomeFailures is one home node's response to another member's GET /v1/failures.
type HomeFailures struct {
	Jobs  []FailedJob `json:"jobs"`
	Older []int64     `json:"older,omitempty"` // last failure of each omitted job, in Unix seconds
}

// memberFailures holds the responses of the other members.
type memberFailures struct {
	homes   []HomeFailures
	silent  []Silent
	unasked int
}

func (s *Server) failures(w http.ResponseWriter, r *http.Request) error {
	since, err := timeIn(r.URL.Query(), "since", time.RFC3339, exampleTime)
	if err != nil {
		return err
	}
	own, err := s.backend.Failures(r.Context())
	if err != nil || r.Header.Get(asMember) != "" {
		return answer(w, own, err)
	}
	if day := time.Now().Add(-24 * time.Hour); since.Before(day) {
		since = day
	}
	others := s.failed.get("", func(*memberFailures) time.Duration { return failuresKept }, func() memberFailures {
		return s.askFailures(context.WithoutCancel(r.Context())) // the result is cached for other viewers
	})
	all := Failures{Jobs: []FailedJob{}, Lost: []LostNode{}, Silent: others.silent, Unasked: others.unasked}
	for _, home := range append([]HomeFailures{own}, others.homes...) {
		for _, j := range home.Jobs {
			if !j.Last.Before(since) {
				all.Jobs = append(all.Jobs, j)
			}
		}
		for _, last := range home.Older {
			if last >= since.Unix() {
				all.More++
			}
		}
	}
	slices.SortFunc(all.Jobs, func(a, b FailedJob) int { return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(a.ID, b.ID)) })
	all.More += max(0, len(all.Jobs)-maxFailedJobs)
	all.Jobs = all.Jobs[:min(len(all.Jobs), maxFailedJobs)]
	_, lost := s.backend.Roster()
	for _, l := range slices.Backward(lost) {
		if !cmp.Or(l.Back, &l.At).Before(since) {
			all.Lost = append(all.Lost, l)
		}
	}
	members, _ := s.backend.Members(r.Context()) // the node has just answered, so it is ready
	for _, m := range s.former(members, since) {
		if !m.Clean && !slices.ContainsFunc(all.Lost, func(l LostNode) bool { return l.NodeID == m.ID && l.Back == nil }) {
			all.Silent = append(slices.Clip(all.Silent), m.silent())
		}
	}
	all.Silent = slices.Clone(all.Silent) // the cached slice is shared with other viewers
	sortSilent(all.Silent)
	return answer(w, all, nil)
}

// maxFailedJobs is the maximum number of jobs in a response.
const maxFailedJobs = 500

// suspicion ranks how likely a member is to have failures to report. It returns 0 if nothing suggests any.
func suspicion(m *Member) int {
	switch {
	case m.Gauges != nil && m.Gauges.FailedJobs > 0:
		return 3
	case m.Working || m.Gauges != nil && m.Gauges.OpenJobs > 0:
		return 2
	case m.Gauges == nil:
		return 1
	}
	return 0
}

func (s *Server) askFailures(ctx context.Context) memberFailures {
	members, _ := s.backend.Members(ctx) // the node has just answered, so it is ready
	members = slices.DeleteFunc(slices.Clone(members), func(m Member) bool {
		// A failed member is reported as a LostNode instead.
		return m.Self || !m.present() && (m.State != StateLeft || suspicion(&m) < 3)
	})
	if len(members) > askedAlways {
		members = slices.DeleteFunc(members, func(m Member) bool { return suspicion(&m) == 0 })
		slices.SortStableFunc(members, func(a, b Member) int { return suspicion(&b) - suspicion(&a) })
	}
	all := memberFailures{silent: []Silent{}, unasked: max(0, len(members)-maxAsked)}
	members = members[:min(len(members), maxAsked)]
	ctx, cancel := context.WithTimeout(ctx, lookFor)
	defer cancel()
	found, errs := askEach(ctx, s, idsOf(members), failuresPath, maxFailures, func() (none HomeFailures, _ error) { return none, nil })
	for i, err := range errs {
		if err == nil {
			all.homes = append(all.homes, found[i])
		} else if suspicion(&members[i]) > 0 { // otherwise its gauges already show no failures
			all.silent = append(all.silent, silent(&members[i], err))
		}
	}
	sortSilent(all.silent)
	return all
}

// Failures returns the cluster's failures since the given time, going back at most one day. The zero time selects the
// whole day.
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
