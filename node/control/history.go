package control

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// This file reports what nodes ran in the last day. Each node remembers what it executed, whatever the home of the tasks.

const (
	historyPath  = "/" + Version + "/history"
	defaultSpans = 2_000 // of each node
	maxSpans     = 40_000
	maxAllSpans  = 200_000  // of all nodes together
	maxHistory   = 16 << 20 // bytes of a member's answer
)

// A HistoryQuery is a request to GET /v1/history.
type HistoryQuery struct {
	Nodes    []string  // by name or ID, at most 32; none: the asked node
	All      bool      // all members, in place of Nodes
	Job      string    // only the tasks of this job: its whole ID, or its name
	From, To time.Time // only what ran between them; zero: no bound
	Limit    int       // spans of each node; 0: 2,000, or less if many nodes are asked
}

// Histories is the answer to GET /v1/history.
type Histories struct {
	Nodes  []History `json:"nodes"`
	Silent []Silent  `json:"silent"` // that did not answer
}

// History is what one node ran.
type History struct {
	Node   string      `json:"node"` // its name
	NodeID string      `json:"node_id"`
	Cores  int         `json:"cores"`
	Since  time.Time   `json:"since"` // the node remembers nothing that ended before
	Jobs   []ActiveJob `json:"jobs"`
	Spans  []Span      `json:"spans"` // by their start
	More   int         `json:"more"`  // older spans that are left out, since summing up did not reach the limit
}

// SpanLost is the state of tasks that ran when their node's process was killed. They end where the node last wrote its history.
const SpanLost = "lost"

// A Span is one attempt of a task, or several of one job that began at about the same time and ended alike.
type Span struct {
	Job         int       `json:"job"`   // index in History.Jobs; -1: of jobs beyond the 256 of an hour
	Task        uint64    `json:"task"`  // index of the first one; 0 of a private job
	Tasks       uint64    `json:"tasks"` // how many
	Start       time.Time `json:"start"`
	Seconds     float64   `json:"seconds"`      // from the first start to the last end, or until now
	CoreSeconds float64   `json:"core_seconds"` // that they held together; divided by Seconds it is how many cores, on average
	State       string    `json:"state"`        // running, done, failed, cancelled or lost
	Exit        int       `json:"exit,omitempty"`
}

func historyQuery(v url.Values) (q HistoryQuery, err error) {
	q = HistoryQuery{Nodes: v["node"], All: v.Get("all") == "true", Job: v.Get("job")}
	var errFrom, errTo error
	q.From, errFrom = timeIn(v, "from", time.RFC3339, exampleTime)
	q.To, errTo = timeIn(v, "to", time.RFC3339, exampleTime)
	q.Limit, err = strconv.Atoi(cmp.Or(v.Get("limit"), strconv.Itoa(defaultSpans)))
	switch {
	case errFrom != nil || errTo != nil:
		return q, cmp.Or(errFrom, errTo)
	case err != nil || q.Limit < 1 || q.Limit > maxSpans:
		return q, badRequest("limit: %q is not between 1 and %d", clip(v.Get("limit")), maxSpans)
	case !q.To.IsZero() && q.To.Before(q.From):
		return q, badRequest("to: it lies before from")
	case len(q.Nodes) > maxShown:
		return q, badRequest("node: %d nodes are more than %d", len(q.Nodes), maxShown)
	}
	return q, nil
}

func (s *Server) history(w http.ResponseWriter, r *http.Request) error {
	q, err := historyQuery(r.URL.Query())
	if err != nil {
		return err
	}
	own := func() (Histories, error) {
		h, err := s.backend.History(r.Context(), q)
		return Histories{Nodes: []History{h}, Silent: []Silent{}}, err
	}
	if len(q.Nodes) == 0 && !q.All || r.Header.Get(asMember) != "" {
		all, err := own()
		return answer(w, all, err)
	}
	members, err := s.backend.Members(r.Context())
	if err != nil {
		return err
	}
	all := Histories{Nodes: []History{}, Silent: []Silent{}}
	since := time.Now().Add(-24 * time.Hour)
	if q.From.After(since) {
		since = q.From
	}
	for _, m := range s.former(members, since) {
		named := func(name string) bool {
			return name == m.ID || name == m.Name && !slices.ContainsFunc(members, func(o Member) bool { return o.Name == name })
		}
		if q.All || slices.ContainsFunc(q.Nodes, named) {
			all.Silent, q.Nodes = append(all.Silent, m.silent()), slices.DeleteFunc(q.Nodes, named)
		}
	}
	if sortSilent(all.Silent); !q.All {
		members = nil
		for _, name := range q.Nodes {
			members = append(members, Member{ID: name, Name: clip(name)})
		}
	}
	q.Nodes, q.All, q.Limit = nil, false, max(1, min(q.Limit, maxAllSpans/max(1, len(members))))
	defer patient(w)()
	ctx, cancel := context.WithTimeout(r.Context(), askAllFor)
	defer cancel()
	found, errs := askEach(ctx, s, idsOf(members), q.path(), maxHistory, own)
	for i, err := range errs {
		if err == nil && !found[i].sound() {
			err = errors.New("its answer is no history")
		}
		if err != nil {
			all.Silent = append(all.Silent, silent(&members[i], err))
		} else if is := found[i].Nodes[0]; is.NodeID == "" || !slices.ContainsFunc(all.Nodes, func(h History) bool { return h.NodeID == is.NodeID }) { // it may be named twice
			all.Nodes = append(all.Nodes, is)
		}
	}
	return answer(w, all, nil)
}

// sound reports whether a member has answered for itself, with spans of the jobs that it lists.
func (h *Histories) sound() bool {
	return len(h.Nodes) == 1 && !slices.ContainsFunc(h.Nodes[0].Spans, func(s Span) bool { return s.Job < -1 || s.Job >= len(h.Nodes[0].Jobs) })
}

// History returns what nodes ran.
func (c *Client) History(ctx context.Context, q HistoryQuery) (all Histories, err error) {
	err = c.call(ctx, http.MethodGet, q.path(), &all)
	return all, err
}

func (q HistoryQuery) path() string {
	v := url.Values{"node": q.Nodes}
	setTime(v, "from", q.From)
	setTime(v, "to", q.To)
	if q.All {
		v.Set("all", "true")
	}
	if q.Job != "" {
		v.Set("job", q.Job)
	}
	if q.Limit != 0 {
		v.Set("limit", strconv.Itoa(q.Limit))
	}
	return historyPath + "?" + v.Encode()
}
