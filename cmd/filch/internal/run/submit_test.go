//go:build unix

package run

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// TestSubmitTakesCommandsAsRunDoes checks that "filch submit" builds the same command, and chooses the same shell, as
// "filch run" does for the same words.
func TestSubmitTakesCommandsAsRunDoes(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed")
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "my tool"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		shell, args string // args separates the arguments with |
		quote       bool
		want        []control.Command
		hint        bool
	}{
		{"/bin/sh", "gzip|a b", false, []control.Command{{Argv: []string{"gzip", "a b"}}}, false},
		{"/bin/sh", "a; b", false, []control.Command{{Line: "a; b"}}, false},
		{bash, "a &> b", false, []control.Command{{Argv: []string{"bash", "-c", "a &> b"}, Line: "bash -c 'a &> b'"}}, false},
		{bash, "no-such-program-here", false, []control.Command{{Argv: []string{"no-such-program-here"}}}, false},
		{bash, "./my tool", false, []control.Command{{Argv: []string{"./my tool"}}}, false},
		{bash, "a; b", true, []control.Command{{Argv: []string{"a; b"}}}, false},
		{"/bin/sh", "gzip {} > x|:::|a b", false, []control.Command{{Line: "gzip 'a b' > x"}}, false},
		{bash, "gzip|:::|a b", false, []control.Command{{Argv: []string{"gzip", "a b"}, Line: "gzip 'a b'"}}, false},
		{bash, "a {} &> x|:::|$b", false, []control.Command{{Argv: []string{"bash", "-c", "a '$b' &> x"}, Line: `bash -c 'a '"'"'$b'"'"' &> x'`}}, false},
		{"/bin/sh", "sh|-c|exit 1|:::|1", false, []control.Command{{Argv: []string{"sh", "-c", "exit", "1", "1"}, Line: "sh -c exit 1 1"}}, true},
		{"/proc/not/there", "true", false, []control.Command{{Argv: []string{"true"}}}, false},
		{"/proc/not/there", "a; b", true, []control.Command{{Argv: []string{"a; b"}}}, false},
		{"/bin/sh", "sh|-c|exit 1|:::|1", true, []control.Command{{Argv: []string{"sh", "-c", "exit 1", "1"}, Line: "sh -c 'exit 1' 1"}}, false},
	} {
		t.Setenv("PARALLEL_SHELL", c.shell)
		o := submitOptions{input: inputOptions{quote: c.quote, pack: packOptions{maxArgs: 1}}, jobOptions: jobOptions{workdir: dir}}
		var said strings.Builder
		got, err := submittedCommands(&o, strings.Split(c.args, "|"), &said)
		if err != nil || !reflect.DeepEqual(got, c.want) || (said.Len() > 0) != c.hint {
			t.Errorf("%s, %s, -q %t: got %q, %v, %q, want %q", c.shell, c.args, c.quote, got, err, said.String(), c.want)
		}
	}
}

// submittedCommands returns the commands that submit would send for the arguments.
func submittedCommands(o *submitOptions, args []string, said io.Writer) ([]control.Command, error) {
	var s control.Submission
	words, sources := o.input.splitArgs(args)
	err := o.setCommands(&s, words, sources, strings.NewReader(""), said)
	return s.Commands, err
}

func TestManyInputsShareAFewTemplates(t *testing.T) {
	var values []string
	for i := range 1500 {
		values = append(values, fmt.Sprintf("dir/photo%d.png", i), fmt.Sprintf("dir/photo %d.png", i))
	}
	for _, shell := range []string{"/bin/sh", "/bin/bash"} {
		if _, err := os.Stat(shell); err != nil {
			continue
		}
		t.Setenv("PARALLEL_SHELL", shell)
		for _, quote := range []bool{false, true} {
			o := submitOptions{input: inputOptions{quote: quote, pack: packOptions{maxArgs: 1}}}
			templates, err := submittedCommands(&o, append([]string{"convert", "{}", "{/.}.jpg", ">", "{#}.log", ":::"}, values...), io.Discard)
			if err != nil || len(templates) > 10 {
				t.Errorf("%s, -q %t: %d templates for %d inputs, %v", shell, quote, len(templates), len(values), err)
			}
		}
	}
}

func TestAJobFileWithTooManyGroupsIsRefusedWithoutANode(t *testing.T) {
	var file strings.Builder
	for i := range node.MaxJobs + 1 {
		fmt.Fprintf(&file, "[[task]]\nid = \"t%d\"\nrun = \"true\"\n", i)
	}
	o := submitOptions{jobFile: "-"}
	err := o.submit(t.Context(), nil, strings.NewReader(file.String()), io.Discard, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "4097 groups") || !strings.Contains(err.Error(), "at most 4096") {
		t.Errorf("got %v, want an error that names the number of groups and the limit", err)
	}
}

// TestSubmitNamesAMissingShell checks the error for a command that needs a shell that is not installed.
func TestSubmitNamesAMissingShell(t *testing.T) {
	t.Setenv("PARALLEL_SHELL", "/proc/not/there")
	for _, args := range [][]string{{"a; b"}, {"echo", ":::", "1"}} {
		o := submitOptions{input: inputOptions{pack: packOptions{maxArgs: 1}}}
		if _, err := submittedCommands(&o, args, io.Discard); err == nil || !strings.HasPrefix(err.Error(), "submit: PARALLEL_SHELL=/proc/not/there: ") {
			t.Errorf("%q: %v", args, err)
		}
	}
}

// TestSubmitSuggestsANodeThatStaysOn checks that, on a machine that may sleep, submit suggests the nearest always-on
// node that would take the job.
func TestSubmitSuggestsANodeThatStaysOn(t *testing.T) {
	far, near := 0.1, 0.001
	battery, takes := map[string]string{cli.LabelBattery: "yes"}, []string{node.KindExec}
	laptop := control.Member{Self: true, Name: "laptop", State: control.StateAlive, Labels: battery}
	others := []control.Member{
		{Name: "phone", State: control.StateAlive, Kinds: takes, Labels: battery, RTTSeconds: &near},
		{Name: "shy", State: control.StateAlive, RTTSeconds: &near},
		{Name: "gone", State: control.StateLeft, Kinds: takes, RTTSeconds: &near},
		{Name: "far", State: control.StateAlive, Kinds: takes, RTTSeconds: &far},
		{Name: "near", State: control.StateAlive, Kinds: takes, RTTSeconds: &near},
	}
	if got := suggestHome(append([]control.Member{laptop}, others...), hasAll); !strings.Contains(got, "--home near ") {
		t.Errorf("a laptop: %q", got)
	}
	if got := suggestHome(append([]control.Member{laptop}, others[:3]...), hasAll); got != "" {
		t.Errorf("no node would do: %q", got)
	}
	full := func(m *control.Member) (string, bool) { return "", m.Name != "near" }
	if got := suggestHome(append([]control.Member{laptop}, others...), full); !strings.Contains(got, "--home far ") {
		t.Errorf("the nearest has no room for the files: %q", got)
	}
	laptop.Labels = nil
	if got := suggestHome(append([]control.Member{laptop}, others...), hasAll); got != "" {
		t.Errorf("a machine without a battery: %q", got)
	}
}

func hasAll(*control.Member) (string, bool) { return "", true }

// TestDetachRefusesFlagsThatNeedTheRun checks that each flag of foregroundOnlyFlags is refused before a node is asked.
func TestDetachRefusesFlagsThatNeedTheRun(t *testing.T) {
	t.Parallel()
	flags := NewRunCmd().Flags()
	for _, f := range foregroundOnlyFlags {
		given, value := "--"+f.flag, map[string]string{"output": "=json", "halt": "=never", "delay": "=1", "jobs": "=2", "max-procs": "=2", "max-level": "=rack", "crash-limit": "=1"}[f.flag]
		if value == "" && flags.Lookup(f.flag).Value.Type() != "bool" {
			value = "=x"
		}
		more := map[string]string{"resume": "--joblog=x"}[f.flag]
		c := NewRunCmd()
		c.SilenceUsage, c.SilenceErrors = true, true
		c.SetArgs(strings.Fields("--detach " + more + " " + given + value + " echo ::: a"))
		var errs strings.Builder
		if code := cli.Report(c.Execute(), &errs); code != 255 || !strings.Contains(errs.String(), " cannot be used with --detach: ") {
			t.Errorf("%s: exit %d: %s", given, code, &errs)
		}
	}
}

func TestSkippedInputsAreNotSubmitted(t *testing.T) {
	if _, err := exec.LookPath("perl"); err != nil {
		t.Skip("--filter needs perl")
	}
	o := submitOptions{input: inputOptions{filter: []string{"{} > 1"}, pack: packOptions{maxArgs: 1}}}
	got, err := submittedCommands(&o, []string{"rm", ":::", "1", "2"}, io.Discard)
	if err != nil || len(got) != 1 || !strings.HasSuffix(strings.Join(got[0].Argv, " "), "rm 2") {
		t.Errorf("got %+v, %v, want only the command for the input 2", got, err)
	}
}
