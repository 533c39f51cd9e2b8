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

// maxCache is how much compiled programs take on the disk, in bytes. Beyond that those go that were compiled first.
const maxCache = 512 << 20

// cacheName names the folder of compiled programs.
const cacheName = "filch-wasm"

// cacheDir returns the folder for compiled programs; "": there is none, and each start compiles. It is below the home directory that the system has for this
// process's user, as HOME is another one for commands of other nodes. The users of services often have no such directory, and get a folder among the temporary files.
func cacheDir() string {
	var places []string
	if is, err := user.Current(); err == nil && filepath.IsAbs(is.HomeDir) {
		places = append(places, filepath.Join(is.HomeDir, ".cache", cacheName))
	}
	if uid := os.Geteuid(); uid >= 0 {
		name := cacheName + "-" + strconv.Itoa(uid)
		places = append(places, "/var/tmp/"+name, "/tmp/"+name)
	}
	return firstOwn(places)
}

// firstOwn returns the first of some folders that is this user's alone, and makes it if it is missing; "": there is none. What another user could write to must not be executed.
func firstOwn(places []string) string {
	for _, dir := range places {
		if os.MkdirAll(dir, 0o700) != nil {
			continue
		}
		if is, err := os.Lstat(dir); err == nil && is.IsDir() && isOwn(dir, is) {
			return dir
		}
	}
	return ""
}

// compile returns the machine code of a program, and the runtime for it. A cache that is damaged or full is no reason to fail.
func compile(ctx context.Context, program []byte, cache string) (wazero.Runtime, wazero.CompiledModule, error) {
	config := wazero.NewRuntimeConfig().WithDebugInfoEnabled(false)
	if cache == "" {
		return compileWith(ctx, program, config)
	}
	began := time.Now()
	if kept, err := wazero.NewCompilationCacheWithDir(cache); err == nil {
		if r, compiled, err := compileWith(ctx, program, config.WithCompilationCache(kept)); err == nil {
			tidy(cache, began)
			return r, compiled, nil
		}
	}
	r, compiled, err := compileWith(ctx, program, config)
	if err == nil {
		empty(cache, 0)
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

// tidy keeps a cache within maxCache, if anything has come to it since then.
func tidy(cache string, since time.Time) {
	folders, _ := os.ReadDir(cache) // one for each release of the compiler
	for _, f := range folders {
		if is, err := f.Info(); err == nil && !is.ModTime().Before(since) {
			empty(cache, maxCache)
			return
		}
	}
}

// empty removes the oldest files of a cache until the others have at most that many bytes. It takes errors as they come: there is another time.
func empty(cache string, most int64) {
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
