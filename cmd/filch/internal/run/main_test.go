package run

import (
	"os"
	"strings"
	"testing"

	_ "github.com/filchsched/filch/cmd/filch/firstinit" // lets the test binary supervise commands, as filch does
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/testbed/steady"
)

// asFilchRun is the environment variable that makes the test binary act as "filch run".
const asFilchRun = "FILCH_TEST_AS_RUN"

func TestMain(m *testing.M) {
	if os.Getenv(asFilchRun) != "" {
		os.Unsetenv(asFilchRun)
		c := NewRunCmd()
		c.SilenceUsage, c.SilenceErrors = true, true
		c.SetArgs(os.Args[2:])
		code := cli.Report(c.Execute(), os.Stderr)
		proc.EndEarly()
		os.Exit(code)
	}
	// The shell and the node of the person who runs the tests must not affect them.
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); name == "BASH_ENV" || strings.HasPrefix(name, "BASH_FUNC_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("PARALLEL_SHELL", "/bin/sh")
	os.Setenv("FILCH_SOCKET", os.DevNull)
	steady.WaitingTests(m).Run()
}
