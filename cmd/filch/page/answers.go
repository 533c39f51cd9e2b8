package page

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	sharedFor   = 1500 * time.Millisecond // less than the time between two looks of a page, so that a single viewer never gets an old answer
	maxShared   = 16                      // URLs with an answer; requests for further ones go to the node
	maxAnswer   = 64 << 20                // bytes; 10,000 members have about 10 MB
	ageInMillis = "Filch-Age"             // header: how old a shared answer is. The page asks again that much earlier, so all viewers ask together
)

// sharedPaths are those that every open page asks for again and again.
var sharedPaths = []string{"/v1/nodes", "/v1/work", "/v1/activity", "/v1/failures"}

// A sharing is a way to a node that gives viewers the answer that another viewer has just received, so that many cost the node as much as one. All viewers have
// the same rights. It may be used concurrently.
type sharing struct {
	node http.RoundTripper

	mu      sync.Mutex
	answers map[string]*sharedAnswer // by URL; guarded by mu
}

// A sharedAnswer is the latest successful one for a URL.
type sharedAnswer struct {
	users int           // requests that have the turn or wait for it; guarded by sharing.mu
	turn  chan struct{} // holds a token while a request uses the fields below
	at    time.Time
	body  []byte
}

// RoundTrip implements http.RoundTripper. After an action all answers are asked for anew.
func (s *sharing) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPost {
		defer s.forget()
	}
	a := s.acquire(r)
	if a == nil {
		return s.node.RoundTrip(r)
	}
	defer s.release(a)
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	if time.Since(a.at) > sharedFor {
		resp, err := s.node.RoundTrip(r)
		if err != nil || resp.StatusCode != http.StatusOK {
			return resp, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxAnswer))
		if err != nil {
			return nil, fmt.Errorf("reading the node's response: %w", err)
		}
		a.at, a.body = time.Now(), body
	}
	header := http.Header{"Content-Type": {"application/json"}, "Content-Length": {strconv.Itoa(len(a.body))}, ageInMillis: {fmt.Sprint(time.Since(a.at).Milliseconds())}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: int64(len(a.body)), Body: io.NopCloser(bytes.NewReader(a.body))}, nil
}

// acquire returns the entry for a request, and drops those that have expired; nil: the request shares nothing.
func (s *sharing) acquire(r *http.Request) *sharedAnswer {
	if r.Method != http.MethodGet || !slices.Contains(sharedPaths, r.URL.Path) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for url, a := range s.answers {
		if a.users == 0 && time.Since(a.at) > sharedFor { // without users no request has the turn
			delete(s.answers, url)
		}
	}
	url := r.URL.RequestURI()
	if s.answers[url] == nil {
		if len(s.answers) == maxShared {
			return nil
		}
		s.answers[url] = &sharedAnswer{turn: make(chan struct{}, 1)}
	}
	s.answers[url].users++
	return s.answers[url]
}

func (s *sharing) release(a *sharedAnswer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.users--
}

func (s *sharing) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.answers)
}
