//go:build unix

package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/gossip/identity"
)

// TestDataDir checks that a node keeps its identity across restarts, and that a directory that contradicts the
// configuration is refused with a remedy.
func TestDataDir(t *testing.T) {
	open := func(t *testing.T, path string, invited *identity.Secret) (State, error) {
		t.Helper()
		d, err := Open(path)
		if err != nil {
			return State{}, err
		}
		defer d.Close()
		return d.Load(invited, nil)
	}
	path := filepath.Join(t.TempDir(), "a", "b")
	first, err := open(t, path, nil)
	if err != nil || !first.Fresh || first.Incarnation != 1 {
		t.Fatalf("%+v, %v", first, err)
	}
	again, err := open(t, path, new(first.Keyring.Secret()))
	if err != nil || again.Fresh || again.Incarnation != 2 || again.Identity.ID() != first.Identity.ID() || !again.Keyring.Secret().Equal(first.Keyring.Secret()) {
		t.Fatalf("%+v, %v", again, err)
	}
	other := identity.NewSecret()
	if _, err := open(t, path, &other); err == nil || !strings.Contains(err.Error(), "belongs to cluster "+first.Keyring.Cluster().ID()) {
		t.Errorf("another cluster: %v", err)
	}
	d, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Open(path); !errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), "process ") {
		t.Errorf("a second one: %v", err)
	}
	d.Close()
	for _, c := range []struct{ file, content, says string }{
		{"identity", "filch", "restore it from a backup"},
		{"identity", strings.Repeat("x", maxSmallFileBytes+1), "the file is too large"},
		{"secret", "", "restore it from a backup"},
	} {
		dir := t.TempDir()
		os.Chmod(dir, 0o700)
		if _, err := open(t, dir, nil); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, c.file), []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := open(t, dir, nil); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s with %.10q: %v", c.file, c.content, err)
		}
	}
	if err := os.Chmod(filepath.Join(path, "secret"), 0o640); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, path, nil); err == nil || !strings.Contains(err.Error(), "chmod go-rwx") {
		t.Errorf("a secret that others read: %v", err)
	}
}
