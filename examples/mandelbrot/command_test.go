//go:build system

package main

import (
	"bytes"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheCommandWritesAPicture(t *testing.T) {
	name := filepath.Join(t.TempDir(), "m.png")
	var out, log strings.Builder
	if err := run(t.Context(), []string{"-nodes", "2", "-size", "100", "-steps", "100", "-o", name}, &out, &log); err != nil {
		t.Fatalf("%v\n%s", err, log.String())
	}
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	p, err := png.Decode(bytes.NewReader(b))
	if err != nil || p.Bounds().Dx() != 100 || !strings.Contains(out.String(), "tiles") {
		t.Errorf("%v, %q", err, out.String())
	}
	for _, args := range []string{"-size 0", "-steps -1", "x", "-nodes 0"} {
		if err := run(t.Context(), strings.Fields(args), &out, &log); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
