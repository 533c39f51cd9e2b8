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
	cacheTTL        = 1500 * time.Millisecond // less than the time between two looks of a page, so that a single viewer never gets an old answer
	maxCachedURLs   = 16                      // URLs with an answer; requests for further ones go to the node
	maxResponseSize = 64 << 20                // bytes; 10,000 members have about 10 MB
	ageHeader       = "Filch-Age"             // header: how old a shared answer is. The page asks again that much earlier, so all viewers ask together
)

// cachedPaths are those that every open page asks for again and again.
var cachedPaths = []string{"/v1/nodes", "/v1/work", "/v1/activity", "/v1/failures"}

// A sharing is a way to a node that gives viewers the answer that another viewer has just received, so that many cost the node as much as one. All viewers have
// the same rights. It may be used concurrently.
type cachingTransport struct {
	node http.RoundTripper

	mu        sync.Mutex
	responses map[string]*cachedResponse // by URL; guarded by mu
}

// A cachedResponse is the latest successful one for a URL.
type cachedResponse struct {
	refCount  int           // requests that have the turn or wait for it; guarded by sharing.mu
	lock      chan struct{} // holds a token while a request uses the fields below
	fetchedAt time.Time
	body      []byte
}

// RoundTrip implements http.RoundTripper. After an action all answers are asked for anew.
func (s *cachingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPost {
		defer s.invalidate()
	}
	a := s.acquire(r)
	if a == nil {
		return s.node.RoundTrip(r)
	}
	defer s.release(a)
	select {
	case a.lock <- struct{}{}:
		defer func() { <-a.lock }()
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	if time.Since(a.fetchedAt) > cacheTTL {
		resp, err := s.node.RoundTrip(r)
		if err != nil || resp.StatusCode != http.StatusOK {
			return resp, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponseSize))
		if err != nil {
			return nil, fmt.Errorf("reading the node's response: %w", err)
		}
		a.fetchedAt, a.body = time.Now(), body
	}
	header := http.Header{"Content-Type": {"application/json"}, "Content-Length": {strconv.Itoa(len(a.body))}, ageHeader: {fmt.Sprint(time.Since(a.fetchedAt).Milliseconds())}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: int64(len(a.body)), Body: io.NopCloser(bytes.NewReader(a.body))}, nil
}

// acquire returns the entry for a request, and drops those that have expired; nil: the request shares nothing.
func (s *cachingTransport) acquire(r *http.Request) *cachedResponse {
	if r.Method != http.MethodGet || !slices.Contains(cachedPaths, r.URL.Path) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for url, a := range s.responses {
		if a.refCount == 0 && time.Since(a.fetchedAt) > cacheTTL { // without users no request has the turn
			delete(s.responses, url)
		}
	}
	url := r.URL.RequestURI()
	if s.responses[url] == nil {
		if len(s.responses) == maxCachedURLs {
			return nil
		}
		s.responses[url] = &cachedResponse{lock: make(chan struct{}, 1)}
	}
	s.responses[url].refCount++
	return s.responses[url]
}

func (s *cachingTransport) release(a *cachedResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.refCount--
}

func (s *cachingTransport) invalidate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.responses)
}
