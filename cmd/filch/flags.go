package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/node/control"
)

// arguments checks how many there are, and that none is empty, as an unset variable is; what is what they are.
func arguments(least, most int, what string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		help := "(see " + c.CommandPath() + " --help)"
		switch {
		case len(args) > most && most == 0:
			return fmt.Errorf("%s: unexpected argument %q: this command takes only flags %s", c.Name(), args[0], help)
		case len(args) > most:
			return fmt.Errorf("%s: unexpected argument %q: give only %s %s", c.Name(), args[most], what, help)
		case len(args) < least || slices.Contains(args, ""):
			return fmt.Errorf("%s: missing argument: give %s %s", c.Name(), what, help)
		}
		return nil
	}
}

// noArguments is for verbs that have flags only.
func noArguments(c *cobra.Command, args []string) error { return arguments(0, 0, "")(c, args) }

// An outputFormat is the value of --output: what a verb prints, for people or for
// programs.
type outputFormat string

const (
	outputText outputFormat = "text"
	outputJSON outputFormat = "json"
)

// register adds --output to c, with text as the default.
func (f *outputFormat) register(c *cobra.Command) {
	*f = outputText
	c.Flags().VarP(f, "output", "o", "print the result in this `FORMAT`: text or json")
}

// String, Set and Type make it a flag's value.
func (f *outputFormat) String() string { return string(*f) }

// Set accepts the formats there are.
func (f *outputFormat) Set(s string) error {
	switch v := outputFormat(s); v {
	case outputText, outputJSON:
		*f = v
		return nil
	}
	return errors.New("the format must be text or json")
}

// Type is shown in the help.
func (f *outputFormat) Type() string { return "format" }

// write prints v as JSON, or the text for people.
func (f outputFormat) write(w io.Writer, v any, text func() string) error {
	if f == outputJSON {
		return writeJSON(w, v)
	}
	_, err := io.WriteString(w, text())
	return err
}

// A localNode is the flags --socket and --data-dir of the verbs that ask a running node,
// and what they find.
type localNode struct{ socket, dataDir string }

// register adds the flags to c.
func (l *localNode) register(c *cobra.Command) {
	c.Flags().StringVar(&l.socket, "socket", "",
		"connect to the local node through the control socket at `PATH` (default: $FILCH_SOCKET, or found "+
			"automatically)")
	if err := c.MarkFlagFilename("socket", "sock"); err != nil {
		panic(err) // a bug: there is no such flag
	}
	c.Flags().StringVar(&l.dataDir, "data-dir", "", "connect to the local node that uses the data directory `DIR`")
	if err := c.MarkFlagDirname("data-dir"); err != nil {
		panic(err)
	}
	c.MarkFlagsMutuallyExclusive("socket", "data-dir")
}

// find returns a client of the node. A terminal shows when an answer takes long.
func (l *localNode) find(ctx context.Context) (*control.Client, error) {
	c, err := control.Find(ctx, l.path(), os.Getenv)
	if err == nil && isTerminal(os.Stderr) {
		var once sync.Once
		c.Slow = func(member string) {
			once.Do(func() {
				fmt.Fprintf(os.Stderr, "filch: waiting for %s to respond\n", cmp.Or(plain(member), "the node"))
			})
		}
	}
	return c, err
}

// path is the socket that the flags name; "" if they name none.
func (l *localNode) path() string {
	if l.socket == "" && l.dataDir != "" {
		return filepath.Join(l.dataDir, control.SocketName)
	}
	return l.socket
}

// contextOf is the command's context; tests run commands without one.
func contextOf(c *cobra.Command) context.Context {
	if ctx := c.Context(); ctx != nil {
		return ctx
	}
	return context.Background()
}

// A givenText is the value of a flag that is refused if it is empty. Usually that is a variable of a script that is not set, and then the commands would run on other terms than
// the user thinks.
type givenText string

// String implements pflag.Value.
func (t *givenText) String() string { return string(*t) }

// Set implements pflag.Value.
func (t *givenText) Set(s string) error {
	if s == "" {
		return errors.New("the value is empty: give a value, or omit the flag")
	}
	*t = givenText(s)
	return nil
}

// Type implements pflag.Value.
func (*givenText) Type() string { return "string" }
