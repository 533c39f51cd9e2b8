package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/node/control"
)

// completeCommand completes the words of a command: the first one from the programs in PATH,
// unless it has a slash in it, the others as names of files.
func completeCommand(_ *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 || strings.Contains(word, "/") || word == "" {
		return nil, cobra.ShellCompDirectiveDefault
	}
	names := programs(filepath.SplitList(os.Getenv("PATH")), word)
	if len(names) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// programs lists what can be executed in dirs and begins with prefix.
func programs(dirs []string, prefix string) []string {
	var names []string
	for _, d := range dirs {
		entries, _ := os.ReadDir(d) // those that cannot be read have nothing to run
		for _, e := range entries {
			if !strings.HasPrefix(e.Name(), prefix) {
				continue
			}
			const executable = 0o111
			if info, err := os.Stat(filepath.Join(d, e.Name())); err == nil && info.Mode().IsRegular() && info.Mode()&executable != 0 {
				names = append(names, e.Name())
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// completeRunFlags completes the values of run's flags.
func completeRunFlags(c *cobra.Command) {
	completeWords(c, map[string][]string{
		"halt":    {"never", "now,fail=1", "soon,fail=1", "now,success=1", "soon,fail=10%", "now,done=1"},
		"output":  {"text", "json"},
		"jobs":    {"100%\tone command per CPU", "50%\thalf of the CPUs", "0\tas many as possible", "1\tone at a time", "+1\tone more than CPUs", "-1\tone fewer than CPUs"},
		"timeout": {"10", "1m", "200%\ttwice the median run time"}, "delay": nil, "max-args": nil, "job": nil, "join": nil,
	})
	for _, flag := range []string{"workdir", "results"} {
		if err := c.MarkFlagDirname(flag); err != nil {
			panic(err)
		}
	}
	if err := c.MarkFlagFilename("join-file"); err != nil {
		panic(err)
	}
}

// completionPatience limits how long a completion waits for the node.
const completionPatience = time.Second

// complete completes the first arguments with what the local node answers, at most so many; 0 is any number. Without an
// answer there is nothing to offer.
func (l *localNode) complete(most int, ask func(context.Context, *control.Client) []string) cobra.CompletionFunc {
	return func(c *cobra.Command, args []string, _ string) (words []string, _ cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(contextOf(c), completionPatience)
		defer cancel()
		if most == 0 || len(args) < most {
			if client, err := l.find(ctx); err == nil {
				words = ask(ctx, client)
			}
		}
		return words, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeJobs completes jobs.
func (l *localNode) completeJobs(most int) cobra.CompletionFunc {
	return l.complete(most, func(ctx context.Context, client *control.Client) (words []string) {
		jobs, _ := client.Jobs(ctx)
		for _, j := range jobs {
			words = append(words, shortJob(j.ID)+"\t"+plain(j.Name)+" "+j.State)
		}
		return words
	})
}

// completeNodes completes names of nodes.
func (l *localNode) completeNodes(most int) cobra.CompletionFunc {
	return l.complete(most, func(ctx context.Context, client *control.Client) (words []string) {
		members, _ := client.Members(ctx)
		for _, m := range members {
			words = append(words, plain(m.Name)+"\t"+m.State)
		}
		return words
	})
}

// completeWords registers what a shell proposes for the flags that c has of these: words, or nothing.
func completeWords(c *cobra.Command, flags map[string][]string) {
	for name, words := range flags {
		completeFlag(c, name, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp))
	}
}

// completeFlag registers what a shell proposes for a flag, if c has it.
func completeFlag(c *cobra.Command, name string, propose cobra.CompletionFunc) {
	if c.Flags().Lookup(name) == nil {
		return
	}
	if err := c.RegisterFlagCompletionFunc(name, propose); err != nil {
		panic(err) // a bug: it is registered twice
	}
}
