package control

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/base/interop"
)

// A Client sends requests to one node over its Unix socket. It keeps no connection between calls, unless
// ReuseConnections is called, and is safe for concurrent use.
type Client struct {
	socket string
	dial   dialer
	http   *http.Client

	// Slow, if not nil, is called when a response has not started after a second. Its argument is the member that the
	// request is forwarded to, or "". It is not called for requests that are meant to wait. Set it before the first
	// call.
	Slow func(member string)
}

// Limits that protect the client from a broken node.
const (
	maxResponseBytes      = 64 << 20         // longest accepted response, in bytes; 10,000 members take about 6 MB
	maxEventBytes         = 1 << 20          // longest accepted event of /v1/watch, in bytes
	responseTimeout       = 30 * time.Second // timeout for a response to start
	slowResponseThreshold = time.Second      // how long a response may take before Client.Slow is called
)

// acceptTimeoutPerJob extends the timeouts of a request for each job that it submits. A job needs several writes to the disk,
// which are slow on a small board.
const acceptTimeoutPerJob = 200 * time.Millisecond

// NewClient returns a client for the node at socket. It does not connect yet.
func NewClient(socket string) *Client {
	var d net.Dialer
	return newClient(socket, responseTimeout, func(ctx context.Context, _, _ string) (net.Conn, error) { return d.DialContext(ctx, "unix", socket) })
}

// newClient returns a client that waits up to patience for each response to start.
func newClient(socket string, patience time.Duration, dial dialer) *Client {
	return &Client{socket: socket, dial: dial, http: &http.Client{
		Transport: &http.Transport{
			DialContext:           dial,
			DisableKeepAlives:     true,
			DisableCompression:    true,
			ResponseHeaderTimeout: patience,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

type dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// ReuseConnections makes the client keep its connections between calls, until the caller calls stop. It is for callers that
// send many requests in a row. It must not be called while a request is in progress.
func (c *Client) ReuseConnections() (stop func()) {
	transport := c.http.Transport.(*http.Transport).Clone()
	// The client closes an idle connection long before the node would, because a POST that met the closing would fail.
	transport.DisableKeepAlives, transport.IdleConnTimeout = false, idleTimeout/10
	c.http.Transport = transport
	return transport.CloseIdleConnections
}

// Socket returns the path of the node's socket.
func (c *Client) Socket() string { return c.socket }

// Way returns the transport to the node's API, for callers that build their own requests.
func (c *Client) Way() http.RoundTripper { return c.http.Transport }

// Node returns the node's description of itself.
func (c *Client) Node(ctx context.Context) (Node, error) { return get[Node](ctx, c, "/v1/node") }

// Members returns the members that the node knows.
func (c *Client) Members(ctx context.Context) ([]Member, error) {
	m, err := get[Members](ctx, c, "/v1/nodes")
	return m.Nodes, err
}

// JoinString returns the string that another machine needs to join. It contains the secret.
func (c *Client) JoinString(ctx context.Context) (JoinString, error) {
	return get[JoinString](ctx, c, "/v1/join-string")
}

// Leave makes the node leave its cluster and shut down. within is the drain timeout, or 0 for the node's configured
// timeout. Leave returns once the cluster has been notified. The result lists the node's unfinished jobs, which have
// ended with the node unless they are Durable.
func (c *Client) Leave(ctx context.Context, within time.Duration) (unfinished []Job, err error) {
	path := "/v1/leave"
	if within > 0 {
		path += "?timeout=" + formatSeconds(within)
	} else {
		n, err := c.Node(ctx)
		if err != nil {
			return nil, err
		}
		within = time.Duration(n.DrainTimeoutSeconds * float64(time.Second))
	}
	// The response starts only after the running tasks have ended.
	patient := newClient(c.socket, within+responseTimeout, c.dial)
	var left LeftJobs
	err = patient.call(ctx, http.MethodPost, path, &left)
	return append(left.Unfinished, left.Waiting...), err
}

// Metrics writes the node's metrics to w, in Prometheus' text format.
func (c *Client) Metrics(ctx context.Context, w io.Writer) error {
	body, err := c.open(ctx, http.MethodGet, "/metrics")
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(w, io.LimitReader(body, maxResponseBytes))
	return err
}

// Watch yields the current members and then each change, until ctx is done, the stream breaks or the node closes it. It
// yields nothing after an error.
func (c *Client) Watch(ctx context.Context) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		body, err := c.open(ctx, http.MethodGet, "/v1/watch")
		if err != nil {
			yield(Event{}, err)
			return
		}
		defer body.Close()
		lines := bufio.NewScanner(body)
		lines.Buffer(nil, maxEventBytes)
		for lines.Scan() {
			var e Event
			if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
				yield(Event{}, fmt.Errorf("the node at %s sent an invalid event: %w", c.socket, err))
				return
			}
			if !yield(e, nil) {
				return
			}
			if e.Kind == EventLost {
				return
			}
		}
		if err := ctx.Err(); err != nil {
			yield(Event{}, err)
			return
		}
		yield(Event{}, fmt.Errorf("the node at %s closed the connection: %w", c.socket, cmp.Or(lines.Err(), io.EOF)))
	}
}

// get sends a GET request and decodes the response as a T.
func get[T any](ctx context.Context, c *Client, path string) (v T, err error) {
	err = c.call(ctx, http.MethodGet, path, &v)
	return v, err
}

// callJobEndpoint requests /v1/jobs/ID/VERB, or the job itself if verb is "", and decodes the response as a T. It rejects an
// empty id, which would change the meaning of the path.
func callJobEndpoint[T any](ctx context.Context, c *Client, method, id, verb string, q url.Values) (v T, err error) {
	if id == "" {
		return v, errors.New("the job name is empty; \"filch jobs\" lists the jobs")
	}
	path := "/v1/jobs/" + escapeID(id)
	if verb != "" {
		path += "/" + verb
	}
	err = c.call(ctx, method, path+"?"+q.Encode(), &v)
	return v, err
}

// call sends a request and decodes the JSON response into out.
func (c *Client) call(ctx context.Context, method, path string, out any) error {
	return c.callWithBody(ctx, method, path, nil, out)
}

// callWithBody is like call, but also sends a request body.
func (c *Client) callWithBody(ctx context.Context, method, path string, content io.Reader, out any) error {
	body, err := c.openWithBody(ctx, method, path, content)
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, maxResponseBytes)).Decode(out); err != nil {
		return c.invalidJSONError(path, err)
	}
	return nil
}

func (c *Client) invalidJSONError(path string, err error) error {
	return fmt.Errorf("the node at %s answered the request for %s with invalid JSON: %w", c.socket, path, err)
}

// open sends a request and returns the body of a successful response. It returns an *Error if the node refuses the
// request, and a *NotRunningError if it cannot connect.
func (c *Client) open(ctx context.Context, method, path string) (io.ReadCloser, error) {
	return c.openWithBody(ctx, method, path, nil)
}

func (c *Client) openWithBody(ctx context.Context, method, path string, content io.Reader) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://filch"+path, content)
	if err != nil {
		return nil, err
	}
	resp, err := c.send(r)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// send sends a request, and returns the response if its status is 200. A refusal is returned as an *Error.
func (c *Client) send(r *http.Request) (*http.Response, error) {
	defer c.startSlowTimer(r)()
	resp, err := c.http.Do(r)
	if err != nil {
		var op *net.OpError
		if errors.As(err, &op) && op.Op == "dial" {
			return nil, &NotRunningError{Tried: []string{c.socket}, Err: op}
		}
		return nil, &noResponseError{c.socket, err}
	}
	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}
	defer resp.Body.Close()
	refusal := &Error{Status: resp.StatusCode}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxEventBytes)).Decode(refusal); err != nil || refusal.Message == "" {
		return nil, fmt.Errorf("the node at %s answered the request for %s with HTTP status %s", c.socket, r.URL.RequestURI(), resp.Status)
	}
	return nil, refusal
}

// A noResponseError reports that a request got no response.
type noResponseError struct {
	socket string
	err    error // the HTTP client's error
}

// Error describes the failure in terms of the node rather than of the HTTP client.
func (e *noResponseError) Error() string {
	of := "the node at " + e.socket
	var timed net.Error
	switch {
	case errors.Is(e.err, context.Canceled):
		return of + " had not answered when the request was cancelled"
	case errors.As(e.err, &timed) && timed.Timeout():
		return of + " does not answer in time: it may be busy; check its log"
	case errors.Is(e.err, io.EOF), errors.Is(e.err, syscall.ECONNRESET), errors.Is(e.err, syscall.EPIPE):
		return of + " shut down before it answered: run \"filch doctor\" to see whether it has restarted"
	}
	return fmt.Sprintf("%s does not answer: %v", of, errors.Unwrap(e.err))
}

func (e *noResponseError) Unwrap() error { return e.err }

// startSlowTimer calls Client.Slow unless the caller calls end within slowResponseThreshold.
func (c *Client) startSlowTimer(r *http.Request) (end func()) {
	id, verb := splitJobPath(r)
	if c.Slow == nil || verb == "wait" || verb == "outputs" || r.URL.Path == "/"+Version+"/leave" {
		return func() {}
	}
	of := cmp.Or(r.URL.Query().Get("home"), homeOf(id))
	late := time.AfterFunc(slowResponseThreshold, func() {
		if r.Context().Err() == nil {
			c.Slow(of)
		}
	})
	return func() { late.Stop() }
}

// Submit submits a job to the node.
func (c *Client) Submit(ctx context.Context, s Submission) (Job, error) {
	return c.SubmitAt(ctx, "", s)
}

// SubmitAt submits a job to the member home, given by name or ID. "" means the client's own node.
func (c *Client) SubmitAt(ctx context.Context, home string, s Submission) (Job, error) {
	all, err := c.submit(ctx, home, s)
	return all.Job, err
}

// SubmitTogether is like SubmitAt, but submits several jobs atomically. Each job's After and Along refer to earlier
// jobs in the list.
func (c *Client) SubmitTogether(ctx context.Context, home string, all []Submission) ([]Job, error) {
	s, err := c.submit(ctx, home, Submission{Together: all})
	return s.Together, err
}

func (c *Client) submit(ctx context.Context, home string, s Submission) (j Submitted, err error) {
	if home != "" {
		s = s.WithoutSecrets()
	}
	b, err := json.Marshal(s.toWire())
	if err != nil {
		return j, err
	}
	if len(b) > maxSubmissionBytes {
		return j, fmt.Errorf("the job's commands and environment take %d MiB, and the limit is %d MiB: split it into smaller jobs", len(b)>>20, maxSubmissionBytes>>20)
	}
	client, query := c, homeQuery(home)
	if count := len(s.Together); count > 0 {
		client = newClient(c.socket, responseTimeout+time.Duration(count)*acceptTimeoutPerJob, c.dial)
		client.Slow = c.Slow
		if home != "" {
			query += "&count=" + strconv.Itoa(count)
		}
	}
	err = client.callWithBody(ctx, http.MethodPost, "/v1/jobs"+query, bytes.NewReader(b), &j)
	if err != nil && !errors.As(err, new(*Error)) && !errors.As(err, new(*NotRunningError)) {
		err = fmt.Errorf("%w: the job may have been accepted anyway: check \"filch jobs\" before you submit it again", err)
	}
	return j, err
}

// homeQuery returns the query string that forwards a request to the member home, or "" if home is empty.
func homeQuery(home string) string {
	if home == "" {
		return ""
	}
	return "?" + url.Values{"home": {home}}.Encode()
}

// Job returns a job and a page of its tasks.
func (c *Client) Job(ctx context.Context, id string, from, most int) (JobDetail, error) {
	return callJobEndpoint[JobDetail](ctx, c, http.MethodGet, id, "", url.Values{"from": {strconv.Itoa(from)}, "limit": {strconv.Itoa(most)}})
}

// Wait blocks until a job has ended or is JobStuck, or until ctx is done.
func (c *Client) Wait(ctx context.Context, id string) (Job, error) {
	for {
		j, err := callJobEndpoint[Job](ctx, c, http.MethodPost, id, "wait", url.Values{"stuck": {"true"}})
		if err != nil || j.Ended != nil || j.State == JobStuck {
			return j, err
		}
		if ctx.Err() != nil {
			return j, ctx.Err()
		}
	}
}

// Continue resumes a paused job.
func (c *Client) Continue(ctx context.Context, id string) (Job, error) {
	return callJobEndpoint[Job](ctx, c, http.MethodPost, id, "continue", nil)
}

// Retry resubmits finished tasks of a job as a new job, and returns the new job.
func (c *Client) Retry(ctx context.Context, id string, which Retrying) (Job, error) {
	members, err := c.Members(ctx)
	if err != nil {
		return Job{}, err
	}
	if err := CheckHome(members, homeOf(id)); err != nil {
		return Job{}, err
	}
	q := url.Values{}
	if len(which.Tasks) > 0 {
		q.Set("tasks", which.Tasks.String())
	}
	if len(which.States) > 0 {
		q.Set("state", strings.Join(which.States, ","))
	}
	return callJobEndpoint[Job](ctx, c, http.MethodPost, id, "retry", q)
}

// Cancel cancels a job, and returns its state when it has stopped, or after patience.
func (c *Client) Cancel(ctx context.Context, id string, patience time.Duration) (Cancelled, error) {
	return callJobEndpoint[Cancelled](ctx, c, http.MethodPost, id, "cancel", url.Values{"timeout": {formatSeconds(patience)}})
}

// Take makes the node take over a job that has lost its home node.
func (c *Client) Take(ctx context.Context, id string, force bool) (Taken, error) {
	// The node applies its own timeouts, except to the transfer of the job's files, which may be large.
	const patience = 24 * time.Hour
	return callJobEndpoint[Taken](ctx, newClient(c.socket, patience, c.dial), http.MethodPost, id, "take", url.Values{"force": {strconv.FormatBool(force)}})
}

// Output returns the stored output of a task.
func (c *Client) Output(ctx context.Context, id string, index int) (Output, error) {
	return callJobEndpoint[Output](ctx, c, http.MethodGet, id, "output", url.Values{"task": {strconv.Itoa(index)}})
}

func formatSeconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }

// Explain returns the history of a task. The task's home may be any node.
func (c *Client) Explain(ctx context.Context, task string) (Explanation, error) {
	return get[Explanation](ctx, c, "/v1/explain?"+url.Values{"task": {task}}.Encode())
}

// Steals returns which nodes ran tasks for which homes.
func (c *Client) Steals(ctx context.Context) (Steals, error) {
	return get[Steals](ctx, c, "/v1/steals")
}

// Runs lists the current and recent "filch run" processes that have the node as their home.
func (c *Client) Runs(ctx context.Context) ([]Run, error) {
	r, err := get[Runs](ctx, c, "/v1/runs")
	return r.Runs, err
}

// TryLimits makes the node test whether the kernel enforces resource limits on its commands.
func (c *Client) TryLimits(ctx context.Context) (l Limits, err error) {
	err = c.call(ctx, http.MethodPost, "/v1/limits", &l)
	return l, err
}

// Session opens a connection that makes the node the home of this process's job. Package internal/job/session defines its
// protocol. The caller must close the connection. A node with another protocol number refuses it.
func (c *Client) Session(ctx context.Context) (net.Conn, error) {
	return c.dialUpgraded(ctx, RunProtocol)
}

// Files opens a connection to the node over which this process serves its files to one peer, once a peer asks for them.
// See internal/carry. The caller must close the connection.
func (c *Client) Files(ctx context.Context) (net.Conn, error) {
	return c.dialUpgraded(ctx, filesProtocol)
}

func (c *Client) dialUpgraded(ctx context.Context, protocol string) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", c.socket)
	if err != nil {
		return nil, &NotRunningError{Tried: []string{c.socket}, Err: err}
	}
	if err := upgrade(ctx, conn, protocol); err != nil {
		conn.Close()
		return nil, fmt.Errorf("cannot open a session with the node at %s: %w", c.socket, err)
	}
	return conn, nil
}

// upgrade switches a new connection to protocol with an HTTP Upgrade request.
func upgrade(ctx context.Context, conn net.Conn, protocol string) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
	defer stop()
	_ = conn.SetDeadline(time.Now().Add(responseTimeout))
	ask := "POST /v1/guest HTTP/1.1\r\nHost: filch\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\nContent-Length: 0\r\n\r\n"
	if _, err := io.WriteString(conn, ask); err != nil {
		return err
	}
	// Read the header byte by byte, because the data after it belongs to the new protocol.
	resp, err := readResponseHeader(conn)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		if wanted := resp.Header.Get("Upgrade"); wanted == firstRunProtocol {
			return interop.Older.OwnNodeErr() // its own refusal names no remedy
		}
		refusal := &Error{Status: resp.StatusCode}
		if err := json.NewDecoder(io.LimitReader(conn, maxEventBytes)).Decode(refusal); err == nil && refusal.Message != "" {
			return refusal
		}
		return fmt.Errorf("the node answered with HTTP status %s", resp.Status)
	}
	if !stop() {
		return context.Cause(ctx)
	}
	return conn.SetDeadline(time.Time{})
}

var errHeaderTooLong = errors.New("the node's HTTP response header is too long")

func readResponseHeader(conn net.Conn) (*http.Response, error) {
	var head []byte
	for one := make([]byte, 1); !bytes.HasSuffix(head, []byte("\r\n\r\n")); {
		if len(head) > maxHeaderBytes {
			return nil, errHeaderTooLong
		}
		if _, err := io.ReadFull(conn, one); err != nil {
			return nil, err
		}
		head = append(head, one[0])
	}
	return http.ReadResponse(bufio.NewReader(bytes.NewReader(head)), nil)
}

// escapeID escapes a job ID for use in a URL path. It preserves the slash after the node.
func escapeID(id string) string { return (&url.URL{Path: id}).EscapedPath() }
