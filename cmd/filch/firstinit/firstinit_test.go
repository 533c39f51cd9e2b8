package firstinit

import (
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func TestWhichSupervisorStarts(t *testing.T) {
	for line, want := range map[string]string{
		"filch run true ::: 1":          "one",
		"filch exec make test":          "one",
		"filch run true ::: 1 2":        "early",
		"filch run true ::: 1 ::: 2":    "early",
		"filch run true :::: file":      "early",
		"filch run true":                "early",
		"filch exec --nice 5 true":      "later",
		"filch run --dry-run x ::: 1":   "later",
		"filch nodes":                   "later",
		"filch exec":                    "later",
		"filch-supervisor 50000":        "later",
		"filch submit gzip ::: 1":       "later",
		"filch run --nice=5 true ::: 1": "later",
		"sem --fg true":                 "early",
		"sem --id x true":               "later", // the one in the background
	} {
		args, got := strings.Fields(line), "later"
		if runsCommands(args) {
			got = "early"
			if runsSingleCommand(args) {
				got = "one"
			}
		}
		if got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
