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

// A hostReport prints a line for each machine when it is done, and on a terminal, what is being done with the others. It is safe for
// concurrent use.
type hostReport struct {
	out, errs io.Writer
	width     int  // of the longest name
	live      bool // errs is a terminal, and has a line that changes

	mu     sync.Mutex
	names  []string          // of the machines that are under way, in their order
	steps  map[string]string // what is being done, by name
	waited []string          // machines that waiting has printed a line for
	failed int
}

func newHostReport(out, errs io.Writer, targets []string) *hostReport {
	r := &hostReport{out: out, errs: errs, steps: make(map[string]string)}
	for _, target := range targets {
		r.width = max(r.width, len(hostName(target)))
	}
	f, ok := errs.(*os.File)
	r.live = ok && render.IsTerminal(f)
	return r
}

// doing says what is being done with a machine.
func (r *hostReport) doing(name, step string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.names, name) {
		r.names = append(r.names, name)
	}
	if r.steps[name] != step {
		r.steps[name] = step
		r.draw()
	}
}

// waiting is doing for a step that may take hours. Without a terminal its first call for a machine prints a line.
func (r *hostReport) waiting(name, step string) {
	r.doing(name, step)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.live && !slices.Contains(r.waited, name) {
		r.waited = append(r.waited, name)
		fmt.Fprintf(r.errs, "filch: %s %s\n", name, step)
	}
}

// draw replaces the line that changes. The caller has mu.
func (r *hostReport) draw() {
	if !r.live {
		return
	}
	var all []string
	for _, name := range r.names {
		all = append(all, name+" "+r.steps[name])
	}
	width, _ := render.TerminalSize(os.Stderr)
	io.WriteString(r.errs, render.ClearLine+render.CutLine(strings.Join(all, "   "), width-1))
}

// ended prints what became of a machine.
func (r *hostReport) ended(name, text string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names = slices.DeleteFunc(r.names, func(n string) bool { return n == name })
	if err != nil {
		r.failed++
		text = render.Sanitize(err.Error()) // it may quote the machine
	}
	if r.live {
		io.WriteString(r.errs, render.ClearLine)
	}
	fmt.Fprintf(r.out, "%-*s  %s\n", r.width, name, text)
	r.draw()
}

// close returns the exit code: 1 if a machine failed.
func (r *hostReport) close() error {
	if r.live {
		io.WriteString(r.errs, render.ClearLine)
	}
	if r.failed > 0 {
		return cli.ExitCode(1)
	}
	return nil
}

// copying returns a reader that reports how much of a copy was read.
func (r *hostReport) copying(name string, from io.Reader, size int64) io.Reader {
	return &copied{report: r, name: name, from: from, size: size}
}

type copied struct {
	report     *hostReport
	name       string
	from       io.Reader
	read, size int64
}

// Read implements io.Reader.
func (c *copied) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	c.read += int64(n)
	c.report.doing(c.name, fmt.Sprintf("copying %d%%", 100*c.read/max(1, c.size)))
	return n, err
}
