package control

import (
	"net/http"
	"slices"
	"strings"
)

// This file decides which requests the page of "filch web" may make. The page's server is a client of the node and has
// the rights of the user that started it. Browser prevents other sites and other local users from using these rights,
// and restricts the page to the requests it needs.

// A Browser guards a web page and its API requests. It is immutable and safe for concurrent use.
type Browser struct {
	guard     *Guard
	canModify bool
}

// NewBrowser returns a guard that requires token, which must have at least MinToken bytes. hosts lists the names
// allowed in the Host header in addition to IP addresses and localhost. If steers is false, the page is read-only.
func NewBrowser(token string, steers bool, hosts ...string) *Browser {
	return &Browser{guard: NewGuard(token, hosts...), canModify: steers}
}

// Steers reports whether the page of "filch web" may change anything, for example cancel a job.
func (b *Browser) Steers() bool { return b.canModify }

// webPageReadPaths lists the paths that the page of "filch web" may read, in addition to the paths of jobs.
var webPageReadPaths = []string{"/node", "/nodes", "/work", "/activity", "/explain", "/runs", "/steals", "/failures", "/history", "/usage"}

// webPageJobActions lists the actions that the page of "filch web" may apply to a job.
var webPageJobActions = []string{"cancel", cancelTasksVerb, "continue", "retry", updateVerb}

// Check returns an error if an API request, of any method, must be refused, or nil if it may be sent to the node.
func (b *Browser) Check(r *http.Request) *Error {
	if err := b.checkOrigin(r); err != nil {
		return err
	}
	if !b.guard.hasToken(r.Header.Get("Authorization")) {
		return &Error{Status: http.StatusUnauthorized, Message: "the bearer token is missing or wrong", Reason: ReasonUnauthorized, Hint: `open the full URL that "filch web" printed`}
	}
	path := strings.TrimPrefix(r.URL.Path, "/"+Version)
	job, verb := "", ""
	if strings.HasPrefix(path, "/jobs/") {
		job, verb = splitJobPath(r)
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		if slices.Contains(webPageReadPaths, path) || path == "/jobs" || job != "" {
			return nil
		}
	case http.MethodPost:
		if steers := path == "/cordon" || job != "" && slices.Contains(webPageJobActions, verb); !steers {
			break
		} else if b.canModify {
			return nil
		}
		return &Error{Status: http.StatusForbidden, Message: "this page is read-only, because it is reachable from other machines", Reason: ReasonForbidden, Hint: "use the filch command on a machine that runs a node"}
	}
	return &Error{Status: http.StatusForbidden, Message: "the web page does not allow " + truncateForQuoting(r.Method) + " " + truncateForQuoting(r.URL.Path), Reason: ReasonForbidden, Hint: "use the Unix socket"}
}

// CheckPage returns an error if a request for one of the page's static files must be refused. These files contain no
// secrets and need no token. The browser could not send it anyway, because the token is in the URL's fragment.
func (b *Browser) CheckPage(r *http.Request) *Error {
	if err := b.checkOrigin(r); err != nil {
		return err
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return &Error{Status: http.StatusMethodNotAllowed, Message: truncateForQuoting(r.Method) + " is not allowed for web pages", Reason: ReasonMethod, Hint: "use GET"}
	}
	return nil
}

// checkOrigin returns an error if another site may have caused the request. It believes a browser that calls the request
// same-origin, as http.CrossOriginProtection does, because behind a proxy the Origin differs from the Host.
func (b *Browser) checkOrigin(r *http.Request) *Error {
	switch {
	case !b.guard.allowsHost(r.Host):
		return &Error{Status: http.StatusForbidden, Message: "this page is not served under the host name " + truncateForQuoting(r.Host), Reason: ReasonForbidden, Hint: "open it by its IP address, or let your proxy send that address as the header Host"}
	case r.Header.Get("Sec-Fetch-Site") != "same-origin" && isCrossSite(r):
		return &Error{Status: http.StatusForbidden, Message: "the request comes from a web page of another site", Reason: ReasonForbidden, Hint: `open the URL that "filch web" printed in a new tab`}
	}
	return nil
}

// Refuse writes e as the response.
func Refuse(w http.ResponseWriter, e *Error) {
	b, _ := marshalLine(e)
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="filch"`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(e.Status)
	_, _ = w.Write(b) // fails only if the client has disconnected
}
