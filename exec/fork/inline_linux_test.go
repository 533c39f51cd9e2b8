//go:build system && amd64 && !race

package fork_test

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// TestForksAreInlinedInPrograms reads the machine code of the example's recursion: a call of Spawn or Join would cost more
// than all that these do. exec has the test of what the inlined instructions are.
func TestForksAreInlinedInPrograms(t *testing.T) {
	if testing.Short() {
		t.Skip("builds this test once more")
	}
	binary := filepath.Join(t.TempDir(), "fork.test")
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags=-w", "-o", binary, ".").CombinedOutput(); err != nil {
		t.Fatalf("go test -c: %v\n%s", err, out)
	}
	code, err := exec.CommandContext(t.Context(), "go", "tool", "objdump", "-s", `fork_test\.fibonacci$`, binary).Output()
	if err != nil || len(code) == 0 {
		t.Fatalf("no machine code: %v", err)
	}
	if call := regexp.MustCompile(`CALL .*\b(Spawn|Join)\b.*`).Find(code); call != nil {
		t.Errorf("not inlined: %s", call)
	}
}
