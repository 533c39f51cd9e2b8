package control

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// This file reports what nodes ran in the last day. Each node remembers what it executed, whatever the home of the tasks.

const historyPath = "/" + Version + "/history"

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
