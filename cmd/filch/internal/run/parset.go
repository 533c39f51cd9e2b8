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
type parsetFormatter struct {
	variables   []string // a variable for each command; or one array for all
	associative bool     // the array is an associative one, and its keys are the inputs
}

// IsParset reports whether the command line comes from the shell function parset, which evaluates the standard output
// of filch.
func IsParset(program string, args []string) bool {
	return firstinit.GNUName(program) != "" && len(args) > 1 && args[1] == "--_parset"
}

// shellVariablePattern is what can be assigned to. A shell would run other text.
var shellVariablePattern = regexp.MustCompile(`^[a-zA-Z_][a-zA-Z_0-9]*(\[[0-9]+\])?$`)

// parseParset reads "var,NAME", "var,NAME,NAME…" or "assoc,NAME".
func parseParset(s string) (*parsetFormatter, error) {
	names := strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
	if len(names) < 2 {
		return nil, errors.New("give a variable name: parset NAME command…")
	}
	for _, name := range names[1:] {
		if !shellVariablePattern.MatchString(name) {
			return nil, fmt.Errorf("%q is not a valid variable name (usage: parset NAME command…)", name)
		}
	}
	return &parsetFormatter{variables: names[1:], associative: names[0] == "assoc"}, nil
}

// preamble empties the array. A nil *parset has none.
func (p *parsetFormatter) preamble() string {
	if p == nil || len(p.variables) > 1 {
		return ""
	}
	return p.variables[0] + "=()\n"
}

// assignment returns the assignment of what the command of a row has printed, without its last newline.
func (p *parsetFormatter) assignment(row parallel.Row, text string) string {
	value := string(parallel.AppendQuoted(nil, strings.TrimSuffix(text, "\n")))
	switch {
	case p.associative:
		return fmt.Sprintf("%s+=([%s]=%s)\n", p.variables[0], parallel.AppendQuoted(nil, strings.Join(row.Columns, " ")), value)
	case len(p.variables) == 1:
		return fmt.Sprintf("%s+=(%s)\n", p.variables[0], value)
	case row.Seq > uint64(len(p.variables)): // the shell comes to this after the other variables
		return fmt.Sprintf("echo 'parset: there are more commands than the %d variables: give one variable per command' >&2; return %d\n", len(p.variables), parallel.ExitError)
	}
	return fmt.Sprintf("%s=%s\n", p.variables[row.Seq-1], value)
}

// rewriteOutput replaces the output of a command.
func (p *parsetFormatter) rewriteOutput(row parallel.Row, o *parallel.Output, tags bool) error {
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
	o.Stdout, o.Color = outputStream{inlineBlob(p.assignment(row, text.String()))}, ""
	return nil
}
