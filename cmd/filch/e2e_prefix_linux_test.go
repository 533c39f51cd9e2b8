package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A prefixCase is a bash script that calls filch or filch-carry, with what it must print.
type prefixCase struct {
	script, out string
	errs        string // a part of standard error; if it is "", standard error must be empty
}

// checkPrefixCases runs the scripts in one directory, with filch and filch-carry in PATH.
func checkPrefixCases(t *testing.T, home *upProcess, cases []prefixCase) {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not installed")
	}
	self, bin, dir := filch(t), t.TempDir(), t.TempDir()
	for _, name := range []string{"filch", "filch-carry"} {
		if err := os.Symlink(self.Path, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, row := range cases {
		c := exec.CommandContext(t.Context(), "bash", "-c", row.script+"\n:")
		c.Env, c.Dir = self.Env, dir
		withoutNodeEnv(c, "PATH="+bin+":"+os.Getenv("PATH"), "FILCH_SOCKET="+home.socket, "MAKEFLAGS=", "MAKELEVEL=")
		if out, errs, _ := finish(t, c); out != row.out || !strings.Contains(errs, row.errs) || row.errs == "" && errs != "" {
			t.Errorf("%s: printed %q, want %q; standard error should have %q:\n%s", row.script, out, row.out, row.errs, errs)
		}
	}
}

// TestExecStandsInFrontOfAnyCommand checks the flags and the name with which tools call filch exec, and what the
// command inherits from them.
func TestExecStandsInFrontOfAnyCommand(t *testing.T) {
	checkPrefixCases(t, startCluster(t, 2)[0], []prefixCase{
		{`filch-carry sh -c 'echo $0; exit 3' word; echo $?`, "word\n3\n", ""},
		{`filch exec --on n1 touch made; ls`, "made\n", ""},
		{`filch-carry --avoid n0 --cores 1 printenv OMP_NUM_THREADS`, "1\n", ""},
		{`filch exec --cores 3 printenv OMP_NUM_THREADS`, "3\n", ""},
		{`filch-carry --cores 999 true; echo $?`, "125\n", "cores"},
		{`filch exec --require rack=none true; echo $?`, "125\n", "rack=none"},
		{`filch exec --need unicorn=1 true; echo $?`, "125\n", "unicorn"},
		{`export MAKEFLAGS='k -j4 --jobserver-auth=3,4' CARGO_MAKEFLAGS='-j --jobserver-auth=3,4'
		  filch-carry --on n1 printenv MAKEFLAGS CARGO_MAKEFLAGS`, "k\n\n", ""},
	})
}
