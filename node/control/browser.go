package control

import (
	"net/http"
	"slices"
	"strings"
)

// This file decides what the page of "filch web" may ask for. Its server is a client of the node, with the rights of the user that started it; the Browser
// keeps other sites and other users of the machine from using these rights, and the page from more than it needs.

// A Browser guards a page that browsers load, and its requests. It does not change, so any number of goroutines may use it.
type Browser struct {
	guard  *Guard
	steers bool
}

// NewBrowser returns the guard of a page with a token, of at least MinToken bytes. hosts are names that Host may have beside addresses and localhost. Without steers the page only
// shows.
func NewBrowser(token string, steers bool, hosts ...string) *Browser {
	return &Browser{guard: NewGuard(token, hosts...), steers: steers}
}

// Steers reports whether the page may change anything.
func (b *Browser) Steers() bool { return b.steers }

// seenByPage lists what the page reads beside jobs.
var seenByPage = []string{"/node", "/nodes", "/work", "/activity", "/explain", "/runs", "/steals", "/failures", "/history", "/usage"}

// steeredByPage lists what the page may do to a job.
var steeredByPage = []string{"cancel", "continue", "retry"}

// Check returns why a request for data is refused, whatever its method; nil: it may go to the node.
func (b *Browser) Check(r *http.Request) *Error {
	if err := b.foreign(r); err != nil {
		return err
	}
	if !b.guard.admits(r.Header.Get("Authorization")) {
		return &Error{http.StatusUnauthorized, "the bearer token is missing or wrong", ReasonUnauthorized, `open the whole URL that "filch web" has printed`}
	}
	path := strings.TrimPrefix(r.URL.Path, "/"+Version)
	job, verb := "", ""
	if strings.HasPrefix(path, "/jobs/") {
		job, verb = jobPath(r)
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		if slices.Contains(seenByPage, path) || path == "/jobs" || job != "" {
			return nil
		}
	case http.MethodPost:
		if steers := path == "/cordon" || job != "" && slices.Contains(steeredByPage, verb); !steers {
			break
		} else if b.steers {
			return nil
		}
		return &Error{http.StatusForbidden, "this page only shows: it is served beyond its machine", ReasonForbidden, "use the command on a machine with a node"}
	}
	return &Error{http.StatusForbidden, "the page has no use for " + clip(r.Method) + " " + clip(r.URL.Path), ReasonForbidden, "use the Unix socket"}
}

// CheckPage returns why a request for a file of the page is refused. These files have no secrets, so they need no token: the browser has that in the fragment of
// the URL, which it does not send.
func (b *Browser) CheckPage(r *http.Request) *Error {
	if err := b.foreign(r); err != nil {
		return err
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return &Error{http.StatusMethodNotAllowed, clip(r.Method) + " is not for a page", ReasonMethod, "use GET"}
	}
	return nil
}

// foreign returns why a request is refused that another site may have caused.
func (b *Browser) foreign(r *http.Request) *Error {
	switch {
	case !b.guard.knows(r.Host):
		return &Error{http.StatusForbidden, "this page is not called " + clip(r.Host), ReasonForbidden, "open it by its address"}
	case crossSite(r):
		return &Error{http.StatusForbidden, "the request comes from a web page of another site", ReasonForbidden, `open the URL that "filch web" has printed in a tab of its own`}
	}
	return nil
}

// Refuse answers a request with an error.
func Refuse(w http.ResponseWriter, e *Error) {
	b, _ := marshal(e)
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="filch"`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(e.Status)
	_, _ = w.Write(b) // a client that has disconnected needs no answer
}
