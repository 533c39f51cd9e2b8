package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"
)

var (
	fencedBlock = regexp.MustCompile("(?s)```.*?```")
	codeSpan    = regexp.MustCompile("`([^`\n]+)`")
	// foreignFlags are the flags of Docker, pytest, Dask and the examples that the guide quotes.
	foreignFlags = []string{"--basetemp", "--cap-add", "--device", "--local-directory", "--security-opt", "-env"}
)

// TestTheGuideQuotesRealVerbsAndFlags checks the command lines and the flags in the prose of the README and the guide.
// Many are fragments, so their arguments are not counted. Package testbed/guide runs the commands of the blocks.
func TestTheGuideQuotesRealVerbsAndFlags(t *testing.T) {
	t.Parallel()
	pages, _ := filepath.Glob("../../docs/guide/*.md")
	checked := make(map[string]bool)
	for _, page := range append(pages, "../../README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, span := range codeSpan.FindAllStringSubmatch(fencedBlock.ReplaceAllString(string(text), ""), -1) {
			for command := range strings.SplitSeq(span[1], " && ") {
				if checked[command] {
					continue
				}
				checked[command] = true
				if err := checkQuotation(strings.Fields(command)); err != nil {
					t.Errorf("%s: `%s`: %v", page, span[1], err)
				}
			}
		}
	}
	if len(checked) < 200 {
		t.Errorf("only %d quotations were found", len(checked))
	}
	for _, wrong := range []string{"filch stats", "filch testbed start", "filch jobs --every", "filch help runs", "--carry --fast", "-Z"} {
		if checkQuotation(strings.Fields(wrong)) == nil {
			t.Errorf("`%s` was accepted", wrong)
		}
	}
}

// unparsedRootCmd returns a shared tree of commands, in which flags are only looked up.
var unparsedRootCmd = sync.OnceValue(func() *cobra.Command { return newRootCmd() })

// checkQuotation returns an error if the words begin with "filch" or a flag, and name a verb or a flag that does not exist.
func checkQuotation(words []string) error {
	switch {
	case len(words) == 0:
		return nil
	case strings.HasPrefix(words[0], "-"):
		root := unparsedRootCmd()
		for _, word := range words {
			if isFlag(word) && !slices.Contains(foreignFlags, word) && !anyCommandHasFlag(root, word) {
				return fmt.Errorf("no command has the flag %s", word)
			}
		}
		return nil
	case words[0] != "filch":
		return nil
	}
	root := newRootCmd()
	root.InitDefaultHelpCmd()
	c, rest, err := root.Find(words[1:])
	if err != nil {
		return err
	}
	if c.HasSubCommands() && len(rest) > 0 {
		return fmt.Errorf("%s has no verb %s", c.CommandPath(), rest[0])
	}
	if c.Name() == "help" && len(rest) > 0 && rest[0] != "COMMAND" {
		if _, _, err := root.Find(rest[:1]); err != nil {
			return err
		}
	}
	return c.ParseFlags(rest)
}

// isFlag reports whether a word is a flag, and not a value such as -10.
func isFlag(word string) bool {
	return strings.HasPrefix(word, "-") && strings.Trim(word, "-0123456789") != ""
}

// anyCommandHasFlag reports whether c or a command below it has a flag, which is given with its dashes.
func anyCommandHasFlag(c *cobra.Command, flag string) bool {
	if name, isLong := strings.CutPrefix(flag, "--"); isLong && c.Flags().Lookup(name) != nil {
		return true
	}
	if len(flag) == len("-k") && c.Flags().ShorthandLookup(flag[1:]) != nil {
		return true
	}
	return slices.ContainsFunc(c.Commands(), func(sub *cobra.Command) bool { return anyCommandHasFlag(sub, flag) })
}
