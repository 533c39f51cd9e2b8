//go:build system

package control

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// serve serves a fake on a socket in a directory of its own.
func serve(t *testing.T) (*Client, fake) {
	t.Helper()
	path := filepath.Join(t.TempDir(), SocketName)
	s, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	f := fake{make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- NewServer(f, nil).Serve(ctx, s, nil) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		s.Close()
	})
	return NewClient(path), f
}

func TestClientAndServer(t *testing.T) {
	c, f := serve(t)
	ctx := t.Context()
	if n, err := c.Node(ctx); err != nil || n.Name != "n" {
		t.Errorf("%+v, %v", n, err)
	}
	if m, err := c.Members(ctx); err != nil || len(m) != 1 || m[0].Name != "n" {
		t.Errorf("%+v, %v", m, err)
	}
	var refusal *Error
	if _, err := c.JoinString(ctx); !errors.As(err, &refusal) || refusal.Reason != ReasonSolo || refusal.Status != http.StatusConflict || err.Error() != "on its own: start it otherwise" {
		t.Errorf("%v", err)
	}
	var metrics strings.Builder
	if err := c.Metrics(ctx, &metrics); err != nil || metrics.String() != "filch_up 1\n" {
		t.Errorf("%q, %v", metrics.String(), err)
	}
	var kinds []string
	for e, err := range c.Watch(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if kinds = append(kinds, e.Kind); e.Kind == EventSynced {
			break
		}
	}
	if strings.Join(kinds, " ") != "present synced" {
		t.Errorf("%v", kinds)
	}
	if _, err := c.Leave(ctx, 0); err != nil {
		t.Error(err)
	}
	<-f.left
}

// TestSocketOfADeadNodeIsReplaced; Listen refuses the socket of a living one.
func TestSocketOfADeadNodeIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sub", SocketName)
	first, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Lstat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	if _, err := Listen(path); !errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), "process ") {
		t.Errorf("a second one: %v", err)
	}
	first.Listener.(*net.UnixListener).SetUnlinkOnClose(false) // as if it had been killed
	first.Close()
	if _, err := Find(t.Context(), path, os.Getenv); err == nil {
		t.Error("a server answers at a dead node's socket")
	}
	second, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	second.Close()
	if _, err := os.Lstat(path); err == nil {
		t.Error("the socket is still there")
	}
}

func TestListenRefuses(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(file); err == nil || !strings.Contains(err.Error(), "exists and is not a socket") {
		t.Errorf("%v", err)
	}
	if _, err := Listen(filepath.Join(dir, strings.Repeat("x", MaxSocketPath))); err == nil || !strings.Contains(err.Error(), "--socket") {
		t.Errorf("%v", err)
	}
	other, err := net.Listen("unix", filepath.Join(dir, "other")) // holds no lock
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if _, err := Listen(filepath.Join(dir, "other")); !errors.Is(err, ErrInUse) {
		t.Errorf("%v", err)
	}
}

func TestPlaces(t *testing.T) {
	env := func(kv ...string) func(string) string {
		m := map[string]string{}
		for i := 0; i < len(kv); i += 2 {
			m[kv[i]] = kv[i+1]
		}
		return func(k string) string { return m[k] }
	}
	if p := Places(env("FILCH_SOCKET", "/s", "FILCH_DATA_DIR", "/d")); len(p) != 1 || p[0] != "/s" {
		t.Error(p)
	}
	if p := Places(env("FILCH_DATA_DIR", "/d")); len(p) != 1 || p[0] != "/d/control.sock" {
		t.Error(p)
	}
	if p := Places(env("STATE_DIRECTORY", systemDataDir, "XDG_RUNTIME_DIR", "/run/user/1")); len(p) != 3 {
		t.Errorf("a place is named twice: %v", p)
	}
	p := Places(env("XDG_STATE_HOME", "/h/state", "XDG_RUNTIME_DIR", "/run/user/1"))
	if len(p) != 4 || p[0] != "/h/state/filch/control.sock" {
		t.Error(p)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var absent *NotRunningError
	if _, err := Find(ctx, "", env("FILCH_SOCKET", "/proc/no/such.sock")); !errors.As(err, &absent) || !strings.Contains(err.Error(), "/proc/no/such.sock") {
		t.Error(err)
	}
}

func TestAClientReusesItsConnectionOnlyOnRequest(t *testing.T) {
	served, _ := serve(t)
	var dials atomic.Int32
	client := newClient(served.socket, responseTimeout, func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return served.dial(ctx, network, addr)
	})
	const requests = 5
	countDials := func() int32 {
		for range requests {
			if _, err := client.Node(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		return dials.Swap(0)
	}
	if got := countDials(); got != requests {
		t.Errorf("by default, %d requests open %d connections", requests, got)
	}
	defer client.ReuseConnections()()
	if got := countDials(); got != 1 {
		t.Errorf("with ReuseConnections, %d requests open %d connections", requests, got)
	}
}
