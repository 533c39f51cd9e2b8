package run

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/home"
)

// A status keeps one line on the terminal that says how far the run is, and
// keeps it out of the way of what is printed. A nil *status is none. It is safe for
// concurrent use.
type statusLine struct {
	terminal   *os.File
	format     func(parallel.Progress) string
	appendOnly bool // what is drawn is not erased: it goes to a file
	startedAt  time.Time
	stop       chan struct{}
	stopped    chan struct{}

	mu        sync.Mutex
	progress  parallel.Progress
	estimator home.Pace
	onScreen  bool // the line is on the screen
}

// statusRedrawInterval is how often the line is drawn: enough to look alive.
const statusRedrawInterval = 200 * time.Millisecond

// status starts to draw how far the run is, if its flags say so; nil: nothing is drawn. With the rules of GNU parallel that goes to files, too.
func (x *execution) startStatusLine(stderr *os.File) *statusLine {
	p := x.plan
	switch {
	case !p.options.print.progressBar && !p.options.print.eta && !p.options.print.progress || p.options.quiet:
		return nil
	case render.IsTerminal(stderr):
		return newStatusLine(stderr, func(now parallel.Progress) string {
			width, _ := render.TerminalSize(stderr)
			return render.ClearLine + now.Line(width-1, p.options.print.progressBar)
		}, false)
	case !p.options.activeDialect().progressWithoutTerminal:
		return nil
	case p.options.print.progressBar:
		return newStatusLine(stderr, parallel.Progress.Zenity, true)
	}
	fmt.Fprintf(stderr, "\nComputers / CPU cores / Max jobs to run\n1:local / %d / %d\n", cli.UsableCPUs(), x.maxJobs)
	return newStatusLine(stderr, func(now parallel.Progress) string { return now.Local(p.options.print.eta) }, true)
}

// newStatusLine starts to draw on a terminal, or in a file that keeps all. close must be called.
func newStatusLine(terminal *os.File, line func(parallel.Progress) string, stays bool) *statusLine {
	s := &statusLine{terminal: terminal, format: line, appendOnly: stays, startedAt: time.Now(), stop: make(chan struct{}), stopped: make(chan struct{})}
	go s.drawLoop()
	return s
}

func (s *statusLine) drawLoop() {
	defer close(s.stopped)
	tick := time.NewTicker(statusRedrawInterval)
	defer tick.Stop()
	for {
		s.update(func(*parallel.Progress) {}, true)
		select {
		case <-tick.C:
		case <-s.stop:
			s.update(func(*parallel.Progress) {}, true)
			s.mu.Lock()
			io.WriteString(s.terminal, "\n") // the last state stays on the screen
			s.onScreen = false
			s.mu.Unlock()
			return
		}
	}
}

// update changes the state, and draws it if asked.
func (s *statusLine) update(change func(*parallel.Progress), show bool) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.progress)
	if !show {
		return
	}
	s.progress.Elapsed = time.Since(s.startedAt)
	left, _ := s.estimator.Left(time.Now(), int(s.progress.Total-s.progress.Done), int(s.progress.Running))
	const longest = 1e9 // seconds; a Duration has room for nine times as many
	s.progress.Least, s.progress.Most = time.Duration(min(left.Least, longest)*float64(time.Second)), time.Duration(min(left.Most, longest)*float64(time.Second))
	io.WriteString(s.terminal, s.format(s.progress))
	s.onScreen = !s.appendOnly
}

func (s *statusLine) taskStarted() { s.update(func(p *parallel.Progress) { p.Running++ }, false) }

// taskEnded counts a task that ran; one that was given up counts for nothing.
func (s *statusLine) taskEnded(failed, counts bool) {
	s.update(func(p *parallel.Progress) {
		p.Running--
		if counts {
			p.Done++
		}
		if failed {
			p.Failed++
		}
	}, false)
}

// recordRunTime records for how long a task ran that has its outcome.
func (s *statusLine) recordRunTime(ran time.Duration) {
	s.update(func(*parallel.Progress) { s.estimator.Add(time.Now(), 1, ran) }, false)
}

func (s *statusLine) taskSkipped() { s.update(func(p *parallel.Progress) { p.Done++ }, false) }

func (s *statusLine) setTotal(n int64) { s.update(func(p *parallel.Progress) { p.Total = n }, false) }

// close draws the line for the last time.
func (s *statusLine) close() {
	if s == nil {
		return
	}
	close(s.stop)
	<-s.stopped
}

// wrapWriter returns a writer to w that takes the line off the screen first. The next
// tick brings it back.
func (s *statusLine) wrapWriter(w io.Writer) io.Writer {
	if s == nil {
		return w
	}
	return statusClearingWriter{s, w}
}

type statusClearingWriter struct {
	s *statusLine
	w io.Writer
}

func (b statusClearingWriter) Write(p []byte) (int, error) {
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	if b.s.onScreen {
		io.WriteString(b.s.terminal, render.ClearLine)
		b.s.onScreen = false
	}
	return b.w.Write(p)
}

// listOnSignal prints the commands that run here, on standard error, each time USR1 comes. The caller calls end.
func (c *client) listOnSignal() (end func()) {
	if c.run.listRequests == nil {
		return func() {}
	}
	return cli.InBackground(context.Background(), func(ctx context.Context) {
		for {
			select {
			case <-c.run.listRequests:
			case <-ctx.Done():
				return
			}
			var rows []parallel.Row
			c.mu.Lock()
			for _, u := range c.unfinished {
				if u.isRunning {
					rows = append(rows, u.Row)
				}
			}
			c.mu.Unlock()
			slices.SortFunc(rows, func(a, b parallel.Row) int { return cmp.Compare(a.Seq, b.Seq) })
			for _, row := range rows {
				fmt.Fprintf(c.run.stderr, "%s: %s\n", c.run.options.activeDialect().programName, c.run.inputs.template.Line(row))
			}
		}
	})
}
