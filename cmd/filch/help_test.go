package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/compose"
	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/testbed/steady"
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
	help := helpText(run, defaultHelpWidth, true)
	for _, part := range flagSections(run) {
		for _, name := range part.names {
			if n := strings.Count(help, "--"+name+" ") + strings.Count(help, "--"+name+"\n"); n == 0 {
				t.Errorf("--%s is not explained", name)
			}
		}
	}
}

// The help begins with what most people need, and the other flags of "filch run" come on request.
func TestHelpBeginsWithTheCommonCase(t *testing.T) {
	t.Parallel()
	const firstScreen, longestHelp = 12, 120 // lines
	for _, args := range [][]string{{"help"}, {"help", "run"}, {"run", "--help"}} {
		help, _, _ := inProcess(t, args...)
		lines := strings.Split(help, "\n")
		if beginning := strings.Join(lines[:firstScreen], "\n"); !strings.Contains(beginning, "--carry") || len(lines) > longestHelp {
			t.Errorf("filch %q prints %d lines, which begin with\n%s", args, len(lines), beginning)
		}
	}
	if help, _, _ := inProcess(t, "help", "run", "--all"); !strings.Contains(help, "--recstart") {
		t.Error("filch help run --all omits --recstart")
	}
}

// TestCommonFlagsComeFirst checks that the verbs with many flags list about ten of them before the others.
func TestCommonFlagsComeFirst(t *testing.T) {
	t.Parallel()
	const fewest, most = 8, 12
	listedFlag := regexp.MustCompile(`(?m)^  (?:-., |    )--`)
	for _, args := range [][]string{{"help", "submit"}, {"submit", "--help"}, {"help", "run", "--all"}} {
		help, _, _ := inProcess(t, args...)
		_, flags, _ := strings.Cut(help, "\nCommon flags:\n")
		common, others, _ := strings.Cut(flags, "\n\n")
		if n := len(listedFlag.FindAllString(common, -1)); n < fewest || n > most {
			t.Errorf("filch %q lists %d common flags, want %d to %d", args, n, fewest, most)
		}
		if !strings.Contains(common, "  --carry ") || !strings.Contains(others, "  --crash-limit ") {
			t.Errorf("filch %q does not list --carry among the common flags and --crash-limit after them", args)
		}
	}
}

// TestHelpIsWrapped checks the help of every command at many widths, so that lines break at many different words. At
// the default width, the examples and tables have to fit too.
func TestHelpIsWrapped(t *testing.T) {
	t.Parallel()
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		for width := 40; width <= maxHelpWidth; width += steady.Rounds(29, 7) {
			checkHelpLayout(t, c, helpText(c, width, true), width)
		}
		for line := range strings.SplitSeq(helpText(c, defaultHelpWidth, true), "\n") {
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

// TestVersionFlag checks that --version is the verb version.
func TestVersionFlag(t *testing.T) {
	t.Parallel()
	for _, format := range [][]string{nil, {"-o", "json"}} {
		want, _, _ := inProcess(t, append([]string{"version"}, format...)...)
		got, errs, code := inProcess(t, append([]string{"--version"}, format...)...)
		if got != want || got == "" || errs != "" || code != 0 {
			t.Errorf("filch --version %q: got %q, %q and exit code %d, want %q", format, got, errs, code, want)
		}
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

// TestDefaultsInTheHelpDoNotDependOnTheUser, because packages contain the help as manual pages and must be reproducible.
func TestDefaultsInTheHelpDoNotDependOnTheUser(t *testing.T) {
	var check func(c *cobra.Command)
	check = func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			for _, personal := range []string{compose.Caller(), os.Getenv("HOME")} {
				if personal != "" && strings.HasPrefix(f.DefValue, personal) {
					t.Errorf("%s --%s shows the default %q", c.CommandPath(), f.Name, f.DefValue)
				}
			}
		})
		for _, sub := range c.Commands() {
			check(sub)
		}
	}
	check(newRootCmd())
}
