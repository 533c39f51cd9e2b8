//go:build system && linux

package guide

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
)

// TestGuideWithGo builds and runs the Go programs of the README and the guide, with the commands that the pages give.
func TestGuideWithGo(t *testing.T) {
	ForEach(t, Toolchain, func(t *testing.T, s Script) {
		if os.Getenv("FILCH_INSIDE") == "" {
			// The scripts have no network. Their "go mod tidy" also reads the modules that the tests of libraries import,
			// which this command puts into the cache. It changes no file, and its verdict on go.mod does not matter here.
			if out, err := exec.Command("go", "mod", "tidy", "-diff").CombinedOutput(); err != nil {
				t.Logf("go mod tidy: %v\n%s", err, out)
			}
		}
		spaces.Isolated(t, Timeout+time.Minute, func(t *testing.T, programs []string) { s.RunLocally(t, programs[0]) }, "../../cmd/filch")
	})
}
