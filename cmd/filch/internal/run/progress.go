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
type status struct {
	terminal *os.File
	line     func(parallel.Progress) string
	stays    bool // what is drawn is not erased: it goes to a file
	begun    time.Time
	stop     chan struct{}
	stopped  chan struct{}

	mu    sync.Mutex
	now   parallel.Progress
	pace  home.Pace
	shown bool // the line is on the screen
}

// statusPeriod is how often the line is drawn: enough to look alive.
const statusPeriod = 200 * time.Millisecond

// status starts to draw how far the run is, if its flags say so; nil: nothing is drawn. With the rules of GNU parallel that goes to files, too.
func (x *execution) newStatus(stderr *os.File) *status {
	p := x.plan
	switch {
	case !p.options.print.bar && !p.options.print.eta && !p.options.print.progress || p.options.quiet:
		return nil
	case render.IsTerminal(stderr):
		return newStatus(stderr, func(now parallel.Progress) string {
			width, _ := render.TerminalSize(stderr)
			return render.ClearLine + now.Line(width-1, p.options.print.bar)
		}, false)
	case !p.options.speaks().drawsInFiles:
		return nil
	case p.options.print.bar:
		return newStatus(stderr, parallel.Progress.Zenity, true)
	}
	fmt.Fprintf(stderr, "\nComputers / CPU cores / Max jobs to run\n1:local / %d / %d\n", cli.UsableCPUs(), x.jobs)
	return newStatus(stderr, func(now parallel.Progress) string { return now.Local(p.options.print.eta) }, true)
}

// newStatus starts to draw on a terminal, or in a file that keeps all. close must be called.
func newStatus(terminal *os.File, line func(parallel.Progress) string, stays bool) *status {
	s := &status{terminal: terminal, line: line, stays: stays, begun: time.Now(), stop: make(chan struct{}), stopped: make(chan struct{})}
	go s.draw()
	return s
}

func (s *status) draw() {
	defer close(s.stopped)
	tick := time.NewTicker(statusPeriod)
	defer tick.Stop()
	for {
		s.update(func(*parallel.Progress) {}, true)
		select {
		case <-tick.C:
		case <-s.stop:
			s.update(func(*parallel.Progress) {}, true)
			s.mu.Lock()
			io.WriteString(s.terminal, "\n") // the last state stays on the screen
			s.shown = false
			s.mu.Unlock()
			return
		}
	}
}

// update changes the state, and draws it if asked.
func (s *status) update(change func(*parallel.Progress), show bool) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.now)
	if !show {
		return
	}
	s.now.Elapsed = time.Since(s.begun)
	left, _ := s.pace.Left(time.Now(), int(s.now.Total-s.now.Done), int(s.now.Running))
	const longest = 1e9 // seconds; a Duration has room for nine times as many
	s.now.Least, s.now.Most = time.Duration(min(left.Least, longest)*float64(time.Second)), time.Duration(min(left.Most, longest)*float64(time.Second))
	io.WriteString(s.terminal, s.line(s.now))
	s.shown = !s.stays
}

func (s *status) started() { s.update(func(p *parallel.Progress) { p.Running++ }, false) }

// ended counts a task that ran; one that was given up counts for nothing.
func (s *status) ended(failed, counts bool) {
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

// took records for how long a task ran that has its outcome.
func (s *status) took(ran time.Duration) {
	s.update(func(*parallel.Progress) { s.pace.Add(time.Now(), 1, ran) }, false)
}

func (s *status) skipped() { s.update(func(p *parallel.Progress) { p.Done++ }, false) }

func (s *status) total(n int64) { s.update(func(p *parallel.Progress) { p.Total = n }, false) }

// close draws the line for the last time.
func (s *status) close() {
	if s == nil {
		return
	}
	close(s.stop)
	<-s.stopped
}

// beside returns a writer to w that takes the line off the screen first. The next
// tick brings it back.
func (s *status) beside(w io.Writer) io.Writer {
	if s == nil {
		return w
	}
	return besideStatus{s, w}
}

type besideStatus struct {
	s *status
	w io.Writer
}

func (b besideStatus) Write(p []byte) (int, error) {
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	if b.s.shown {
		io.WriteString(b.s.terminal, render.ClearLine)
		b.s.shown = false
	}
	return b.w.Write(p)
}

// listOnSignal prints the commands that run here, on standard error, each time USR1 comes. The caller calls end.
func (c *client) listOnSignal() (end func()) {
	if c.run.listing == nil {
		return func() {}
	}
	return cli.InBackground(context.Background(), func(ctx context.Context) {
		for {
			select {
			case <-c.run.listing:
			case <-ctx.Done():
				return
			}
			var rows []parallel.Row
			c.mu.Lock()
			for _, u := range c.open {
				if u.runs {
					rows = append(rows, u.Row)
				}
			}
			c.mu.Unlock()
			slices.SortFunc(rows, func(a, b parallel.Row) int { return cmp.Compare(a.Seq, b.Seq) })
			for _, row := range rows {
				fmt.Fprintf(c.run.errors, "%s: %s\n", c.run.options.speaks().program, c.run.inputs.template.Line(row))
			}
		}
	})
}
