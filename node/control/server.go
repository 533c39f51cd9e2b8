package control

import (
	"context"
	"errors"
	"io"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/filchsched/filch/exec/task"
)

// A Backend is the node behind the API. All methods may be called concurrently. The client gets
// an *Error as it is, and other errors as internal ones.
type Backend interface {
	Node(context.Context) (Node, error)
	Members(context.Context) ([]Member, error)
	// Leave notifies the cluster and returns when that is done; the node ends
	// afterwards, by itself. within bounds it; 0: as the node is configured.
	Leave(ctx context.Context, within time.Duration) error
	JoinString(context.Context) (JoinString, error)
	// Watch yields the present members and then each change, until ctx ends or the watcher
	// falls behind; the last event then is EventLost.
	Watch(context.Context) iter.Seq[Event]
	// Meet has the node dial a member, by its ID and addresses, and returns when they have met.
	Meet(ctx context.Context, id string, addrs []string) error
	// Cordon has the node start nothing more, or start work again, and returns when nothing runs there, or after a time.
	Cordon(context.Context, Cordoning, time.Duration) (Cordon, error)
	// Secret returns which members have the cluster's secret; Rotate gives the cluster another one.
	Secret(context.Context) (Secret, error)
	Rotate(context.Context, Rotation) (Secret, error)
	// Way returns the way to another member's API, by name or ID; nil: it is the node itself.
	Way(member string) (http.RoundTripper, error)
	// Metrics serves Prometheus' format.
	Metrics() http.Handler
	JobBackend
	PastBackend
}

// Limits of the server. A node has few clients, all of them near; the limits are against
// broken ones.
const (
	maxHeader      = 16 << 10         // bytes of a request's headers
	maxBody        = 64 << 10         // bytes of a request's body; a job may have maxSubmission
	maxConnections = 256              // at once, runs included; more wait in the kernel's queue
	maxWatchers    = 32               // of those, so that other requests are still answered
	readTimeout    = 10 * time.Second // for a whole request to arrive
	writeTimeout   = 30 * time.Second // for a client to read an answer, or one event of a watcher
	idleTimeout    = time.Minute      // for the next request on a connection
	maxLeave       = 30 * 24 * time.Hour
)

// A Server answers the API for one node.
type Server struct {
	backend  Backend
	jobs     JobBackend // the same
	log      *slog.Logger
	others   everywhere
	mirrors  mirrors
	failed   kept[memberFailures]
	used     kept[Usage]
	watchers chan struct{}  // holds a token for each watcher there is
	visitors chan struct{}  // and for each run
	hosting  sync.WaitGroup // waits for runs' requests, which the HTTP server no longer tracks
}

// NewServer returns a server without a listener; see Serve and Handler. A nil log
// discards.
func NewServer(b Backend, log *slog.Logger) *Server {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Server{backend: b, jobs: b, log: log, watchers: make(chan struct{}, maxWatchers), visitors: make(chan struct{}, maxRuns)}
}

// Serve answers on l until ctx ends, and returns when every request has been answered or
// after two seconds. The server owns the listener, and has closed it when it returns. With a
// guard, every request has to pass it; nil is for a Unix socket, which its permissions guard.
func (s *Server) Serve(ctx context.Context, l net.Listener, g *Guard) error {
	base, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel() // watchers and runs end
	h := &http.Server{
		Handler:           s.Handler(g),
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return base },
	}
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		cancel()
		// Finish the answers in progress, above all the one to leave.
		const moment = 2 * time.Second
		over, done := context.WithTimeout(context.Background(), moment)
		defer done()
		if h.Shutdown(over) != nil {
			h.Close()
		}
	})
	defer s.hosting.Wait()
	err := h.Serve(netutil.LimitListener(l, maxConnections))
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

// Handler answers requests without a listener. See Serve for the guard.
func (s *Server) Handler(g *Guard) http.Handler {
	routes := map[string]route{
		"/":                            {http.MethodGet, s.index},
		"/" + Version + "/node":        {http.MethodGet, answers(s.backend.Node)},
		"/" + Version + "/nodes":       {http.MethodGet, s.nodes},
		"/" + Version + "/join-string": {http.MethodGet, answers(s.backend.JoinString)},
		"/" + Version + "/leave":       {http.MethodPost, s.leave},
		"/" + Version + "/watch":       {http.MethodGet, s.watch},
		"/" + Version + "/cordon":      {http.MethodPost, s.cordon},
		"/" + Version + "/meet":        {http.MethodPost, s.meet},
		"/" + Version + "/secret":      {http.MethodGet, s.secret},
		"/" + Version + "/work":        {http.MethodGet, s.work},
		activityPath:                   {http.MethodGet, s.activity},
		failuresPath:                   {http.MethodGet, s.failures},
		historyPath:                    {http.MethodGet, s.history},
		usagePath:                      {http.MethodGet, s.usage},
		"/" + Version + "/explain":     {http.MethodGet, s.explain},
		"/" + Version + "/decide":      {http.MethodPost, s.decide},
		"/" + Version + "/steals":      {http.MethodGet, answers(s.jobs.Steals)},
		"/" + Version + "/runs":        {http.MethodGet, s.runs},
		"/" + Version + "/limits":      {http.MethodPost, s.tryLimits},
		"/metrics":                     {http.MethodGet, s.metrics},
	}
	if g == nil { // a run's connection is as good as the socket's permissions
		routes["/"+Version+"/guest"] = route{http.MethodPost, s.visit}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Filch-Api", Version)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if g == nil || g.closed == nil { // only members say so
			r.Header.Del(asMember)
			r.Header.Del(ForSubmitter)
		}
		if g != nil {
			r = r.WithContext(Outside(r.Context()))
			if g.right > 0 {
				r = g.identify(r)
			}
			if err := g.check(r); err != nil {
				s.refuse(w, r, err)
				return
			}
		}
		to, ok := routes[r.URL.Path]
		if !ok {
			to, ok = s.jobRoute(r)
		}
		if own := s.readsBody(r); own != nil {
			if err := own(w, r); err != nil {
				s.refuse(w, r, err)
			}
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxBody)
		switch {
		case !ok:
			s.refuse(w, r, &Error{http.StatusNotFound, "there is no " + clip(r.URL.Path), ReasonNotFound, "GET / lists what there is; another version of filch may have more"})
		case r.Method != to.method && !(to.method == http.MethodGet && r.Method == http.MethodHead):
			w.Header().Set("Allow", to.method)
			s.refuse(w, r, &Error{http.StatusMethodNotAllowed, clip(r.Method) + " is not for " + r.URL.Path, ReasonMethod, "use " + to.method})
		default:
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				s.refuse(w, r, tooLarge())
				return
			}
			if err := to.serve(w, r); err != nil {
				s.refuse(w, r, err)
			}
		}
	})
}

// readsBody returns the handler of a request with a body, or nil.
func (s *Server) readsBody(r *http.Request) func(http.ResponseWriter, *http.Request) error {
	switch r.Method + " " + r.URL.Path {
	case "POST /" + Version + "/jobs":
		return s.submit
	case "POST /" + Version + "/decide":
		return s.decide
	case "POST /" + Version + "/secret":
		return s.rotate
	case "POST " + sentPath:
		return s.send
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
		return route{http.MethodGet, s.listJobs}, true
	}
	if !strings.HasPrefix(r.URL.Path, "/"+Version+"/jobs/") {
		return route{}, false
	}
	switch id, verb := jobPath(r); {
	case id == "":
		return route{}, false
	case verb == "wait", verb == "cancel", verb == "continue", verb == "take", verb == "retry", verb == "taken", verb == "fetch":
		return route{http.MethodPost, s.job}, true
	}
	return route{http.MethodGet, s.job}, true
}

// clip shortens a part of a request for an answer.
func clip(s string) string { return task.Clip(s, 100) }

// refuse answers with an error.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, err error) {
	var e *Error
	if !errors.As(err, &e) {
		e = &Error{http.StatusInternalServerError, err.Error(), ReasonInternal, ""}
		s.log.Warn("control request failed", "path", clip(r.URL.Path), "err", err)
	}
	if skipped := w.Header().Get(skippedHeader); skipped != "" && (e.Hint == "" || e.Hint == seeDocs) {
		with := *e
		with.Hint = "this release does not know " + skipped + " and skipped it: " + seeDocs
		e = &with
	}
	Refuse(w, e)
}

// answers serves what ask returns.
func answers[T any](ask func(context.Context) (T, error)) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		v, err := ask(r.Context())
		return answer(w, v, err)
	}
}

// answer writes v as the answer.
func answer(w http.ResponseWriter, v any, err error) error {
	if err != nil {
		return err
	}
	b, err := marshal(v)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(b) // a client that has disconnected needs no answer
	return nil
}

func (s *Server) index(w http.ResponseWriter, _ *http.Request) error {
	return answer(w, map[string][]string{
		"versions": {Version},
		"paths": {
			"GET /v1/node", "GET /v1/nodes", "GET /v1/join-string", "POST /v1/leave", "GET /v1/watch", "GET /metrics",
			"POST /v1/jobs", "GET /v1/jobs", "GET /v1/jobs/ID", "POST /v1/jobs/ID/wait", "POST /v1/jobs/ID/cancel", "POST /v1/jobs/ID/continue", "GET /v1/jobs/ID/output", "GET /v1/jobs/ID/outputs", "POST /v1/jobs/ID/take", "POST /v1/jobs/ID/retry", "POST /v1/jobs/ID/fetch",
			"POST /v1/sent", "GET /v1/explain", "POST /v1/decide", "GET /v1/steals", "GET /v1/runs", "POST /v1/guest", "GET /v1/work", "GET /v1/activity", "POST /v1/cordon", "POST /v1/meet", "POST /v1/limits",
			"GET /v1/failures", "GET /v1/history", "GET /v1/usage",
		},
	}, nil)
}

func (s *Server) nodes(w http.ResponseWriter, r *http.Request) error {
	m, err := s.backend.Members(r.Context())
	return answer(w, Members{Nodes: m}, err)
}

func (s *Server) leave(w http.ResponseWriter, r *http.Request) error {
	within, err := seconds(r.URL.Query(), "timeout", 0, maxLeave)
	if err != nil {
		return err
	}
	// The node leaves even if the client disconnects. The node bounds how long that takes; running tasks
	// may have been given hours.
	done := patient(w)
	err = s.backend.Leave(context.WithoutCancel(r.Context()), within)
	done()
	left := LeftJobs{Left: Left{Left: true}, Unfinished: []Job{}}
	if err == nil {
		all, _ := s.backend.Jobs(r.Context()) // the node has left, whether its jobs are known or not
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
	return answer(w, left, err)
}

// patient removes the time limit from an answer that begins late; done sets the usual one for reading it.
func patient(w http.ResponseWriter) (done func()) {
	c := http.NewResponseController(w)
	_ = c.SetWriteDeadline(time.Time{})
	return func() { _ = c.SetWriteDeadline(time.Now().Add(writeTimeout)) }
}

func (s *Server) metrics(w http.ResponseWriter, r *http.Request) error {
	s.backend.Metrics().ServeHTTP(w, r)
	return nil
}

// watch streams events, a line of JSON each, for as long as the client takes them.
func (s *Server) watch(w http.ResponseWriter, r *http.Request) error {
	select {
	case s.watchers <- struct{}{}:
		defer func() { <-s.watchers }()
	default:
		return &Error{http.StatusTooManyRequests, "too many are watching already", ReasonBusy, "end some, or ask /v1/nodes now and then"}
	}
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/x-ndjson")
	if r.Method == http.MethodHead {
		return nil
	}
	for e := range s.backend.Watch(r.Context()) {
		b, err := marshal(e)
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
