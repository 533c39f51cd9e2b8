//go:build system

package parallel

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestJoblogOracle reads a job log of GNU parallel, and writes the same bytes again.
func TestJoblogOracle(t *testing.T) {
	program, err := exec.LookPath("parallel")
	steady.Needs(t, steady.Facility("GNU parallel", err))
	log := filepath.Join(t.TempDir(), "log")
	c := exec.Command(program, "--will-cite", "-0", "-k", "--timeout", "1", "--joblog", log, "echo {}; test {} = a || kill -9 $$", ":::", "a", "b", "c\td", "e\nf")
	c.Env = append(os.Environ(), "PARALLEL_SHELL=/bin/sh")
	c.Run()
	text, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	again := []byte(JoblogHeader)
	signals := ""
	end, err := ReadJoblog(strings.NewReader(string(text)), func(e Entry, _ int64) {
		again = e.AppendTo(again)
		signals += " " + string(rune('0'+e.Signal))
	})
	if err != nil || end.Whole != int64(len(text)) || string(again) != string(text) {
		t.Errorf("%q came back as %q, %+v, %v", text, again, end, err)
	}
	if !regexp.MustCompile(`^ 0 9 9 9`).MatchString(signals) {
		t.Errorf("signals%s", signals)
	}
}
