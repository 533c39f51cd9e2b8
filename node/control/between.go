package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"time"
)

// This file has the node that is asked pass requests about a job on to the job's home. Members serve each other the paths below /v1/jobs, over
// streams of the cluster, so that a job is asked for in the same way wherever it is.

// asMember marks a request that a member passes on. It is answered here or not at all, so that none goes round.
const asMember = "Filch-Member"

// ForSubmitter is the header by which a member names the user whose request it passes on.
const ForSubmitter = "Filch-Submitter"

// passOn has the member of that name answer, if it is another one; false: it is this node, which answers itself.
func (s *Server) passOn(w http.ResponseWriter, r *http.Request, member string) (bool, error) {
	if member == "" || r.Header.Get(asMember) != "" {
		return false, nil
	}
	way, err := s.backend.Way(member)
	if way == nil || err != nil {
		return false, err
	}
	if err := staysHere(r); err != nil {
		return true, err
	}
	within, err := seconds(r.URL.Query(), "timeout", maxWait, maxWait)
	if err != nil {
		return true, err
	}
	defer patient(w)()
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(submitTimeout))
	(&httputil.ReverseProxy{
		Transport: answering{way, max(memberAnswers, within+answerSlack)},
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", "filch"
			p.Out.Header.Set(asMember, "1")
			if s.readsBody(r) == nil { // it has been read
				p.Out.Body, p.Out.ContentLength = http.NoBody, 0
			}
		},
		FlushInterval: -1, // what comes bit by bit is wanted so
		ErrorLog:      slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			var e *Error
			if !errors.As(err, &e) {
				e = &Error{http.StatusBadGateway, clip(member) + " does not answer: " + err.Error(), ReasonUnreachable, "\"filch nodes\" shows whether it is there; \"filch take\" goes on here with a job that has copies"}
			}
			s.refuse(w, r, e)
		},
	}).ServeHTTP(w, r)
	return true, nil
}

// A member has memberAnswers to begin its answer, and answerSlack beyond the time that it was told to wait: less than the client of the asked node has.
const (
	memberAnswers = 15 * time.Second
	answerSlack   = 3 * time.Second
)

// answering is a way to a member that has to begin its answer within a time.
type answering struct {
	http.RoundTripper
	within time.Duration
}

// RoundTrip implements http.RoundTripper.
func (a answering) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	late := time.AfterFunc(a.within, cancel)
	resp, err := a.RoundTripper.RoundTrip(r.WithContext(ctx))
	if !late.Stop() && r.Context().Err() == nil {
		err = fmt.Errorf("nothing came for %v", a.within)
		if resp != nil {
			resp.Body.Close()
		}
		return nil, err
	}
	return resp, err
}

// homeOf is the node in a job's name; "": the one that is asked.
func homeOf(job string) string {
	home, _, ok := strings.Cut(job, "/")
	if !ok {
		return ""
	}
	return home
}

// NewMemberGuard returns the guard of what members of the cluster may ask for: jobs, and that nothing starts here, as long as closed returns nil. A member that may
// have commands run here could ask this machine for all of it anyway.
func NewMemberGuard(closed func() error) *Guard { return &Guard{closed: closed} }

// OtherPath begins the refusal of a path that members do not ask for: a later release may.
const OtherPath = "members ask each other"

// memberPaths are those that members ask each other for, beside those of single jobs.
var memberPaths = []string{"/jobs", "/cordon", "/work", "/activity", "/sent", "/failures", "/history", "/usage"}

// checkMember returns why a member's request is refused.
func (g *Guard) checkMember(r *http.Request) error {
	path, version := strings.CutPrefix(r.URL.Path, "/"+Version)
	allowed := version && (slices.Contains(memberPaths, path) || strings.HasPrefix(path, "/jobs/"))
	if r.Header.Get(asMember) == "" || !allowed {
		return &Error{http.StatusForbidden, OtherPath + " for jobs only, and to be empty", ReasonForbidden, "ask on the node's machine"}
	}
	return g.closed()
}
