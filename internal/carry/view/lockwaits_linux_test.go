//go:build amd64 || arm64

package view

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A distantArbiter grants every reservation. A renewal takes effect after renewalDelay, and ends the reservations that
// it does not name.
type distantArbiter struct {
	Arbiter
	mu       sync.Mutex
	reserved map[string]bool
}

const renewalDelay = RenewalInterval / 10

func (a *distantArbiter) Reserve(_ context.Context, dir string, _ fs.FileMode) Verdict {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reserved[dir] = true
	return Verdict{IsReserved: true}
}

func (a *distantArbiter) Renew(_ context.Context, held []string, _ *Claims) *Need {
	time.Sleep(renewalDelay)
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.reserved, func(dir string, _ bool) bool { return !slices.Contains(held, dir) })
	return nil
}

func (a *distantArbiter) expect(t *testing.T, when string, want ...string) {
	t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	if got := slices.Sorted(maps.Keys(a.reserved)); !slices.Equal(got, want) {
		t.Errorf("%s, the reserved directories are %q, want %q", when, got, want)
	}
}

// TestARenewalEndsOnlyTheReservationsOfRemovedDirectories lets renewals fall between the steps of a mkdir.
func TestARenewalEndsOnlyTheReservationsOfRemovedDirectories(t *testing.T) {
	upperDir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		arbiter := &distantArbiter{reserved: make(map[string]bool)}
		command := &runningCommand{appends: &appendTracker{upperDir: upperDir}, creations: new(creationTracker)}
		claims := &command.creations.claims
		claims.connect(arbiter)
		go command.keepRenewingClaims(t.Context())

		time.Sleep(RenewalInterval / 2)
		claims.reserve(t.Context(), "/a", 0o755)
		time.Sleep(RenewalInterval/2 + renewalDelay/2) // the first renewal is now on its way
		claims.reserve(t.Context(), "/b", 0o755)
		time.Sleep(renewalDelay)
		arbiter.expect(t, "before either mkdir has proceeded", "/a", "/b")

		if err := os.Mkdir(upperDir+"/a", 0o755); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * RenewalInterval)
		arbiter.expect(t, "when only one of the directories exists", "/a")
	})
}
