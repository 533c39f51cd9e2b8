package sandbox

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/filchsched/filch/internal/carry/carrytest"
	"github.com/filchsched/filch/internal/carry/view"
)

// TestAWholeFolderArrivesWhileItsFilesChange, as they do when a job replaces the results of its last run.
func TestAWholeFolderArrivesWhileItsFilesChange(t *testing.T) {
	f, dir := newFolder(t, map[string]string{"a": "1", "b": "old", "c": "gone"})
	b := &pooledSandbox{client: sourceOf(t, f)}
	replaceB := sync.OnceFunc(func() { carrytest.Write(t, dir, map[string]string{"b": "newer"}) })
	w, err := newCopiedSandbox(filepath.Join(t.TempDir(), "box"), nil, func(ctx context.Context, e view.Entry, w io.Writer) error {
		switch e.Path {
		case "a":
			replaceB()
		case "c":
			os.Remove(filepath.Join(dir, "c"))
		}
		return b.client.Fetch(ctx, e, w)
	})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	b.sandbox = w
	list, err := b.client.List(t.Context())
	if err == nil {
		err = b.populateWithRetries(t.Context(), list)
	}
	if err != nil || carrytest.TextOf(w.Dir, "b") != "newer" || len(w.initialFiles) != 2 {
		t.Errorf("%v: %+v", err, w.initialFiles)
	}
}

func TestAConfinedCommandInheritsOnlyAnUnusedTempDir(t *testing.T) {
	s := new(copiedSandbox)
	s.Dir = filepath.Join(t.TempDir(), "box")
	tempDir := filepath.Join(s.confinedHome(), tempDirName)
	for what, use := range map[string]func() error{
		"nothing":      func() error { return nil },
		"a file":       func() error { return os.WriteFile(filepath.Join(tempDir, "left"), nil, 0o600) },
		"another mode": func() error { return os.Chmod(tempDir, 0o500) },
		"a link":       func() error { return errors.Join(os.Remove(tempDir), os.Symlink(t.TempDir(), tempDir)) },
	} {
		if err := errors.Join(os.RemoveAll(tempDir), os.MkdirAll(tempDir, 0o700), use(), s.emptyConfinedHome()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Lstat(tempDir); (err == nil) != (what == "nothing") {
			t.Errorf("after a command has left %s, the state of TMPDIR is: %v", what, err)
		}
	}
}
