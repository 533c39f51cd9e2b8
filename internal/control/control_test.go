package control

import (
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.Tests(m)) }

// fake is a node with fixed answers.
type fake struct{ left chan struct{} }

// Way implements Backend.
func (fake) Cordon(context.Context, Cordoning, time.Duration) (Cordon, error) {
	return Cordon{}, nil
}

func (fake) OpenTunnel(context.Context, Tunnel) error         { return nil }
func (fake) ForgetTunnel(context.Context, Tunnel) error       { return nil }
func (fake) Meet(context.Context, string, []string) error     { return nil }
func (fake) Secret(context.Context) (Secret, error)           { return Secret{}, nil }
func (fake) Rotate(context.Context, Rotation) (Secret, error) { return Secret{}, nil }

func (fake) Way(string) (http.RoundTripper, error) { return nil, nil }

func (fake) Node(context.Context) (Node, error)        { return Node{Name: "n", ID: "12D3"}, nil }
func (fake) Members(context.Context) ([]Member, error) { return []Member{{Name: "n"}}, nil }
func (f fake) Leave(_ context.Context, within time.Duration) error {
	time.Sleep(within) // of virtual time, or none
	close(f.left)
	return nil
}
func (fake) JoinString(context.Context) (JoinString, error) {
	return JoinString{}, &Error{Status: http.StatusConflict, Message: "on its own", Reason: ReasonSolo, Hint: "start it otherwise"}
}
func (fake) Watch(ctx context.Context) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		if yield(Event{Kind: EventPresent, Node: &Member{Name: "n"}}) && yield(Event{Kind: EventSynced}) {
			<-ctx.Done()
		}
	}
}
func (fake) Metrics() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("filch_up 1\n")) })
}

// TestServerRefuses unknown paths and methods, in JSON that contains what to do.
func TestServerRefuses(t *testing.T) {
	h := NewServer(fake{}, nil).Handler(nil)
	for _, c := range []struct {
		method, path, body, reason string
		status                     int
	}{
		{"GET", "/v2/nodes", "", ReasonNotFound, 404},
		{"GET", "/v1/nodes/", "", ReasonNotFound, 404},
		{"GET", "/" + strings.Repeat("x", 9000), "", ReasonNotFound, 404},
		{"GET", "/v1/leave", "", ReasonMethod, 405},
		{"DELETE", "/v1/node", "", ReasonMethod, 405},
		{"POST", "/v1/leave", strings.Repeat("x", maxBodyBytes+1), ReasonTooLarge, 413},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(c.method, c.path, strings.NewReader(c.body)))
		var e Error
		if err := json.Unmarshal(w.Body.Bytes(), &e); err != nil || w.Code != c.status || e.Reason != c.reason || e.Message == "" || w.Body.Len() > 1000 {
			t.Errorf("%s %.20s: %d %s (%v)", c.method, c.path, w.Code, w.Body, err)
		}
	}
}

func TestAJobThatAnnouncesTooManyBytesIsNotRead(t *testing.T) {
	body := strings.NewReader("{}")
	r := httptest.NewRequest("POST", jobsPath, body)
	r.ContentLength = maxSubmissionBytes + 1
	if _, err := readBody[Submission](httptest.NewRecorder(), r, maxSubmissionBytes, "job"); err == nil || body.Len() == 0 {
		t.Errorf("the error is %v, and %d bytes are unread", err, body.Len())
	}
}

// TestGuard: on TCP nothing is answered without the token, nothing to other sites' pages,
// nothing under a foreign name, and the secret never.
func TestGuard(t *testing.T) {
	const token = "correct horse battery"
	h := NewServer(fake{}, nil).Handler(NewGuard(token, "node.example"))
	for _, c := range []struct {
		name, path, host, authorization string
		header, value                   string
		status                          int
	}{
		{"right", "/v1/nodes", "127.0.0.1:9", "Bearer " + token, "", "", 200},
		{"scheme in other case", "/v1/nodes", "127.0.0.1:9", "bearer " + token, "", "", 200},
		{"metrics", "/metrics", "[::1]:9", "Bearer " + token, "", "", 200},
		{"its name", "/v1/nodes", "NODE.example:9", "Bearer " + token, "", "", 200},
		{"same origin", "/v1/nodes", "localhost:9", "Bearer " + token, "Origin", "http://localhost:9", 200},
		{"no token", "/v1/nodes", "127.0.0.1:9", "", "", "", 401},
		{"no token, unknown path", "/x", "127.0.0.1:9", "", "", "", 401},
		{"wrong token", "/v1/nodes", "127.0.0.1:9", "Bearer " + token + "x", "", "", 401},
		{"other scheme", "/v1/nodes", "127.0.0.1:9", "Basic " + token, "", "", 401},
		{"rebound name", "/v1/nodes", "evil.example", "Bearer " + token, "", "", 403},
		{"no name", "/v1/nodes", "", "Bearer " + token, "", "", 403},
		{"other site", "/v1/nodes", "localhost", "Bearer " + token, "Sec-Fetch-Site", "cross-site", 403},
		{"same site only", "/v1/nodes", "localhost", "Bearer " + token, "Sec-Fetch-Site", "same-site", 403},
		{"other origin", "/v1/nodes", "localhost", "Bearer " + token, "Origin", "http://evil.example", 403},
		{"opaque origin", "/v1/nodes", "localhost", "Bearer " + token, "Origin", "null", 403},
		{"the secret", "/v1/join-string", "127.0.0.1:9", "Bearer " + token, "", "", 403},
	} {
		r := httptest.NewRequest("GET", c.path, nil)
		r.Host = c.host
		if c.authorization != "" {
			r.Header.Set("Authorization", c.authorization)
		}
		if c.header != "" {
			r.Header.Set(c.header, c.value)
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != c.status {
			t.Errorf("%s: %d, want %d: %s", c.name, w.Code, c.status, w.Body)
		}
		if asks := w.Header().Get("WWW-Authenticate") == `Bearer realm="filch"`; asks != (c.status == 401) {
			t.Errorf("%s: the answer asks for a token: %v", c.name, asks)
		}
	}
}

// TestNoRouteTakesCommandsOverTCP checks that the token alone does not allow submitting a job by any route.
func TestNoRouteTakesCommandsOverTCP(t *testing.T) {
	const token = "correct horse battery"
	h := NewServer(fake{}, nil).Handler(NewGuard(token))
	for _, path := range []string{"/v1/jobs", "/v1/jobs?home=n", "/v1/sent", "/v1/sent?home=n"} {
		r := httptest.NewRequest("POST", "http://localhost"+path, strings.NewReader("not a job"))
		r.Header.Set("Authorization", "Bearer "+token)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != 403 {
			t.Errorf("POST %s: status %d, want 403: %s", path, w.Code, w.Body)
		}
	}
}

// brief is a node with a stream of events that ends, and which can leave more than once.
type brief struct{ fake }

func (brief) Leave(context.Context, time.Duration) error      { return nil }
func (brief) Wait(context.Context, string, bool) (Job, error) { return Job{}, nil }
func (brief) Watch(context.Context) iter.Seq[Event] {
	return func(yield func(Event) bool) { yield(Event{Kind: EventSynced}) }
}

// FuzzRequests: the answer to any request is one of the documented ones, an error is JSON
// with a reason, and a client without the token gets nothing.
func FuzzRequests(f *testing.F) {
	f.Add("GET", "/v1/nodes", "output=json", "", "127.0.0.1", "")
	f.Add("POST", "/v1/leave", "", `{"force":true}`, "localhost", "http://elsewhere")
	f.Add("GET", "/v1/watch", "since=1", "", "[::1]:80", "")
	f.Add("POST", "/v1/leave", "", strings.Repeat("x", maxBodyBytes+1), "127.0.0.1", "")
	f.Add("PUT", "//v1/../metrics", "%zz", strings.Repeat("x", maxBodyBytes+1), "evil.example", "null")
	f.Add("POST", "/v1/jobs", "", `{"commands":[{"argv":["true"]}],"nice":3}`, "127.0.0.1", "")
	f.Add("POST", "/v1/jobs", "", `{"commands":[{"line":1}]}`, "127.0.0.1", "")
	f.Add("GET", "/v1/jobs/n/1.1", "from=1&limit=2", "", "127.0.0.1", "")
	f.Add("POST", "/v1/jobs/n/1.1/wait", "timeout=0.1", "", "127.0.0.1", "")
	f.Add("GET", "/v1/jobs/n/1.1/outputs", "seen=3.1.2.zz.0_a.1.1.0.0~&tasks=0-4", "", "127.0.0.1", "")
	f.Add("GET", "/v1/explain", "job=1.1&task=0", "", "127.0.0.1", "")
	f.Add("POST", "/v1/decide", "", `{"command":{"argv":["true"]},"zones":["a"],"energy":1}`, "127.0.0.1", "")
	f.Add("POST", "/v1/guest", "", "", "127.0.0.1", "")
	const token = "0123456789abcdef"
	reasons := []string{"not_found", "method_not_allowed", "bad_request", "too_large", "unauthorized", "forbidden", "busy", "solo", "leaving", "internal"}
	server := NewServer(brief{}, nil)
	open, guarded := server.Handler(nil), server.Handler(NewGuard(token))
	f.Fuzz(func(t *testing.T, method, path, query, body, host, origin string) {
		ask := func(h http.Handler, authorization string) *http.Response {
			r := httptest.NewRequest("GET", "/", strings.NewReader(body))
			r.Method, r.Host, r.URL = method, host, &url.URL{Path: path, RawQuery: query}
			r.Header.Set("Origin", origin)
			r.Header.Set("Authorization", authorization)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			answer := w.Result()
			if answer.StatusCode < 300 {
				return answer
			}
			var e struct{ Error, Reason string }
			if err := json.NewDecoder(answer.Body).Decode(&e); method != http.MethodHead && (err != nil || e.Error == "" || !slices.Contains(reasons, e.Reason)) {
				t.Errorf("%q %q: %d, %+v, %v", method, path, answer.StatusCode, e, err)
			}
			if answer.StatusCode >= 500 && e.Reason != "solo" {
				t.Errorf("%q %q: %d, %+v", method, path, answer.StatusCode, e)
			}
			return answer
		}
		if s := ask(open, "").StatusCode; s < 300 && len(body) > maxBodyBytes && path != "/v1/jobs" {
			t.Errorf("%q %q: a body of %d bytes is taken", method, path, len(body))
		}
		if s := ask(guarded, "Bearer "+token[1:]).StatusCode; s < 400 {
			t.Errorf("%q %q: %d without the token", method, path, s)
		}
		ask(guarded, "Bearer "+token)
	})
}

// TestListeningNodes are found in the kernel's list of sockets: only listening ones, once each, and no other program's.
func TestListeningNodes(t *testing.T) {
	const list = `Num       RefCount Protocol Flags    Type St Inode Path
0000000000000000: 00000002 00000000 00010000 0001 01 349099 /home/ann/.local/state/filch/control.sock
0000000000000000: 00000003 00000000 00000000 0001 03 351702 /home/ann/.local/state/filch/control.sock
0000000000000000: 00000002 00000000 00010000 0001 01 349100 /home/bob/my data/control.sock
0000000000000000: 00000002 00000000 00010000 0001 01 349101 /run/other.sock
0000000000000000: 00000002 00000000 00010000 0001 01 349102 @/abstract/control.sock
0000000000000000: 00000002 00000000 00010000 0001 01 349103
`
	want := []string{"/home/ann/.local/state/filch/control.sock", "/home/bob/my data/control.sock"}
	if got := parseListeningSockets(list); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestAnotherUsersNodeIsNamed in place of "no node is running", with what to do.
func TestAnotherUsersNodeIsNamed(t *testing.T) {
	for _, c := range []struct {
		others []Another
		says   string
	}{
		{[]Another{{Socket: "/a/control.sock", User: "ann"}}, `a node of user ann is running on this machine; its socket is /a/control.sock: run this with sudo or as ann, or start a node of your own with "filch up"`},
		{[]Another{{Socket: "/a/control.sock", User: "bob", Open: true}, {}, {}}, "a node is running on this machine with its socket at /a/control.sock: select it with --socket or FILCH_SOCKET (there are 2 more)"},
		{nil, "no node is running on this machine (no socket at /b or /c)"},
	} {
		if got := (&NotRunningError{Tried: []string{"/b", "/c"}, Others: c.others}).Error(); !strings.HasPrefix(got, c.says) {
			t.Errorf("%+v: %s, want %s", c.others, got, c.says)
		}
	}
}
