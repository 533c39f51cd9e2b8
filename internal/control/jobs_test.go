package control

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func (fake) Submit(_ context.Context, s Submission) (Job, error) {
	if len(s.Commands) == 0 {
		return Job{}, badRequest("a job needs at least one command")
	}
	return Job{ID: "n/1.1", Name: s.Title, Tasks: len(s.Commands), State: JobRunning}, nil
}
func (fake) Jobs(context.Context) ([]Job, error) { return []Job{{ID: "n/1.1"}}, nil }
func (fake) Job(_ context.Context, id string, from, most int) (JobDetail, error) {
	if id != "n/1.1" {
		return JobDetail{}, &Error{Status: http.StatusNotFound, Message: "there is no job " + id, Reason: ReasonNotFound}
	}
	d := JobDetail{Job: Job{ID: id, Tasks: 3}}
	for i := from; i < min(3, from+most); i++ {
		d.Page = append(d.Page, Task{Index: i})
	}
	return d, nil
}
func (f fake) UnfinishedJobs(ctx context.Context) ([]Job, error)                  { return f.Jobs(ctx) }
func (f fake) SelectedJobs(ctx context.Context, _ map[string]bool) ([]Job, error) { return f.Jobs(ctx) }
func (f fake) StreamJobs(ctx context.Context) (int, iter.Seq[Job], error) {
	return streamOf(f.Jobs(ctx))
}
func streamOf(jobs []Job, err error) (int, iter.Seq[Job], error) {
	return len(jobs), slices.Values(jobs), err
}
func (fake) Update(context.Context, string, Update) (Job, error)           { return Job{}, nil }
func (fake) CancelTasks(context.Context, string, Tasks) (Cancelled, error) { return Cancelled{}, nil }
func (fake) OpenOutput(context.Context, string, int, int, int64) (io.ReadCloser, int64, error) {
	return http.NoBody, 0, nil
}
func (fake) ExplainOutage(context.Context, string, *Error)         {}
func (f fake) RosterMembers(ctx context.Context) ([]Member, error) { return f.Members(ctx) }
func (fake) RemoveMember(context.Context, string) (bool, error)    { return false, nil }
func (fake) UserName() string                                      { return "" }
func (fake) RecordSent([]Job)                                      {}
func (fake) RecordEnd(Job)                                         {}
func (fake) SentJobs(context.Context) ([]Job, []string)            { return nil, nil }
func (fake) RetryNeedsFiles(string) bool                           { return false }
func (fake) Allow(string, Consent) error                           { return nil }
func (fake) Owner(string) (string, error)                          { return "ann:1001", nil }
func (f fake) SubmitTogether(ctx context.Context, all []Submission) (jobs []Job, err error) {
	for _, s := range all {
		j, bad := f.Submit(ctx, s)
		jobs, err = append(jobs, j), errors.Join(err, bad)
	}
	return jobs, err
}
func (fake) Wait(ctx context.Context, id string, _ bool) (Job, error) {
	if id == "n/1.2" {
		<-ctx.Done()
		return Job{ID: id}, nil
	}
	now := time.Now()
	return Job{ID: id, Ended: &now}, nil
}
func (fake) Continue(_ context.Context, id string) (Job, error) { return Job{ID: id}, nil }
func (fake) Retry(_ context.Context, id string, which Retrying) (Job, error) {
	return Job{ID: id, Name: which.Tasks.String() + " " + strings.Join(which.States, " ")}, nil
}
func (fake) Cancel(context.Context, string) (Cancelled, error) {
	return Cancelled{Accepted: true, Unconfirmed: []string{"web1"}}, nil
}
func (f fake) CancelJobs(ctx context.Context, ids []string) (map[string]Cancelled, error) {
	all := make(map[string]Cancelled)
	for _, id := range ids {
		all[id], _ = f.Cancel(ctx, id)
	}
	return all, nil
}
func (fake) Outputs(_ context.Context, _ string, after int, wanted Tasks, seen *Seen) (Outputs, error) {
	o := Outputs{After: after}
	for ; o.After < 20; o.After++ {
		if wanted.Has(o.After) {
			o.Outputs = append(o.Outputs, Output{Task: Task{Index: o.After}})
		}
	}
	return o, nil
}

func (fake) Output(_ context.Context, _ string, i int) (Output, error) {
	return Output{Task: Task{Index: i}, Stdout: []byte("out\n")}, nil
}
func (fake) Explain(_ context.Context, task string) (Explanation, error) {
	return Explanation{Task: task}, nil
}
func (fake) Take(_ context.Context, id string, force bool) (Taken, error) {
	return Taken{Job: "n/1.2", Was: id, WaitSeconds: 20}, nil
}

func (fake) Follow(string) string { return "" }

func (fake) TryLimits(context.Context) Limits       { return Limits{} }
func (fake) Steals(context.Context) (Steals, error) { return Steals{Steals: []Steal{}}, nil }

func (fake) Decide(_ context.Context, q Deciding) (Decision, error) {
	if q.Command == nil {
		return Decision{}, &Error{Status: http.StatusBadRequest, Message: "no command", Reason: ReasonBadRequest}
	}
	return Decision{Placeable: true, Node: "n1", Runs: strings.Join(q.Command.Argv, " "), Candidates: []Candidate{}}, nil
}
func (fake) Runs(context.Context) ([]Run, error)          { return []Run{{ID: "run-1"}}, nil }
func (fake) Files(_ context.Context, conn net.Conn) error { return conn.Close() }

func (fake) Session(ctx context.Context, conn net.Conn) error {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	_, err := io.Copy(conn, conn)
	return err
}

// TestJobRequestsAreChecked, and refused with the reason.
func TestJobRequestsAreChecked(t *testing.T) {
	h := NewServer(fake{}, nil).Handler(nil)
	for _, c := range []struct{ method, path, body, says string }{
		{"POST", "/v1/jobs", `{"must": ["command"], "command": []}`, `unknown field \"command\"`},
		{"POST", "/v1/jobs", `{} {}`, "extra data after the job"},
		{"POST", "/v1/jobs", `no`, "the request body is not a valid job"},
		{"GET", "/v1/jobs/n/1.1?from=-1", "", "from: -1 is not a number"},
		{"GET", "/v1/jobs/n/1.1?limit=1001", "", "limit: 1001 is not a number from 0 to 1000"},
		{"POST", "/v1/jobs/n/1.1/wait?timeout=soon", "", "timeout: soon is not a number"},
		{"GET", "/v1/jobs/n/1.1/wait", "", "GET is not allowed for"},
		{"GET", "/v1/jobs/", "", "there is no /v1/jobs/"},
		{"GET", "/v1/jobs/n/1.1/output?task=x", "", "task: x is not a number"},
		{"GET", "/v1/jobs/n/1.1/outputs?seen=3", "", "start with 0"},
		{"GET", "/v1/explain", "", "no task was given"},
		{"POST", "/v1/decide", `{"zone": "eu", "must": ["zone"]}`, `unknown field \"zone\"`},
		{"POST", "/v1/decide", `{} {}`, "extra data after the decision request"},
		{"GET", "/v1/decide", "", "GET is not allowed for"},
		{"POST", "/v1/guest", "", "only for connections from"},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(c.method, c.path, strings.NewReader(c.body)))
		if w.Code < 400 || w.Code >= 500 || !strings.Contains(w.Body.String(), c.says) {
			t.Errorf("%s %s: %d %s, want %q", c.method, c.path, w.Code, w.Body, c.says)
		}
	}
}

// pipes is a listener in memory, for virtual time.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}
func (p *pipes) Close() error   { close(p.closed); return nil }
func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	p.conns <- theirs
	return ours, nil
}

// slow is a node that always uses the whole time it is given.
type slow struct {
	fake
	drain time.Duration
	jobs  []Job
}

func (s slow) Jobs(context.Context) ([]Job, error) { return s.jobs, nil }

func (s slow) SelectedJobs(context.Context, map[string]bool) ([]Job, error) { return s.jobs, nil }

func (s slow) StreamJobs(context.Context) (int, iter.Seq[Job], error) { return streamOf(s.jobs, nil) }

func (s slow) Node(context.Context) (Node, error) {
	return Node{DrainTimeoutSeconds: s.drain.Seconds()}, nil
}

func (s slow) Leave(ctx context.Context, within time.Duration) error {
	if within == 0 {
		within = s.drain
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(within):
		return nil
	}
}

func (s slow) Cancel(ctx context.Context, _ string) (Cancelled, error) {
	<-ctx.Done()
	return Cancelled{Accepted: true}, nil
}

// SubmitTogether takes a tenth of a second for each job.
func (s slow) SubmitTogether(ctx context.Context, all []Submission) ([]Job, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(time.Duration(len(all)) * time.Second / 10):
		return make([]Job, len(all)), nil
	}
}

// TestALargeJobFileGetsMoreTime submits more jobs than a slow node can accept within the usual timeouts.
func TestALargeJobFileGetsMoreTime(t *testing.T) {
	inVirtualTime(t, slow{}, func(t *testing.T, c *Client) {
		if jobs, err := c.SubmitTogether(t.Context(), "", make([]Submission, 4000)); err != nil || len(jobs) != 4000 {
			t.Errorf("%d jobs: %v", len(jobs), err)
		}
	})
}

func inVirtualTime(t *testing.T, s slow, f func(t *testing.T, c *Client)) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- NewServer(s, nil).Serve(ctx, p, nil) }()
		f(t, newClient("pipe", responseTimeout, p.dial))
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestLeaveHasTheTimeItWasGiven: no time-out of server or client cuts off a leave that may take
// longer, by the node's configuration or by the request.
func TestLeaveHasTheTimeItWasGiven(t *testing.T) {
	for _, c := range []struct{ drain, within, want time.Duration }{
		{time.Minute, 0, time.Minute},
		{time.Second, 2 * time.Hour, 2 * time.Hour},
		{2 * time.Hour, time.Second, time.Second},
	} {
		inVirtualTime(t, slow{drain: c.drain}, func(t *testing.T, client *Client) {
			begun := time.Now()
			if _, err := client.Leave(t.Context(), c.within); err != nil {
				t.Errorf("%v, asked for %v: after %v: %v", c.drain, c.within, time.Since(begun), err)
			}
			if took := time.Since(begun); took != c.want {
				t.Errorf("%v, asked for %v: it had %v", c.drain, c.within, took)
			}
		})
	}
}

// TestLeaveNamesTheJobsThatWait: neither those that have ended nor those that go on elsewhere.
func TestLeaveNamesTheJobsThatWait(t *testing.T) {
	jobs := []Job{{ID: "n/1.1", Durable: true, State: JobMoved, Next: "m/1.1"}, {ID: "n/1.2", Durable: true}, {ID: "n/1.3", Durable: true, Ended: new(time.Time)}}
	inVirtualTime(t, slow{jobs: jobs}, func(t *testing.T, c *Client) {
		if left, err := c.Leave(t.Context(), 0); err != nil || len(left) != 1 || left[0].ID != "n/1.2" {
			t.Errorf("%+v, %v", left, err)
		}
	})
}

// TestCancelWaitsAsLongAsItIsAsked: a node that vanished counts as stopped only when its lease is over.
func TestCancelWaitsAsLongAsItIsAsked(t *testing.T) {
	inVirtualTime(t, slow{}, func(t *testing.T, c *Client) {
		begun := time.Now()
		if a, err := c.Cancel(t.Context(), "n/1.1", 20*time.Second); err != nil || !a.Accepted || time.Since(begun) != 20*time.Second {
			t.Errorf("%+v, %v after %v", a, err, time.Since(begun))
		}
	})
}

// TestUnknownFieldsAreSkipped, and listed in the answer, unless the request forbids that.
func TestUnknownFieldsAreSkipped(t *testing.T) {
	h := NewServer(fake{}, nil).Handler(nil)
	const commands = `{"commands": [{"line": "true", "shell": "zsh"}]`
	for _, c := range []struct{ body, skipped, refused string }{
		{commands + `}`, ``, ``},
		{commands + `, "colour": {"is": ["red"]}, "Name": "n", "ink": 1}`, `"colour", "ink"`, ``},
		{commands + `, "must": ["commands.line", "name"], "colour": 1}`, `"colour"`, ``},
		{commands + `, "colour": 1, "must": ["colour"]}`, ``, `unknown field \"colour\"`},
		{commands + `, "must": ["commands.shell"]}`, ``, `unknown field \"commands.shell\"`},
		{commands + `, "must": ["name.first"]}`, ``, `unknown field \"name.first\"`},
		{commands + `, "must": "colour"}`, ``, `must: expected a list of field names`},
		{commands + `, "colour": 1, "name": 5}`, `"colour"`, `the request body is not a valid job: `},
		{commands + `, "colour": 1} {}`, `"colour"`, `extra data after the job`},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "/v1/jobs", strings.NewReader(c.body)))
		if (w.Code == http.StatusOK) != (c.refused == "") || !strings.Contains(w.Body.String(), c.refused) || w.Header().Get(skippedFieldsHeader) != c.skipped {
			t.Errorf("%s: %d %s, it skipped %s", c.body, w.Code, w.Body, w.Header().Get(skippedFieldsHeader))
		}
	}
}

// TestARefusalNamesSkippedFields: a misspelt one is often the reason.
func TestARefusalNamesSkippedFields(t *testing.T) {
	w := httptest.NewRecorder()
	body := strings.NewReader(`{"command": [{"line": "true"}]}`)
	NewServer(fake{}, nil).Handler(nil).ServeHTTP(w, httptest.NewRequest("POST", "/v1/jobs", body))
	var e Error
	err := json.Unmarshal(w.Body.Bytes(), &e)
	const hint = `this release does not support "command" and ignored it: see docs/reference/api.md`
	if err != nil || w.Code != http.StatusBadRequest || e.Hint != hint {
		t.Errorf("%d %s, %v", w.Code, w.Body, err)
	}
}

// FuzzSeen: what a reader has seen comes back as it was written, and nothing else is taken.
func FuzzSeen(f *testing.F) {
	full := Seen{More: true}
	for i := range MaxSeen {
		full.Tasks = append(full.Tasks, SeenTask{Index: 1<<20 - i, Start: 1<<32 - 1, Attempt: 1<<32 - 1, Stdout: 1 << 50, Stderr: 1 << 50})
	}
	if len(full.String()) > maxHeaderBytes/2 {
		f.Errorf("%d bytes do not fit into a request", len(full.String()))
	}
	for _, text := range []string{SeenNothing, full.String(), "1.2.3.4.5", "1.2.3.4", "1.2.3.4.5.6", "~", "", "zzzzzzz.0.0.0.0", "1.0.0.-1.0", "1.0.0.0.0_"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseSeen(text)
		if err != nil {
			return
		}
		if back, err := ParseSeen(s.String()); err != nil || !reflect.DeepEqual(back, s) || len(s.Tasks) > MaxSeen {
			t.Errorf("%q: %+v, then %+v, %v", text, s, back, err)
		}
		for _, task := range s.Tasks {
			if task.Index < 0 || task.Stdout < 0 || task.Stderr < 0 {
				t.Errorf("%q: %+v", text, task)
			}
		}
	})
}

// TestASubmissionWithoutAnAnswer: the node may have the job on its disk.
func TestASubmissionWithoutAnAnswer(t *testing.T) {
	c := newClient("pipe", responseTimeout, func(context.Context, string, string) (net.Conn, error) {
		there, here := net.Pipe()
		go func() {
			defer there.Close()
			if r, err := http.ReadRequest(bufio.NewReader(there)); err == nil {
				_, _ = io.Copy(io.Discard, r.Body)
			}
		}()
		return here, nil
	})
	if _, err := c.Submit(t.Context(), Submission{}); err == nil || !strings.Contains(err.Error(), "filch jobs") {
		t.Errorf("%v", err)
	}
}

// selective is a node that must not be asked for all of its jobs.
type selective struct{ fake }

func (selective) Jobs(context.Context) ([]Job, error) {
	return nil, &Error{Status: http.StatusInternalServerError, Message: "all jobs were described"}
}

func (selective) SelectedJobs(context.Context, map[string]bool) ([]Job, error) {
	return []Job{{ID: "n/1.2"}, {ID: "n/1.3", State: JobLost}}, nil
}

func TestOnlyTheRequestedJobsAreDescribed(t *testing.T) {
	w := httptest.NewRecorder()
	NewServer(selective{}, nil).Handler(nil).ServeHTTP(w, httptest.NewRequest("GET", "/v1/jobs?only=1.2", nil))
	if body := w.Body.String(); !strings.Contains(body, "n/1.2") || strings.Contains(body, "n/1.3") {
		t.Errorf("the answer is %s, want only job 1.2", body)
	}
}
