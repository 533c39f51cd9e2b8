package wasm

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"syscall"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental/sys"
	"github.com/tetratelabs/wazero/experimental/sysfs"

	"github.com/filchsched/filch/exec/proc"
)

// files returns what a program finds under which path, and its working directory.
//
// A program of Go resolves relative paths by itself, with PWD, so it gets the machine as it is. The C library of all others does not know a working
// directory: "x" and "/x" are one path to it, and it looks for both in the folder that is called "/". So that is the working directory, and each
// folder of the machine's root is there under its own name, unless the working directory has something of that name: "lib/x" must not mean /lib/x.
func files(isGo bool) (all wazero.FSConfig, dir string) {
	here, err := syscall.Getwd() // without links: a Go program resolves ".." in the text of the path
	if err != nil {
		here = "."
	}
	all, dir = wazero.NewFSConfig(), filepath.ToSlash(here)
	if isGo {
		return mount(all, "/", "/"), dir
	}
	all = mount(all, here, "/")
	if dir != "/" {
		all = mount(all, here, dir)
	}
	entries, _ := os.ReadDir("/") // where that is forbidden there are relative paths only
	for _, e := range entries {
		at := "/" + e.Name()
		if _, err := os.Lstat(e.Name()); err == nil || at == dir {
			continue
		}
		if is, err := os.Stat(at); err == nil && is.IsDir() {
			all = mount(all, at, at)
		}
	}
	return all, dir
}

func mount(all wazero.FSConfig, dir, as string) wazero.FSConfig {
	return all.(sysfs.FSConfig).WithSysFSMount(folder{sysfs.DirFS(dir)}, as)
}

// A folder makes files with the rights that the umask leaves, as C and Go do. WASI has none, and the library would keep them from all other users.
type folder struct{ sys.FS }

// OpenFile implements sys.FS.
func (f folder) OpenFile(path string, flag sys.Oflag, _ fs.FileMode) (sys.File, sys.Errno) {
	return f.FS.OpenFile(path, flag, 0o666)
}

// Mkdir implements sys.FS.
func (f folder) Mkdir(path string, _ fs.FileMode) sys.Errno { return f.FS.Mkdir(path, 0o777) }

// boundedFiles is the same for a confined program, which has the folders that it was given.
func (j *job) boundedFiles(left *allowance) (all wazero.FSConfig, dir string, err error) {
	here, err := os.Getwd()
	if err != nil {
		return nil, "", err
	}
	all, dir = wazero.NewFSConfig(), "/"
	add := func(at, as string) {
		f, bad := newBoundedFolder(at, left)
		if bad != nil {
			err = bad
			return
		}
		if as == proc.ConfinedHome {
			left.home = f.root
		}
		all = all.(sysfs.FSConfig).WithSysFSMount(f, as)
	}
	add(here, "/")
	for _, f := range j.within {
		add(f.Path, f.As)
		if below, bad := filepath.Rel(f.Path, here); bad == nil && filepath.IsLocal(below) {
			dir = path.Join(f.As, filepath.ToSlash(below))
		}
	}
	return all, dir, err
}
