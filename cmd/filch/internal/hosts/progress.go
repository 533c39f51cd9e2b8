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

// A progressReport prints the result of each machine. On a terminal, it also maintains a status line with the
// current step of each unfinished machine. It is safe for concurrent use.
type progressReport struct {
	stdout, stderr io.Writer
	nameWidth      int  // length of the longest host name
	isTerminal     bool // stderr is a terminal, so the status line is shown

	mu                    sync.Mutex
	activeHosts           []string          // unfinished machines, in the order in which they began
	currentStepByHost     map[string]string // the current step, by host name
	hostsAnnouncedWaiting []string          // machines for which setWaitingStep has printed a line
	numFailed             int
	isStatusHidden        bool // a prompt may be on the last line
}

func newProgressReport(out, errs io.Writer, targets []string) *progressReport {
	r := &progressReport{stdout: out, stderr: errs, currentStepByHost: make(map[string]string)}
	for _, target := range targets {
		r.nameWidth = max(r.nameWidth, len(hostName(target)))
	}
	f, ok := errs.(*os.File)
	r.isTerminal = ok && render.IsTerminal(f)
	return r
}

// setStep sets the step that the status line shows for a machine.
func (r *progressReport) setStep(name, step string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.activeHosts, name) {
		r.activeHosts = append(r.activeHosts, name)
	}
	if r.currentStepByHost[name] != step {
		r.currentStepByHost[name] = step
		r.drawStatusLine()
	}
}

// setWaitingStep is like setStep, for a step that may take hours. If there is no status line, it prints the step once
// for each machine.
func (r *progressReport) setWaitingStep(name, step string) {
	r.setStep(name, step)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isTerminal && !slices.Contains(r.hostsAnnouncedWaiting, name) {
		r.hostsAnnouncedWaiting = append(r.hostsAnnouncedWaiting, name)
		fmt.Fprintf(r.stderr, "filch: %s %s\n", name, step)
	}
}

// printNotice prints a line about a machine that has no result yet.
func (r *progressReport) printNotice(name, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clearStatusLine()
	fmt.Fprintf(r.stderr, "filch: %s %s\n", name, text)
	r.drawStatusLine()
}

// hideStatusLine leaves the last line of the terminal to prompts, until show is called.
func (r *progressReport) hideStatusLine() (show func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clearStatusLine()
	r.isStatusHidden = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.isStatusHidden = false
		r.drawStatusLine()
	}
}

// clearStatusLine erases the status line. The caller must hold r.mu.
func (r *progressReport) clearStatusLine() {
	if r.isTerminal && !r.isStatusHidden {
		io.WriteString(r.stderr, render.ClearLine)
	}
}

// drawStatusLine redraws the status line. The caller must hold r.mu.
func (r *progressReport) drawStatusLine() {
	if !r.isTerminal || r.isStatusHidden {
		return
	}
	var all []string
	for _, name := range r.activeHosts {
		all = append(all, name+" "+r.currentStepByHost[name])
	}
	width, _ := render.TerminalSize(os.Stderr)
	io.WriteString(r.stderr, render.ClearLine+render.TruncateLine(strings.Join(all, "   "), width-1))
}

// printResult prints the result of a machine, which is err if that is not nil, and otherwise the lines that are not empty.
// Both may contain text from the machine. It also removes the machine from the status line.
func (r *progressReport) printResult(name string, err error, lines ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.activeHosts = slices.DeleteFunc(r.activeHosts, func(n string) bool { return n == name })
	if err != nil {
		r.numFailed++
		lines = []string{err.Error()}
	}
	r.clearStatusLine()
	for _, line := range lines {
		if line != "" {
			fmt.Fprintf(r.stdout, "%-*s  %s\n", r.nameWidth, name, render.Sanitize(line))
		}
	}
	r.drawStatusLine()
}

// close clears the status line. It returns exit code 1 if any machine failed.
func (r *progressReport) close() error {
	if r.isTerminal {
		io.WriteString(r.stderr, render.ClearLine)
	}
	if r.numFailed > 0 {
		return cli.ExitCode(1)
	}
	return nil
}

// trackCopy wraps from, which has size bytes, in a reader that shows the progress of copying on the status line.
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
