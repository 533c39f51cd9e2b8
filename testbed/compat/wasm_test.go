//go:build unix

package compat

import (
	"debug/elf"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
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
			t.Skip("this release runs WebAssembly")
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

// TestOneProgramOnTwoProcessors: nodes on amd64 and arm64 print the same, and send the same files home. The build for arm64 takes minutes, so the test
// runs only with FILCH_ARM64=build, or with the path of such a filch there. It needs qemu-user.
func TestOneProgramOnTwoProcessors(t *testing.T) {
	t.Parallel()
	foreign := os.Getenv("FILCH_ARM64")
	if foreign == "" || runtime.GOARCH != "amd64" {
		t.Skip("set FILCH_ARM64=build, on amd64")
	}
	inside := emulating(t, "qemu-aarch64", elf.EM_AARCH64)
	if foreign == "build" {
		foreign = filepath.Join(t.TempDir(), "filch")
		crossCompile(t, foreign, "./cmd/filch", "linux", "arm64")
	}
	current, dir := thisTree(t), wasmProject(t)
	home := current.up(t, "home", dataDir(t), "")
	assemble(t, home, current.up(t, "amd64", dataDir(t), home.join), built{filch: foreign, around: inside}.up(t, "arm64", dataDir(t), home.join))
	nodes := current.command(t, home, "nodes").out
	if t.Log("\n" + nodes); strings.Count(nodes, "arm64") != 2 { // its name and its processor
		t.Fatal("no node is on arm64")
	}
	os.WriteFile(filepath.Join(dir, "a"), []byte("text é"), 0o666)
	for _, node := range []string{"amd64", "arm64"} {
		run := []string{"run", "-k", "--wd", dir, "--carry", "--on", node}
		got := current.command(t, home, append(run, fmt.Sprintf("./p.wasm upper {} {}.%s", node), ":::", "a")...) // one command compiles it
		if text, err := os.ReadFile(filepath.Join(dir, "a."+node)); string(text) != "TEXT É" || got.code != 0 {
			t.Errorf("on %s: %q, %v, %+v", node, text, err, got)
		}
		if got := current.command(t, home, append(run, "./p.wasm sum", ":::", "10", "1000", "100000", "1000000")...); got != (finished{out: "4\n168\n9592\n78498\n"}) {
			t.Errorf("on %s: %+v", node, got)
		}
	}
}
