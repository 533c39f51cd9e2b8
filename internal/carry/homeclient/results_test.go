package homeclient

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/command/proc"
)

// TestLargeResultsAreSentFromTheirFiles if nothing changes these any more. The spool could not hold a copy of them, because
// TMPDIR does not exist. They are cached all the same.
func TestLargeResultsAreSentFromTheirFiles(t *testing.T) {
	f, dir := newFolder(t, nil)
	made, client := t.TempDir(), &Client{Cache: newStock(t, t.TempDir())}
	t.Setenv("TMPDIR", filepath.Join(made, "missing"))
	var changes []view.Change
	var texts [][]byte
	for i, size := range []int{10, 2*minInsertedSize + 1, minInsertedSize, 20} {
		text, name := make([]byte, size), fmt.Sprint("result", i)
		rand.Read(text)
		if err := os.WriteFile(filepath.Join(made, name), text, 0o644); err != nil {
			t.Fatal(err)
		}
		e := view.Entry{Path: name, Mode: 0o644, Size: int64(size), MTime: time.Now().UnixNano()}
		changes, texts = append(changes, view.Change{Entry: e, Op: view.Created, File: filepath.Join(made, name)}), append(texts, text)
	}
	encode := func(areFilesFinal bool) *proc.Capture {
		spool := proc.NewSpool(1000)
		w := NewResultSpool(spool, areFilesFinal)
		if err := errors.Join(client.WriteChanges(w, changes), w.Flush()); err != nil {
			t.Fatal(err)
		}
		results := spool.Capture()
		t.Cleanup(func() { results.Close() })
		return results
	}
	results := encode(true)
	for i, c := range changes {
		var want []store.Hash
		for piece := range slices.Chunk(texts[i], store.PieceSize) {
			want = append(want, store.HashOf(piece))
		}
		if got, _ := client.KnownHashes(&c.Entry); !slices.Equal(got.Pieces, want) || len(client.Cache.Store.Missing(got)) > 0 {
			t.Errorf("%s is not cached", c.Path)
		}
	}
	if encode(false).Err() == nil {
		t.Error("files that may change were not copied")
	}
	if err := os.RemoveAll(made); err != nil {
		t.Fatal(err)
	}
	if got, err := f.Take(results.Reader(), folder.Policy{Succeeded: true, Name: "1"}); err != nil || got.Err() != nil {
		t.Fatalf("%+v, %v", got, err)
	}
	for i, c := range changes {
		if got, err := os.ReadFile(filepath.Join(dir, c.Path)); err != nil || !bytes.Equal(got, texts[i]) {
			t.Errorf("%s has %d bytes or other contents: %v", c.Path, len(got), err)
		}
	}
}
