package control

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/filchsched/filch/internal/base/defaults"
)

// This file keeps the commands of a large job as a few templates and the values to fill in, which takes a small part
// of the memory. The node does not need to know the client's replacement strings or the quoting rules of its shell.
// The client builds each command as usual and cuts the values out again, so filling them in restores the command
// exactly. A value that needs quotes, or a shell, merely selects another template.
//
// In a template, a NUL and a digit stand for the value with that number, and two NULs stand for one NUL.
// Submission.Values has for each task the index of its template in decimal, followed by the values up to the highest
// number that the template uses. Each of these fields ends with a NUL.

// MaxValues is how many values a task may fill into its command template, so that their numbers have one digit.
const MaxValues = 10

const (
	valuesField = "values_base64"

	maxTemplates             = 4096 // templates that commands of a CommandList can share; further ones serve one command
	maxTasksWithoutTemplates = 1000 // a job with more tasks is sent as templates and values instead of plain commands
)

// A CommandList collects the commands of a job in compact form. The zero value is an empty list.
type CommandList struct {
	templates []Command
	index     map[string]int // maps a template's encoded text to its position in templates
	values    []byte
	count     int
	textBytes int64  // the length of the text of all commands
	keyBuf    []byte // buffer for a key of index, reused by Add
}

// Len returns the number of commands.
func (l *CommandList) Len() int { return l.count }

var errTooManyCommandBytes = &Error{
	Status: http.StatusRequestEntityTooLarge, Reason: ReasonTooLarge,
	Message: fmt.Sprintf("the job has more than %d MiB of commands", maxSubmissionBytes>>20), Hint: "submit it in parts",
}

// CheckSize returns an error if the commands are already too large for one job, so that the caller can stop reading inputs.
func (l *CommandList) CheckSize() error {
	if l.textBytes > maxSubmissionBytes {
		return errTooManyCommandBytes
	}
	return nil
}

// Add appends a command. values are the parts of its text that probably differ from one command to the next. They only
// affect how much memory the list takes.
func (l *CommandList) Add(c Command, values []string) {
	values = values[:min(len(values), MaxValues)]
	used := 0
	template := c.mapText(func(text string) string {
		l.textBytes += int64(len(text))
		return replaceValuesByNumbers(text, values, &used)
	})
	l.keyBuf = append(strconv.AppendInt(l.keyBuf[:0], int64(len(template.Line)), 10), ' ')
	l.keyBuf = append(l.keyBuf, template.Line...)
	for _, word := range template.Argv {
		l.keyBuf = append(append(strconv.AppendInt(append(l.keyBuf, ' '), int64(len(word)), 10), ' '), word...)
	}
	k, known := l.index[string(l.keyBuf)]
	if !known {
		k, l.templates = len(l.templates), append(l.templates, template)
		if l.index == nil {
			l.index = make(map[string]int)
		}
		if k < maxTemplates {
			l.index[string(l.keyBuf)] = k
		}
	}
	l.values = append(strconv.AppendInt(l.values, int64(k), 10), 0)
	for _, v := range values[:used] {
		if !strings.Contains(v, "\x00") { // replaceValuesByNumbers has left any other value in the template
			l.values = append(l.values, v...)
		}
		l.values = append(l.values, 0)
	}
	l.count++
}

// replaceValuesByNumbers replaces the values in a text by their numbers, preferring the longest one at each position. It raises
// *used to the number of values that the result needs.
func replaceValuesByNumbers(text string, values []string, used *int) string {
	var b strings.Builder
	b.Grow(len(text))
	for text != "" {
		best, length := -1, 0
		for k, v := range values {
			if len(v) > length && v[0] == text[0] && strings.HasPrefix(text, v) && !strings.Contains(v, "\x00") {
				best, length = k, len(v)
			}
		}
		switch {
		case best >= 0:
			b.WriteByte(0)
			b.WriteByte('0' + byte(best))
			*used = max(*used, best+1)
		case text[0] == 0:
			b.WriteString("\x00\x00")
		default:
			b.WriteByte(text[0])
		}
		text = text[max(1, length):]
	}
	return b.String()
}

// Fill sets the commands of a submission. A small job gets plain commands.
func (l *CommandList) Fill(s *Submission) error {
	s.Commands, s.Values = l.templates, l.values
	if l.count <= maxTasksWithoutTemplates {
		return s.Expand()
	}
	return nil
}

// mapText returns a copy of c with f applied to the line and to each word.
func (c *Command) mapText(f func(string) string) Command {
	mapped := Command{Argv: slices.Clone(c.Argv), Line: f(c.Line)}
	for k, word := range mapped.Argv {
		mapped.Argv[k] = f(word)
	}
	return mapped
}

// A CommandTable builds the commands of a submission that has Values. Its methods may be called concurrently.
type CommandTable struct {
	templates []tableTemplate
	values    []byte
	offsets   []uint32 // for each task, where its fields begin in values
	bytes     int64    // approximate bytes of all commands as JSON
}

type tableTemplate struct {
	Command
	valueCounts []int // how often each value occurs in the template
	bytes       int   // approximate bytes of the template as JSON, without the values
}

// Table checks the templates and values of a submission, and returns its commands. There is at least one. The table
// shares memory with the submission.
func (s *Submission) Table() (*CommandTable, error) {
	if s.Array != nil {
		return nil, errors.New(valuesField + ": a job cannot have both values and an array")
	}
	t := &CommandTable{values: s.Values}
	for k, c := range s.Commands {
		template, ok := parseTemplate(c)
		if !ok {
			return nil, fmt.Errorf("commands: template %d has a NUL that is followed by neither a digit nor another NUL", k)
		}
		t.templates = append(t.templates, template)
	}
	var values [MaxValues][]byte
	for rest := s.Values; len(rest) > 0 || len(t.offsets) == 0; {
		if len(t.offsets) == defaults.MaxJobTasks {
			return nil, tooManyEntriesError(valuesField, defaults.MaxJobTasks)
		}
		t.offsets = append(t.offsets, uint32(len(s.Values)-len(rest)))
		var template *tableTemplate
		if template, rest = t.readTask(rest, &values); template == nil {
			return nil, fmt.Errorf("%s: task %d needs the index of a template and that template's values, each followed by a NUL", valuesField, len(t.offsets)-1)
		}
		t.bytes += int64(template.bytes)
		for k, n := range template.valueCounts {
			t.bytes += int64(n) * int64(len(values[k]))
		}
		if t.bytes > maxSubmissionBytes {
			return nil, errTooManyCommandBytes
		}
	}
	return t, nil
}

func parseTemplate(c Command) (t tableTemplate, ok bool) {
	t.Command = c
	for _, text := range append([]string{c.Line}, c.Argv...) {
		t.bytes += len(text) + len(`"",`)
		for {
			_, after, found := strings.Cut(text, "\x00")
			if !found {
				break
			}
			if after == "" || after[0] != 0 && after[0]-'0' >= MaxValues {
				return t, false
			}
			if k := int(after[0] - '0'); after[0] != 0 {
				t.valueCounts = append(t.valueCounts, make([]int, max(0, k+1-len(t.valueCounts)))...)
				t.valueCounts[k]++
			}
			text = after[1:]
		}
	}
	return t, true
}

// readTask parses the fields of one task into values. It returns the task's template, or nil if the fields are invalid,
// and the data that follows them.
func (t *CommandTable) readTask(data []byte, values *[MaxValues][]byte) (_ *tableTemplate, rest []byte) {
	index, rest, ok := bytes.Cut(data, []byte{0})
	k, err := strconv.Atoi(string(index))
	if !ok || err != nil || k < 0 || k >= len(t.templates) {
		return nil, nil
	}
	for i := range t.templates[k].valueCounts {
		if values[i], rest, ok = bytes.Cut(rest, []byte{0}); !ok {
			return nil, nil
		}
	}
	return &t.templates[k], rest
}

// Len returns the number of commands.
func (t *CommandTable) Len() int { return len(t.offsets) }

// At returns the command of task i.
func (t *CommandTable) At(i int) Command {
	var values [MaxValues][]byte
	template, _ := t.readTask(t.values[t.offsets[i]:], &values)
	return template.mapText(func(text string) string {
		before, after, found := strings.Cut(text, "\x00")
		if !found {
			return text
		}
		var b strings.Builder
		b.Grow(len(text) + len(values[0]))
		for ; found; before, after, found = strings.Cut(after[1:], "\x00") {
			if b.WriteString(before); after[0] == 0 {
				b.WriteByte(0)
			} else {
				b.Write(values[after[0]-'0'])
			}
		}
		b.WriteString(before)
		return b.String()
	})
}

// TaskCount returns how many tasks a valid submission has, not counting those of Together.
func (s *Submission) TaskCount() uint64 {
	if s.Array != nil {
		return s.Array.Last - s.Array.First + 1
	}
	if s.Values != nil {
		if table, err := s.Table(); err == nil {
			return uint64(table.Len())
		}
	}
	return uint64(len(s.Commands))
}

// A requestSize sums up the jobs of a request, as they will be once their templates and arrays are expanded.
type requestSize struct {
	tasks uint64
	bytes int64 // of the commands that templates stand for
}

// add counts jobs, and returns an *Error once no node could take all jobs so far. It expands nothing.
func (size *requestSize) add(jobs []Submission) error {
	for i := range jobs {
		job := &jobs[i]
		if job.Values == nil {
			size.tasks += min(job.TaskCount(), defaults.MaxJobTasks) // a larger job is refused by itself
		} else {
			table, err := job.Table()
			if _, isRefusal := errors.AsType[*Error](err); isRefusal {
				return err
			} else if err != nil {
				return badRequest("%v", err)
			}
			size.tasks += uint64(table.Len())
			size.bytes += table.bytes
		}
		if size.tasks > defaults.MaxNodeTasks {
			return tooManyEntriesError("the list of all tasks", defaults.MaxNodeTasks)
		}
		if size.bytes > maxSubmissionBytes {
			return errTooManyCommandBytes
		}
		if err := size.add(job.Together); err != nil {
			return err
		}
	}
	return nil
}

// Expand replaces templates and values by plain commands, also in the jobs of Together. It does not modify the slices
// that s had before.
func (s *Submission) Expand() error {
	s.Together = slices.Clone(s.Together)
	for k := range s.Together {
		if err := s.Together[k].Expand(); err != nil {
			return err
		}
	}
	if s.Values == nil {
		return nil
	}
	table, err := s.Table()
	if err != nil {
		return err
	}
	s.Commands, s.Values = make([]Command, table.Len()), nil
	for i := range s.Commands {
		s.Commands[i] = table.At(i)
	}
	return nil
}
