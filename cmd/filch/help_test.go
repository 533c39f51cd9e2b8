package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
)

// TestHelpListsEachFlagOnce, and each verb, below the heading that was chosen for it.
func TestHelpListsEachFlagOnce(t *testing.T) {
	root := newRootCmd()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	run, _, err := root.Find([]string{"run"})
	if err != nil {
		t.Fatal(err)
	}
	run.InitDefaultHelpFlag()
	for _, c := range []struct {
		parts   []helpSection
		names   []helpSection
		without string // a name that no part needs to have
	}{{rootVerbSections, verbSections(root), ""}, {runFlagSections, flagSections(run), "help"}} {
		var wanted, got []string
		for _, part := range c.parts {
			wanted = append(wanted, part.names...)
		}
		for _, part := range c.names {
			got = append(got, part.names...)
		}
		if c.without != "" {
			wanted = append(wanted, c.without)
		}
		slices.Sort(wanted)
		slices.Sort(got)
		if !slices.Equal(wanted, got) {
			t.Errorf("help lists %q\nthe listings have %q", got, wanted)
		}
	}
	help := helpText(run, defaultHelpWidth)
	for _, part := range flagSections(run) {
		for _, name := range part.names {
			if n := strings.Count(help, "--"+name+" ") + strings.Count(help, "--"+name+"\n"); n == 0 {
				t.Errorf("--%s is not explained", name)
			}
		}
	}
}

// TestHelpIsWrapped checks the help of every command at many widths, so that lines break at many different words. At
// the default width, the examples and tables have to fit too.
func TestHelpIsWrapped(t *testing.T) {
	t.Parallel()
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		for width := 40; width <= maxHelpWidth; width += 7 {
			checkHelpLayout(t, c, helpText(c, width), width)
		}
		for line := range strings.SplitSeq(helpText(c, defaultHelpWidth), "\n") {
			if utf8.RuneCountInString(line) > defaultHelpWidth {
				t.Errorf("%s: a line is wider than %d columns: %q", c.CommandPath(), defaultHelpWidth, line)
			}
		}
		for _, sub := range c.Commands() {
			check(sub)
		}
	}
	check(newRootCmd())
}

// checkHelpLayout checks that help, the help of c, fits into width columns and has lost no text, and that each flag is
// directly followed by its whole description. Only examples and tables, which are indented in the source, may be wider.
func checkHelpLayout(t *testing.T, c *cobra.Command, help string, width int) {
	t.Helper()
	for line := range strings.SplitSeq(help, "\n") {
		verbatim := strings.HasPrefix(line, " ") && strings.Contains(c.Long+c.Example, line)
		if n := utf8.RuneCountInString(line); n > width && !verbatim && len(strings.Fields(line)) > 1 {
			t.Errorf("%s: a line has %d columns, but only %d fit: %q", c.CommandPath(), n, width, line)
			break
		}
	}
	unwrap := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	help = unwrap(help)
	if !strings.Contains(help, unwrap(c.Long)) {
		t.Errorf("%s: the description is incomplete at %d columns", c.CommandPath(), width)
	}
	for _, part := range flagSections(c) {
		for _, name := range part.names {
			_, text := pflag.UnquoteUsage(c.LocalFlags().Lookup(name))
			before, _, found := strings.Cut(help, " "+unwrap(text))
			words := strings.Fields(before)
			nameAndValue := strings.Join(words[max(0, len(words)-3):], " ")
			if !found || !strings.Contains(nameAndValue, "--"+name) {
				t.Errorf("%s: --%s is not followed by its description at %d columns", c.CommandPath(), name, width)
			}
		}
	}
}

// TestVersionFlag checks that --version is the verb version, except where filch stands in for GNU parallel.
func TestVersionFlag(t *testing.T) {
	t.Parallel()
	for _, format := range [][]string{nil, {"-o", "json"}} {
		want, _, _ := finish(t, filch(t, append([]string{"version"}, format...)...))
		got, errs, code := finish(t, filch(t, append([]string{"--version"}, format...)...))
		if got != want || got == "" || errs != "" || code != 0 {
			t.Errorf("filch --version %q: got %q, %q and exit code %d, want %q", format, got, errs, code, want)
		}
	}
	gnu := filch(t, "--version")
	gnu.Args[0] = "parallel"
	if got, errs, code := finish(t, gnu); !strings.HasPrefix(got, "GNU parallel 20221122\nThis is filch ") || code != 0 {
		t.Errorf("parallel --version: got %q, %q and exit code %d", got, errs, code)
	}
}

// TestManualPages: there is one for each command, and it has what the command's help has.
func TestManualPages(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man")
	var errs strings.Builder
	if code := cli.Report(executeArgs(newRootCmd(), "help", "--man", dir), &errs); code != 0 {
		t.Fatalf("exit code %d: %s", code, errs.String())
	}
	pages := 0
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		pages++
		text, err := os.ReadFile(filepath.Join(dir, manPageName(c)+".1"))
		if err != nil {
			t.Error(err)
			return
		}
		for _, part := range flagSections(c) {
			for _, name := range part.names {
				if !strings.Contains(string(text), `\fB`+roffEscape("--"+name)+`\fR`) {
					t.Errorf("%s.1 has no --%s", manPageName(c), name)
				}
			}
		}
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() {
				check(sub)
			}
		}
	}
	check(newRootCmd())
	if pages < 20 {
		t.Errorf("%d pages", pages)
	}
	if got := roffParagraphs(".PP is text\n\n  'so is \\this"); got != ".PP\n\\&.PP is text\n.PP\n.nf\n  'so is \\ethis\n.fi\n" {
		t.Errorf("%q", got)
	}
}

func executeArgs(c *cobra.Command, args ...string) error {
	c.SetArgs(args)
	return c.Execute()
}

// TestRecipes runs the recipes of docs/recipes.md that need no node, as they stand there. Other programs than filch are stand-ins.
func TestRecipes(t *testing.T) {
	t.Parallel()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed")
	}
	text, err := os.ReadFile("../../docs/recipes.md")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, content := range map[string]string{
		"a.log": "", "a b.txt": "2\n1\n", "a.h": "x\n", "a.png": "", "a.csv": "", "a.fastq": "", "good.cfg": "", "bad.cfg": "", "src/x": "",
		"commands.txt": "true\necho done\n", "urls": "http://one\nhttp://two\n",
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	bin := t.TempDir()
	if err := os.Symlink(filch(t).Path, filepath.Join(bin, "filch")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{bin + "/make", bin + "/curl", bin + "/convert", bin + "/jq", dir + "/simulate", dir + "/check", dir + "/batch", dir + "/assemble"} {
		script := "#!/bin/sh\necho \"${0##*/} $*\"\ncase $* in *bad*) exit 1;; esac\n"
		if err := os.WriteFile(name, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	outputs := map[string]string{
		"Process files": "1\n", "Sweep parameters": "simulate --seed 3 --rate 0.5\na=1\nb=2\n", "Run a file of commands": "done\n",
		"Handle failures": "simulate 4\n", "Limit the load": "batch a.csv\n", "Use filch in scripts": "1 failed\n",
	}
	for section := range strings.SplitSeq(string(text), "\n## ") {
		name, body, _ := strings.Cut(section, "\n")
		want, ok := outputs[name]
		if !ok {
			continue
		}
		delete(outputs, name)
		_, body, _ = strings.Cut(body, "```sh\n")
		body, _, _ = strings.Cut(body, "```")
		c := exec.CommandContext(t.Context(), bash, "-e", "-c", body)
		c.Dir, c.Env = dir, append(filch(t).Env, "PATH="+bin+":"+os.Getenv("PATH"), "PARALLEL_SHELL="+bash)
		if stdout, stderr, code := finish(t, c); code != 0 || !strings.Contains(stdout, want) {
			t.Errorf("%s: exit code %d, no %q in %q; %s", name, code, want, stdout, stderr)
		}
	}
	for name := range outputs {
		t.Errorf("docs/recipes.md has no section %q", name)
	}
}
