package page

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

const token = "0123456789abcdefghij"

// node counts what reaches it, and answers like one.
type node struct{ got []*http.Request }

func (n *node) RoundTrip(r *http.Request) (*http.Response, error) {
	n.got = append(n.got, r)
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	io.WriteString(w, "{}")
	return w.Result(), nil
}

// request is one of the page's own scripts, with some headers changed: "Header: value".
func request(method, path string, changes ...string) *http.Request {
	r := httptest.NewRequest(method, "http://127.0.0.1:7415"+path, nil)
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	for _, change := range changes {
		name, value, _ := strings.Cut(change, ": ")
		if r.Header.Set(name, value); name == "Host" {
			r.Host = value
		}
	}
	return r
}

var (
	methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT", "PROPFIND"}
	paths   = []string{"/", "/page.js", "/v1/node", "/v1/work", "/v1/cordon?on=true", "/v1/jobs/n/1.2/cancel", "/v1/jobs", "/v1/leave"}
)

// TestOtherSitesAreRefused with any method, also if they have the token: by Host, Origin and Sec-Fetch-Site.
func TestOtherSitesAreRefused(t *testing.T) {
	n := new(node)
	h := New(control.NewBrowser(token, true), n)
	for _, method := range methods {
		for _, path := range paths {
			for _, change := range []string{
				"Host: evil.example", "Host: evil.example:7415", "Host: 127.0.0.1.evil.example", "Host: ", "Origin: http://evil.example", "Origin: null", "Origin: http://127.0.0.1:7416", "Origin: https://localhost:7415",
				"Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site",
			} {
				w := httptest.NewRecorder()
				if h.ServeHTTP(w, request(method, path, "Sec-Fetch-Site: ", change)); w.Code != http.StatusForbidden {
					t.Errorf("%s %s with %s: %d", method, path, change, w.Code)
				}
			}
			// A site that points its own name at this machine is same-origin for the browser.
			w := httptest.NewRecorder()
			if h.ServeHTTP(w, request(method, path, "Host: evil.example", "Origin: http://evil.example")); w.Code != http.StatusForbidden {
				t.Errorf("%s %s under another site's name: %d", method, path, w.Code)
			}
		}
	}
	if len(n.got) > 0 {
		t.Errorf("%d requests reached the node", len(n.got))
	}
}

// TestThePageAsksForNoMoreThanItNeeds: without the token it gets nothing, and beyond its machine it only shows.
func TestThePageAsksForNoMoreThanItNeeds(t *testing.T) {
	for _, steers := range []bool{true, false} {
		n := new(node)
		h := New(control.NewBrowser(token, steers), n)
		change := map[bool]int{true: http.StatusOK, false: http.StatusForbidden}[steers]
		for _, c := range []struct {
			method, path string
			want         int
			change       string
		}{
			{"GET", "/v1/nodes", http.StatusOK, "Cookie: a=b"},
			{"GET", "/v1/jobs/n/1.2?state=failed", http.StatusOK, "Filch-Member: 1"},
			{"GET", "/v1/nodes", http.StatusUnauthorized, "Authorization: Bearer 0123456789abcdefghik"},
			{"GET", "/v1/nodes?token=" + token, http.StatusUnauthorized, "Authorization: "},
			{"POST", "/v1/jobs/n/1.2/cancel", change, "Origin: http://127.0.0.1:7415"},
			{"POST", "/v1/jobs/n/1.2/retry?state=failed", change, ""},
			{"POST", "/v1/cordon?on=true&node=n", change, ""},
			{"POST", "/v1/jobs", http.StatusForbidden, ""},
			{"POST", "/v1/jobs/n/1.2/take", http.StatusForbidden, ""},
			{"POST", "/v1/leave", http.StatusForbidden, ""},
			{"GET", "/v1/join-string", http.StatusForbidden, ""},
			{"DELETE", "/v1/jobs/n/1.2", http.StatusForbidden, ""},
			{"POST", "/", http.StatusMethodNotAllowed, ""},
			{"GET", "/metrics", http.StatusNotFound, ""},
			{"GET", "/../page.go", http.StatusNotFound, ""},
		} {
			w := httptest.NewRecorder()
			if h.ServeHTTP(w, request(c.method, c.path, c.change)); w.Code != c.want {
				t.Errorf("steers %v: %s %s: %d, not %d: %s", steers, c.method, c.path, w.Code, c.want, w.Body)
			}
		}
		for _, r := range n.got {
			if r.Header.Get("Filch-Member")+r.Header.Get("Cookie")+r.Header.Get("Authorization") != "" {
				t.Errorf("%s gets %v", r.URL, r.Header)
			}
		}
	}
}

// TestThePageIsServed with a policy that allows its own files alone.
func TestThePageIsServed(t *testing.T) {
	h := New(control.NewBrowser(token, false), new(node))
	for path, want := range map[string][2]string{"/": {"text/html; charset=utf-8", `name="steers" content="no"`}, "/page.js": {"text/javascript; charset=utf-8", "setInterval("}, "/page.css": {"text/css; charset=utf-8", ":root"}} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, request("GET", path, "Authorization: ", "Sec-Fetch-Site: none"))
		policy := w.Header().Get("Content-Security-Policy")
		if w.Code != http.StatusOK || w.Header().Get("Content-Type") != want[0] || !strings.Contains(w.Body.String(), want[1]) || !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s: %d %v", path, w.Code, w.Header())
		}
	}
}

// TestViewersShareAnswers that are recent, with their age, until an action may have outdated them.
func TestViewersShareAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(node)
		h := New(control.NewBrowser(token, true), n)
		for i, c := range []struct {
			after        time.Duration
			method, path string
			asked        int // the node, so far
			age          string
		}{
			{0, "GET", "/v1/nodes", 1, "0"},
			{time.Second, "GET", "/v1/nodes", 1, "1000"},
			{time.Second, "GET", "/v1/nodes", 2, "0"},
			{0, "GET", "/v1/activity?node=a", 3, "0"},
			{0, "GET", "/v1/activity?node=b", 4, "0"},
			{0, "GET", "/v1/jobs/n/1.2", 5, ""},
			{0, "GET", "/v1/jobs/n/1.2", 6, ""},
			{0, "POST", "/v1/cordon?on=true", 7, ""},
			{0, "GET", "/v1/nodes", 8, "0"},
		} {
			time.Sleep(c.after)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, request(c.method, c.path))
			if age := w.Header().Get(ageHeader); len(n.got) != c.asked || age != c.age || w.Body.String() != "{}" {
				t.Errorf("step %d, %s: the node was asked %d times; %q is %q ms old", i, c.path, len(n.got), w.Body, age)
			}
		}
	})
}

// frozen is a node that answers nothing until it is closed.
type frozen chan struct{}

func (f frozen) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-f:
		return new(node).RoundTrip(r)
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

// TestAViewerThatGivesUpFailsNoOther that waits for the same answer.
func TestAViewerThatGivesUpFailsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := make(frozen)
		h := New(control.NewBrowser(token, true), n)
		ctx, giveUp := context.WithCancel(t.Context())
		patient := httptest.NewRecorder()
		go h.ServeHTTP(httptest.NewRecorder(), request("GET", "/v1/nodes").WithContext(ctx))
		synctest.Wait()
		go h.ServeHTTP(patient, request("GET", "/v1/nodes"))
		synctest.Wait()
		giveUp()
		synctest.Wait()
		close(n)
		synctest.Wait()
		if patient.Code != http.StatusOK || patient.Body.String() != "{}" {
			t.Errorf("%d %s", patient.Code, patient.Body)
		}
	})
}
