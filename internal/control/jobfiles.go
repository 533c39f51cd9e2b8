package control

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// This file handles jobs that are submitted to another node together with their files; see internal/carry/snapshot. The
// submitter's node opens the files, and the new home fetches them from it. Only that sending node can later fetch the
// results.

// SentFiles holds the secret key under which the home can fetch a job's files from the member that forwards the job.
type SentFiles struct {
	Key []byte `json:"key"`
}

// A Sent is one line of the response to POST /v1/sent. The lines report the upload's progress, and the last line holds
// the job or an error.
type Sent struct {
	Size int64 `json:"size,omitempty"` // total bytes of the files
	Done int64 `json:"done,omitempty"` // bytes transferred so far
	// Comparing is set while the home compares the machine's installed files with its own. Upload is then its plan.
	Comparing bool    `json:"comparing,omitempty"`
	Upload    *Upload `json:"upload,omitempty"`
	// Keepers names the nodes that get replicas of the files after the upload.
	Keepers  []string `json:"keepers,omitempty"`
	Copied   int64    `json:"copied,omitempty"` // total bytes sent to the nodes in Keepers
	Job      *Job     `json:"job,omitempty"`
	Together []Job    `json:"together,omitempty"` // all jobs of an atomic submission; set with Job
	Refusal  *Error   `json:"refusal,omitempty"`
	Status   int      `json:"status,omitempty"` // the HTTP status of Refusal
}

// A Fetched is the response to POST /v1/jobs/ID/fetch. It sums up all results fetched so far from the job's home.
type Fetched struct {
	Job     string `json:"job"`
	Home    string `json:"home"`    // the home node's name
	Dir     string `json:"dir"`     // the directory that receives the results
	Results int    `json:"results"` // tasks that have delivered results
	Changed int    `json:"changed"` // distinct files and links that changed
	New     int    `json:"new"`     // how many of Changed did not exist before
	// Conflicts lists the files that were also changed locally. The job's versions of them got other names.
	Conflicts []string `json:"conflicts"`
	Refused   []string `json:"refused"`            // protected paths in results that an earlier release has dropped
	RanHere   int      `json:"ran_here,omitempty"` // commands that had to run on this machine, directly in Dir
	Lost      bool     `json:"lost,omitempty"`     // the home node forgot the job before all results arrived
	Failed    int      `json:"failed,omitempty"`   // number of failed tasks
	Deleted   int      `json:"deleted,omitempty"`  // tasks that lost unfetched results to a cancellation
	Held      int      `json:"held,omitempty"`     // tasks of a cancelled job whose results wait for FetchOptions.Held
	Missing   []string `json:"missing,omitempty"`  // IDs of the tasks with results that the home node has lost
	Waits     string   `json:"waits,omitempty"`    // why the job is not progressing
	Over      bool     `json:"over"`               // the job has ended, and nothing remains to be fetched
	// FailedByJob divides Failed among the jobs that were submitted together, by their IDs.
	FailedByJob map[string]int `json:"failed_by_job,omitempty"`
	// Recent counts what has arrived since the previous request.
	Recent *Arrivals `json:"recent,omitempty"`
	// Postponed reports that nothing was fetched now, because one of the job's commands is running on this machine.
	Postponed bool  `json:"postponed,omitempty"`
	Rerun     Rerun `json:"rerun,omitzero"`
}

// FetchOptions modify a request to fetch the results of a job.
type FetchOptions struct {
	Quiet bool // the next response still counts the results as recent
	Held  bool // fetch the results even if the job was cancelled
}

// A Rerun describes the one attempt of the submitting node to run tasks with lost results again. These tasks stay in
// Fetched.Missing until the attempt has succeeded.
type Rerun struct {
	Tasks []int  `json:"tasks,omitempty"` // their indices
	Job   string `json:"job,omitempty"`   // the new job; "" until it is submitted
	Done  bool   `json:"done,omitempty"`  // the results of all Tasks have arrived
	// Failure says why the tasks are not run again, or why the new job has not delivered their results.
	Failure string `json:"failure,omitempty"`
}

// InProgress reports whether the results of r.Tasks may still arrive.
func (r *Rerun) InProgress() bool { return len(r.Tasks) > 0 && !r.Done && r.Failure == "" }

// Arrivals counts results and their files. The fields have the meanings of those in Fetched.
type Arrivals struct {
	Results int `json:"results"`
	Changed int `json:"changed"`
	New     int `json:"new"`
}

// A Result is the header of one task's file changes on their way to the submitter. In the response to GET
// /v1/jobs/ID/results, each Result is a line of JSON followed by Bytes bytes of data.
type Result struct {
	Number uint64 `json:"number"` // the result's position in the order of applying them
	// ID identifies the result even after the job has moved to another home node. It is 0 if unknown.
	ID    uint64 `json:"id,omitempty"`
	Task  uint64 `json:"task"`
	Done  bool   `json:"done"` // the command succeeded
	Bytes int64  `json:"bytes"`
	// Lost is the ID of the task if its result was damaged or deleted on the home node. No data follows.
	Lost string `json:"lost,omitempty"`
	// Wrote has the hashes of the paths that a lost result has written, except for appends and directories. It is nil
	// only if they are unknown or too many.
	Wrote []uint64 `json:"wrote,omitzero"`
}

// A Receipt names the results that a submitter has received: the results with the IDs in Only or, if that is empty,
// all results up to the number UpTo.
type Receipt struct {
	UpTo uint64
	Only []uint64
}

// Covers reports whether the receipt includes a result.
func (r Receipt) Covers(result Result) bool {
	if len(r.Only) > 0 {
		return slices.Contains(r.Only, result.ID)
	}
	return result.Number <= r.UpTo
}

// maxReceiptIDs is the most results that one request names. It keeps the URL short.
const maxReceiptIDs = 200

// A Sender identifies the member that sent a job's files, and the submitting user on that member.
type Sender struct {
	Node, User string
	IsNodeUser bool // the request comes instead from the user who runs the home node, who may read all results
}

// A FilesBackend is the part of a node that handles jobs with uploaded files, so that the submitter's machine may be
// off while they run.
type FilesBackend interface {
	// Send submits a job and its files to another member or, if Submission.From is set, receives them from that member.
	// It reports progress to the callback, and stops when ctx is done.
	Send(ctx context.Context, home string, s Submission, tell func(Sent)) (Submitted, error)
	// Results calls send for each result that is waiting for a sender. Taken records that the sender has received some
	// of them.
	Results(ctx context.Context, id string, to Sender, send func(Result, io.Reader) error) error
	Taken(ctx context.Context, id string, by Sender, r Receipt) error
	// Fetch copies the waiting results from a job's home into the job's local directory.
	Fetch(ctx context.Context, id string, options FetchOptions) (Fetched, error)
	// Left returns the jobs that this machine has sent to other nodes with their files.
	Left() []Job
	// Room returns the number of bytes available for the files of other machines' jobs.
	Room() int64
}

const sendJobPath = "/" + Version + "/sent"

// senderOf returns the member that a request comes from.
func senderOf(r *http.Request) (s Sender, err error) {
	if r.Header.Get(memberHeader) == "" {
		return s, &Error{Status: http.StatusForbidden, Message: "only the machine that submitted the job can fetch its results", Reason: ReasonForbidden, Hint: "run \"filch fetch\" on that machine"}
	}
	return Sender{Node: r.RemoteAddr, User: r.Header.Get(ForSubmitter)}, nil
}

// handleSend serves POST /v1/sent.
func (s *Server) handleSend(w http.ResponseWriter, r *http.Request) error {
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(submitTimeout))
	sub, err := readSubmission(w, r)
	if err != nil {
		return err
	}
	_ = c.SetReadDeadline(time.Time{})
	if from, err := senderOf(r); err == nil {
		sub.By, sub.From = &from.User, from.Node
	}
	begun := false
	tell := func(line Sent) {
		if !begun {
			w.Header().Set("Content-Type", "application/x-ndjson")
			begun = true
		}
		_ = c.SetWriteDeadline(time.Now().Add(writeTimeout))
		if b, err := marshalLine(line); err == nil {
			_, _ = w.Write(b) // if the client is gone, the request's context is cancelled
			_ = c.Flush()
		}
	}
	_ = c.SetWriteDeadline(time.Time{})
	j, err := s.backend.Send(r.Context(), r.URL.Query().Get("home"), sub, tell)
	var refusal *Error
	switch {
	case err == nil:
		tell(Sent{Job: &j.Job, Together: j.Together})
	case !begun:
		return err
	case errors.As(err, &refusal):
		tell(Sent{Refusal: refusal, Status: refusal.Status})
	default:
		tell(Sent{Refusal: &Error{Message: err.Error(), Reason: ReasonInternal}, Status: http.StatusInternalServerError})
	}
	return nil
}

// readSendResponse reads the response to POST /v1/sent. It passes progress lines to the callback and returns the final
// result.
func readSendResponse(body io.Reader, tell func(Sent)) (Submitted, error) {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxEventBytes)
	for lines.Scan() {
		var line Sent
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			return Submitted{}, fmt.Errorf("the node's reply is not valid JSON: %w", err)
		}
		switch {
		case line.Refusal != nil:
			line.Refusal.Status = line.Status
			return Submitted{}, line.Refusal
		case line.Job != nil:
			return Submitted{*line.Job, line.Together}, nil
		}
		tell(line)
	}
	if lines.Err() != nil {
		return Submitted{}, lines.Err()
	}
	return Submitted{}, errors.New("the connection closed before all files were transferred, so nothing was submitted")
}

// Send submits a job and its files to the member home, given by name or ID. It reports progress to the callback.
func (c *Client) Send(ctx context.Context, home string, s Submission, tell func(Sent)) (j Submitted, err error) {
	b, err := json.Marshal(s.toWire())
	if err != nil {
		return j, err
	}
	patient := newClient(c.socket, submitTimeout, c.dial)
	body, err := patient.openWithBody(ctx, http.MethodPost, sendJobPath+homeQuery(home), bytes.NewReader(b))
	if err != nil {
		return j, err
	}
	defer body.Close()
	return readSendResponse(body, tell)
}

// SendOver submits a job and its files to a member over the transport way.
func SendOver(ctx context.Context, way http.RoundTripper, s Submission, tell func(Sent)) (j Submitted, err error) {
	b, err := json.Marshal(s.toWire())
	if err != nil {
		return j, err
	}
	body, err := openMemberRequest(ctx, way, http.MethodPost, sendJobPath, bytes.NewReader(b))
	if err != nil {
		return j, err
	}
	defer body.Close()
	return readSendResponse(body, tell)
}

// openMemberRequest sends a request to a member and returns the response body. A refusal is returned as an *Error.
func openMemberRequest(ctx context.Context, way http.RoundTripper, method, path string, content io.Reader) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://filch"+path, content)
	if err != nil {
		return nil, err
	}
	r.Header.Set(memberHeader, "1")
	resp, err := way.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	refusal := &Error{Status: resp.StatusCode}
	if json.NewDecoder(io.LimitReader(resp.Body, maxEventBytes)).Decode(refusal) != nil || refusal.Message == "" {
		refusal.Message = resp.Status
	}
	return nil, refusal
}

// JobOver requests one of a member's own jobs, without its tasks, over the transport way.
func JobOver(ctx context.Context, way http.RoundTripper, id string) (j JobDetail, err error) {
	err = queryMember(ctx, way, "/"+Version+"/jobs/"+escapeID(id)+"?limit=0", maxEventBytes, &j)
	return j, err
}

// handleResults serves GET /v1/jobs/ID/results.
func (s *Server) handleResults(w http.ResponseWriter, r *http.Request, id string) error {
	to, err := senderOf(r)
	if to.IsNodeUser = r.Context().Value(outsideRequestKey{}) == nil; err != nil && !to.IsNodeUser {
		return err
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
	begun := false
	err = s.backend.Results(r.Context(), id, to, func(head Result, body io.Reader) error {
		b, err := marshalLine(head)
		if err != nil {
			return err
		}
		begun = true
		if _, err = w.Write(b); err == nil {
			_, err = io.CopyN(w, body, head.Bytes)
		}
		return err
	})
	if err != nil && begun {
		panic(http.ErrAbortHandler) // lets the receiver detect that the response is incomplete
	}
	return err
}

// ResultsOver calls take, in order, for each result that a member stores for this node. Any data that take leaves
// unread is discarded.
func ResultsOver(ctx context.Context, way http.RoundTripper, id string, take func(Result, io.Reader) error) error {
	body, err := openMemberRequest(ctx, way, http.MethodGet, "/"+Version+"/jobs/"+escapeID(id)+"/results", nil)
	if err != nil {
		return err
	}
	return readResults(body, take)
}

// Results is like ResultsOver for a job of the client's own node. It requires the node's own socket, and leaves the
// results on the node.
func (c *Client) Results(ctx context.Context, id string, take func(Result, io.Reader) error) error {
	body, err := newClient(c.socket, submitTimeout, c.dial).open(ctx, http.MethodGet, "/"+Version+"/jobs/"+escapeID(id)+"/results")
	if err != nil {
		return err
	}
	return readResults(body, take)
}

// readResults reads and closes the response to GET /v1/jobs/ID/results.
func readResults(body io.ReadCloser, take func(Result, io.Reader) error) error {
	defer body.Close()
	for in := bufio.NewReaderSize(body, 64<<10); ; {
		line, err := in.ReadSlice('\n')
		if err == io.EOF && len(line) == 0 {
			return nil
		}
		var head Result
		if err == nil {
			err = json.Unmarshal(line, &head)
		}
		if err != nil {
			return fmt.Errorf("the job's result files arrived incomplete: %w", err)
		}
		rest := &io.LimitedReader{R: in, N: head.Bytes}
		if err = take(head, rest); err == nil {
			_, err = io.Copy(io.Discard, rest)
		}
		if err != nil {
			return err
		}
	}
}

// TakenOver acknowledges to a member that this node has received some results.
func TakenOver(ctx context.Context, way http.RoundTripper, id string, r Receipt) error {
	post := func(q url.Values) error {
		body, err := openMemberRequest(ctx, way, http.MethodPost, "/"+Version+"/jobs/"+escapeID(id)+"/taken?"+q.Encode(), nil)
		if err != nil {
			return err
		}
		return body.Close()
	}
	if len(r.Only) == 0 {
		return post(url.Values{"upto": {strconv.FormatUint(r.UpTo, 10)}})
	}
	for some := range slices.Chunk(r.Only, maxReceiptIDs) {
		q := url.Values{}
		for _, one := range some {
			q.Add("only", strconv.FormatUint(one, 10))
		}
		if err := post(q); err != nil {
			return err
		}
	}
	return nil
}

// parseReceipt reads the query of POST /v1/jobs/ID/taken.
func parseReceipt(q url.Values) (r Receipt, err error) {
	for _, text := range q["only"] {
		id, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return r, badRequest("only: %s is not a number", truncateForQuoting(text))
		}
		r.Only = append(r.Only, id)
	}
	if r.UpTo, err = strconv.ParseUint(q.Get("upto"), 10, 64); err != nil && len(r.Only) == 0 {
		return r, badRequest("upto: %s is not a number", truncateForQuoting(q.Get("upto")))
	}
	return r, nil
}

// Fetch makes the node copy the waiting results from a job's home into the job's local directory.
func (c *Client) Fetch(ctx context.Context, id string) (Fetched, error) { return c.fetch(ctx, id, nil) }

// FetchHeld is like Fetch, but also copies the results of a job that was cancelled.
func (c *Client) FetchHeld(ctx context.Context, id string) (Fetched, error) {
	return c.fetch(ctx, id, url.Values{"held": {"true"}})
}

// FetchQuietly is like Fetch, but the next Fetch still reports the results as recent.
func (c *Client) FetchQuietly(ctx context.Context, id string) (Fetched, error) {
	return c.fetch(ctx, id, url.Values{"quiet": {"true"}})
}

func (c *Client) fetch(ctx context.Context, id string, q url.Values) (Fetched, error) {
	const patience = 24 * time.Hour // results may be large, and the link slow
	return callJobEndpoint[Fetched](ctx, newClient(c.socket, patience, c.dial), http.MethodPost, id, "fetch", q)
}

// handleJobFiles serves the verbs that concern the files of a sent job. It returns false for any other verb.
func (s *Server) handleJobFiles(w http.ResponseWriter, r *http.Request, id, verb string) (bool, error) {
	switch verb {
	case "results":
		return true, s.handleResults(w, r, id)
	case "taken":
		by, err := senderOf(r)
		if err != nil {
			return true, err
		}
		receipt, err := parseReceipt(r.URL.Query())
		if err != nil {
			return true, err
		}
		return true, writeJSON(w, struct{}{}, s.backend.Taken(r.Context(), id, by, receipt))
	case "fetch":
		defer liftWriteDeadline(w)()
		query := r.URL.Query()
		l, err := s.backend.Fetch(r.Context(), id, FetchOptions{Quiet: query.Get("quiet") == "true", Held: query.Get("held") == "true"})
		return true, writeJSON(w, l, err)
	}
	return false, nil
}
