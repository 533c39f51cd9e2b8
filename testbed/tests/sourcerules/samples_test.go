//go:build system

package sourcerules

import (
	"go/format"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	// go test compiles these first, so that TestSamplesCompile finds them. Else two go commands compile them at the same time.
	_ "github.com/filchsched/filch/exec/fork"
	_ "github.com/filchsched/filch/node/nodetest"

	"github.com/filchsched/filch/testbed/steady"
)

// program is a sample that is a whole program.
var program = regexp.MustCompile("(?s)\n```go\n((?://[^\n]*\n)*package main\n.*?)```\n")

// TestSamplesCompile takes the programs out of the documents, as a reader would, and compiles them. In CI vet looks at them: it reads
// every library for that, which takes minutes, and the next steps of CI need the same.
func TestSamplesCompile(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles all libraries once more where the race detector's tests have other settings")
	}
	ask := []string{"list", "-export"}
	if steady.IsCI() {
		ask = []string{"vet"}
	}
	h, err := readHouse(repositoryRoot)
	if err != nil {
		t.Fatal(err)
	}
	if !program.MatchString(h.documents["README.md"]) {
		t.Error("README.md has no program in Go")
	}
	for _, name := range slices.Sorted(maps.Keys(h.documents)) {
		for i, found := range program.FindAllStringSubmatch(h.documents[name], -1) {
			file := filepath.Join(t.TempDir(), "main.go")
			if err := os.WriteFile(file, []byte(found[1]), 0o600); err != nil {
				t.Fatal(err)
			}
			if out, err := exec.CommandContext(t.Context(), "go", append(ask, file)...).CombinedOutput(); err != nil {
				t.Errorf("program %d of %s: %v\n%s", i+1, name, err, out)
			}
			if tidy, err := format.Source([]byte(found[1])); err != nil || string(tidy) != found[1] {
				t.Errorf("program %d of %s is not formatted (%v)", i+1, name, err)
			}
		}
	}
}
