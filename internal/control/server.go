package control

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A Backend is the node behind the API. Its methods may be called concurrently. An *Error is sent to the client
// unchanged, and any other error is reported as an internal error.
type Backend interface {
	Node(context.Context) (Node, error)
	Members(context.Context) ([]Member, error)
	// RosterMembers returns the members that are present, and those that accept commands and are away.
	RosterMembers(context.Context) ([]Member, error)
	// RemoveMember drops a member from the rosters of all nodes, and reports whether it was listed.
	RemoveMember(ctx context.Context, node string) (bool, error)
	// UserName returns the name of the node's user, who owns the jobs that are submitted through the node's own socket.
	UserName() string
	// Leave returns once the cluster has been notified that the node is leaving. The node then shuts down by itself.
	// within is the drain timeout, or 0 for the configured timeout.
	Leave(ctx context.Context, within time.Duration) error
	JoinString(context.Context) (JoinString, error)
	// Watch yields the current members and then each change, until ctx is done or the watcher falls behind. The last
	// event is then EventLost.
	Watch(context.Context) iter.Seq[Event]
	// Meet dials the member with the given ID and addresses, and returns once they are connected.
	Meet(ctx context.Context, id string, addrs []string) error
	// OpenTunnel connects to a member through ssh, and keeps doing so until ForgetTunnel is called.
	OpenTunnel(context.Context, Tunnel) error
	ForgetTunnel(context.Context, Tunnel) error
	// Cordon cordons or uncordons the node, and returns once it is idle or the duration has passed.
	Cordon(context.Context, Cordoning, time.Duration) (Cordon, error)
	// Secret reports which members have the cluster's secret. Rotate replaces the secret.
	Secret(context.Context) (Secret, error)
	Rotate(context.Context, Rotation) (Secret, error)
	// Way returns a transport to the API of the member with the given name or ID, or nil if that is this node.
	Way(member string) (http.RoundTripper, error)
	// Metrics returns a handler that serves metrics in Prometheus' format.
	Metrics() http.Handler
	JobBackend
	PastBackend
	SenderBackend
}

// Limits of the server, which guard against broken clients. See also connectionLimits.
const (
	maxHeaderBytes  = 16 << 10         // bytes in a request's headers
	maxBodyBytes    = 64 << 10         // bytes in a request's body; a job may have maxSubmissionBytes
	maxScrapes      = 4                // requests to /metrics that are served at a time, because each visits all members; further ones wait
	readTimeout     = 10 * time.Second // timeout for a whole request to arrive
	writeTimeout    = 30 * time.Second // timeout for a client to read a response, or one event of /v1/watch
	idleTimeout     = time.Minute      // timeout for the next request on a connection
	maxDrainTimeout = 30 * 24 * time.Hour
)

// A Server serves the API for one node.
type Server struct {
	backend        Backend
	log            *slog.Logger
	workCache      workCache
	activityCache  activityCache
	meteredAnswers meteredAnswers
	failuresCache  responseCache[memberFailures]
	usageCache     responseCache[Usage]
	limits         connectionLimits
	scrapeSlots    chan struct{}  // semaphore that limits concurrent requests to /metrics
	runSlots       chan struct{}  // semaphore that limits the sessions of runs
	hijacked       sync.WaitGroup // counts hijacked connections, which the HTTP server no longer tracks
}

// NewServer returns a server without a listener; see Serve and Handler. If log is nil, nothing is logged.
func NewServer(b Backend, log *slog.Logger) *Server {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	limits := connectionLimitsFor(openFileLimit())
	return &Server{backend: b, log: log, limits: limits, scrapeSlots: make(chan struct{}, maxScrapes), runSlots: make(chan struct{}, limits.runs)}
}

// Serve serves requests on l until ctx is done, and then waits up to two seconds for pending requests. It closes l
// before it returns. Every request must pass g. Use a nil guard only for the node's own Unix socket, which its file
// permissions protect.
func (s *Server) Serve(ctx context.Context, l net.Listener, g *Guard) error {
	base, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel() // ends the streams of /v1/watch and the connections of runs
	h := &http.Server{
		Handler:           s.Handler(g),
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return base },
	}
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		cancel()
		// Finish the pending responses, especially the response to /v1/leave.
		const moment = 2 * time.Second
		over, done := context.WithTimeout(context.Background(), moment)
		defer done()
		if h.Shutdown(over) != nil {
			h.Close()
		}
	})
	defer s.hijacked.Wait()
	err := h.Serve(limitListener(l, s.limits.forListener(g)))
	if stop() {
		h.Close()
		cancel()
		return err // the listener broke
	}
	<-stopped
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Handler returns the API as an http.Handler. See Serve for the meaning of g.
func (s *Server) Handler(g *Guard) http.Handler {
	// A watcher never ends by itself, so a further one cannot wait for it. The limit leaves connections for other requests.
	watcherSlots := make(chan struct{}, s.limits.forListener(g)/4)
	watch := func(w http.ResponseWriter, r *http.Request) error { return s.handleWatch(w, r, watcherSlots) }
	routes := map[string]route{
		"/":                            {http.MethodGet, s.handleIndex},
		"/" + Version + "/node":        {http.MethodGet, jsonHandler(s.backend.Node)},
		"/" + Version + "/nodes":       {http.MethodGet, s.handleNodes},
		"/" + Version + "/join-string": {http.MethodGet, jsonHandler(s.backend.JoinString)},
		"/" + Version + "/leave":       {http.MethodPost, s.handleLeave},
		"/" + Version + "/watch":       {http.MethodGet, watch},
		"/" + Version + "/cordon":      {http.MethodPost, s.handleCordon},
		"/" + Version + "/meet":        {http.MethodPost, s.handleMeet},
		"/" + Version + "/secret":      {http.MethodGet, s.handleSecret},
		"/" + Version + "/work":        {http.MethodGet, s.handleWork},
		accountPath:                    {http.MethodGet, s.handleAccount},
		activityPath:                   {http.MethodGet, s.handleActivity},
		failuresPath:                   {http.MethodGet, s.handleFailures},
		historyPath:                    {http.MethodGet, s.handleHistory},
		usagePath:                      {http.MethodGet, s.handleUsage},
		"/" + Version + "/explain":     {http.MethodGet, s.handleExplain},
		"/" + Version + "/decide":      {http.MethodPost, s.handleDecide},
		cancelPath:                     {http.MethodPost, s.handleCancelJobs},
		"/" + Version + "/steals":      {http.MethodGet, jsonHandler(s.backend.Steals)},
		"/" + Version + "/runs":        {http.MethodGet, s.handleRuns},
		"/" + Version + "/limits":      {http.MethodPost, s.handleLimits},
		"/metrics":                     {http.MethodGet, s.handleMetrics},
	}
	if g == nil { // only the socket's permissions authenticate a run, or the user whose ssh the node may use
		routes["/"+Version+"/tunnel"] = route{http.MethodPost, tunnelHandler(s.backend.OpenTunnel)}
		routes["/"+Version+"/untunnel"] = route{http.MethodPost, tunnelHandler(s.backend.ForgetTunnel)}
		routes["/"+Version+"/remove"] = route{http.MethodPost, s.handleRemove}
		routes["/"+Version+"/guest"] = route{http.MethodPost, s.handleUpgrade}
		addProfileRoutes(routes)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Filch-Api", Version)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if g == nil || g.memberAccess == nil { // only members may set these headers
			r.Header.Del(memberHeader)
			r.Header.Del(ForSubmitter)
		}
		if g != nil {
			r = r.WithContext(Outside(r.Context()))
			if g.memberAccess != nil {
				r = r.WithContext(context.WithValue(r.Context(), memberRequestKey{}, r.RemoteAddr))
			}
			if g.right > 0 {
				r = g.withLocalUser(r)
			}
			if err := g.check(r); err != nil {
				s.writeError(w, r, err)
				return
			}
		}
		to, ok := routes[r.URL.Path]
		if !ok {
			to, ok = s.jobRoute(r)
		}
		if own := s.handlerForBodyRequest(r); own != nil {
			if err := own(w, r); err != nil {
				s.writeError(w, r, err)
			}
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxBodyBytes)
		switch {
		case !ok:
			s.writeError(w, r, &Error{Status: http.StatusNotFound, Message: "there is no " + truncateForQuoting(r.URL.Path), Reason: ReasonNotFound, Hint: "GET / lists the available paths; a newer version of filch may have more"})
		case r.Method != to.method && !(to.method == http.MethodGet && r.Method == http.MethodHead):
			w.Header().Set("Allow", to.method)
			s.writeError(w, r, &Error{Status: http.StatusMethodNotAllowed, Message: truncateForQuoting(r.Method) + " is not allowed for " + r.URL.Path, Reason: ReasonMethod, Hint: "use " + to.method})
		default:
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				s.writeError(w, r, bodyTooLargeError())
				return
			}
			if err := to.serve(w, r); err != nil {
				s.writeError(w, r, err)
			}
		}
	})
}

// handlerForBodyRequest returns the handler for a request that takes a body, or nil for any other request.
func (s *Server) handlerForBodyRequest(r *http.Request) func(http.ResponseWriter, *http.Request) error {
	switch r.Method + " " + r.URL.Path {
	case "POST /" + Version + "/jobs":
		return s.handleSubmit
	case "POST /" + Version + "/decide":
		return s.handleDecide
	case "POST /" + Version + "/secret":
		return s.handleRotate
	case "POST " + cancelPath:
		return s.handleCancelJobs
	case "POST " + sendJobPath:
		return s.handleSend
	}
	return nil
}

type route struct {
	method string
	serve  func(http.ResponseWriter, *http.Request) error
}

// jobRoute returns the route of a path below /v1/jobs.
func (s *Server) jobRoute(r *http.Request) (route, bool) {
	if r.URL.Path == "/"+Version+"/jobs" {
		return route{http.MethodGet, s.handleListJobs}, true
	}
	if !strings.HasPrefix(r.URL.Path, "/"+Version+"/jobs/") {
		return route{}, false
	}
	switch id, verb := splitJobPath(r); {
	case id == "":
		return route{}, false
	case verb == "wait", verb == "cancel", verb == cancelTasksVerb, verb == updateVerb, verb == "continue", verb == "take", verb == "retry", verb == "taken", verb == "fetch", verb == "allow":
		return route{http.MethodPost, s.handleJob}, true
	}
	return route{http.MethodGet, s.handleJob}, true
}

// truncateForQuoting truncates a string from a request, so that it can be quoted in a response.
func truncateForQuoting(s string) string { return task.Clip(s, 100) }

// writeError writes err as the response.
func (s *Server) writeError(w http.ResponseWriter, r *http.Request, err error) {
	var e *Error
	if !errors.As(err, &e) {
		e = &Error{Status: http.StatusInternalServerError, Message: err.Error(), Reason: ReasonInternal}
		s.log.Warn("control request failed", "path", truncateForQuoting(r.URL.Path), "err", err)
	}
	if skipped := w.Header().Get(skippedFieldsHeader); skipped != "" && (e.Hint == "" || e.Hint == docsHint) {
		with := *e
		with.Hint = "this release does not support " + skipped + " and ignored it: " + docsHint
		e = &with
	}
	Refuse(w, e)
}

// jsonHandler returns a handler that responds with the result of ask.
func jsonHandler[T any](ask func(context.Context) (T, error)) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		v, err := ask(r.Context())
		return writeJSON(w, v, err)
	}
}

// writeJSON writes v as a JSON response. If err is not nil, it writes nothing and returns err.
func writeJSON(w http.ResponseWriter, v any, err error) error {
	if err != nil {
		return err
	}
	b, err := marshalLine(v)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(b) // fails only if the client has disconnected
	return nil
}

func (s *Server) handleIndex(w http.ResponseWriter, _ *http.Request) error {
	return writeJSON(w, map[string][]string{
		"versions": {Version},
		"paths": {
			"GET /v1/node", "GET /v1/nodes", "GET /v1/join-string", "POST /v1/leave", "GET /v1/watch", "GET /metrics",
			"POST /v1/jobs", "GET /v1/jobs", "GET /v1/jobs/ID", "POST /v1/jobs/ID/wait", "POST /v1/jobs/ID/cancel", "POST /v1/jobs/ID/cancel-tasks", "POST /v1/jobs/ID/update", "POST /v1/jobs/ID/continue", "GET /v1/jobs/ID/output", "GET /v1/jobs/ID/outputs", "POST /v1/jobs/ID/take", "POST /v1/jobs/ID/retry", "POST /v1/jobs/ID/fetch", "POST /v1/jobs/ID/allow",
			"POST /v1/sent", "GET /v1/explain", "POST /v1/decide", "GET /v1/steals", "GET /v1/runs", "POST /v1/guest", "GET /v1/work", "GET /v1/activity", "POST /v1/cordon", "POST /v1/meet", "POST /v1/limits",
			"GET /v1/failures", "GET /v1/history", "GET /v1/usage", "POST /v1/cancel", "POST /v1/tunnel", "POST /v1/untunnel",
			"GET /v1/secret", "POST /v1/secret", "POST /v1/remove",
		},
	}, nil)
}

func (s *Server) handleNodes(w http.ResponseWriter, r *http.Request) error {
	list := s.backend.Members
	if r.URL.Query().Get("roster") == "true" {
		list = s.backend.RosterMembers
	}
	m, err := list(r.Context())
	return writeJSON(w, Members{Nodes: m}, err)
}

func (s *Server) handleLeave(w http.ResponseWriter, r *http.Request) error {
	within, err := durationParam(r.URL.Query(), "timeout", 0, maxDrainTimeout)
	if err != nil {
		return err
	}
	// The node leaves even if the client disconnects. The write deadline is lifted because the node enforces its own
	// drain timeout, which may give running tasks hours.
	done := liftWriteDeadline(w)
	err = s.backend.Leave(context.WithoutCancel(r.Context()), within)
	done()
	left := LeftJobs{Left: Left{Left: true}, Unfinished: []Job{}}
	if err == nil {
		all, _ := s.backend.Jobs(r.Context()) // leaving succeeded even if this fails
		for _, j := range all {
			switch {
			case j.Ended != nil || j.State == JobMoved:
			case j.Durable:
				left.Waiting = append(left.Waiting, j)
			default:
				left.Unfinished = append(left.Unfinished, j)
			}
		}
	}
	return writeJSON(w, left, err)
}

// liftWriteDeadline removes the write deadline for a response that may start late. done restores the usual deadline.
func liftWriteDeadline(w http.ResponseWriter) (done func()) {
	c := http.NewResponseController(w)
	_ = c.SetWriteDeadline(time.Time{})
	return func() { _ = c.SetWriteDeadline(time.Now().Add(writeTimeout)) }
}

func (s *Server) handleMetrics(w http.ResponseWriter, r *http.Request) error {
	done := liftWriteDeadline(w)
	select {
	case s.scrapeSlots <- struct{}{}:
		defer func() { <-s.scrapeSlots }()
	case <-r.Context().Done():
		return &Error{Status: http.StatusServiceUnavailable, Message: "the request ended while it waited for other scrapes", Reason: ReasonBusy}
	}
	done()
	s.backend.Metrics().ServeHTTP(w, r)
	return nil
}

// handleWatch streams events as lines of JSON for as long as the client reads them. It holds one of slots meanwhile.
func (s *Server) handleWatch(w http.ResponseWriter, r *http.Request, slots chan struct{}) error {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	default:
		return &Error{Status: http.StatusTooManyRequests, Message: fmt.Sprintf("too many clients are watching this node (%d)", cap(slots)), Reason: ReasonBusy, Hint: "close some of them, or poll /v1/nodes instead"}
	}
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/x-ndjson")
	if r.Method == http.MethodHead {
		return nil
	}
	for e := range s.backend.Watch(r.Context()) {
		b, err := marshalLine(e)
		if err != nil {
			return nil
		}
		_ = c.SetWriteDeadline(time.Now().Add(writeTimeout))
		if _, err := w.Write(b); err != nil {
			return nil
		}
		if c.Flush() != nil {
			return nil
		}
	}
	return nil
}
