package run

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/filchsched/filch/cmd/filch/firstinit"
	"github.com/filchsched/filch/cmd/filch/parallel"
)

// A parset prints what commands have printed as assignments to variables of a shell. The shell's function parset, which GNU parallel brings along in env_parallel.bash
// and its likes, calls "parallel -k --_parset var,NAME …" and evaluates our standard output: so that must have nothing else.
type parset struct {
	names []string // a variable for each command; or one array for all
	keyed bool     // the array is an associative one, and its keys are the inputs
}

// IsParset reports whether the command line comes from the shell function parset, which evaluates the standard output
// of filch.
func IsParset(program string, args []string) bool {
	return firstinit.GNUName(program) != "" && len(args) > 1 && args[1] == "--_parset"
}

// aVariable is what can be assigned to. A shell would run other text.
var aVariable = regexp.MustCompile(`^[a-zA-Z_][a-zA-Z_0-9]*(\[[0-9]+\])?$`)

// parseParset reads "var,NAME", "var,NAME,NAME…" or "assoc,NAME".
func parseParset(s string) (*parset, error) {
	names := strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
	if len(names) < 2 {
		return nil, errors.New("give a variable name: parset NAME command…")
	}
	for _, name := range names[1:] {
		if !aVariable.MatchString(name) {
			return nil, fmt.Errorf("%q is not a valid variable name (usage: parset NAME command…)", name)
		}
	}
	return &parset{names: names[1:], keyed: names[0] == "assoc"}, nil
}

// begin empties the array. A nil *parset has none.
func (p *parset) begin() string {
	if p == nil || len(p.names) > 1 {
		return ""
	}
	return p.names[0] + "=()\n"
}

// assign returns the assignment of what the command of a row has printed, without its last newline.
func (p *parset) assign(row parallel.Row, text string) string {
	value := string(parallel.AppendQuoted(nil, strings.TrimSuffix(text, "\n")))
	switch {
	case p.keyed:
		return fmt.Sprintf("%s+=([%s]=%s)\n", p.names[0], parallel.AppendQuoted(nil, strings.Join(row.Columns, " ")), value)
	case len(p.names) == 1:
		return fmt.Sprintf("%s+=(%s)\n", p.names[0], value)
	case row.Seq > uint64(len(p.names)): // the shell comes to this after the other variables
		return fmt.Sprintf("echo 'parset: there are more commands than the %d variables: give one variable per command' >&2; return %d\n", len(p.names), parallel.ExitError)
	}
	return fmt.Sprintf("%s=%s\n", p.names[row.Seq-1], value)
}

// output replaces the output of a command.
func (p *parset) output(row parallel.Row, o *parallel.Output, tags bool) error {
	var text strings.Builder
	if o.Stdout != nil {
		w := io.Writer(&text)
		if tags {
			w = parallel.Tagged(w, o.Tag)
		}
		_, err := o.Stdout.WriteTo(w)
		if err = errors.Join(err, o.Stdout.Close()); err != nil {
			return err
		}
	}
	o.Stdout, o.Color = outputStream{inlineBlob(p.assign(row, text.String()))}, ""
	return nil
}
