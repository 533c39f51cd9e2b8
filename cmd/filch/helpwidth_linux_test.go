//go:build system

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/testbed/steady"
)

// TestHelpFitsTheTerminal prints the help on terminals of several widths.
func TestHelpFitsTheTerminal(t *testing.T) {
	t.Parallel()
	for _, verb := range []string{"run", "jobs"} {
		for _, width := range []int{50, 80, 100} {
			t.Run(fmt.Sprintf("%s/%d", verb, width), func(t *testing.T) {
				c, _, err := newRootCmd().Find([]string{verb})
				if err != nil {
					t.Fatal(err)
				}
				help := helpOnTerminal(t, c, width)
				checkHelpLayout(t, c, help, width)
				longest := 0
				for line := range strings.Lines(help) {
					longest = max(longest, len(line))
				}
				if longest < width-5 {
					t.Errorf("the help uses only %d of %d columns", longest, width)
				}
			})
		}
	}
}

// helpOnTerminal returns the help that filch prints for c on a terminal with the given width.
func helpOnTerminal(t *testing.T, c *cobra.Command, width int) (help string) {
	t.Helper()
	const end = "(end of the help)"
	cmd := filch(t, "help", c.Name(), "--all")
	script := fmt.Sprintf(`stty cols %d && "$0" "$@"; echo '%s'`, width, end)
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script, cmd.Path}, cmd.Args[1:]...)
	screen := onTerminal(t, cmd)
	steady.Until(t, "the help is printed", func() (complete bool) {
		screen.mu.Lock()
		defer screen.mu.Unlock()
		help, _, complete = strings.Cut(screen.seen, end)
		return complete
	})
	return strings.ReplaceAll(help, "\r\n", "\n")
}
