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
)

// A Client asks one node over its Unix socket. It keeps no connection between calls and
// may be used concurrently.
type Client struct {
	socket string
	dial   dialer
	http   *http.Client

	// Slow is called when an answer has not begun after a second, with the member that the node has to ask for it; "":
	// none. It is not called for what waits by its nature. Set it before the first call; nil: nothing is.
	Slow func(member string)
}

// Limits of the client, against a broken node.
const (
	maxAnswer     = 64 << 20         // bytes of an answer; 10,000 members have about 6 MB
	maxEvent      = 1 << 20          // bytes of one event
	answerTimeout = 30 * time.Second // for an answer to begin
	slowAnswer    = time.Second      // after which Slow is called
)

// NewClient returns a client of the node at a socket. It does not connect yet.
func NewClient(socket string) *Client {
	var d net.Dialer
	return newClient(socket, answerTimeout, func(ctx context.Context, _, _ string) (net.Conn, error) { return d.DialContext(ctx, "unix", socket) })
}

// newClient returns a client that waits for an answer to begin for as long as patience.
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

// Socket returns the path of the node's socket.
func (c *Client) Socket() string { return c.socket }

// Way returns the way to the node's API, for requests that are made elsewhere.
func (c *Client) Way() http.RoundTripper { return c.http.Transport }

// Node asks the node about itself.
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

// Leave makes the node leave its cluster and end, within a time; 0: the one that the node is configured for. It
// returns when the cluster has been notified, with the unfinished jobs that have the node as their home: those that are not Durable have ended with it.
func (c *Client) Leave(ctx context.Context, within time.Duration) (unfinished []Job, err error) {
	path := "/v1/leave"
	if within > 0 {
		path += "?timeout=" + inSeconds(within)
	} else {
		n, err := c.Node(ctx)
		if err != nil {
			return nil, err
		}
		within = time.Duration(n.DrainTimeoutSeconds * float64(time.Second))
	}
	// The answer begins when the running tasks have ended.
	patient := newClient(c.socket, within+answerTimeout, c.dial)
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
	_, err = io.Copy(w, io.LimitReader(body, maxAnswer))
	return err
}

// Watch yields the present members and then each change, until ctx ends, the stream breaks or
// the node ends it; after an error it yields nothing more.
func (c *Client) Watch(ctx context.Context) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		body, err := c.open(ctx, http.MethodGet, "/v1/watch")
		if err != nil {
			yield(Event{}, err)
			return
		}
		defer body.Close()
		lines := bufio.NewScanner(body)
		lines.Buffer(nil, maxEvent)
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
		yield(Event{}, fmt.Errorf("the node at %s ended: %w", c.socket, cmp.Or(lines.Err(), io.EOF)))
	}
}

// get requests a T.
func get[T any](ctx context.Context, c *Client, path string) (v T, err error) {
	err = c.call(ctx, http.MethodGet, path, &v)
	return v, err
}

// ofJob requests a T of a job: what verb names, or "" the job itself. It refuses an empty name before that becomes part of a path.
func ofJob[T any](ctx context.Context, c *Client, method, id, verb string, q url.Values) (v T, err error) {
	if id == "" {
		return v, errors.New("the name of the job is empty; \"filch jobs\" lists those left with the node")
	}
	path := "/v1/jobs/" + escapeID(id)
	if verb != "" {
		path += "/" + verb
	}
	err = c.call(ctx, method, path+"?"+q.Encode(), &v)
	return v, err
}

// call makes a request and reads the answer into out.
func (c *Client) call(ctx context.Context, method, path string, out any) error {
	return c.send(ctx, method, path, nil, out)
}

// send is call with a body.
func (c *Client) send(ctx context.Context, method, path string, content io.Reader, out any) error {
	body, err := c.openWith(ctx, method, path, content)
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(out); err != nil {
		return fmt.Errorf("the node at %s answered %s without JSON: %w", c.socket, path, err)
	}
	return nil
}

// open makes a request and returns the answer's body if it is one. A refusal is an
// *Error, a missing node a *NotRunningError.
func (c *Client) open(ctx context.Context, method, path string) (io.ReadCloser, error) {
	return c.openWith(ctx, method, path, nil)
}

func (c *Client) openWith(ctx context.Context, method, path string, content io.Reader) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://filch"+path, content)
	if err != nil {
		return nil, err
	}
	defer c.watchSlow(r)()
	resp, err := c.http.Do(r)
	if err != nil {
		var op *net.OpError
		if errors.As(err, &op) && op.Op == "dial" {
			return nil, &NotRunningError{Tried: []string{c.socket}, Err: op}
		}
		return nil, &silentError{c.socket, err}
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	refusal := &Error{Status: resp.StatusCode}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxEvent)).Decode(refusal); err != nil || refusal.Message == "" {
		return nil, fmt.Errorf("the node at %s answered %s with %s", c.socket, path, resp.Status)
	}
	return nil, refusal.explained(c.socket)
}

// A silentError is the error of a request without an answer.
type silentError struct {
	socket string
	err    error // of the HTTP client
}

// Error says what the node did, without the words of the HTTP client.
func (e *silentError) Error() string {
	of := "the node at " + e.socket
	var timed net.Error
	switch {
	case errors.Is(e.err, context.Canceled):
		return of + " was not waited for"
	case errors.As(e.err, &timed) && timed.Timeout():
		return of + " does not answer in time: it may be busy; its log says more"
	case errors.Is(e.err, io.EOF), errors.Is(e.err, syscall.ECONNRESET), errors.Is(e.err, syscall.EPIPE):
		return of + " ended before it answered: \"filch doctor\" shows whether it runs again"
	}
	return fmt.Sprintf("%s does not answer: %v", of, errors.Unwrap(e.err))
}

func (e *silentError) Unwrap() error { return e.err }

// watchSlow calls Slow if the caller does not call end soon.
func (c *Client) watchSlow(r *http.Request) (end func()) {
	id, verb := jobPath(r)
	if c.Slow == nil || verb == "wait" || verb == "outputs" || r.URL.Path == "/"+Version+"/leave" {
		return func() {}
	}
	of := cmp.Or(r.URL.Query().Get("home"), homeOf(id))
	late := time.AfterFunc(slowAnswer, func() {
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

// SubmitAt leaves a job with another member, by name or ID; "" is the node itself.
func (c *Client) SubmitAt(ctx context.Context, home string, s Submission) (Job, error) {
	all, err := c.submit(ctx, home, s)
	return all.Job, err
}

// SubmitTogether leaves several jobs with a member, as SubmitAt does: all or none. After and Along of each name those before it.
func (c *Client) SubmitTogether(ctx context.Context, home string, all []Submission) ([]Job, error) {
	s, err := c.submit(ctx, home, Submission{Together: all})
	return s.Together, err
}

func (c *Client) submit(ctx context.Context, home string, s Submission) (j Submitted, err error) {
	b, err := json.Marshal(s.raw())
	if err != nil {
		return j, err
	}
	if len(b) > maxSubmission {
		return j, fmt.Errorf("the job has %d MiB of commands and environment, and a node takes %d MiB: submit it in parts", len(b)>>20, maxSubmission>>20)
	}
	err = c.send(ctx, http.MethodPost, "/v1/jobs"+atHome(home), bytes.NewReader(b), &j)
	if err != nil && !errors.As(err, new(*Error)) && !errors.As(err, new(*NotRunningError)) {
		err = fmt.Errorf("%w: the job may be accepted all the same: look with \"filch jobs\" before you submit it again", err)
	}
	return j, err
}

// atHome is the query that has another member answer.
func atHome(home string) string {
	if home == "" {
		return ""
	}
	return "?" + url.Values{"home": {home}}.Encode()
}

// Jobs lists the submitted jobs of the node.
func (c *Client) Jobs(ctx context.Context) ([]Job, error) { return c.JobsAt(ctx, "") }

// JobsAt lists those of another member, by name or ID; "" is the node itself.
func (c *Client) JobsAt(ctx context.Context, home string) ([]Job, error) {
	j, err := get[Jobs](ctx, c, "/v1/jobs"+atHome(home))
	return j.Jobs, err
}

// Job returns a job and a page of its tasks.
func (c *Client) Job(ctx context.Context, id string, from, most int) (JobDetail, error) {
	return ofJob[JobDetail](ctx, c, http.MethodGet, id, "", url.Values{"from": {strconv.Itoa(from)}, "limit": {strconv.Itoa(most)}})
}

// Wait returns when a job has ended, or is JobStuck, or ctx is done.
func (c *Client) Wait(ctx context.Context, id string) (Job, error) {
	for {
		j, err := ofJob[Job](ctx, c, http.MethodPost, id, "wait", url.Values{"stuck": {"true"}})
		if err != nil || j.Ended != nil || j.State == JobStuck {
			return j, err
		}
		if ctx.Err() != nil {
			return j, ctx.Err()
		}
	}
}

// Continue has a job go on that came back paused.
func (c *Client) Continue(ctx context.Context, id string) (Job, error) {
	return ofJob[Job](ctx, c, http.MethodPost, id, "continue", nil)
}

// Retry runs tasks of a job again that have ended, and returns the new job that has them.
func (c *Client) Retry(ctx context.Context, id string, which Retrying) (Job, error) {
	q := url.Values{}
	if len(which.Tasks) > 0 {
		q.Set("tasks", which.Tasks.String())
	}
	if len(which.States) > 0 {
		q.Set("state", strings.Join(which.States, ","))
	}
	j, err := ofJob[Job](ctx, c, http.MethodPost, id, "retry", q)
	if refusal := new(Error); errors.As(err, &refusal) && refusal.Reason == ReasonMethod {
		err = fmt.Errorf("the job's node is of an earlier release, which cannot retry: %w", err)
	}
	return j, err
}

// Cancel cancels a job, and returns its state when it has stopped, or after patience.
func (c *Client) Cancel(ctx context.Context, id string, patience time.Duration) (Cancelled, error) {
	return ofJob[Cancelled](ctx, c, http.MethodPost, id, "cancel", url.Values{"timeout": {inSeconds(patience)}})
}

// Take has the node go on with a job whose home is gone.
func (c *Client) Take(ctx context.Context, id string, force bool) (Taken, error) {
	const patience = 24 * time.Hour // the node limits what it asks of others, but for the files of a job, which may be large
	return ofJob[Taken](ctx, newClient(c.socket, patience, c.dial), http.MethodPost, id, "take", url.Values{"force": {strconv.FormatBool(force)}})
}

// Output returns the stored output of a task.
func (c *Client) Output(ctx context.Context, id string, index int) (Output, error) {
	return ofJob[Output](ctx, c, http.MethodGet, id, "output", url.Values{"task": {strconv.Itoa(index)}})
}

// Outputs returns tasks with their outputs, in the order in which they ended, without the first ones: as many as after says, which is Outputs.After of
// the call before. Without any it waits for one for as long as patience, 25 s at most. With seen, SeenNothing at first and then Outputs.Seen of the call before,
// there is also what running tasks have printed, if no other has ended; "": not. A node of an earlier release returns no Outputs.Seen, and ended tasks only.
func (c *Client) Outputs(ctx context.Context, id string, tasks Tasks, after int, seen string, patience time.Duration) (Outputs, error) {
	q := url.Values{"after": {strconv.Itoa(after)}, "timeout": {inSeconds(patience)}}
	if len(tasks) > 0 {
		q.Set("tasks", tasks.String())
	}
	if seen != "" {
		q.Set("seen", seen)
	}
	return ofJob[Outputs](ctx, c, http.MethodGet, id, "outputs", q)
}

func inSeconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }

// Explain returns the story of a task, whichever node its home is.
func (c *Client) Explain(ctx context.Context, task string) (Explanation, error) {
	return get[Explanation](ctx, c, "/v1/explain?"+url.Values{"task": {task}}.Encode())
}

// Steals returns which nodes ran tasks for which homes.
func (c *Client) Steals(ctx context.Context) (Steals, error) {
	return get[Steals](ctx, c, "/v1/steals")
}

// Runs lists the present and recent "filch run" processes that have their home at the node.
func (c *Client) Runs(ctx context.Context) ([]Run, error) {
	r, err := get[Runs](ctx, c, "/v1/runs")
	return r.Runs, err
}

// TryLimits has the node find out whether the kernel holds its commands to limits.
func (c *Client) TryLimits(ctx context.Context) (l Limits, err error) {
	err = c.call(ctx, http.MethodPost, "/v1/limits", &l)
	return l, err
}

// Session connects to the node as the home of this process's job: what is said on the connection afterwards is package
// node/session's business. The caller closes it. Nodes of the first release refuse.
func (c *Client) Session(ctx context.Context) (net.Conn, error) { return c.upgraded(ctx, RunProtocol) }

// Files connects to the node to serve the files of this process to one peer, when that comes: see node/carry. The caller closes the connection.
func (c *Client) Files(ctx context.Context) (net.Conn, error) { return c.upgraded(ctx, filesProtocol) }

func (c *Client) upgraded(ctx context.Context, protocol string) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", c.socket)
	if err != nil {
		return nil, &NotRunningError{Tried: []string{c.socket}, Err: err}
	}
	if err := upgrade(ctx, conn, protocol); err != nil {
		conn.Close()
		return nil, fmt.Errorf("the node at %s: %w", c.socket, err)
	}
	return conn, nil
}

// upgrade asks for a protocol on a new connection.
func upgrade(ctx context.Context, conn net.Conn, protocol string) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
	defer stop()
	_ = conn.SetDeadline(time.Now().Add(answerTimeout))
	ask := "POST /v1/guest HTTP/1.1\r\nHost: filch\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\nContent-Length: 0\r\n\r\n"
	if _, err := io.WriteString(conn, ask); err != nil {
		return err
	}
	// Byte by byte to the end of the answer's head: the data behind it belongs to the run.
	resp, err := readHead(conn)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		refusal := &Error{Status: resp.StatusCode}
		if err := json.NewDecoder(io.LimitReader(conn, maxEvent)).Decode(refusal); err == nil && refusal.Message != "" {
			return refusal
		}
		return fmt.Errorf("it answered with %s", resp.Status)
	}
	if !stop() {
		return context.Cause(ctx)
	}
	return conn.SetDeadline(time.Time{})
}

var errLongHead = errors.New("its answer does not end")

func readHead(conn net.Conn) (*http.Response, error) {
	var head []byte
	for one := make([]byte, 1); !bytes.HasSuffix(head, []byte("\r\n\r\n")); {
		if len(head) > maxHeader {
			return nil, errLongHead
		}
		if _, err := io.ReadFull(conn, one); err != nil {
			return nil, err
		}
		head = append(head, one[0])
	}
	return http.ReadResponse(bufio.NewReader(bytes.NewReader(head)), nil)
}

// escapeID keeps an ID within the path; the slash after its node stays one.
func escapeID(id string) string { return (&url.URL{Path: id}).EscapedPath() }
