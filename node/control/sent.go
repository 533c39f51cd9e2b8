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
	"strconv"
	"time"
)

// This file is about jobs that are left with another node together with their files: see node/snapshot. The node of the submitter's machine opens the files, and has the other one
// ask for them; so it is that node, and no other, which gets the results later.

// SentFiles says where a node finds the files of a job that is left with it: at the member that passes the job on, under a secret name.
type SentFiles struct {
	Key []byte `json:"key"`
}

// A Sent is a line of the answer to POST /v1/sent: how far the files are, and at last the job, or an error.
type Sent struct {
	Size     int64    `json:"size,omitempty"`    // bytes of all files
	Done     int64    `json:"done,omitempty"`    // of these, how many have come
	Keepers  []string `json:"keepers,omitempty"` // names of the nodes that get a copy of them when all have come
	Copied   int64    `json:"copied,omitempty"`  // bytes that have gone to these together
	Job      *Job     `json:"job,omitempty"`
	Together []Job    `json:"together,omitempty"` // with Job, as in Submitted
	Refusal  *Error   `json:"refusal,omitempty"`
	Status   int      `json:"status,omitempty"` // with Refusal
}

// A Fetched is the answer to POST /v1/jobs/ID/fetch: what has come so far of results that have waited at the job's home.
type Fetched struct {
	Job       string   `json:"job"`
	Home      string   `json:"home"`               // name of the node
	Dir       string   `json:"dir"`                // the folder that has the results
	Results   int      `json:"results"`            // of so many tasks
	Changed   int      `json:"changed"`            // files and links, each once
	New       int      `json:"new"`                // of these, those that were not there before
	Conflicts []string `json:"conflicts"`          // files that were changed here, too: the job's versions have other names
	Refused   []string `json:"refused"`            // paths that no command of another machine may change
	RanHere   int      `json:"ran_here,omitempty"` // commands that needed this machine, and ran in the folder itself
	Lost      bool     `json:"lost,omitempty"`     // the job's home has forgotten it before all results were here
	Failed    int      `json:"failed,omitempty"`   // tasks
	Deleted   int      `json:"deleted,omitempty"`  // as Job.ResultsDeleted
	Waits     string   `json:"waits,omitempty"`    // why the job does not go on
	Over      bool     `json:"over"`               // the job has ended, and nothing of it is left there
}

// A Result is what a task has changed in its files, on its way to the submitter. It is a line of the answer to GET /v1/jobs/ID/results, and its bytes follow.
type Result struct {
	Number uint64 `json:"number"`       // in the order in which they have to be taken
	ID     uint64 `json:"id,omitempty"` // the same at each home that the job has; 0: not known
	Task   uint64 `json:"task"`
	Done   bool   `json:"done"` // the command has succeeded
	Bytes  int64  `json:"bytes"`
}

// A Sender is the member that has sent the files of a job, and its user there.
type Sender struct{ Node, User string }

// A FilesBackend is the part of a node that has jobs with files of machines that may be off.
type FilesBackend interface {
	// Send leaves a job with its files at another member, or takes it from one, if Submission.From says so. It calls tell with how far the files are, and ends with ctx.
	Send(ctx context.Context, home string, s Submission, tell func(Sent)) (Submitted, error)
	// Results yields what waits for a sender, and Taken notes that it has all up to a number.
	Results(ctx context.Context, id string, to Sender, send func(Result, io.Reader) error) error
	Taken(ctx context.Context, id string, by Sender, upTo uint64) error
	// Fetch brings what waits at the home of a job into its folder here.
	Fetch(ctx context.Context, id string) (Fetched, error)
	// Left returns the jobs that this machine has left with other nodes, with their files.
	Left() []Job
	// Room returns how many bytes of files may come here with jobs of other machines.
	Room() int64
}

const sentPath = "/" + Version + "/sent"

// sender returns the member that a request comes from.
func sender(r *http.Request) (s Sender, err error) {
	if r.Header.Get(asMember) == "" {
		return s, &Error{http.StatusForbidden, "only the machine that has submitted the job gets its results", ReasonForbidden, "type \"filch fetch\" there"}
	}
	return Sender{r.RemoteAddr, r.Header.Get(ForSubmitter)}, nil
}

// send answers POST /v1/sent.
func (s *Server) send(w http.ResponseWriter, r *http.Request) error {
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(submitTimeout))
	sub, err := readBody[Submission](w, r, maxSubmission, "job")
	if err != nil {
		return err
	}
	_ = c.SetReadDeadline(time.Time{})
	sub.unraw()
	if from, err := sender(r); err == nil {
		sub.By, sub.From = &from.User, from.Node
	}
	begun := false
	tell := func(line Sent) {
		if !begun {
			w.Header().Set("Content-Type", "application/x-ndjson")
			begun = true
		}
		_ = c.SetWriteDeadline(time.Now().Add(writeTimeout))
		if b, err := marshal(line); err == nil {
			_, _ = w.Write(b) // without a client the request's context ends
			_ = c.Flush()
		}
	}
	_ = c.SetWriteDeadline(time.Time{})
	j, err := s.jobs.Send(r.Context(), r.URL.Query().Get("home"), sub, tell)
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

// readSent reads the lines of such an answer.
func readSent(body io.Reader, tell func(Sent)) (Submitted, error) {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxEvent)
	for lines.Scan() {
		var line Sent
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			return Submitted{}, fmt.Errorf("the node's answer is no JSON: %w", err)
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
	return Submitted{}, errors.New("the connection has ended before all files were there: nothing was submitted")
}

// Send leaves a job with its files at another member, by name or ID. tell is called with how far the files are.
func (c *Client) Send(ctx context.Context, home string, s Submission, tell func(Sent)) (j Submitted, err error) {
	b, err := json.Marshal(s.raw())
	if err != nil {
		return j, err
	}
	patient := newClient(c.socket, submitTimeout, c.dial)
	body, err := patient.openWith(ctx, http.MethodPost, sentPath+atHome(home), bytes.NewReader(b))
	if err != nil {
		return j, err
	}
	defer body.Close()
	return readSent(body, tell)
}

// SendOver has a member take a job with its files, over the way to it.
func SendOver(ctx context.Context, way http.RoundTripper, s Submission, tell func(Sent)) (j Submitted, err error) {
	b, err := json.Marshal(s.raw())
	if err != nil {
		return j, err
	}
	body, err := request(ctx, way, http.MethodPost, sentPath, bytes.NewReader(b))
	if err != nil {
		return j, err
	}
	defer body.Close()
	return readSent(body, tell)
}

// request asks a member, and returns the body of its answer.
func request(ctx context.Context, way http.RoundTripper, method, path string, content io.Reader) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://filch"+path, content)
	if err != nil {
		return nil, err
	}
	r.Header.Set(asMember, "1")
	resp, err := way.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	refusal := &Error{Status: resp.StatusCode}
	if json.NewDecoder(io.LimitReader(resp.Body, maxEvent)).Decode(refusal) != nil || refusal.Message == "" {
		refusal.Message = resp.Status
	}
	return nil, refusal
}

// JobOver asks a member for a job of its own.
func JobOver(ctx context.Context, way http.RoundTripper, id string) (j JobDetail, err error) {
	err = askMember(ctx, way, "/"+Version+"/jobs/"+escapeID(id)+"?limit=0", maxEvent, &j)
	return j, err
}

// results answers GET /v1/jobs/ID/results.
func (s *Server) results(w http.ResponseWriter, r *http.Request, id string) error {
	to, err := sender(r)
	if err != nil {
		return err
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
	begun := false
	err = s.jobs.Results(r.Context(), id, to, func(head Result, body io.Reader) error {
		b, err := marshal(head)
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
		panic(http.ErrAbortHandler) // the other side has to see that something is missing
	}
	return err
}

// ResultsOver calls take with what waits at a member for this node, one after the other. take reads all of each.
func ResultsOver(ctx context.Context, way http.RoundTripper, id string, take func(Result, io.Reader) error) error {
	body, err := request(ctx, way, http.MethodGet, "/"+Version+"/jobs/"+escapeID(id)+"/results", nil)
	if err != nil {
		return err
	}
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
			return fmt.Errorf("results did not arrive whole: %w", err)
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

// TakenOver tells a member that this node has the results up to a number.
func TakenOver(ctx context.Context, way http.RoundTripper, id string, upTo uint64) error {
	q := url.Values{"upto": {strconv.FormatUint(upTo, 10)}}
	body, err := request(ctx, way, http.MethodPost, "/"+Version+"/jobs/"+escapeID(id)+"/taken?"+q.Encode(), nil)
	if err != nil {
		return err
	}
	return body.Close()
}

// Fetch has the node bring what waits at the home of a job into its folder here.
func (c *Client) Fetch(ctx context.Context, id string) (Fetched, error) {
	const patience = 24 * time.Hour // results may be large, and the line slow
	return ofJob[Fetched](ctx, newClient(c.socket, patience, c.dial), http.MethodPost, id, "fetch", nil)
}

// Left returns the jobs that the node has left with others, with their files. It is empty if the node is of an earlier release.
func (c *Client) Left(ctx context.Context) ([]Job, error) {
	j, err := get[Jobs](ctx, c, "/v1/jobs")
	return j.Left, err
}

// Room returns how many bytes of files may come to a member with jobs; 0: it takes none.
func (c *Client) Room(ctx context.Context, member string) (int64, error) {
	j, err := get[Jobs](ctx, c, "/v1/jobs"+atHome(member))
	return j.Room, err
}

// files answers requests about the files of a job that was left with another node; false: it is none.
func (s *Server) files(w http.ResponseWriter, r *http.Request, id, verb string) (bool, error) {
	switch verb {
	case "results":
		return true, s.results(w, r, id)
	case "taken":
		by, err := sender(r)
		if err != nil {
			return true, err
		}
		upTo, err := strconv.ParseUint(r.URL.Query().Get("upto"), 10, 64)
		if err != nil {
			return true, badRequest("upto: %s is no number", clip(r.URL.Query().Get("upto")))
		}
		return true, answer(w, struct{}{}, s.jobs.Taken(r.Context(), id, by, upTo))
	case "fetch":
		defer patient(w)()
		l, err := s.jobs.Fetch(r.Context(), id)
		return true, answer(w, l, err)
	}
	return false, nil
}
