//go:build linux

package sandbox

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/carrytest"
	"github.com/filchsched/filch/node/carry/internal/folder"
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/store"
)

// image makes a file of 41 MB with three parts that are no holes, and returns what is in it.
func image(t *testing.T, path string) []byte {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	text := make([]byte, 41e6)
	for _, at := range []int{0, 17e6, 33e6} {
		copy(text[at:], "abc")
		if _, err := f.WriteAt([]byte("abc"), int64(at)); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Truncate(int64(len(text))); err != nil {
		t.Fatal(err)
	}
	return text
}

// mustTake compares a file, and what it takes on the disk.
func mustTake(t *testing.T, path string, text []byte, most int64) {
	t.Helper()
	got, err := os.ReadFile(path)
	if err != nil || !bytes.Equal(got, text) {
		t.Errorf("%s: %d bytes, %v: they are others", path, len(got), err)
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil || st.Blocks*512 > most {
		t.Errorf("%s takes %d bytes, want %d at most: %v", path, st.Blocks*512, most, err)
	}
}

// TestHolesOfResultsStay holes on their way and at home, also under another name. An earlier home gets all bytes.
func TestHolesOfResultsStay(t *testing.T) {
	t.Parallel()
	f, dir := newFolder(t, nil)
	made := t.TempDir()
	text := image(t, filepath.Join(made, "disk"))
	e := view.Entry{Path: "disk", Mode: 0o644, Size: int64(len(text)), MTime: time.Now().UnixNano()}
	for _, parts := range []bool{false, true} {
		var b bytes.Buffer
		if err := (&homeClient{cache: new(fileCache), sendSparse: parts}).writeChanges(&b, []view.Change{{Entry: e, Op: view.Created, File: filepath.Join(made, "disk")}}); err != nil {
			t.Fatal(err)
		}
		if small := b.Len() < 100_000; small != parts {
			t.Errorf("parts %v: %d bytes travel", parts, b.Len())
		}
		data := b.Bytes()
		if got, err := f.Take(bytes.NewReader(data), folder.Policy{Succeeded: true, Name: "1"}); err != nil || got.Err() != nil {
			t.Fatalf("%+v, %v", got, err)
		}
		if parts {
			mustTake(t, filepath.Join(dir, "disk"), text, 100_000)
			if got, err := f.Take(bytes.NewReader(data), folder.Policy{Succeeded: true, Name: "1"}); err != nil || got.Err() != nil {
				t.Errorf("the same again: %+v, %v", got, err)
			}
			if _, err := f.Take(bytes.NewReader(data[:len(data)-4]), folder.Policy{Succeeded: true, Name: "1"}); err == nil {
				t.Error("half a result is taken")
			}
		}
		if err := os.Remove(filepath.Join(dir, "disk")); err != nil {
			t.Fatal(err)
		}
	}

	text = image(t, filepath.Join(dir, "old"))
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Take(carrytest.Results(t, was, carrytest.Change{Op: view.Created, Path: "new", From: "old"}), folder.Policy{Succeeded: true, Name: "1"}); err != nil {
		t.Fatal(err)
	}
	mustTake(t, filepath.Join(dir, "new"), text, 100_000)
}

// TestHolesOfInputsStay as far as whole pieces are zeros.
func TestHolesOfInputsStay(t *testing.T) {
	f, dir := newFolder(t, nil)
	text := image(t, filepath.Join(dir, "disk"))
	all, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	s, came := metered(t, f, 'a', newStock(t, t.TempDir()))
	to, err := os.Create(filepath.Join(t.TempDir(), "disk"))
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()
	if err := s.fetch(t.Context(), carrytest.Find(t, all, "disk"), wire.SparseFile{File: to}); err != nil {
		t.Fatal(err)
	}
	if err := to.Truncate(int64(len(text))); err != nil {
		t.Fatal(err)
	}
	const parts = 4 * store.PieceSize // the last one is not whole, and comes
	if mustTake(t, to.Name(), text, parts); came.Load() > parts {
		t.Errorf("%d bytes have come", came.Load())
	}
}
