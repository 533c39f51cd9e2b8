package folder

import (
	"archive/tar"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/carrytest"
)

// installVersion installs a checkpoint that is a file with the given text.
func installVersion(t *testing.T, f *Folder, name, text string) {
	t.Helper()
	archive, err := os.Create(filepath.Join(t.TempDir(), "archive"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	w := tar.NewWriter(archive)
	err = w.WriteHeader(&tar.Header{Name: ".", Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(text))})
	_, writeErr := w.Write([]byte(text))
	err = errors.Join(err, writeErr, w.Close())
	_, seekErr := archive.Seek(0, 0)
	if err := errors.Join(err, seekErr, f.InstallCheckpoint(name, archive)); err != nil {
		t.Fatal(err)
	}
}

// TestLateResultsDoNotConflictWithTheCheckpoint that a later attempt has installed. Their other files still can.
func TestLateResultsDoNotConflictWithTheCheckpoint(t *testing.T) {
	for _, isEdited := range []bool{false, true} {
		f, dir := newFolder(t, map[string]string{"state": "0", "out": "old"})
		results := resultsOf(t, f, carrytest.Change{Op: view.Changed, Path: "out", Text: "result"}, carrytest.Change{Op: view.Changed, Path: "state", Text: "final"})
		installVersion(t, f, "state", "halfway")
		want := "finalresult"
		if isEdited {
			carrytest.Write(t, dir, map[string]string{"out": "edited!!"})
			want = "halfwayedited!!"
		}
		rebased, err := f.RebaseCheckpoint("state", results())
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.Commit(rebased.Reader, Policy{Succeeded: true, MayRerun: true})
		rebased.Close()
		if got := carrytest.TextOf(dir, "state") + carrytest.TextOf(dir, "out"); got != want || (err != nil) != isEdited {
			t.Errorf("edited %v: the files have %q, want %q; the error is %v", isEdited, got, want, err)
		}
	}
}
