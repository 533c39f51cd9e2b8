package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A helpSection is a list of verbs or flags under one heading in a command's help.
type helpSection struct {
	title string
	names []string // the most frequently used come first
}

// rootVerbSections groups the verbs for "filch help".
var rootVerbSections = []helpSection{
	{"Run commands", []string{"run", "exec", "python", "submit", "jobs", "logs"}},
	{"Set up a cluster", []string{"add", "nodes", "up", "admit", "join-string", "upgrade", "remove", "doctor"}},
	{"Manage background jobs", []string{"attach", "wait", "cancel", "update", "retry", "take", "fetch"}},
	{"Monitor the cluster", []string{"top", "web", "explain", "history", "usage", "steals"}},
	{"Maintain nodes", []string{"cordon", "drain", "uncordon", "leave"}},
	{"Other commands", []string{"help", "version", "completion", "secret", "trust", "expel", "decide", "trace", "topology", "testbed"}},
}

// runFlagSections groups the flags for "filch help run", which shows only the first group unless it has --all.
var runFlagSections = []helpSection{
	{"Common flags", []string{"carry", "jobs", "keep-order", "dry-run", "detach", "bar", "timeout", "retries", "cores", "mem", "need", "on"}},
	{"Inputs", []string{"arg-file", "null", "colsep", "header", "csv", "delimiter", "eof", "trim", "raw", "no-run-if-empty", "link", "shuf", "filter", "arg-sep"}},
	{"Several inputs per command", []string{"max-args", "max-replace-args", "max-lines", "fill", "fill-words", "xargs", "max-chars"}},
	{"Splitting a stream into blocks", []string{"pipe", "pipe-part", "block", "block-timeout", "recstart", "recend", "regexp", "remove-rec-sep", "group-by", "bin", "shard", "round-robin", "cat", "fifo", "tee"}},
	{"Building and starting the command", []string{"quote", "replace", "plus", "rpl", "template", "interactive", "tty"}},
	{"Output", []string{
		"tag", "line-buffer", "latest-line", "ungroup", "tagstring", "show-command", "verbose", "results", "files", "output", "color", "color-failed", "eta", "progress", "quiet", "tmpdir",
	}},
	{"Semaphores, which limit commands across runs", []string{"semaphore", "semaphore-name", "semaphore-timeout", "fg", "wait"}},
	{"Failures and resuming", []string{"halt", "term-seq", "joblog", "resume", "resume-failed", "retry-failed"}},
	{"Resources and scheduling", []string{"pin", "load", "memfree", "noswap", "limit", "memsuspend", "delay", "rate", "nice", "workdir", "process-slot-var", "job", "as", "yield"}},
	{`Using other machines (see "filch add")`, []string{
		"send", "fetch", "checkpoint", "allow-read", "allow-write", "allow-state", "node-dir", "local", "anywhere", "each", "env", "avoid", "require", "prefer", "spread", "max-level", "max-running", "home", "gang", "at",
		"join-file", "join", "idempotent", "private", "allow-restricted", "cut-off", "lost-after", "crash-limit", "socket", "data-dir",
	}},
}

// submitFlagSections names the flags that "filch help submit" lists before the others.
var submitFlagSections = []helpSection{
	{"Common flags", []string{"name", "carry", "home", "copies", "file", "dry-run", "timeout", "retries", "cores", "mem", "need", "on"}},
}

// groupIntoSections distributes names among the sections in parts and omits empty sections. Names that belong to no
// section go into a final section with the given heading.
func groupIntoSections(parts []helpSection, heading string, names []string) (arranged []helpSection) {
	rest := slices.Clone(names)
	for _, part := range parts {
		have := slices.DeleteFunc(slices.Clone(part.names), func(name string) bool { return !slices.Contains(names, name) })
		rest = slices.DeleteFunc(rest, func(name string) bool { return slices.Contains(have, name) })
		if len(have) > 0 {
			arranged = append(arranged, helpSection{part.title, have})
		}
	}
	if len(rest) > 0 {
		arranged = append(arranged, helpSection{heading, rest})
	}
	return arranged
}

// verbSections returns the visible subcommands of c, grouped for its help.
func verbSections(c *cobra.Command) []helpSection {
	var names []string
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() || sub.Name() == "help" {
			names = append(names, sub.Name())
		}
	}
	if c.HasParent() {
		return groupIntoSections(nil, "Commands", names)
	}
	return groupIntoSections(rootVerbSections, "Other commands", names)
}

// flagSections returns the visible flags of c, grouped for its help.
func flagSections(c *cobra.Command) []helpSection {
	var names []string
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Deprecated == "" {
			names = append(names, f.Name)
		}
	})
	switch c.CommandPath() {
	case "filch run":
		return groupIntoSections(runFlagSections, "Other flags", names)
	case "filch submit":
		return groupIntoSections(submitFlagSections, "Other flags", names)
	}
	return groupIntoSections(nil, "Flags", names)
}

// newHelpCmd returns the command "filch help", which shows the help of a command or writes all help as man pages.
func newHelpCmd() *cobra.Command {
	var man string
	var showsAll bool
	c := &cobra.Command{
		Use:   "help [command]",
		Short: "Show the help for a command",
		Long: `Show the description, examples and flags of a command.

With --man, write the help for all commands as man pages, named filch.1, filch-run.1 and so on.`,
		ValidArgsFunction: completeVerbs,
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("man") {
				return writeManual(c.Root(), man)
			}
			of, rest, err := c.Root().Find(args)
			if err != nil || len(rest) > 0 {
				return fmt.Errorf("help: there is no command %q: see filch help", strings.Join(args, " "))
			}
			of.InitDefaultHelpFlag()
			_, err = io.WriteString(c.OutOrStdout(), helpText(of, helpWidth(), showsAll))
			return err
		},
	}
	c.Flags().BoolVar(&showsAll, "all", false, `list all flags of "filch run", and not only the common ones`)
	c.Flags().StringVar(&man, "man", "",
		"write man pages for all commands to the directory `DIR`, creating it if necessary")
	if err := c.MarkFlagDirname("man"); err != nil {
		panic(err) // fails only if the flag is not defined, which is a bug
	}
	return c
}

// completeVerbs returns the shell completions for "filch help": the subcommands of the command that args names.
func completeVerbs(c *cobra.Command, args []string, word string) (found []string, _ cobra.ShellCompDirective) {
	if of, _, err := c.Root().Find(args); err == nil {
		for _, sub := range of.Commands() {
			if (sub.IsAvailableCommand() || sub.Name() == "help") && strings.HasPrefix(sub.Name(), word) {
				found = append(found, cobra.CompletionWithDesc(sub.Name(), sub.Short))
			}
		}
	}
	return found, cobra.ShellCompDirectiveNoFileComp
}
