//go:build system && unix

package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// crossCompile builds a package of this tree for another system or processor.
func crossCompile(t *testing.T, to, what, system, arch string) {
	t.Helper()
	c := exec.Command("go", "build", "-buildvcs=false", "-o", to, what)
	c.Dir, c.Env = root, append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+arch)
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("go build %s: %v\n%s", what, err, out)
	}
}

// wasmProject returns a folder with the program p.wasm.
func wasmProject(t *testing.T) string {
	dir := t.TempDir()
	crossCompile(t, filepath.Join(dir, "p.wasm"), "./exec/wasm/testdata/program", "wasip1", "wasm")
	return dir
}

// TestReleasesShareWebAssembly checks that a release with WebAssembly and this tree run each other's programs.
func TestReleasesShareWebAssembly(t *testing.T) {
	t.Parallel()
	forEachWith(t, webAssembly, func(t *testing.T, r release) {
		released, current, dir := r.build(t), thisTree(t), wasmProject(t)
		old := released.up(t, "old", dataDir(t), "")
		new := current.up(t, "new", dataDir(t), old.join)
		assemble(t, old, new)
		for _, c := range []struct {
			built
			beside, on *process
		}{{released, old, new}, {current, new, old}} {
			got := c.command(t, c.beside, "run", "--wd", dir, "--carry", "--on", c.on.name, "./p.wasm sum", ":::", "1000")
			if got.code != 0 || got.out != "168\n" {
				t.Errorf("submitted at %s and run on %s: %+v, want the output 168", c.beside.name, c.on.name, got)
			}
		}
	})
}

// TestReleasesGetNoWebAssembly checks that a release without WebAssembly is given no such commands, which it would
// fail. Its node is idle and has the directory while the commands wait at their home node.
func TestReleasesGetNoWebAssembly(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		if r.has(t, webAssembly) {
			return
		}
		released, current, dir := r.build(t), thisTree(t), wasmProject(t)
		home := current.up(t, "new", dataDir(t), "")
		assemble(t, home, released.up(t, "old", dataDir(t), home.join))
		log := filepath.Join(t.TempDir(), "log")
		got := current.command(t, home, append([]string{"run", "--wd", dir, "--joblog", log, "./p.wasm sum 300000", ":::"}, numbers(40)...)...)
		if strings.HasPrefix(got.errs, "filch: 1 idle node (old) cannot run this") && strings.Count(got.errs, "\n") == 1 { // said after some seconds
			got.errs = ""
		}
		if text, _ := os.ReadFile(log); got != (finished{out: strings.Repeat("25997\n", 40)}) || strings.Contains(string(text), "\told\t") {
			t.Errorf("%+v\n%s", got, text)
		}
		got = current.command(t, home, "run", "--wd", dir, "--carry", "--on", "old", "./p.wasm echo", ":::", "a")
		if got.code != 255 || !strings.Contains(got.errs, "old does not support WebAssembly") {
			t.Errorf("on the released node alone: %+v", got)
		}
	})
}
