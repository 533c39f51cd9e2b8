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
	// cacheTTL is shorter than the page's polling interval, so that a single viewer never gets a cached response.
	cacheTTL = 1500 * time.Millisecond
	// maxCachedURLs limits the cache. Requests for further URLs go straight to the node.
	maxCachedURLs = 16
	// maxResponseSize is in bytes. A list of 10,000 members takes about 10 MB.
	maxResponseSize = 64 << 20
	// ageHeader gives the age of a response in milliseconds. The page polls again that much earlier, so that all
	// viewers poll at the same time.
	ageHeader = "Filch-Age"
)

// cachedPaths lists the API paths that every open page polls.
var cachedPaths = []string{"/v1/nodes", "/v1/work", "/v1/activity", "/v1/failures"}

// A cachingTransport forwards requests to a node and briefly caches the responses, so that many viewers cost the node
// no more than one. Sharing is safe because all viewers have the same rights. It is safe for concurrent use.
type cachingTransport struct {
	node http.RoundTripper

	mu        sync.Mutex
	responses map[string]*cachedResponse // by URL; guarded by mu
}

// A cachedResponse is the latest successful response for a URL.
type cachedResponse struct {
	refCount  int           // requests that hold lock or wait for it; guarded by cachingTransport.mu
	lock      chan struct{} // holds a token while a request uses the fields below
	fetchedAt time.Time
	body      []byte
}

// RoundTrip implements http.RoundTripper. A POST request invalidates the whole cache.
func (s *cachingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPost {
		defer s.invalidate()
	}
	a := s.acquireEntry(r)
	if a == nil {
		return s.node.RoundTrip(r)
	}
	defer s.releaseEntry(a)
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

// acquireEntry returns the cache entry for a request, or nil if the request cannot be cached. It also drops expired entries.
// The caller releases the entry.
func (s *cachingTransport) acquireEntry(r *http.Request) *cachedResponse {
	if r.Method != http.MethodGet || !slices.Contains(cachedPaths, r.URL.Path) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for url, a := range s.responses {
		if a.refCount == 0 && time.Since(a.fetchedAt) > cacheTTL { // no request holds a.lock if refCount is 0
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

func (s *cachingTransport) releaseEntry(a *cachedResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.refCount--
}

func (s *cachingTransport) invalidate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.responses)
}
