//go:build system

package main

import (
	"strings"
	"testing"
)

func TestTheCommand(t *testing.T) {
	var out, log strings.Builder
	if err := run(t.Context(), append([]string{"-nodes", "2", "-check", "-top", "2"}, text(t, 3)...), &out, &log); err != nil {
		t.Fatalf("%v\n%s", err, log.String())
	}
	if !strings.Contains(out.String(), "9000 words, 10 different ones\na sequential count gives the same result\n") {
		t.Errorf("%s", out.String())
	}
}
