package command

import (
	"cmp"
	"strconv"
	"strings"
)

// A Series is commands that differ in a number, as the journal has it.
type Series struct {
	Argv  []string `msgpack:"a,omitempty"` // with a NUL where the number stands, as in Line
	Line  string   `msgpack:"l,omitempty"`
	First uint64   `msgpack:"f"` // number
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

// ShellLine returns the line of a command that travels as a shell with its arguments (SHELL -c LINE, and the whole as
// a line of sh), which is how commands reach nodes that may lack the shell; "" if it is none.
func ShellLine(argv []string, line string) string {
	if len(argv) == 3 && argv[1] == "-c" && line != "" {
		return argv[2]
	}
	return ""
}

// Show renders a command for tables and logs.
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
