//go:build system && nightly

package node

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// sizeWithFunctions returns the size of a program that defines functions with their own struct types, and calls each of
// them in every way.
func sizeWithFunctions(t *testing.T, count int) int64 {
	const header = `package main
		import ("context"; "github.com/filchsched/filch/node")
		var ctx = context.Background()
		var n, _ = node.Start(ctx, node.Config{})
		func main() {}`
	const function = `
		type A# struct{ X# int }
		type R# struct{ Y# string }
		var f# = node.Define("f#", func(context.Context, A#) (r R#, err error) { return })
		func init() {
			f#.Call(ctx, n, A#{})
			f#.Decide(ctx, n, A#{})
			f#.MapSlice(ctx, n, []A#{{}})
			f#.After(ctx, n, node.Ready(A#{}))
			for range f#.Map(ctx, n, nil) {}
		}`
	text := header
	for k := range count {
		text += strings.ReplaceAll(function, "#", fmt.Sprint(k))
	}
	program := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(program+".go", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, program+".go").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	info, err := os.Stat(program)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

func TestADefineAddsLittleToAProgram(t *testing.T) {
	each := (sizeWithFunctions(t, 6) - sizeWithFunctions(t, 1)) / 5
	t.Logf("each Define adds %d kB", each/1000)
	if each > 100_000 {
		t.Error("the limit is 100 kB")
	}
}
