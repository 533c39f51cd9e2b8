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

// A parsetFormatter formats the output of commands as shell variable assignments. The shell function parset, which GNU
// parallel defines in env_parallel.bash and similar files, calls "parallel -k --_parset var,NAME …" and evaluates the
// standard output. Nothing else may therefore be printed there.
type parsetFormatter struct {
	variables   []string // one variable for each command, or a single array for all commands
	associative bool     // the array is associative, with the inputs as its keys
}

// IsParset reports whether the command line comes from the shell function parset, which evaluates the standard output
// of filch.
func IsParset(program string, args []string) bool {
	return firstinit.GNUName(program) != "" && len(args) > 1 && args[1] == "--_parset"
}

// shellVariablePattern matches the names that can be assigned to. The shell would execute any other text as code.
var shellVariablePattern = regexp.MustCompile(`^[a-zA-Z_][a-zA-Z_0-9]*(\[[0-9]+\])?$`)

// parseParset parses the value of --_parset: "var,NAME", "var,NAME,NAME…" or "assoc,NAME".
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

// preamble returns the shell code that empties the array. It returns "" if p is nil or assigns to separate variables.
func (p *parsetFormatter) preamble() string {
	if p == nil || len(p.variables) > 1 {
		return ""
	}
	return p.variables[0] + "=()\n"
}

// assignment returns the shell code that stores text, the output of row's command, without its final newline.
func (p *parsetFormatter) assignment(row parallel.Row, text string) string {
	value := string(parallel.AppendQuoted(nil, strings.TrimSuffix(text, "\n")))
	switch {
	case p.associative:
		return fmt.Sprintf("%s+=([%s]=%s)\n", p.variables[0], parallel.AppendQuoted(nil, strings.Join(row.Columns, " ")), value)
	case len(p.variables) == 1:
		return fmt.Sprintf("%s+=(%s)\n", p.variables[0], value)
	case row.Seq > uint64(len(p.variables)): // the shell reaches this error after it has set all variables
		return fmt.Sprintf("echo 'parset: there are more commands than the %d variables: give one variable per command' >&2; return %d\n", len(p.variables), parallel.ExitError)
	}
	return fmt.Sprintf("%s=%s\n", p.variables[row.Seq-1], value)
}

// rewriteOutput replaces the standard output in o with the shell code that assigns it to a variable.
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
