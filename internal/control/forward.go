package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/base/defaults"
)

// This file forwards requests about a job to the job's home node. Members serve the paths under /v1/jobs to each other
// over cluster streams, so a client can address any job through any node.

// memberHeader is the header that marks a request from another member. Such a request is not forwarded again, which
// prevents loops; see followHeader for the exception.
const memberHeader = "Filch-Member"

// ForSubmitter is the header in which a member names the user that it forwards a request for.
const ForSubmitter = "Filch-Submitter"

// forward proxies the request to the named member and reports whether it has handled the request. It returns false with
// a nil error if the local node should serve the request itself.
func (s *Server) forward(w http.ResponseWriter, r *http.Request, member string) (bool, error) {
	if r.Header.Get(memberHeader) != "" {
		return false, nil
	}
	return s.proxy(w, r, member, "")
}

// proxy is like forward, but also passes on requests from members. job is the job that r is about, or "".
func (s *Server) proxy(w http.ResponseWriter, r *http.Request, member, job string) (bool, error) {
	if member == "" {
		return false, nil
	}
	way, err := s.backend.Way(member)
	if way == nil || err != nil {
		return false, err
	}
	if err := checkForwardable(r); err != nil {
		return true, err
	}
	within, err := durationParam(r.URL.Query(), "timeout", maxJobWaitPerRequest, maxJobWaitPerRequest)
	if err != nil {
		return true, err
	}
	numJobs, err := intParam(r.URL.Query(), "count", 0, 0, defaults.MaxNodeJobs)
	if err != nil {
		return true, err
	}
	within += time.Duration(numJobs) * acceptTimeoutPerJob
	defer liftWriteDeadline(w)()
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(submitTimeout))
	(&httputil.ReverseProxy{
		Transport: timeoutTransport{way, max(forwardTimeout, within+forwardTimeoutSlack)},
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", "filch"
			p.Out.Header.Set(memberHeader, "1")
			p.Out.Header.Set(followHeader, "1")
			if s.handlerForBodyRequest(r) == nil { // the body has already been consumed
				p.Out.Body, p.Out.ContentLength = http.NoBody, 0
			}
		},
		ModifyResponse: s.recordForwarded(r, way),
		FlushInterval:  -1, // flush at once, so that streamed responses are not delayed
		ErrorLog:       slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			var e *Error
			if !errors.As(err, &e) {
				e = &Error{Status: http.StatusBadGateway, Message: truncateForQuoting(member) + " does not answer: " + err.Error(), Cause: err.Error(), Reason: ReasonUnreachable, Hint: "check its state with \"filch nodes\"; if the job has replicas, \"filch take\" resumes it on this node"}
			}
			if job != "" && r.Context().Err() == nil {
				s.backend.ExplainOutage(r.Context(), job, e)
			}
			s.writeError(w, r, e)
		},
	}).ServeHTTP(w, r)
	return true, nil
}

// LeadsToRestricted reports whether a result of Backend.Way leads to a restricted member.
func LeadsToRestricted(way http.RoundTripper) bool {
	member, ok := way.(interface{ IsRestricted() bool })
	return ok && member.IsRestricted()
}

// A member must start its response within forwardTimeout, or within forwardTimeoutSlack after the request's own timeout
// if that is later. Both deadlines expire before the client's.
const (
	forwardTimeout      = 15 * time.Second
	forwardTimeoutSlack = 3 * time.Second
)

// timeoutTransport is a transport to a member that limits the time until the response starts.
type timeoutTransport struct {
	http.RoundTripper
	timeout time.Duration
}

// RoundTrip implements http.RoundTripper.
func (a timeoutTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	late := time.AfterFunc(a.timeout, cancel)
	resp, err := a.RoundTripper.RoundTrip(r.WithContext(ctx))
	if !late.Stop() && r.Context().Err() == nil {
		err = fmt.Errorf("the node sent no reply for %v", a.timeout)
		if resp != nil {
			resp.Body.Close()
		}
		return nil, err
	}
	return resp, err
}

// homeOf returns the node part of a job ID, or "" if the ID has none and so refers to the local node.
func homeOf(job string) string {
	home, _, ok := strings.Cut(job, "/")
	if !ok {
		return ""
	}
	return home
}

// NewMemberGuard returns the guard for requests from other cluster members. It allows requests about jobs and cordoning
// for as long as closed returns nil. The backend must not give the jobs of such requests the rights of the node's own
// user; see MemberOf.
func NewMemberGuard(closed func() error) *Guard { return &Guard{memberAccess: closed} }

type memberRequestKey struct{}

// MemberOf returns the ID of the member that has sent the request with the context ctx. ok is false for other requests.
func MemberOf(ctx context.Context) (id string, ok bool) {
	id, ok = ctx.Value(memberRequestKey{}).(string)
	return id, ok
}

// pathsAllowedToMembers are the paths that members may request, in addition to the paths of individual jobs.
var pathsAllowedToMembers = []string{"/jobs", "/cancel", "/cordon", "/account", "/work", "/activity", "/sent", "/failures", "/history", "/usage"}

// checkMemberRequest returns an error if a member's request is not allowed.
func (g *Guard) checkMemberRequest(r *http.Request) error {
	path, version := strings.CutPrefix(r.URL.Path, "/"+Version)
	allowed := version && (slices.Contains(pathsAllowedToMembers, path) || strings.HasPrefix(path, "/jobs/"))
	isForNodeUser := hasJobVerb(r, "take", "fetch") // no release forwards these requests
	if r.Header.Get(memberHeader) == "" || !allowed || isForNodeUser {
		return &Error{Status: http.StatusForbidden, Message: "members ask each other only about jobs and draining, so this request is not allowed from another node", Reason: ReasonForbidden, Hint: "run the command on the node's machine"}
	}
	if g.CheckSubmitter != nil && IsSubmission(r) {
		if err := g.CheckSubmitter(r.RemoteAddr); err != nil {
			return err
		}
	}
	return g.memberAccess()
}

// MemberDialTimeout is how long another member may take to accept a connection.
const MemberDialTimeout = 10 * time.Second

// ClockOffset returns how far a member's clock is ahead of this machine's, to about a second. It reads the Date header
// of a forwarded response, which members of every release send, even when they refuse the request.
func (c *Client) ClockOffset(ctx context.Context, member string) (time.Duration, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://filch/v1/jobs?home="+url.QueryEscape(member), nil)
	if err != nil {
		return 0, err
	}
	resp, err := c.http.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	theirs, err := http.ParseTime(resp.Header.Get("Date"))
	return time.Until(theirs), err
}
