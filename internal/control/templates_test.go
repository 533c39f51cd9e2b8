package control

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/base/defaults"
)

// FuzzCommandList checks that a list returns exactly the commands that were added, whatever values come with them.
func FuzzCommandList(f *testing.F) {
	f.Add("convert 'a b.png' 'a b'.jpg", "convert|a b.png|a b.jpg", "a b.png|a b")
	f.Add("echo 0 10 \x001", "0|\x00|", "0|\x00|1|")
	f.Add("\xff a", "abcdefghijkl", "a|b|c|d|e|f|g|h|i|j|k|l")
	f.Fuzz(func(t *testing.T, line, words, values string) {
		want := []Command{{Line: line, Argv: strings.Split(words, "|")}, {Line: words}, {Argv: []string{line}}, {Line: words}}
		var list CommandList
		for _, c := range want {
			list.Add(c, strings.Split(values, "|"))
		}
		var s Submission
		if err := list.Fill(&s); err != nil || !reflect.DeepEqual(s.Commands, want) || s.Values != nil {
			t.Errorf("got %q, %v, want %q", s.Commands, err, want)
		}
	})
}

// FuzzCommandTable checks that every command of a table that was accepted can be made.
func FuzzCommandTable(f *testing.F) {
	f.Add("echo \x001 \x00\x00", []byte("0\x00a\x00b\x00"))
	f.Fuzz(func(t *testing.T, line string, values []byte) {
		s := Submission{Commands: []Command{{Line: line}}, Values: append([]byte{}, values...)}
		if s.Expand() == nil && len(s.Commands) == 0 {
			t.Error("a table without commands was accepted")
		}
	})
}

func TestInvalidTemplatesAreRefused(t *testing.T) {
	for _, test := range []struct{ line, values, want string }{
		{"a \x00", "0\x00", "template 0 has a NUL"},
		{"a \x00x", "0\x00", "template 0 has a NUL"},
		{"a", "", "task 0 needs"},
		{"a", "0\x001\x00", "task 1 needs"},
		{"a \x001", "0\x00x\x00y", "task 0 needs"},
		{"a", strings.Repeat("0\x00", defaults.MaxJobTasks+1), "more than 1048576 entries"},
		{strings.Repeat("\x000", 1<<15), "0\x00" + strings.Repeat("x", 1<<15) + "\x00", "more than 256 MiB"},
	} {
		s := Submission{Commands: []Command{{Line: test.line}}, Values: []byte(test.values)}
		if _, err := s.Table(); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%.20q with %.20q: got %v, want %q", test.line, test.values, err, test.want)
		}
	}
}

// largeSubmission returns a job with too many tasks for plain commands.
func largeSubmission(t *testing.T) (s Submission) {
	var list CommandList
	for i := range 2 * maxTasksWithoutTemplates {
		name := fmt.Sprint("photo", i)
		list.Add(Command{Line: "convert " + name + ".png " + name + ".jpg"}, []string{name + ".png", name})
	}
	if err := list.Fill(&s); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestALargeJobIsOneTemplateAndItsValues(t *testing.T) {
	s := largeSubmission(t)
	if want := []Command{{Line: "convert \x000 \x001.jpg"}}; !reflect.DeepEqual(s.Commands, want) {
		t.Errorf("the templates are %.5q", s.Commands[:min(3, len(s.Commands))])
	}
	if want := "0\x00photo0.png\x00photo0\x000\x00photo1.png\x00"; !strings.HasPrefix(string(s.Values), want) {
		t.Errorf("the values begin with %.40q", s.Values)
	}
}

func TestAListOfCommandsKnowsWhenItIsTooLarge(t *testing.T) {
	list := CommandList{textBytes: maxSubmissionBytes - int64(len("true"))}
	for _, want := range []error{nil, errTooManyCommandBytes} {
		list.Add(Command{Line: "true"}, nil)
		if err := list.CheckSize(); err != want {
			t.Errorf("with %d bytes, the error is %v, want %v", list.textBytes, err, want)
		}
	}
}
