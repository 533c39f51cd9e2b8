package control

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// TestHundredsOfRunsLeaveRoomForOtherRequests, at the lowest limit on open files that distributions set.
func TestHundredsOfRunsLeaveRoomForOtherRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := NewServer(heldFiles{}, nil)
		server.limits = connectionLimitsFor(4096)
		server.runSlots = make(chan struct{}, server.limits.runs)
		listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go server.Serve(ctx, listener, nil)
		connect := func(protocol string) error {
			conn, err := listener.dial(ctx, "", "")
			if err != nil {
				return err
			}
			t.Cleanup(func() { conn.Close() })
			return upgrade(ctx, conn, protocol)
		}
		for i := range 512 {
			for _, protocol := range []string{RunProtocol, filesProtocol, filesProtocol} {
				if err := connect(protocol); err != nil {
					t.Fatalf("run %d, %s: %v", i, protocol, err)
				}
			}
		}
		if err := connect(RunProtocol); err == nil {
			t.Error("a run beyond the limit was admitted")
		}
		if _, err := newClient("pipe", responseTimeout, listener.dial).Node(ctx); err != nil {
			t.Error(err)
		}
	})
}

// heldFiles is a node that keeps the connections for files open.
type heldFiles struct{ fake }

func (f heldFiles) Files(ctx context.Context, conn net.Conn) error { return f.Session(ctx, conn) }

// TestWatchersMayTakeAQuarterOfTheConnections, so that other requests are still answered.
func TestWatchersMayTakeAQuarterOfTheConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := NewServer(fake{}, nil)
		server.limits = connectionLimitsFor(4096)
		statuses := requestAtOnce(t, server, "/v1/watch", 513)
		synctest.Wait()
		if len(statuses) != 1 || <-statuses != http.StatusTooManyRequests {
			t.Errorf("%d further watchers have ended, but only the last one should be refused", len(statuses))
		}
	})
}

func TestFurtherScrapesWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const scrapes = 10 * maxScrapes
		node := &slowMetrics{release: make(chan struct{})}
		statuses := requestAtOnce(t, NewServer(node, nil), "/metrics", scrapes)
		synctest.Wait()
		if begun := node.begun.Load(); begun != maxScrapes {
			t.Errorf("%d scrapes are served at once", begun)
		}
		close(node.release)
		for range scrapes {
			if status := <-statuses; status != http.StatusOK {
				t.Errorf("a scrape got the status %d", status)
			}
		}
	})
}

// requestAtOnce starts n requests. The channel gets the status of each when it ends.
func requestAtOnce(t *testing.T, server *Server, path string, n int) <-chan int {
	handler, statuses := server.Handler(nil), make(chan int, n)
	for range n {
		go func() {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", path, nil))
			statuses <- w.Code
		}()
	}
	return statuses
}

// slowMetrics is a node whose scrapes last until release is closed.
type slowMetrics struct {
	fake
	begun   atomic.Int32
	release chan struct{}
}

func (m *slowMetrics) Metrics() http.Handler {
	m.begun.Add(1)
	<-m.release
	return m.fake.Metrics()
}
