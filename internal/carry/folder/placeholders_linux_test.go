package folder

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// TestAKilledHomeLeavesNoLock passes the records of placeholders to the cleanup of the next process. A file that another
// process has filled in the meantime stays.
func TestAKilledHomeLeavesNoLock(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	dir := t.TempDir()
	f, err := Open(dir, Choice{})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for name, mode := range map[string]fs.FileMode{"file.lock": 0o644, "dir.lock": fs.ModeDir | 0o755, "filled.lock": 0o644} {
		p, err := f.createPlaceholder(name, mode)
		if err != nil {
			t.Fatal(err)
		}
		mustStay := name == "filled.lock"
		if mustStay {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("7"), 0); err != nil {
				t.Fatal(err)
			}
		}
		removeAbandonedPlaceholder(p.record)
		if p.exists() != mustStay {
			t.Errorf("%s exists: %v", name, p.exists())
		}
	}
}
