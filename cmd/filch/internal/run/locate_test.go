package run

import (
	"os"
	"path/filepath"
	"testing"
)

// TestOnlyFilesInTheDirectoryCountAsInput gives a row files by both kinds of path, and words that name no such file.
func TestOnlyFilesInTheDirectoryCountAsInput(t *testing.T) {
	dir, outside := t.TempDir(), filepath.Join(t.TempDir(), "outside")
	for path, size := range map[string]int{filepath.Join(dir, "a"): 1, filepath.Join(dir, "b"): 20, outside: 300} {
		if err := os.WriteFile(path, make([]byte, size), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	words := []string{"a", filepath.Join(dir, "b"), outside, "", ".", "missing"}
	if got := totalFileSize(dir, words); got != 21 {
		t.Errorf("%q have %d bytes, want 21", words, got)
	}
}
