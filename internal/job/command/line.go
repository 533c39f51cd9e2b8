package command

import (
	"cmp"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/filchsched/filch/internal/base/shellwords"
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

// ShownLine returns the command as its submitter wrote it. Separate arguments get the quotes that a shell would need.
func (b *Body) ShownLine() string {
	argv, line := WithoutTaskID(b.Argv, b.Line)
	if line != "" {
		return cmp.Or(ShellLine(argv, line), line)
	}
	words := slices.Clone(argv)
	for i, word := range words {
		if word == "" || strings.ContainsFunc(word, isSpecialInShell) {
			words[i] = shellwords.Quote(word)
		}
	}
	return strings.Join(words, " ")
}

// isSpecialInShell reports whether an argument with the character r may need quotes. Unlike shellwords.Quote, it leaves
// --flag=value alone.
func isSpecialInShell(r rune) bool {
	return r <= ' ' || strings.ContainsRune("!\"#$&'()*;<>?[\\]`{|}~", r)
}

const taskIDAssignment = "FILCH_TASK_ID="

// WithTaskID returns a command that is changed so that it sees FILCH_TASK_ID=id. A task that is sent again has a new
// index, but must keep that variable, from which it may derive its input or its seed. No release lets a submission
// choose the value. A command that sets the variable already is returned unchanged.
func WithTaskID(argv []string, line string, id int) ([]string, string) {
	set := taskIDAssignment + strconv.Itoa(id)
	plainArgv, plainLine := WithoutTaskID(argv, line)
	switch script := ShellLine(argv, line); {
	case len(plainArgv) != len(argv) || plainLine != line:
		return argv, line
	case line == "":
		return slices.Concat([]string{"env", set}, argv), ""
	case script != "" && slices.Contains([]string{"sh", "bash", "dash", "ksh", "zsh"}, filepath.Base(argv[0])):
		return []string{argv[0], "-c", set + "; " + script}, set + "; " + line
	}
	return nil, set + "; " + line
}

// WithoutTaskID returns a command without the assignment that WithTaskID has added, for showing it to the user.
func WithoutTaskID(argv []string, line string) ([]string, string) {
	if line == "" && len(argv) > 2 && argv[0] == "env" && isTaskIDAssignment(argv[1]) {
		return argv[2:], ""
	}
	set, rest, found := strings.Cut(line, "; ")
	if !found || !isTaskIDAssignment(set) {
		return argv, line
	}
	if script := ShellLine(argv, line); script != "" {
		argv = []string{argv[0], "-c", strings.TrimPrefix(script, set+"; ")}
	}
	return argv, rest
}

func isTaskIDAssignment(word string) bool {
	number, ok := strings.CutPrefix(word, taskIDAssignment)
	return ok && number != "" && strings.Trim(number, "0123456789") == ""
}
