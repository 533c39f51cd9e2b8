package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A JobBackend is the part of a node that has jobs. IDs have the form that users see.
type JobBackend interface {
	FilesBackend
	Submit(context.Context, Submission) (Job, error)
	// SubmitTogether submits all jobs or none.
	SubmitTogether(context.Context, []Submission) ([]Job, error)
	Jobs(context.Context) ([]Job, error)
	Job(ctx context.Context, id string, from, most int) (JobDetail, error)
	// Wait returns when the job has ended, or ctx is done; the job's state shows which. With stuck it also returns when the job is JobStuck.
	Wait(ctx context.Context, id string, stuck bool) (Job, error)
	// Cancel returns when the job has stopped, or with its present state when ctx is done.
	Cancel(ctx context.Context, id string) (Cancelled, error)
	// Continue has a job go on that came back paused.
	Continue(ctx context.Context, id string) (Job, error)
	// Retry runs tasks of a job again that have ended, as a new job.
	Retry(ctx context.Context, id string, which Retrying) (Job, error)
	// Owner returns the submitter of a job of this node, as Submission.By.
	Owner(id string) (string, error)
	Output(ctx context.Context, id string, index int) (Output, error)
	// Outputs returns tasks that ended after the first ones, as soon as there are any, or none when ctx is done. With seen, it also returns as soon as tasks that run
	// have printed more than that, and changes seen.
	Outputs(ctx context.Context, id string, after int, wanted Tasks, seen *Seen) (Outputs, error)
	// Take goes on with a job that has lost its home, at this node. force does so although that is not sure.
	Take(ctx context.Context, id string, force bool) (Taken, error)
	// Follow returns the job that goes on with a job elsewhere, as far as the node knows; "": none.
	Follow(id string) string
	Explain(ctx context.Context, task string) (Explanation, error)
	Decide(context.Context, Deciding) (Decision, error)
	Steals(context.Context) (Steals, error)
	Runs(context.Context) ([]Run, error)
	// TryLimits runs a command with limits, which is no job, and returns what it finds.
	TryLimits(context.Context) Limits
	// Activity returns what the node runs, whatever the home of the tasks.
	Activity(context.Context) (Activity, error)
	// BriefActivity leaves out Use and the memory of tasks, for which the node reads the list of all processes.
	BriefActivity(context.Context) (Activity, error)
	// Session serves a connection of a process that has its job's home at the node, until it ends.
	Session(context.Context, net.Conn) error
	// Files serves a connection of a process that has files for peers, until it ends.
	Files(context.Context, net.Conn) error
}

// Limits of jobs in the API.
const (
	maxSubmission = 256 << 20        // bytes of a job: a million commands of some words
	submitTimeout = 2 * time.Minute  // for those to arrive
	maxWait       = 25 * time.Second // that a request waits for a job; then the client repeats it
	maxPage       = 1000             // tasks of a page
	defaultPage   = 100
	maxRuns       = 64 // at once, so that other requests are still answered; each may have some more connections for its files
)

// Protocols that a connection can be upgraded to.
const (
	RunProtocol   = "filch-run/1"   // of a run that has its home at the node
	filesProtocol = "filch-files/1" // of a run that has files for peers: see package carry
	guestProtocol = "filch-guest/1" // of a run of the first release, which had its home itself
)

func badRequest(format string, args ...any) error {
	return &Error{http.StatusBadRequest, fmt.Sprintf(format, args...), ReasonBadRequest, seeDocs}
}

// seeDocs is the hint of a request that is not as the API wants it.
const seeDocs = "see docs/api.md"

// jobPath splits /v1/jobs/HOME/1.2/VERB. An ID may contain a slash, escaped or
// not.
func jobPath(r *http.Request) (id, verb string) {
	rest := strings.TrimPrefix(r.URL.Path, "/"+Version+"/jobs/")
	for _, v := range []string{"wait", "cancel", "output", "outputs", "continue", "take", "retry", "results", "taken", "fetch"} {
		if before, ok := strings.CutSuffix(rest, "/"+v); ok {
			return before, v
		}
	}
	return rest, ""
}

func (s *Server) submit(w http.ResponseWriter, r *http.Request) error {
	if away, err := s.passOn(w, r, r.URL.Query().Get("home")); away || err != nil {
		return err
	}
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(submitTimeout))
	_ = c.SetWriteDeadline(time.Now().Add(submitTimeout + writeTimeout))
	sub, err := readBody[Submission](w, r, maxSubmission, "job")
	if err != nil {
		return err
	}
	sub.unraw()
	if by := r.Header.Get(ForSubmitter); r.Header.Get(asMember) != "" {
		sub.By = &by
	}
	if u := userOf(r); u != nil {
		sub.By, sub.Guest = &u.name, true
	}
	if len(sub.Together) > 0 {
		for i := range sub.Together {
			sub.Together[i].By, sub.Together[i].Guest = sub.By, sub.Guest
		}
		all, err := s.jobs.SubmitTogether(r.Context(), sub.Together)
		if err != nil {
			return err
		}
		return answer(w, Submitted{all[len(all)-1], all}, nil)
	}
	j, err := s.jobs.Submit(r.Context(), sub)
	return answer(w, j, err)
}

func tooLarge() error {
	return &Error{http.StatusRequestEntityTooLarge, "the request's body is too large or did not arrive", ReasonTooLarge, ""}
}

func (s *Server) listJobs(w http.ResponseWriter, r *http.Request) error {
	if away, err := s.passOn(w, r, r.URL.Query().Get("home")); away || err != nil {
		return err
	}
	j, err := s.jobs.Jobs(r.Context())
	return answer(w, Jobs{Jobs: j, Left: s.jobs.Left(), Room: s.jobs.Room()}, err)
}

// job answers requests about one job.
func (s *Server) job(w http.ResponseWriter, r *http.Request) error {
	id, verb := jobPath(r)
	q := r.URL.Query()
	if verb == "take" {
		defer patient(w)()
		t, err := s.jobs.Take(r.Context(), id, q.Get("force") == "true")
		return answer(w, t, err)
	}
	if verb == "fetch" { // whatever node has the job
		if err := s.mayTouch(r, id, verb); err != nil {
			return err
		}
		_, err := s.files(w, r, id, verb)
		return err
	}
	if next := s.jobs.Follow(id); next != "" {
		id, r = next, r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = strings.TrimSuffix("/"+Version+"/jobs/"+id+"/"+verb, "/"), ""
	}
	if err := s.mayTouch(r, id, verb); err != nil {
		return err
	}
	away, err := s.passOn(w, r, homeOf(id))
	if away || err != nil {
		return err
	}
	if known, err := s.files(w, r, id, verb); known {
		return err
	}
	switch verb {
	case "wait":
		j, err := withPatience(w, r, q, func(ctx context.Context, id string) (Job, error) {
			return s.jobs.Wait(ctx, id, q.Get("stuck") == "true")
		}, id)
		return answer(w, j, err)
	case "cancel":
		// The cancel holds even if the client disconnects.
		c, err := withPatience(w, r, q, s.jobs.Cancel, id)
		return answer(w, c, err)
	case "continue":
		j, err := s.jobs.Continue(r.Context(), id)
		return answer(w, j, err)
	case "retry":
		which := Retrying{}
		if which.Tasks, err = ParseTasks(q.Get("tasks")); err != nil {
			return badRequest("tasks: %v", err)
		}
		if text := q.Get("state"); text != "" {
			which.States = strings.Split(text, ",")
		}
		j, err := s.jobs.Retry(r.Context(), id, which)
		return answer(w, j, err)
	case "output":
		index, err := number(q, "task", 0, 0, 1<<31-1)
		if err != nil {
			return err
		}
		o, err := s.jobs.Output(r.Context(), id, index)
		return answer(w, o, err)
	case "outputs":
		return s.outputs(w, r, id)
	}
	from, err := number(q, "from", 0, 0, 1<<31-1)
	if err != nil {
		return err
	}
	most, err := number(q, "limit", defaultPage, 0, maxPage)
	if err != nil {
		return err
	}
	d, err := s.taskPage(r.Context(), id, from, most, q.Get("state"))
	return answer(w, d, err)
}

// outputs answers with what tasks have printed, as soon as there is some.
func (s *Server) outputs(w http.ResponseWriter, r *http.Request, id string) error {
	q := r.URL.Query()
	after, err := number(q, "after", 0, 0, 1<<31-1)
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
	}
	o, err := withPatience(w, r, q, func(ctx context.Context, id string) (Outputs, error) {
		return s.jobs.Outputs(ctx, id, after, wanted, seen)
	}, id)
	return answer(w, o, err)
}

// withPatience calls f with the time that the query's timeout allows.
func withPatience[T any](w http.ResponseWriter, r *http.Request, q url.Values, f func(context.Context, string) (T, error), id string) (v T, err error) {
	within, err := seconds(q, "timeout", maxWait, maxWait)
	if err != nil {
		return v, err
	}
	defer patient(w)()
	ctx, cancel := context.WithTimeout(r.Context(), within)
	defer cancel()
	return f(ctx, id)
}

// seconds returns a time of a query, at most most.
func seconds(q url.Values, name string, usual, most time.Duration) (time.Duration, error) {
	text := q.Get(name)
	if text == "" {
		return usual, nil
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || !(n >= 0) {
		return 0, badRequest("%s: %s is no number of seconds", name, clip(text))
	}
	return min(most, time.Duration(min(n, most.Seconds())*float64(time.Second))), nil
}

func number(q url.Values, name string, usual, least, most int) (int, error) {
	text := q.Get(name)
	if text == "" {
		return usual, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		return 0, badRequest("%s: %s is no number from %d to %d", name, clip(text), least, most)
	}
	return n, nil
}

func (s *Server) explain(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	which := q.Get("task")
	if job := q.Get("job"); job != "" {
		which = job + "/" + which
	}
	if which == "" {
		return badRequest("say which task: ?task=JOB/INDEX, or ?job=JOB&task=INDEX")
	}
	e, err := s.jobs.Explain(r.Context(), which)
	return answer(w, e, err)
}

func (s *Server) runs(w http.ResponseWriter, r *http.Request) error {
	all, err := s.jobs.Runs(r.Context())
	return answer(w, Runs{Runs: all}, err)
}

func (s *Server) tryLimits(w http.ResponseWriter, r *http.Request) error {
	return answer(w, s.jobs.TryLimits(r.Context()), nil)
}

// visit passes the connection to the node: the data behind the request is not HTTP.
func (s *Server) visit(w http.ResponseWriter, r *http.Request) error {
	protocol, serve := RunProtocol, s.jobs.Session
	switch asked := r.Header.Get("Upgrade"); {
	case strings.EqualFold(asked, filesProtocol):
		protocol, serve = filesProtocol, s.jobs.Files
	case strings.EqualFold(asked, guestProtocol):
		protocol, serve = guestProtocol, refuseGuest
	case !strings.EqualFold(asked, RunProtocol):
		w.Header().Set("Upgrade", RunProtocol)
		return &Error{http.StatusUpgradeRequired, "this path is for runs", ReasonBadRequest, "send Connection: Upgrade and Upgrade: " + RunProtocol}
	}
	c := http.NewResponseController(w)
	s.hosting.Add(1)
	defer s.hosting.Done()
	select {
	case s.visitors <- struct{}{}:
		defer func() { <-s.visitors }()
	default:
		return &Error{http.StatusTooManyRequests, "too many runs are here already", ReasonBusy, "end some"}
	}
	conn, buffered, err := c.Hijack()
	if err != nil {
		return badRequest("this connection cannot be upgraded")
	}
	defer conn.Close()
	if buffered.Reader.Buffered() > 0 {
		return nil // the client sent data before the answer, so its protocol is unclear
	}
	_ = conn.SetDeadline(time.Time{})
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+protocol+"\r\n\r\n"); err != nil {
		return nil
	}
	// net/http ends the context of a hijacked request with the server's.
	if err := serve(r.Context(), conn); err != nil && r.Context().Err() == nil {
		s.log.Info("a run's connection has failed", "err", err)
	}
	return nil
}

// refuseGuest tells a run of the first release, in that one's protocol, why it has to execute its commands itself.
func refuseGuest(_ context.Context, conn net.Conn) error {
	const why = "this filch is of an earlier release than the node of this machine"
	if err := conn.SetDeadline(time.Now().Add(answerTimeout)); err != nil {
		return err
	}
	if _, err := conn.Read(make([]byte, 1<<10)); err != nil { // the run introduces itself
		return err
	}
	_, err := io.WriteString(conn, "filch-guest\n\x02\x00"+string(rune(1+len(why)))+"\x01"+why)
	return err
}

// Requests of clients of other releases: they may have fields that the node does not know.

// skippedHeader lists, in an answer, the fields of the request that the node has skipped.
const skippedHeader = "Filch-Skipped"

// readBody reads a request's body, which is one T. Fields that T does not have are skipped and named in the answer's headers, except
// those in the list "must": "zone", or "commands.shell" for a field inside another.
func readBody[T any](w http.ResponseWriter, r *http.Request, most int64, what string) (v T, err error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, most))
	if errors.As(err, new(*http.MaxBytesError)) {
		return v, tooLarge()
	}
	if err != nil {
		return v, badRequest("the body is no %s: %s", what, clip(err.Error()))
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err = d.Decode(&v); unknownField(err) != "" {
		if err := skipUnknown[T](w, b); err != nil {
			return v, err
		}
		v = *new(T)
		d = json.NewDecoder(bytes.NewReader(b))
		err = d.Decode(&v)
	}
	if err != nil {
		return v, badRequest("the body is no %s: %s", what, clip(err.Error()))
	}
	if _, err := d.Token(); err != io.EOF {
		return v, badRequest("there is more than a %s in the body", what)
	}
	return v, nil
}

// skipUnknown lists the fields of a body that T does not have, and refuses the body if one of them is required.
func skipUnknown[T any](w http.ResponseWriter, b []byte) error {
	var wish struct {
		Must []string `json:"must"`
	}
	if err := json.NewDecoder(bytes.NewReader(b)).Decode(&wish); err != nil {
		return badRequest("must: a list of fields is expected: %s", clip(err.Error()))
	}
	for _, field := range wish.Must {
		if !hasField(reflect.TypeFor[T](), field) {
			return &Error{http.StatusBadRequest, fmt.Sprintf("unknown field %q, which the request requires", clip(field)), ReasonBadRequest,
				"ask a node of a newer release, or leave the field out"}
		}
	}
	var all map[string]unread
	_ = json.NewDecoder(bytes.NewReader(b)).Decode(&all) // it is an object, because it had a field
	var skipped []string
	for _, field := range slices.Sorted(maps.Keys(all)) {
		if field != "must" && !hasField(reflect.TypeFor[T](), field) {
			skipped = append(skipped, strconv.QuoteToASCII(clip(field)))
		}
	}
	if len(skipped) > 0 {
		w.Header().Set(skippedHeader, clip(strings.Join(skipped, ", ")))
	}
	return nil
}

// unread skips a value of JSON.
type unread struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*unread) UnmarshalJSON([]byte) error { return nil }

// hasField reports whether a struct has a field of that name in JSON; a dot leads into the struct, or the list of structs, of a field.
func hasField(t reflect.Type, path string) bool {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	first, rest, deeper := strings.Cut(path, ".")
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && strings.EqualFold(name, first) { // as encoding/json reads it
			return !deeper || hasField(f.Type, rest)
		}
	}
	return false
}

// unknownField returns the name of the unknown field in an error of the decoder, or "".
func unknownField(err error) string {
	if err == nil {
		return ""
	}
	_, after, _ := strings.Cut(err.Error(), "unknown field ")
	quoted, _ := strconv.QuotedPrefix(after)
	name, _ := strconv.Unquote(quoted)
	return name
}

// explained rewrites the error of an older node that refuses a field, so that it names the cause and what to do.
func (e *Error) explained(socket string) *Error {
	if field := unknownField(errors.New(e.Message)); field != "" && e.Status == http.StatusBadRequest {
		e.Message = fmt.Sprintf("the node at %s is of an older release, which does not know %q", socket, field)
		e.Hint = "restart the node with this release, or leave out what needs it"
	}
	return e
}
