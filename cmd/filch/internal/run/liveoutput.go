package run

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"sync"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
)

// A liveOutput is what the command of filch exec --carry has printed so far, here or on another node, and our reader has. When the command has ended only the rest
// is printed. If its node was lost and it ran again, that has to go on where the first output stopped.
type liveOutput struct {
	from   [2]int64     // from how many bytes on standard output and error are shown while the command runs; 0: when it has ended
	joined bool         // standard output and error are one file, pipe or terminal: what comes there is in order
	to     [2]io.Writer // set before the command starts, like stop
	stop   func(error)  // ends the command: its output has no reader any more

	mu   sync.Mutex
	at   [2]int64 // so much is shown
	sums [2]hash.Hash
	over bool
}

// pipedPart is how much the command prints into a pipe before that is shown: a short output comes as a whole, also if its node is lost.
const pipedPart = 1 << 20

func newLiveOutput(std streams) *liveOutput {
	s := &liveOutput{sums: [2]hash.Hash{sha256.New(), sha256.New()}}
	var are [2]os.FileInfo
	for i, f := range []*os.File{std.out, std.err} {
		info, err := f.Stat()
		if are[i] = info; render.IsTerminal(f) {
			s.from[i] = 1
		} else if err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 {
			s.from[i] = pipedPart
		}
	}
	s.joined = are[0] != nil && are[1] != nil && os.SameFile(are[0], are[1])
	return s
}

// errEnough has a node show no more of its command's output before the end.
var errEnough = errors.New("the rest of the output is shown when the command finishes")

// show prints what follows.
func (s *liveOutput) show(stream int, at int64, text []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over || at != s.at[stream] { // the command has begun anew
		return errEnough
	}
	n, err := s.to[stream].Write(text)
	s.sums[stream].Write(text[:n])
	s.at[stream] += int64(n)
	if err != nil {
		s.stop(err)
	}
	return err
}

// wasRead reports whether a program has already received some of the output, so that the command cannot start again.
// On a terminal it can: a line tells the user so. A nil *liveOutput has shown nothing.
func (s *liveOutput) wasRead() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at[0] > 0 && s.from[0] > 1 || s.at[1] > 0 && s.from[1] > 1
}

// follow shows what a command prints that runs here, until end.
func (s *liveOutput) follow(c *proc.Command) (end func()) {
	if s == nil {
		return func() {}
	}
	c.Printed, c.Joined = new(proc.Printed), s.joined
	shown := cli.InBackground(context.Background(), func(ctx context.Context) { c.Printed.Follow(ctx, s.from, s.show) })
	return func() {
		shown()
		c.Printed.End()
	}
}

// settle leaves in the outputs of a command that has ended what is not shown yet.
func (s *liveOutput) settle(f *finished) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.over = true
	var all [2]parallel.Stream
	all[0], all[1] = f.streams()
	for i, stream := range all {
		rest := &remainder{stream, s.at[i]}
		switch {
		case s.at[i] == 0:
		case rest.begins(s.sums[i]):
			all[i] = rest
		case s.from[i] == 1:
			all[i] = parallel.Headed{Head: render.RestartNotice, Stream: stream}
		default:
			f.result.State, f.result.Exit, f.result.Signal = task.Failed, proc.ExitFilchFailed, 0
			f.result.Err = fmt.Errorf("the command had to be restarted, and its new output differs from the %d bytes that were already printed: run it again", s.at[i])
			stream.Close()
			all[i] = outputStream{inlineBlob("")}
		}
	}
	f.stdout, f.stderr = all[0], all[1]
}

// A remainder is a stream without its beginning.
type remainder struct {
	parallel.Stream
	from int64
}

// begins reports whether what is left out has this sum.
func (r *remainder) begins(sum hash.Hash) bool {
	h := sha256.New()
	_, _ = r.Stream.WriteTo(&window{w: h, to: r.from}) // an error of the stream comes again when it is printed
	return string(h.Sum(nil)) == string(sum.Sum(nil))
}

// WriteTo implements parallel.Stream.
func (r *remainder) WriteTo(w io.Writer) (int64, error) {
	n, err := r.Stream.WriteTo(&window{w: w, from: r.from, to: r.Len()})
	return max(0, n-r.from), err
}

// A window passes on the part of a stream between two offsets, and ends the stream behind it.
type window struct {
	w            io.Writer
	from, to, at int64
}

func (w *window) Write(p []byte) (int, error) {
	begin := w.at
	w.at += int64(len(p))
	part := p[min(max(0, w.from-begin), int64(len(p))):min(max(0, w.to-begin), int64(len(p)))]
	if len(part) > 0 {
		if n, err := w.w.Write(part); err != nil {
			return n, err
		}
	}
	if begin >= w.to {
		return 0, io.ErrShortWrite
	}
	return len(p), nil
}
