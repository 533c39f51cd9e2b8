package wasm

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
)

// maxCacheBytes is the disk space for compiled programs, in bytes. Beyond it, the programs compiled earliest are
// evicted.
const maxCacheBytes = 512 << 20

// cacheDirName is the name of the directory of compiled programs.
const cacheDirName = "filch-wasm"

// cacheDir returns the directory for compiled programs, or "" if there is none, in which case every start compiles. It
// prefers the home directory from the user database, because HOME is overridden for commands from other nodes. Service
// accounts often have no home directory, and get a directory under /var/tmp or /tmp.
func cacheDir() string {
	var places []string
	if is, err := user.Current(); err == nil && filepath.IsAbs(is.HomeDir) {
		places = append(places, filepath.Join(is.HomeDir, ".cache", cacheDirName))
	}
	if uid := os.Geteuid(); uid >= 0 {
		name := cacheDirName + "-" + strconv.Itoa(uid)
		places = append(places, "/var/tmp/"+name, "/tmp/"+name)
	}
	return firstPrivateDir(places)
}

// firstPrivateDir returns the first directory in places that only this user can write to, creating it if necessary, or
// "" if there is none. Code that another user could have written must never be executed.
func firstPrivateDir(places []string) string {
	for _, dir := range places {
		if os.MkdirAll(dir, 0o700) != nil {
			continue
		}
		if is, err := os.Lstat(dir); err == nil && is.IsDir() && isPrivateDir(dir, is) {
			return dir
		}
	}
	return ""
}

// compile compiles a program and returns it with its runtime. A damaged or full cache does not make it fail.
func compile(ctx context.Context, program []byte, cache string) (wazero.Runtime, wazero.CompiledModule, error) {
	config := wazero.NewRuntimeConfig().WithDebugInfoEnabled(false)
	if cache == "" {
		return compileWith(ctx, program, config)
	}
	began := time.Now()
	if kept, err := wazero.NewCompilationCacheWithDir(cache); err == nil {
		if r, compiled, err := compileWith(ctx, program, config.WithCompilationCache(kept)); err == nil {
			trimCache(cache, began)
			return r, compiled, nil
		}
	}
	r, compiled, err := compileWith(ctx, program, config)
	if err == nil {
		evictOldest(cache, 0)
	}
	return r, compiled, err
}

func compileWith(ctx context.Context, program []byte, config wazero.RuntimeConfig) (wazero.Runtime, wazero.CompiledModule, error) {
	r := wazero.NewRuntimeWithConfig(ctx, config)
	if _, err := wasi_snapshot_preview1.Instantiate(ctx, r); err != nil {
		return nil, nil, err
	}
	compiled, err := r.CompileModule(ctx, program)
	return r, compiled, err
}

// trimCache trims the cache to maxCacheBytes if anything has been added to it since the given time.
func trimCache(cache string, since time.Time) {
	folders, _ := os.ReadDir(cache) // one directory per release of the compiler
	for _, f := range folders {
		if is, err := f.Info(); err == nil && !is.ModTime().Before(since) {
			evictOldest(cache, maxCacheBytes)
			return
		}
	}
}

// evictOldest removes the oldest files from the cache until the rest take at most most bytes. It ignores errors, since
// a later call will try again.
func evictOldest(cache string, most int64) {
	type file struct {
		path string
		fs.FileInfo
	}
	var all []file
	_ = filepath.WalkDir(cache, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil
		}
		if is, err := e.Info(); err == nil {
			all = append(all, file{path, is})
		}
		return nil
	})
	slices.SortFunc(all, func(a, b file) int { return cmp.Or(b.ModTime().Compare(a.ModTime()), cmp.Compare(a.path, b.path)) })
	total := int64(0)
	for _, f := range all {
		if total += f.Size(); total > most {
			_ = os.Remove(f.path)
		}
	}
}
