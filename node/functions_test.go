//go:build system

package node

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestTheBuildIDIsTheLinkers, so that two builds of a program never mix.
func TestTheBuildIDIsTheLinkers(t *testing.T) {
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	want, err := exec.CommandContext(t.Context(), "go", "tool", "buildid", path).Output()
	steady.Needs(t, steady.Facility("go tool buildid", err))
	program, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := goBuildID(program[:buildIDSearchBytes]); len(got) < 20 || string(got) != strings.TrimSpace(string(want)) {
		t.Errorf("%q, want %q", got, want)
	}
}
