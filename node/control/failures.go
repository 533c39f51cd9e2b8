package control

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// This file reports what failed in the last day: jobs and runs, which their homes remember, and nodes, which each member remembers.

const (
	failuresPath = "/" + Version + "/failures"
	failuresKept = 5 * time.Second
	maxFailures  = 2 << 20 // bytes of a member's answer
	// askedAlways is up to how many other members all are asked. Among more, gauges have to show a reason, and they take a while.
	askedAlways = 32
)

// Failures is the answer to GET /v1/failures.
type Failures struct {
	Jobs    []FailedJob `json:"jobs"`    // the latest failure first
	More    int         `json:"more"`    // jobs that failed in that time and are not listed: the latest 100 of each home, and 500 in all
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

// HomeFailures is what one home answers another member.
type HomeFailures struct {
	Jobs  []FailedJob `json:"jobs"`
	Older []int64     `json:"older,omitempty"` // the times of the last failures of further jobs, in seconds since 1970
}

// memberFailures are the answers of the other members.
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
		return s.askFailures(context.WithoutCancel(r.Context())) // for other viewers, too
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
	all.Silent = slices.Clone(all.Silent) // other viewers have the same
	sortSilent(all.Silent)
	return answer(w, all, nil)
}

// maxFailedJobs bounds the jobs of an answer.
const maxFailedJobs = 500

// suspicion ranks how likely a member has failures to report; 0: nothing suggests it.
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
		return m.Self || !m.present() && (m.State != StateLeft || suspicion(&m) < 3) // one that failed is a LostNode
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
		} else if suspicion(&members[i]) > 0 { // else its gauge has answered
			all.silent = append(all.silent, silent(&members[i], err))
		}
	}
	sortSilent(all.silent)
	return all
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
