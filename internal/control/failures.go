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
// are recorded by every member. A node also records its own crashes, which may be too short for the others to notice.

// RecentPeriod is how far back nodes report failures and the work that they have run.
const RecentPeriod = 24 * time.Hour

const (
	failuresPath     = "/" + Version + "/failures"
	failuresCacheTTL = 5 * time.Second
	maxFailuresBytes = 2 << 20 // longest accepted list of a member's failures, in bytes
	// maxMembersToQueryAll is the number of other members up to which all of them are asked for their failures. In a
	// larger cluster, a member is asked only if its announced measurements (Gauges) suggest failures, although these
	// arrive with a delay.
	maxMembersToQueryAll = 32
)

// Failures is the response to GET /v1/failures.
type Failures struct {
	Jobs    []FailedJob `json:"jobs"`    // latest failure first
	More    int         `json:"more"`    // failed jobs beyond the latest 100 per home and 500 in total
	Lost    []LostNode  `json:"lost"`    // nodes that vanished or crashed, latest first
	Silent  []Silent    `json:"silent"`  // home nodes that did not respond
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
	At     time.Time  `json:"at"`   // when the node was declared failed
	Back   *time.Time `json:"back"` // when the node returned; nil if it has not
	// Crashed reports that the queried node did not miss the node, but that the node has itself reported a start after a
	// crash. At and Back are then both the time of that start.
	Crashed bool `json:"crashed,omitempty"`
	// Jobs lists up to four jobs that the node last announced as their home: unfinished jobs (JobRunning), newest
	// first, and then failed jobs (JobFailed). Only ID, Name, State, Tasks, Done and Failed are set. The list is empty
	// once the node is back and can report its jobs itself.
	Jobs     []Job `json:"jobs"`
	MoreJobs int   `json:"more_jobs"` // unfinished and failed jobs omitted from Jobs
}

// HomeFailures is one home node's response to another member's GET /v1/failures.
type HomeFailures struct {
	Jobs  []FailedJob `json:"jobs"`
	Older []int64     `json:"older,omitempty"` // time of the last failure of each omitted job, in Unix seconds
	// Crashes has an entry for each recent start of the node after a crash.
	Crashes []LostNode `json:"crashes,omitempty"`
}

// memberFailures holds the other members' responses to GET /v1/failures.
type memberFailures struct {
	homes        []HomeFailures
	unresponsive []Silent
	unqueried    int
}

func (s *Server) handleFailures(w http.ResponseWriter, r *http.Request) error {
	since, err := timeParam(r.URL.Query(), "since", time.RFC3339, exampleTime)
	if err != nil {
		return err
	}
	own, err := s.backend.Failures(r.Context())
	if err != nil || r.Header.Get(memberHeader) != "" {
		return writeJSON(w, own, err)
	}
	if day := time.Now().Add(-RecentPeriod); since.Before(day) {
		since = day
	}
	others := s.failuresCache.get("", func(*memberFailures) time.Duration { return failuresCacheTTL }, func() memberFailures {
		return s.queryFailures(context.WithoutCancel(r.Context())) // the result is cached for other viewers
	})
	all := Failures{Jobs: []FailedJob{}, Lost: []LostNode{}, Silent: others.unresponsive, Unasked: others.unqueried}
	_, lost := s.backend.Roster()
	var crashes []LostNode
	for _, home := range append([]HomeFailures{own}, others.homes...) {
		crashes = append(crashes, home.Crashes...)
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
	for _, l := range slices.Backward(withUnnoticedCrashes(lost, crashes)) {
		if !cmp.Or(l.Back, &l.At).Before(since) {
			all.Lost = append(all.Lost, l)
		}
	}
	members, _ := s.backend.Members(r.Context()) // the node has just answered, so it is ready
	for _, m := range s.formerMembers(members, since) {
		if !m.Clean && !slices.ContainsFunc(all.Lost, func(l LostNode) bool { return l.NodeID == m.ID && l.Back == nil }) {
			all.Silent = append(slices.Clip(all.Silent), m.asSilent())
		}
	}
	all.Silent = slices.Clone(all.Silent) // the cached slice is shared with other viewers
	sortSilent(all.Silent)
	return writeJSON(w, all, nil)
}

// sameRestartWithin is how much the times may differ at which a node has restarted, and at which another saw it return.
const sameRestartWithin = time.Minute

// withUnnoticedCrashes returns the lost nodes, together with the crashes that are not among them, oldest first.
func withUnnoticedCrashes(lost, crashes []LostNode) []LostNode {
	all := slices.Clone(lost)
	for _, crash := range crashes {
		isSame := func(l LostNode) bool {
			return l.NodeID == crash.NodeID && l.Back != nil && l.Back.Sub(crash.At).Abs() < sameRestartWithin
		}
		if !slices.ContainsFunc(lost, isSame) {
			all = append(all, crash)
		}
	}
	slices.SortStableFunc(all, func(a, b LostNode) int { return a.At.Compare(b.At) })
	return all
}

// maxFailedJobs is the maximum number of jobs in a response to GET /v1/failures.
const maxFailedJobs = 500

// failureLikelihood ranks how likely a member is to have failures to report. It returns 0 if nothing suggests any.
func failureLikelihood(m *Member) int {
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

func (s *Server) queryFailures(ctx context.Context) memberFailures {
	members, _ := s.backend.Members(ctx) // the node has just answered, so it is ready
	members = slices.DeleteFunc(slices.Clone(members), func(m Member) bool {
		// A failed member is reported as a LostNode instead.
		return m.Self || !m.isPresent() && (m.State != StateLeft || failureLikelihood(&m) < 3)
	})
	if len(members) > maxMembersToQueryAll {
		known, _ := s.backend.Roster()
		mayHaveCrashed := make(map[string]bool)
		for _, m := range known {
			mayHaveCrashed[m.ID] = time.Since(m.Restarted) < RecentPeriod
		}
		members = slices.DeleteFunc(members, func(m Member) bool { return failureLikelihood(&m) == 0 && !mayHaveCrashed[m.ID] })
		slices.SortStableFunc(members, func(a, b Member) int { return failureLikelihood(&b) - failureLikelihood(&a) })
	}
	all := memberFailures{unresponsive: []Silent{}, unqueried: max(0, len(members)-maxQueriedMembers)}
	members = members[:min(len(members), maxQueriedMembers)]
	ctx, cancel := context.WithTimeout(ctx, activityQueryTimeout)
	defer cancel()
	found, errs := queryEach(ctx, s, memberIDs(members), failuresPath, maxFailuresBytes, func() (none HomeFailures, _ error) { return none, nil })
	for i, err := range errs {
		if err == nil {
			all.homes = append(all.homes, found[i])
		} else if failureLikelihood(&members[i]) > 0 { // otherwise its announced measurements show no failures
			all.unresponsive = append(all.unresponsive, unresponsiveMemberEntry(&members[i], err))
		}
	}
	sortSilent(all.unresponsive)
	return all
}

// Failures returns the cluster's failures since the given time, going back at most one day. The zero time selects the
// whole day.
func (c *Client) Failures(ctx context.Context, since time.Time) (all Failures, err error) {
	q := url.Values{}
	setTimeParam(q, "since", since)
	err = c.call(ctx, http.MethodGet, failuresPath+"?"+q.Encode(), &all)
	return all, err
}

// setTimeParam adds a time to a query, unless it is zero.
func setTimeParam(q url.Values, name string, t time.Time) {
	if !t.IsZero() {
		q.Set(name, t.UTC().Format(time.RFC3339Nano))
	}
}
