package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// TestWhatAKilledNodeLeftGoes when the next one has started.
func TestWhatAKilledNodeLeftGoes(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	left := filepath.Join(os.TempDir(), "filch-task-locked-1", "1")
	if err := os.MkdirAll(left, 0o700); err != nil {
		t.Fatal(err)
	}
	n, err := Start(t.Context(), Config{DataDir: t.TempDir(), Workers: 1, Accept: []string{"exec"}})
	if err != nil {
		t.Fatal(err)
	}
	n.Drain(context.Background())
	if _, err := os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("it is still there: %v", err)
	}
}
