//go:build system && !cgo

package firstinit_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	_ "github.com/filchsched/filch/cmd/filch/firstinit"
)

// TestTooLittleAddressSpaceIsNamed, and is no trace of the Go runtime.
func TestTooLittleAddressSpaceIsNamed(t *testing.T) {
	for limit, enough := range map[string]bool{"500000": false, "774999": false, "1048576": true, "1200000": false, "1400000": true, "2000000": true} {
		script := "ulimit -v " + limit + `; exec "$0" -test.run '^$'`
		out, err := exec.Command("sh", "-c", script, os.Args[0]).CombinedOutput()
		text := string(out)
		if enough != (err == nil) {
			t.Errorf("ulimit -v %s: %v, %s", limit, err, text)
		}
		ended := new(exec.ExitError)
		if !enough && (!errors.As(err, &ended) || ended.ExitCode() != 255 ||
			!strings.HasPrefix(text, "filch: ulimit -v is too low: ") || strings.Count(text, "\n") != 1) {
			t.Errorf("ulimit -v %s: %v, %s", limit, err, text)
		}
	}
}
