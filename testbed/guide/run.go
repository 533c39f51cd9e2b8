package guide

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// selectionVariable selects the scripts to run: "all", or their names, separated by spaces. Without it, only the scripts
// below tier 3 run.
const selectionVariable = "FILCH_GUIDE"

// Timeout bounds one script.
const Timeout = 7 * time.Minute

// ForEach calls test in a subtest for each script of a place. It skips the scripts that were not selected, or whose
// programs are not installed.
func ForEach(t *testing.T, place Place, test func(t *testing.T, s Script)) {
	all, err := readScripts()
	if err != nil {
		t.Fatal(err)
	}
	selected := strings.Fields(os.Getenv(selectionVariable))
	for _, name := range selected {
		if name != "all" && !slices.ContainsFunc(all, func(s Script) bool { return s.Name == name }) {
			t.Fatalf("%s: there is no script %s in testbed/guide/scripts", selectionVariable, name)
		}
	}
	for _, s := range all {
		if s.place != place {
			continue
		}
		t.Run(s.Name, func(t *testing.T) {
			byDefault := len(selected) == 0 && !s.nightly
			steady.OnRequest(t, byDefault || slices.Contains(selected, "all") || slices.Contains(selected, s.Name), "make guide")
			for _, name := range s.needs {
				steady.Needs(t, need(name))
			}
			test(t, s)
		})
	}
}

// need returns the need for a program, or for a module of Debian's Python in the form python3:MODULE.
func need(name string) steady.Need {
	if module, ok := strings.CutPrefix(name, "python3:"); ok {
		return steady.Facility("the Python module "+module, exec.Command("/usr/bin/python3", "-c", "import "+module).Run())
	}
	return steady.Program(name)
}

// Run runs the script in the shell that bash returns for a context, and logs the transcript. The shell gets the program
// as its next argument.
func (s Script) Run(t *testing.T, bash func(context.Context) *exec.Cmd) {
	t.Helper()
	// A pipe would stay open for as long as a background process lives.
	transcript, err := os.Create(filepath.Join(t.TempDir(), "transcript"))
	if err != nil {
		t.Fatal(err)
	}
	defer transcript.Close()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	c := bash(ctx)
	c.Args = append(c.Args, "-c", s.Program)
	c.Stdout, c.Stderr = transcript, transcript
	failure := c.Run()
	text, err := os.ReadFile(transcript.Name())
	t.Logf("%s:\n%s", s.page, text)
	if failure != nil || err != nil {
		t.Errorf("testbed/guide/scripts/%s.sh ended with %v (reading its transcript: %v)", s.Name, failure, err)
	}
}

// RunLocally runs the script in an empty directory of this machine. program is the path of filch.
func (s Script) RunLocally(t *testing.T, program string) {
	t.Helper()
	clone, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	s.Run(t, func(ctx context.Context) *exec.Cmd {
		c := exec.CommandContext(ctx, "bash")
		c.Dir = t.TempDir()
		c.Env = append(os.Environ(), "CLONE="+clone, "TMPDIR="+t.TempDir(), "PATH="+filepath.Dir(program)+":"+os.Getenv("PATH"))
		return c
	})
}
