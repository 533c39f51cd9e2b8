//go:build system

package shell

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

// TestCallers checks that both ancestors and ancestorsFromPS find the ancestors of the test process.
func TestCallers(t *testing.T) {
	own, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for about, all := range map[string]func(func(ancestor) bool){"ps": ancestorsFromPS(os.Getpid()), "system": ancestors(os.Getppid())} {
		n := 0
		for c := range all {
			if n++; about == "ps" && n == 1 && !strings.Contains(c.args[0], filepath.Base(own)) {
				t.Errorf("%s: the first is %q, want %s", about, c.args, own)
			}
		}
		if _, err := exec.LookPath("ps"); n == 0 && (about != "ps" || err == nil) {
			t.Errorf("%s: found none", about)
		}
	}
}

// TestAShellWithStartupFilesIsAsked checks that a shell that reads startup files is bypassed only if it would start the
// program with an unchanged environment.
func TestAShellWithStartupFilesIsAsked(t *testing.T) {
	for _, c := range []struct {
		shell, file, text string
		omits, runs       string // programs that bypass the shell, and words that need it
	}{
		{"bash", "env", "f() { :; }", "gzip echo", "f"},
		{"bash", "env", "export NEW=1", "", "gzip"},
		{"zsh", ".zshenv", "alias cat='cat -n'; f() { :; }", "gzip true", "cat f compadd"},
		{"fish", "fish/config.fish", "alias cat 'cat -n'", "gzip", "cat string ls"},
		{"tcsh", ".tcshrc", "alias cat 'cat -n'", "gzip", "cat setenv"},
	} {
		path, err := exec.LookPath(c.shell)
		if err != nil {
			continue
		}
		t.Run(c.shell+" "+c.text, func(t *testing.T) {
			home := t.TempDir()
			t.Setenv("HOME", home)
			t.Setenv("XDG_CONFIG_HOME", home)
			t.Setenv("BASH_ENV", filepath.Join(home, "env"))
			os.MkdirAll(filepath.Join(home, "fish"), 0o700)
			if err := os.WriteFile(filepath.Join(home, c.file), []byte(c.text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			sh := New([]string{path}, os.Getenv)
			for want, words := range map[bool]string{true: c.omits, false: c.runs} {
				for _, w := range strings.Fields(words) {
					if got := sh.Command([]string{w, "a"}, w+" a").Argv[0] == w; got != want {
						t.Errorf("%s: executed without the shell: %t, want %t", w, got, want)
					}
				}
			}
		})
	}
}

// TestTheShellTravelsByItsName checks that a command for another machine names the shell as a program with arguments, a
// form that every release understands.
func TestTheShellTravelsByItsName(t *testing.T) {
	bash := steady.ProgramPath(t, "bash")
	for _, c := range []struct {
		shell       string
		words       []string
		line        string
		argv        []string
		script, why string
	}{
		{"sh", nil, "a | b", nil, "a | b", "each machine has sh"},
		{"sh", []string{"gzip", "a b"}, "gzip 'a b'", []string{"gzip", "a b"}, "gzip 'a b'", "what needs no shell has its line as well"},
		{bash, nil, "-a &> b", []string{"bash", "-c", " -a &> b"}, "", "the other machine must not take sh"},
		{bash, []string{"gzip", "a b"}, "gzip 'a b'", []string{"gzip", "a b"}, "", "nor for a program"},
	} {
		argv, script := New([]string{c.shell}, os.Getenv).commandForOtherMachine(c.words, c.line)
		if !reflect.DeepEqual(argv, c.argv) || script != c.script {
			t.Errorf("%s: got %q and %q, want %q and %q: %s", c.shell, argv, script, c.argv, c.script, c.why)
		}
	}
}

// TestVariablesTravel checks that the variables that describe a row reach a remote command in every shell.
func TestVariablesTravel(t *testing.T) {
	for _, name := range []string{"sh", "bash", "tcsh", "fish"} {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		argv, script := New([]string{path}, os.Getenv).RemoteCommand([]string{"PARALLEL_SEQ=7"}, []string{"printenv", "PARALLEL_SEQ"}, "printenv PARALLEL_SEQ")
		if script != "" {
			argv = []string{"sh", "-c", script}
		}
		if out, err := exec.Command(argv[0], argv[1:]...).Output(); string(out) != "7\n" {
			t.Errorf("%s: %q prints %q, %v", name, argv, out, err)
		}
	}
}
