//go:build system

package main

import (
	"strings"
	"testing"
)

func TestTopologyOfThisMachine(t *testing.T) {
	t.Parallel()
	out, err := runTopology(t)
	if err != nil || !strings.HasPrefix(out, "machine ") || !strings.Contains(out, "\nworkers ") || !strings.Contains(out, "levels between ") {
		t.Fatalf("%v\n%s", err, out)
	}
}
