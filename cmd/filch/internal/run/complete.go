package run

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// completeCommand completes the words of a command: the first one from the programs in PATH,
// unless it has a slash in it, the others as names of files.
func completeCommand(_ *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 || strings.Contains(word, "/") || word == "" {
		return nil, cobra.ShellCompDirectiveDefault
	}
	names := programsWithPrefix(filepath.SplitList(os.Getenv("PATH")), word)
	if len(names) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// programsWithPrefix lists what can be executed in dirs and begins with prefix.
func programsWithPrefix(dirs []string, prefix string) []string {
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
