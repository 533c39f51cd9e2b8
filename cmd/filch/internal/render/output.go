package render

import (
	"fmt"
	"io"
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/control"
)

// RestartNotice separates the outputs of two attempts of a command.
const RestartNotice = "[filch: the command was restarted; its output starts again below]\n"

// TaskOutput converts the output of a task for a parallel.Sequencer. seq is its position in the order of printing.
func TaskOutput(t *control.Output, seq int) parallel.Output {
	o := parallel.Output{Seq: uint64(seq), Tag: fmt.Sprint(t.Index), Stdout: memoryStream(t.Stdout), Stderr: memoryStream(t.Stderr)}
	if t.Reason != "" {
		o.Note = "filch: " + strings.TrimPrefix(t.Reason, "filch: ")
	} else if t.Dropped && t.StdoutMissing+t.StderrMissing == 0 {
		// If the Missing counts are set, the streams already contain a notice, so this note is not needed.
		o.Note = fmt.Sprintf("filch: the output of task %d is no longer stored: it had %d bytes on standard output and %d on standard error", t.Index, t.StdoutBytes, t.StderrBytes)
	}
	return o
}

// A memoryStream is a parallel.Stream that is stored in memory.
type memoryStream []byte

// Len implements parallel.Stream.
func (k memoryStream) Len() int64 { return int64(len(k)) }

// WriteTo implements parallel.Stream.
func (k memoryStream) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(k)
	return int64(n), err
}

// Close implements parallel.Stream.
func (memoryStream) Close() error { return nil }

// WrapOutput splits the output of a command into lines of the given width, and removes terminal control sequences. If
// the command redrew a line, as progress bars do, only the last version remains.
func WrapOutput(text string, width int) (lines []string) {
	for line := range strings.Lines(strings.ToValidUTF8(text, "?")) {
		line = strings.TrimRight(line, "\r\n")
		line = line[strings.LastIndexByte(line, '\r')+1:]
		line = Sanitize(strings.ReplaceAll(ansi.Strip(line), "\t", "    "))
		lines = append(lines, strings.Split(ansi.Hardwrap(line, width, true), "\n")...)
	}
	return lines
}
