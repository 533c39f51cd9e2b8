package control

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

// This file tells what is under way in the whole cluster. No node collects that: the node that is asked asks those members that say they have work, and
// remembers the answers for a moment, so that many viewers cost as much as one.

const (
	maxListed   = 50              // jobs, and runs, of one node
	maxAsked    = 64              // members
	askedAtOnce = 16              // of those
	maxWork     = 16 << 10        // bytes of a member's answer
	askFor      = 5 * time.Second // until a member counts as silent
	workKept    = 2 * time.Second
)

// Work is what is under way at one node: the answer to GET /v1/work.
type Work struct {
	Node   string `json:"node"`              // its name
	NodeID string `json:"node_id,omitempty"` // "": its own answer of an earlier release
	Jobs   []Job  `json:"jobs"`              // without those that have ended, the newest first
	Runs   []Run  `json:"runs"`              // "filch run" beside it, likewise
	More   int    `json:"more"`              // of both, beyond 50 each, or beyond the 16 KiB that another member gets
}

// AllWork is what is under way in the cluster: the answer to GET /v1/work?all=true.
type AllWork struct {
	Nodes   []Work   `json:"nodes"`   // that have any, by name; the one that is asked comes first
	Silent  []Silent `json:"silent"`  // that have some, and did not answer
	Unasked int      `json:"unasked"` // how many more have some: at most 64 are asked
}

// Silent is a node that did not answer.
type Silent struct {
	Node string `json:"node"`
	Why  string `json:"why"`
}

// everywhere remembers the last answer.
type everywhere struct {
	mu sync.Mutex // held while members are asked
	at time.Time
	is AllWork
}

func (s *Server) work(w http.ResponseWriter, r *http.Request) error {
	own, err := s.ownWork(r.Context())
	if err != nil {
		return err
	}
	if r.URL.Query().Get("all") != "true" {
		own.fit(maxWork)
		return answer(w, own, nil)
	}
	members, err := s.backend.Members(r.Context())
	if err != nil {
		return err
	}
	defer patient(w)()
	s.others.mu.Lock()
	defer s.others.mu.Unlock()
	if time.Since(s.others.at) > workKept {
		s.others.is, s.others.at = s.askAll(context.WithoutCancel(r.Context()), members), time.Now() // for other viewers, too
	}
	all := s.others.is
	all.Nodes = append([]Work{own}, all.Nodes...)
	return answer(w, all, nil)
}

// ownWork is what is under way here.
func (s *Server) ownWork(ctx context.Context) (own Work, err error) {
	n, err := s.backend.Node(ctx)
	if err != nil {
		return own, err
	}
	jobs, err := s.jobs.Jobs(ctx)
	if err != nil {
		return own, err
	}
	runs, err := s.jobs.Runs(ctx)
	own = Work{Node: n.Name, NodeID: n.ID}
	jobs = slices.DeleteFunc(slices.Clone(jobs), func(j Job) bool { return j.Ended != nil || j.State == JobMoved })
	runs = slices.DeleteFunc(slices.Clone(runs), func(r Run) bool { return r.Ended != nil })
	own.Jobs, own.More = newest(jobs, own.More)
	own.Runs, own.More = newest(runs, own.More)
	return own, err
}

// fit leaves out the oldest jobs and runs until what is left has at most so many bytes as JSON: first of the list that is longer then.
func (w *Work) fit(most int) {
	size := func(one any) int {
		b, _ := json.Marshal(one) // what cannot be encoded is no answer either
		return len(b) + 1
	}
	jobs, runs := size(w.Jobs), size(w.Runs)
	for rest := size(w) - jobs - runs + 20; rest+jobs+runs > most && len(w.Jobs)+len(w.Runs) > 0; w.More++ {
		if last := len(w.Jobs) - 1; last >= 0 && jobs >= runs {
			jobs -= size(w.Jobs[last])
			w.Jobs = w.Jobs[:last]
		} else {
			last = len(w.Runs) - 1
			runs -= size(w.Runs[last])
			w.Runs = w.Runs[:last]
		}
	}
}

// newest returns the last of a list in the opposite order, and more with how many are left out.
func newest[T any](all []T, more int) ([]T, int) {
	left := max(0, len(all)-maxListed)
	all = append([]T{}, all[left:]...)
	slices.Reverse(all)
	return all, more + left
}

func (s *Server) askAll(ctx context.Context, members []Member) AllWork {
	members = slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.Self || m.State != StateAlive || !m.Working })
	all := AllWork{Nodes: []Work{}, Silent: []Silent{}, Unasked: max(0, len(members)-maxAsked)}
	members = members[:min(len(members), maxAsked)]
	ctx, cancel := context.WithTimeout(ctx, askFor)
	defer cancel()
	var mu sync.Mutex
	AtOnce(len(members), askedAtOnce, func(i int) {
		m := members[i]
		var work Work
		way, err := s.backend.Way(m.ID)
		if err == nil && way != nil {
			err = askMember(ctx, way, "/"+Version+"/work", maxWork, &work)
		}
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			all.Silent = append(all.Silent, Silent{cmp.Or(m.Name, m.ID), err.Error()})
		} else if len(work.Jobs)+len(work.Runs) > 0 {
			work.NodeID = m.ID // earlier releases leave it out
			all.Nodes = append(all.Nodes, work)
		}
	})
	slices.SortFunc(all.Nodes, func(a, b Work) int { return cmp.Compare(a.Node, b.Node) })
	slices.SortFunc(all.Silent, func(a, b Silent) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

// AtOnce calls f for 0 to n-1, most at a time, and returns when all calls have.
func AtOnce(n, most int, f func(i int)) {
	var all sync.WaitGroup
	turns := make(chan struct{}, most)
	for i := range n {
		turns <- struct{}{}
		all.Go(func() {
			defer func() { <-turns }()
			f(i)
		})
	}
	all.Wait()
}

// askMember has a member answer a request for path, of at most most bytes, over the way to it.
func askMember(ctx context.Context, way http.RoundTripper, path string, most int64, into any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://filch"+path, nil)
	if err != nil {
		return err
	}
	r.Header.Set(asMember, "1")
	resp, err := way.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body := json.NewDecoder(io.LimitReader(resp.Body, most))
	if resp.StatusCode != http.StatusOK {
		var refusal Error
		if body.Decode(&refusal) != nil || refusal.Message == "" {
			refusal.Message = resp.Status
		}
		return &refusal
	}
	if err = body.Decode(into); err != nil {
		err = fmt.Errorf("its answer is no JSON, or has more than %d KiB: %w", most>>10, err)
	}
	return err
}

// AllWork returns what is under way in the whole cluster, as the node learns it.
func (c *Client) AllWork(ctx context.Context) (all AllWork, err error) {
	err = c.call(ctx, http.MethodGet, "/v1/work?all=true", &all)
	return all, err
}
