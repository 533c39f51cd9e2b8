//go:build system && amd64 && !race

package exec

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestSpawnAndJoinAreInlined reads the machine code of fibBody. It has no calls of Spawn and Join, and each store to the
// deque's Next comes before the load that the package comment of deque pairs with it.
func TestSpawnAndJoinAreInlined(t *testing.T) {
	if testing.Short() {
		t.Skip("builds this test once more")
	}
	binary := filepath.Join(t.TempDir(), "exec.test")
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags=-w", "-o", binary, ".").CombinedOutput(); err != nil {
		t.Fatalf("go test -c: %v\n%s", err, out)
	}
	out, err := exec.CommandContext(t.Context(), "go", "tool", "objdump", "-s", `exec\.fibBody$`, binary).Output()
	if err != nil {
		t.Fatal(err)
	}
	code := string(out)
	if call := regexp.MustCompile(`CALL .*\.(Spawn|Join)\b.*`).FindString(code); call != "" || code == "" {
		t.Fatalf("not inlined: %q", call)
	}
	out, err = exec.CommandContext(t.Context(), "go", "tool", "objdump", "-s", `deque\.\(\*coalescer\)\.run$`, binary).Output()
	if err != nil {
		t.Fatal(err)
	}
	if first := regexp.MustCompile(`LOCK \w+`).FindString(string(out)); first != "LOCK XADDQ" {
		t.Errorf("a barrier reads which one was the last before the thief's own stores are visible: %q comes first", first)
	}
	source, err := os.ReadFile("spawn.go")
	if err != nil {
		t.Fatal(err)
	}
	at := func(text string) string { // the instructions of the line with text, in their order, each with its address
		before, _, found := strings.Cut(string(source), text)
		if !found || strings.Count(string(source), text) != 1 {
			t.Fatalf("spawn.go does not have one line with %s", text)
		}
		line := 1 + strings.Count(before, "\n")
		return strings.Join(regexp.MustCompile(`(?m)^\s*spawn\.go:`+strconv.Itoa(line)+`\s.*$`).FindAllString(code, -1), "\n")
	}
	for _, pair := range []struct{ store, storeLine, load, loadLine string }{
		{`(INCQ|MOVQ \w+,) 0\(\w+\)`, "(&c.dq).Next++; (&c.dq).Alarm", `0x8\(\w+\)`, "(&c.dq).Next++; (&c.dq).Alarm"},
		{`(DECQ|MOVQ \w+,) 0\(\w+\)`, "\t(&c.dq).Next--\n\t(&c.dq).Fuel--", `\(\w+\*8\)`, "if unsafe.Pointer((&c.dq).Open"},
	} {
		store, load := address(at(strings.TrimPrefix(pair.storeLine, "\t")), pair.store), address(at(pair.loadLine), pair.load)
		if store == "" || load == "" || store >= load {
			t.Errorf("the store at %q does not come before the load at %q:\n%s", store, load, code)
		}
	}
}

// address returns that of the first instruction in code that matches.
func address(code, instruction string) string {
	found := regexp.MustCompile(`(0x[0-9a-f]+)\s+[0-9a-f]+\s+.*` + instruction).FindStringSubmatch(code)
	if found == nil {
		return ""
	}
	return found[1]
}
