//go:build system

package plantedfaults

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"hash/fnv"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// childLimit bounds one test with a fault. They take about a second; a fault
// that makes its test hang is not found. buildLimit is for building it as well, which
// a busy machine does from an empty cache.
const (
	childLimit = 90 * time.Second
	buildLimit = 10 * time.Minute
)

// sampled returns how many faults stand for one that is planted: the number in FILCH_PLANT, or 1 if -run names
// faults. Otherwise none is planted, because each fault builds a test binary, which takes some seconds.
func sampled(t *testing.T) int {
	if strings.Contains(flag.Lookup("test.run").Value.String(), "/") {
		return 1
	}
	text := os.Getenv("FILCH_PLANT")
	steady.OnRequest(t, text != "", "make plant")
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("FILCH_PLANT is %q; it is how many faults stand for one that is planted, 1 for all", text)
	}
	return n
}

// drawn says whether a fault is planted where each stand for one. The text of its file decides, so that
// who changes a file plants others of its faults than the change before, and a tree always has the same ones.
func (f fault) drawn(t *testing.T, each int) bool {
	text, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(f.file)))
	if err != nil {
		t.Fatal(err)
	}
	h := fnv.New32a()
	h.Write([]byte(f.name))
	h.Write(text)
	return h.Sum32()%uint32(each) == 0
}

// TestPlantedFaultsAreFound plants the faults that are drawn.
func TestPlantedFaultsAreFound(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and runs a test for each fault: about a minute")
	}
	each := sampled(t)
	for area, all := range faults {
		for _, f := range all {
			if !f.drawn(t, each) {
				continue
			}
			t.Run(area+"/"+f.name, func(t *testing.T) {
				t.Parallel()
				f.mustBeFound(t)
			})
		}
	}
}

func (f fault) mustBeFound(t *testing.T) {
	if f.test.root {
		steady.Needs(t, steady.Root())
	}
	overlay, err := f.plant(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	out, err := f.test.with(t.Context(), overlay)
	var exit *exec.ExitError
	switch {
	case err == nil:
		t.Fatalf("not found: go test -run %q %s passes with the fault in %s", f.test.run, f.test.folder, f.file)
	case !errors.As(err, &exit) || exit.ExitCode() != 1:
		t.Fatalf("the test did not end in order: %v\n%s", err, out)
	case bytes.Contains(out, []byte("[build failed]")) || bytes.Contains(out, []byte("[setup failed]")):
		t.Fatalf("the fault does not compile:\n%s", out)
	case bytes.Contains(out, []byte("panic: test timed out after")):
		t.Fatalf("not found within %v:\n%s", childLimit, out)
	case !bytes.Contains(out, []byte(f.says)):
		t.Fatalf("found, but for another reason: nothing says %q in\n%s", f.says, out)
	}
}

// with runs the check with an overlay and returns what it prints.
func (c check) with(ctx context.Context, overlay string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, buildLimit)
	defer cancel()
	limit := childLimit
	if c.env != nil {
		limit *= 4
	}
	cmd := exec.CommandContext(ctx, "go", "test", "-count=1", "-short", "-failfast", "-vet=off", "-timeout", limit.String(),
		"-overlay", overlay, "-tags", "system,"+c.tags, "-run", c.run, "./"+c.folder)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CI=true") // some faults show only in one round of many
	if c.env != nil {
		cmd.Env = append(append(cmd.Env, c.env...), "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	}
	return cmd.CombinedOutput()
}
