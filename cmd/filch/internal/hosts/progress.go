package hosts

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
)

// A progressReport prints a line for each machine when it is done, and on a terminal, what is being done with the others. It is safe for
// concurrent use.
type progressReport struct {
	stdout, stderr io.Writer
	nameWidth      int  // of the longest name
	isTerminal     bool // errs is a terminal, and has a line that changes

	mu            sync.Mutex
	activeHosts   []string          // of the machines that are under way, in their order
	steps         map[string]string // what is being done, by name
	waitAnnounced []string          // machines that waiting has printed a line for
	numFailed     int
}

func newProgressReport(out, errs io.Writer, targets []string) *progressReport {
	r := &progressReport{stdout: out, stderr: errs, steps: make(map[string]string)}
	for _, target := range targets {
		r.nameWidth = max(r.nameWidth, len(hostName(target)))
	}
	f, ok := errs.(*os.File)
	r.isTerminal = ok && render.IsTerminal(f)
	return r
}

// setStep says what is being done with a machine.
func (r *progressReport) setStep(name, step string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.activeHosts, name) {
		r.activeHosts = append(r.activeHosts, name)
	}
	if r.steps[name] != step {
		r.steps[name] = step
		r.drawStatusLine()
	}
}

// setWaitingStep is doing for a step that may take hours. Without a terminal its first call for a machine prints a line.
func (r *progressReport) setWaitingStep(name, step string) {
	r.setStep(name, step)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isTerminal && !slices.Contains(r.waitAnnounced, name) {
		r.waitAnnounced = append(r.waitAnnounced, name)
		fmt.Fprintf(r.stderr, "filch: %s %s\n", name, step)
	}
}

// drawStatusLine replaces the line that changes. The caller has mu.
func (r *progressReport) drawStatusLine() {
	if !r.isTerminal {
		return
	}
	var all []string
	for _, name := range r.activeHosts {
		all = append(all, name+" "+r.steps[name])
	}
	width, _ := render.TerminalSize(os.Stderr)
	io.WriteString(r.stderr, render.ClearLine+render.CutLine(strings.Join(all, "   "), width-1))
}

// printResult prints what became of a machine.
func (r *progressReport) printResult(name, text string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.activeHosts = slices.DeleteFunc(r.activeHosts, func(n string) bool { return n == name })
	if err != nil {
		r.numFailed++
		text = render.Sanitize(err.Error()) // it may quote the machine
	}
	if r.isTerminal {
		io.WriteString(r.stderr, render.ClearLine)
	}
	fmt.Fprintf(r.stdout, "%-*s  %s\n", r.nameWidth, name, text)
	r.drawStatusLine()
}

// close returns the exit code: 1 if a machine failed.
func (r *progressReport) close() error {
	if r.isTerminal {
		io.WriteString(r.stderr, render.ClearLine)
	}
	if r.numFailed > 0 {
		return cli.ExitCode(1)
	}
	return nil
}

// trackCopy returns a reader that reports how much of a copy was read.
func (r *progressReport) trackCopy(name string, from io.Reader, size int64) io.Reader {
	return &progressReader{report: r, hostName: name, source: from, size: size}
}

type progressReader struct {
	report          *progressReport
	hostName        string
	source          io.Reader
	bytesRead, size int64
}

// Read implements io.Reader.
func (c *progressReader) Read(p []byte) (int, error) {
	n, err := c.source.Read(p)
	c.bytesRead += int64(n)
	c.report.setStep(c.hostName, fmt.Sprintf("copying %d%%", 100*c.bytesRead/max(1, c.size)))
	return n, err
}
