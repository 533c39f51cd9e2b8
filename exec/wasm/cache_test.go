package wasm

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"
)

// Unsaid lets the tests outside of this package act as on a processor without a compiler.
var Unsaid = &slowWarningPending

// tiny is a program that does nothing.
const tiny = "\x00asm\x01\x00\x00\x00" + "\x01\x04\x01\x60\x00\x00" + "\x03\x02\x01\x00" + "\x07\x0a\x01\x06_start\x00\x00" + "\x0a\x04\x01\x02\x00\x0b"

// TestDamagedCacheIsReplaced: a torn file there must not end every later start.
func TestDamagedCacheIsReplaced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for round := range 3 {
		r, m, err := compile(context.Background(), []byte(tiny), dir)
		if err != nil || checkModule(m) != nil {
			t.Fatalf("start %d: %v, %v", round, err, checkModule(m))
		}
		r.Close(context.Background())
		files, _ := filepath.Glob(filepath.Join(dir, "*", "*"))
		if want := (round + 1) % 2; len(files) != want {
			t.Fatalf("start %d: the cache has %d files, want %d", round, len(files), want)
		}
		for _, f := range files {
			if err := os.Truncate(f, 20); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestCacheKeepsWhatCameLast(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for i, name := range []string{"old", "new", "older"} {
		path := filepath.Join(dir, name)
		os.WriteFile(path, make([]byte, 10), 0o666)
		at := time.Unix(int64([]int{20, 30, 10}[i]), 0)
		os.Chtimes(path, at, at)
	}
	evictOldest(dir, 25)
	left, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(left) != 2 || filepath.Base(left[0]) != "new" || filepath.Base(left[1]) != "old" {
		t.Errorf("%v are left", left)
	}
}

// TestCacheIsNoFolderThatOthersCanChange, and a user without a home directory has one all the same.
func TestCacheIsNoFolderThatOthersCanChange(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("rights are not looked at")
	}
	dir := t.TempDir()
	open, link, own := filepath.Join(dir, "open"), filepath.Join(dir, "link"), filepath.Join(dir, "own")
	os.Mkdir(open, 0o700)
	os.Chmod(open, 0o777)
	os.Symlink(t.TempDir(), link)
	if got := firstPrivateDir([]string{os.DevNull + "/home", open, link, own}); got != own {
		t.Errorf("the cache is %q", got)
	}
}
