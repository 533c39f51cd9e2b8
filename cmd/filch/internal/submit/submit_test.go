package submit

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/inputs"
	"github.com/filchsched/filch/internal/base/defaults"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/node"
)

// submittedCommands returns the commands that submit would send for the arguments.
func submittedCommands(o *submitOptions, args []string, said io.Writer) ([]control.Command, error) {
	var s control.Submission
	words, sources := o.input.SplitArgs(args)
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
			o := submitOptions{input: inputs.Flags{Quote: quote, Pack: inputs.PackFlags{MaxArgs: 1}}}
			templates, err := submittedCommands(&o, append([]string{"convert", "{}", "{/.}.jpg", ">", "{#}.log", ":::"}, values...), io.Discard)
			if err != nil || len(templates) > 10 {
				t.Errorf("%s, -q %t: %d templates for %d inputs, %v", shell, quote, len(templates), len(values), err)
			}
		}
	}
}

func TestAJobFileWithTooManyGroupsIsRefusedWithoutANode(t *testing.T) {
	var file strings.Builder
	for i := range defaults.MaxNodeJobs + 1 {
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
		o := submitOptions{input: inputs.Flags{Pack: inputs.PackFlags{MaxArgs: 1}}}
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

func TestSubmitWarnsThatItIgnoresAPipe(t *testing.T) {
	pipe, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	defer writer.Close()
	for command, warns := range map[string]bool{"gzip {}": true, "cp a {1/.}.txt": true, "make all": false, "echo ${1} {a,b}": false} {
		var notices strings.Builder
		err := new(submitOptions).setCommands(new(control.Submission), []string{command}, nil, pipe, &notices)
		if err != nil || strings.Contains(notices.String(), "-a -") != warns {
			t.Errorf("%s: the notice is %q, and the error is %v", command, &notices, err)
		}
	}
}
