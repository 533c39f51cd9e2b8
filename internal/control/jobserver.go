package control

import (
	"context"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/base/interop"
)

// A JobBackend is the part of a node that manages jobs. IDs are in the form that users see.
type JobBackend interface {
	FilesBackend
	Submit(context.Context, Submission) (Job, error)
	// SubmitTogether submits all jobs or none.
	SubmitTogether(context.Context, []Submission) ([]Job, error)
	Jobs(context.Context) ([]Job, error)
	// UnfinishedJobs is like Jobs, but may skip the finished jobs, of which a node may have thousands.
	UnfinishedJobs(context.Context) ([]Job, error)
	// SelectedJobs is like Jobs, but may skip the jobs whose START.NUMBER is not wanted.
	SelectedJobs(ctx context.Context, isWanted map[string]bool) ([]Job, error)
	// StreamJobs describes the count jobs that Jobs would return, one at a time.
	StreamJobs(context.Context) (count int, jobs iter.Seq[Job], err error)
	Job(ctx context.Context, id string, from, most int) (JobDetail, error)
	// Wait returns when the job has ended or ctx is done; the job's state shows which. If stuck is true, it also
	// returns when the job is JobStuck.
	Wait(ctx context.Context, id string, stuck bool) (Job, error)
	// Cancel cancels a job and waits until it has stopped. If ctx is done first, it returns the current state.
	Cancel(ctx context.Context, id string) (Cancelled, error)
	// CancelJobs is like Cancel for several of this node's jobs. The result omits jobs that it did not cancel.
	CancelJobs(ctx context.Context, ids []string) (map[string]Cancelled, error)
	// CancelTasks is like Cancel for a selection of tasks, which is not empty. The other tasks continue.
	CancelTasks(ctx context.Context, id string, tasks Tasks) (Cancelled, error)
	// Update changes the options of a job, and returns it when the change is stored.
	Update(ctx context.Context, id string, u Update) (Job, error)
	// Continue resumes a paused job.
	Continue(ctx context.Context, id string) (Job, error)
	// Retry resubmits finished tasks of a job as a new job.
	Retry(ctx context.Context, id string, which Retrying) (Job, error)
	// Owner returns the submitter of one of this node's jobs, in the form of Submission.By.
	Owner(id string) (string, error)
	Output(ctx context.Context, id string, index int) (Output, error)
	// OpenOutput returns the n stored bytes of a finished task's stream that follow the offset from without a gap.
	// stream is 0 for standard output, and 1 for standard error.
	OpenOutput(ctx context.Context, id string, index, stream int, from int64) (r io.ReadCloser, n int64, err error)
	// Outputs skips the first after finished tasks and returns later tasks as soon as there are any, or none when ctx
	// is done. If seen is not nil, it also returns when running tasks have printed more, and it updates seen.
	Outputs(ctx context.Context, id string, after int, wanted Tasks, seen *Seen) (Outputs, error)
	// Take makes this node the new home of a job that has lost its home. With force, it does so even if the old home
	// may still be running the job.
	Take(ctx context.Context, id string, force bool) (Taken, error)
	// Follow returns the ID under which a moved job continues, or "" if the node knows of none.
	Follow(id string) string
	// ExplainOutage adds to e, the error for a job whose home node does not answer, what will become of that job.
	ExplainOutage(ctx context.Context, id string, e *Error)
	Explain(ctx context.Context, task string) (Explanation, error)
	Decide(context.Context, Deciding) (Decision, error)
	Steals(context.Context) (Steals, error)
	Runs(context.Context) ([]Run, error)
	// TryLimits tests whether the kernel enforces resource limits, by running a command with such limits outside any
	// job.
	TryLimits(context.Context) Limits
	// Activity returns the tasks that the node is running, regardless of their home.
	Activity(context.Context) (Activity, error)
	// BriefActivity is like Activity, but omits the machine's resource use (Activity.Use) and the tasks' memory, which
	// require scanning all processes.
	BriefActivity(context.Context) (Activity, error)
	// Session serves the connection of a process that uses this node as its job's home, until the connection ends.
	Session(context.Context, net.Conn) error
	// Files serves the connection of a process that offers files to peers, until the connection ends.
	Files(context.Context, net.Conn) error
}

// Limits of jobs in the API.
const (
	maxSubmissionBytes   = 256 << 20           // longest accepted submission, in bytes: enough for a million short commands
	submitTimeout        = 2 * time.Minute     // timeout for a submission to arrive
	maxJobWaitPerRequest = defaults.MaxJobWait // longest wait for a job; the client then repeats the request
	maxPageSize          = 1000                // tasks in one response about a job
	defaultPageSize      = 100
)

// Protocols that a connection can be upgraded to. The name of RunProtocol ends with the protocol number, so a run and its node
// always have the same one.
var RunProtocol = runProtocolPrefix + strconv.Itoa(interop.Protocol) // for a run that has the node as its home

const (
	runProtocolPrefix = "filch-run/"
	firstRunProtocol  = runProtocolPrefix + "1"
	filesProtocol     = "filch-files/1" // for a run that offers files to peers; see package carry
)

func badRequest(format string, args ...any) error {
	return &Error{Status: http.StatusBadRequest, Message: fmt.Sprintf(format, args...), Reason: ReasonBadRequest, Hint: docsHint}
}

// docsHint is the hint for a malformed request.
const docsHint = "see docs/reference/api.md"

// splitJobPath splits /v1/jobs/HOME/1.2/VERB into the job's ID and the verb. An ID may contain a slash, escaped or not.
func splitJobPath(r *http.Request) (id, verb string) {
	rest := strings.TrimPrefix(r.URL.Path, "/"+Version+"/jobs/")
	for _, v := range []string{"wait", "cancel", cancelTasksVerb, updateVerb, "output", "outputs", "continue", "take", "retry", "results", "taken", "fetch", "allow"} {
		if before, ok := strings.CutSuffix(rest, "/"+v); ok {
			return before, v
		}
	}
	return rest, ""
}

func (s *Server) handleSubmit(w http.ResponseWriter, r *http.Request) error {
	if away, err := s.forward(w, r, r.URL.Query().Get("home")); away || err != nil {
		return err
	}
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(submitTimeout))
	_ = c.SetWriteDeadline(time.Now().Add(submitTimeout + writeTimeout))
	sub, err := readSubmission(w, r)
	if err != nil {
		return err
	}
	if by := r.Header.Get(ForSubmitter); r.Header.Get(memberHeader) != "" {
		sub.By = &by
	}
	if u := userOf(r); u != nil {
		sub.By, sub.Guest = &u.name, true
	}
	if len(sub.Together) > 0 {
		for i := range sub.Together {
			sub.Together[i].By, sub.Together[i].Guest = sub.By, sub.Guest
		}
		_ = c.SetReadDeadline(time.Time{}) // its expiry would cancel the request's context
		defer liftWriteDeadline(w)()
		all, err := s.backend.SubmitTogether(r.Context(), sub.Together)
		if err != nil {
			return err
		}
		return writeJSON(w, Submitted{all[len(all)-1], all}, nil)
	}
	j, err := s.backend.Submit(r.Context(), sub)
	return writeJSON(w, j, err)
}

// readSubmission decodes a request for one or several jobs. It refuses jobs that are too large together.
func readSubmission(w http.ResponseWriter, r *http.Request) (Submission, error) {
	sub, err := readBody[Submission](w, r, maxSubmissionBytes, "job")
	if err != nil {
		return sub, err
	}
	sub.decodeRawFields()
	return sub, new(requestSize).add(sub.Together)
}

func bodyTooLargeError() error {
	return &Error{Status: http.StatusRequestEntityTooLarge, Message: "the request body is too large or incomplete", Reason: ReasonTooLarge}
}

// handleJob serves requests about one job.
func (s *Server) handleJob(w http.ResponseWriter, r *http.Request) error {
	id, verb := splitJobPath(r)
	q := r.URL.Query()
	if verb == "take" {
		defer liftWriteDeadline(w)()
		t, err := s.backend.Take(r.Context(), id, q.Get("force") == "true")
		return writeJSON(w, t, err)
	}
	if verb == "allow" {
		return s.handleAllow(w, r, id)
	}
	if verb == "fetch" { // served locally, wherever the job's home is
		if err := s.checkJobAccess(r, id, verb); err != nil {
			return err
		}
		_, err := s.handleJobFiles(w, r, id, verb)
		return err
	}
	mayForward := r.Header.Get(memberHeader) == ""
	if next := s.backend.Follow(id); next != "" {
		needsSender := verb == "results" || verb == "taken" // a second step would hide which member is asking
		mayForward = mayForward || r.Header.Get(followHeader) != "" && !needsSender
		id, r = next, r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = strings.TrimSuffix("/"+Version+"/jobs/"+id+"/"+verb, "/"), ""
	}
	if err := s.checkJobAccess(r, id, verb); err != nil {
		return err
	}
	if err := s.checkRetry(r, id, verb); err != nil {
		return err
	}
	if err := checkUpdate(r, verb); err != nil {
		return err
	}
	if mayForward {
		if away, err := s.proxy(w, r, homeOf(id), id); away || err != nil {
			return err
		}
	}
	if known, err := s.handleJobFiles(w, r, id, verb); known {
		return err
	}
	switch verb {
	case "wait":
		j, err := withRequestTimeout(w, r, q, func(ctx context.Context, id string) (Job, error) {
			return s.backend.Wait(ctx, id, q.Get("stuck") == "true")
		}, id)
		return writeJSON(w, j, err)
	case "cancel":
		// The cancellation takes effect even if the client disconnects.
		c, err := withRequestTimeout(w, r, q, s.backend.Cancel, id)
		return writeJSON(w, c, err)
	case cancelTasksVerb:
		return s.handleCancelTasks(w, r, id)
	case updateVerb:
		return s.handleUpdate(w, r, id)
	case "continue":
		j, err := s.backend.Continue(r.Context(), id)
		return writeJSON(w, j, err)
	case "retry":
		tasks, err := ParseTasks(q.Get("tasks"))
		if err != nil {
			return badRequest("tasks: %v", err)
		}
		which := Retrying{Tasks: tasks}
		if text := q.Get("state"); text != "" {
			which.States = strings.Split(text, ",")
		}
		j, err := s.backend.Retry(r.Context(), id, which)
		return writeJSON(w, j, err)
	case "output":
		index, err := intParam(q, "task", 0, 0, 1<<31-1)
		if err != nil {
			return err
		}
		if q.Has("stream") {
			return s.handleStream(w, r, id, index)
		}
		o, err := s.backend.Output(r.Context(), id, index)
		return writeJSON(w, o, err)
	case "outputs":
		return s.handleOutputs(w, r, id)
	}
	from, err := intParam(q, "from", 0, 0, 1<<31-1)
	if err != nil {
		return err
	}
	most, err := intParam(q, "limit", defaultPageSize, 0, maxPageSize)
	if err != nil {
		return err
	}
	d, err := s.taskPage(r.Context(), id, from, most, q.Get("state"), q.Get("find"))
	return writeJSON(w, d, err)
}

// handleOutputs responds with the output of a job's tasks as soon as any is available.
func (s *Server) handleOutputs(w http.ResponseWriter, r *http.Request, id string) error {
	q := r.URL.Query()
	after, err := intParam(q, "after", 0, 0, 1<<31-1)
	if err != nil {
		return err
	}
	wanted, err := ParseTasks(q.Get("tasks"))
	if err != nil {
		return badRequest("tasks: %v", err)
	}
	var seen *Seen
	if text := q.Get("seen"); text != "" {
		if seen, err = ParseSeen(text); err != nil {
			return badRequest("seen: %v", err)
		}
		seen.Whole = q.Get("whole") == "true"
	}
	o, err := withRequestTimeout(w, r, q, func(ctx context.Context, id string) (Outputs, error) {
		return s.backend.Outputs(ctx, id, after, wanted, seen)
	}, id)
	return writeJSON(w, o, err)
}

// withRequestTimeout calls f with a context that expires after the query's timeout parameter.
func withRequestTimeout[T any](w http.ResponseWriter, r *http.Request, q url.Values, f func(context.Context, string) (T, error), id string) (v T, err error) {
	within, err := durationParam(q, "timeout", maxJobWaitPerRequest, maxJobWaitPerRequest)
	if err != nil {
		return v, err
	}
	defer liftWriteDeadline(w)()
	ctx, cancel := context.WithTimeout(r.Context(), within)
	defer cancel()
	return f(ctx, id)
}

// durationParam parses the query parameter name as a duration in seconds, capped at most. It returns usual if the
// parameter is absent.
func durationParam(q url.Values, name string, usual, most time.Duration) (time.Duration, error) {
	text := q.Get(name)
	if text == "" {
		return usual, nil
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || !(n >= 0) {
		return 0, badRequest("%s: %s is not a number of seconds", name, truncateForQuoting(text))
	}
	return min(most, time.Duration(min(n, most.Seconds())*float64(time.Second))), nil
}

func intParam(q url.Values, name string, usual, least, most int) (int, error) {
	text := q.Get(name)
	if text == "" {
		return usual, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		return 0, badRequest("%s: %s is not a number from %d to %d", name, truncateForQuoting(text), least, most)
	}
	return n, nil
}

func (s *Server) handleExplain(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	which := q.Get("task")
	if job := q.Get("job"); job != "" {
		which = job + "/" + which
	}
	if which == "" {
		return badRequest("no task was given: use ?task=JOB/INDEX, or ?job=JOB&task=INDEX")
	}
	e, err := s.backend.Explain(r.Context(), which)
	return writeJSON(w, e, err)
}

func (s *Server) handleRuns(w http.ResponseWriter, r *http.Request) error {
	all, err := s.backend.Runs(r.Context())
	return writeJSON(w, Runs{Runs: all}, err)
}

func (s *Server) handleLimits(w http.ResponseWriter, r *http.Request) error {
	return writeJSON(w, s.backend.TryLimits(r.Context()), nil)
}

// handleUpgrade upgrades the connection of a "filch run" and hands it over to the node.
func (s *Server) handleUpgrade(w http.ResponseWriter, r *http.Request) error {
	protocol, serve := RunProtocol, s.backend.Session
	switch asked := r.Header.Get("Upgrade"); {
	case strings.EqualFold(asked, filesProtocol):
		protocol, serve = filesProtocol, s.backend.Files
	case asked != RunProtocol && strings.HasPrefix(asked, runProtocolPrefix):
		return otherReleaseOfRun(asked)
	case !strings.EqualFold(asked, RunProtocol):
		w.Header().Set("Upgrade", RunProtocol)
		return &Error{Status: http.StatusUpgradeRequired, Message: `this path is only for connections from "filch run"`, Reason: ReasonBadRequest, Hint: "send Connection: Upgrade and Upgrade: " + RunProtocol}
	}
	c := http.NewResponseController(w)
	s.hijacked.Add(1)
	defer s.hijacked.Done()
	if protocol == RunProtocol { // a run that has been admitted must be able to reach its peers
		select {
		case s.runSlots <- struct{}{}:
			defer func() { <-s.runSlots }()
		default:
			return &Error{
				Status: http.StatusTooManyRequests, Message: fmt.Sprintf("too many runs are connected to this node (%d)", cap(s.runSlots)), Reason: ReasonBusy,
				Hint: "wait for some to finish, or restart the node with a higher limit on open files",
			}
		}
	}
	conn, buffered, err := c.Hijack()
	if err != nil {
		return badRequest("this connection cannot be upgraded")
	}
	defer conn.Close()
	if buffered.Reader.Buffered() > 0 {
		return nil // the client sent data before the response, so its protocol is unclear
	}
	_ = conn.SetDeadline(time.Time{})
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+protocol+"\r\n\r\n"); err != nil {
		return nil
	}
	// net/http cancels the context of a hijacked request when the server's base context is cancelled.
	if err := serve(r.Context(), conn); err != nil && r.Context().Err() == nil {
		s.log.Info("the connection to a \"filch run\" process failed", "err", err)
	}
	return nil
}

// otherReleaseOfRun returns the refusal for a run that has asked for the RunProtocol of another protocol number.
func otherReleaseOfRun(asked string) error {
	relation := interop.Older // of this node to the run
	if number, _ := strconv.Atoi(strings.TrimPrefix(asked, runProtocolPrefix)); number < interop.Protocol {
		relation = interop.Newer
	}
	return &Error{Status: http.StatusUpgradeRequired, Message: relation.OwnNodeErr().Error(), Reason: ReasonRefused}
}
