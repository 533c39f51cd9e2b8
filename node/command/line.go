package command

import (
	"cmp"
	"strconv"
	"strings"
)

// A Series is a sequence of commands that differ only in a number, in the form that the journal stores.
type Series struct {
	Argv  []string `msgpack:"a,omitempty"` // the arguments; a NUL stands for the number, as it does in Line
	Line  string   `msgpack:"l,omitempty"`
	First uint64   `msgpack:"f"` // the number in the first command
}

// At returns the command with index i, counted from 0.
func (s *Series) At(i int) Body {
	number := strconv.FormatUint(s.First+uint64(i), 10)
	b := Body{Line: strings.ReplaceAll(s.Line, "\x00", number), Seq: uint64(i + 1)}
	for _, word := range s.Argv {
		b.Argv = append(b.Argv, strings.ReplaceAll(word, "\x00", number))
	}
	return b
}

// ShellLine returns LINE if argv is SHELL -c LINE and line repeats that whole invocation for sh. Commands are sent in
// this form to nodes that may lack the shell. It returns "" for any other command.
func ShellLine(argv []string, line string) string {
	if len(argv) == 3 && argv[1] == "-c" && line != "" {
		return argv[2]
	}
	return ""
}

// Show formats an encoded command for tables and logs. It returns "" if body cannot be decoded.
func Show(body []byte) string {
	b, err := DecodeBody(body)
	if err != nil {
		return ""
	}
	return b.ShownLine()
}

// ShownLine returns the command as its submitter wrote it.
func (b *Body) ShownLine() string {
	if b.Line != "" {
		return cmp.Or(ShellLine(b.Argv, b.Line), b.Line)
	}
	return strings.Join(b.Argv, " ")
}
