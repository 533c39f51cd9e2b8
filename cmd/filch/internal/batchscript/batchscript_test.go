package batchscript

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// TestOnlyACommandThatRunsABatchScriptIsRefused, and not one that merely reads it or hands it to its scheduler.
func TestOnlyACommandThatRunsABatchScriptIsRefused(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"sim.sh":       "#!/bin/bash\n\n# A simulation\n#SBATCH --array=1-3\necho\n",
		"sub/a b.sh":   "#PBS -l nodes=2\r\n",
		"disabled.sh":  "#!/bin/sh\n##SBATCH --array=1-3\n# SBATCH is not used\n",
		"generator.sh": "#!/bin/sh\nsbatch <<END\n#SBATCH --array=1-3\nEND\n",
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	var checker Checker
	for line, isRefused := range map[string]bool{
		"./sim.sh 1":                        true,
		"bash -e sim.sh":                    true,
		"/bin/sh <sim.sh":                   true,
		". ./sim.sh":                        true,
		"A=1 timeout 5m nice -n 5 ./sim.sh": true,
		"echo a && ./sim.sh>log":            true,
		`cd sub; './a b.sh'`:                true,
		`bash -c "sh sub/a\\ b.sh"`:         true,
		"sbatch ./sim.sh":                   false,
		"gzip sim.sh | cat >./sim.sh":       false,
		"echo 'a; ./sim.sh'":                false,
		"sh disabled.sh sim.sh":             false,
		"./generator.sh":                    false,
		"./missing.sh":                      false,
	} {
		if err := checker.Check(dir, nil, line); (err != nil) != isRefused {
			t.Errorf("%s: the error is %v", line, err)
		}
	}
	if err := checker.Check(dir, []string{"python3.11", "sub/a b.sh"}, ""); err == nil || !strings.Contains(err.Error(), "$PBS_ARRAY_INDEX") {
		t.Errorf("for a command without a shell and a script for PBS, the error is %v", err)
	}
}

func FuzzSplitCommands(f *testing.F) {
	f.Add(`A=1 env 'a b' "c\"" | d>e; #SBATCH -x \`)
	f.Fuzz(func(t *testing.T, text string) {
		firstDirective(text)
		for _, words := range splitCommands(text) {
			if len(words) == 0 || len(skipWrappers(words)) > len(words) {
				t.Errorf("%q has the command %q", text, words)
			}
		}
	})
}
