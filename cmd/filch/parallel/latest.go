package parallel

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/charmbracelet/x/ansi"
)

// A Latest gives each command one line of a terminal. That line shows the latest line that the command printed, and
// remains when the command ends. A Latest is safe for concurrent use.
type Latest struct {
	terminal     io.Writer
	terminalSize func() (width, height int)

	mu          sync.Mutex // guards the fields below, and the order of writes
	lineCount   int        // how many terminal lines have been drawn so far
	frozenLines int        // lines before this one are never redrawn, because other text has followed them
}

// NewLatest returns a Latest that draws on terminal, whose cursor is at the start of an empty line.
func NewLatest(terminal io.Writer, size func() (width, height int)) *Latest {
	return &Latest{terminal: terminal, terminalSize: size}
}

// Beside wraps w, another writer to the same terminal. Text written through it is never overwritten, and running
// commands get new lines below it.
func (l *Latest) Beside(w io.Writer) io.Writer {
	return writerFunc(func(p []byte) (int, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.frozenLines = l.lineCount
		return w.Write(p)
	})
}

// Command draws a command's line and returns the writer for the command's output. style is an optional prefix for the
// line, such as a colour. end draws any last line that lacks a newline.
func (l *Latest) Command(style, tag string) (w io.Writer, end func() error) {
	c := &latestLine{display: l, style: style, tag: tag, terminalRow: -1}
	c.draw(nil)
	return c, c.end
}

// maxLatestLineSize is the number of bytes of a line that are retained. It is more than a terminal can show.
const maxLatestLineSize = 8 << 10

// A latestLine is the writer that updates one command's line of a Latest.
type latestLine struct {
	display    *Latest
	style, tag string

	mu          sync.Mutex // guards the fields below
	terminalRow int        // the line on the terminal, as counted by Latest.lineCount
	partialLine []byte     // the start of an unfinished line
	afterCR     bool       // the last byte was a carriage return, so a newline now ends the same line
}

func (c *latestLine) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var line []byte
	found := false
	for rest := p; len(rest) > 0; {
		if c.afterCR && rest[0] == '\n' {
			c.afterCR, rest = false, rest[1:]
			continue
		}
		i := bytes.IndexAny(rest, "\r\n")
		c.afterCR = i >= 0 && rest[i] == '\r'
		if i < 0 {
			c.appendPartial(rest)
			break
		}
		c.appendPartial(rest[:i])
		line, found = append(line[:0], c.partialLine...), true
		c.partialLine, rest = c.partialLine[:0], rest[i+1:]
	}
	if !found {
		return len(p), nil
	}
	return len(p), c.draw(line)
}

func (c *latestLine) appendPartial(p []byte) {
	c.partialLine = append(c.partialLine, p[:min(len(p), maxLatestLineSize-len(c.partialLine))]...)
}

func (c *latestLine) end() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.partialLine) == 0 {
		return nil
	}
	return c.draw(c.partialLine)
}

// draw replaces the command's line on the terminal. If that line is followed by other text or has scrolled off the
// screen, it starts a new one.
func (c *latestLine) draw(line []byte) error {
	c.display.mu.Lock()
	defer c.display.mu.Unlock()
	width, height := c.display.terminalSize()
	text := ansi.Truncate(printable(c.tag+string(line)), width, ">")
	if c.style != "" {
		text = c.style + text + colorReset
	}
	up := c.display.lineCount - c.terminalRow
	if c.terminalRow < c.display.frozenLines || up >= height {
		c.terminalRow = c.display.lineCount
		c.display.lineCount++
		_, err := io.WriteString(c.display.terminal, "\r\x1b[K"+text+"\r\n")
		return err
	}
	_, err := fmt.Fprintf(c.display.terminal, "\x1b[%dA\r\x1b[K%s\r\x1b[%dB", up, text, up)
	return err
}

// tabWidth is the distance between a terminal's tab stops.
const tabWidth = 8

// printable removes everything from line that would move the cursor. It expands tabs, and drops escape sequences and
// other control characters.
func printable(line string) string {
	var b strings.Builder
	for i, part := range strings.Split(ansi.Strip(line), "\t") {
		if i > 0 {
			b.WriteString(strings.Repeat(" ", tabWidth-ansi.StringWidth(b.String())%tabWidth))
		}
		b.WriteString(strings.Map(func(r rune) rune {
			if r < ' ' || r == 0x7f {
				return -1
			}
			return r
		}, part))
	}
	return b.String()
}
