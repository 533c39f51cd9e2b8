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
	thresholds   [2]int64     // from how many bytes on standard output and error are shown while the command runs; 0: when it has ended
	sameFile     bool         // standard output and error are one file, pipe or terminal: what comes there is in order
	writers      [2]io.Writer // set before the command starts, like stop
	onWriteError func(error)  // ends the command: its output has no reader any more

	mu          sync.Mutex
	bytesShown  [2]int64 // so much is shown
	shownHashes [2]hash.Hash
	finished    bool
}

// pipeStreamThreshold is how much the command prints into a pipe before that is shown: a short output comes as a whole, also if its node is lost.
const pipeStreamThreshold = 1 << 20

func newLiveOutput(std streams) *liveOutput {
	l := &liveOutput{shownHashes: [2]hash.Hash{sha256.New(), sha256.New()}}
	var are [2]os.FileInfo
	for i, f := range []*os.File{std.out, std.err} {
		info, err := f.Stat()
		if are[i] = info; render.IsTerminal(f) {
			l.thresholds[i] = 1
		} else if err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 {
			l.thresholds[i] = pipeStreamThreshold
		}
	}
	l.sameFile = are[0] != nil && are[1] != nil && os.SameFile(are[0], are[1])
	return l
}

// errStopStreaming has a node show no more of its command's output before the end.
var errStopStreaming = errors.New("the rest of the output is shown when the command finishes")

// show prints what follows.
func (l *liveOutput) show(stream int, at int64, text []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.finished || at != l.bytesShown[stream] { // the command has begun anew
		return errStopStreaming
	}
	n, err := l.writers[stream].Write(text)
	l.shownHashes[stream].Write(text[:n])
	l.bytesShown[stream] += int64(n)
	if err != nil {
		l.onWriteError(err)
	}
	return err
}

// wasRead reports whether a program has already received some of the output, so that the command cannot start again.
// On a terminal it can: a line tells the user so. A nil *liveOutput has shown nothing.
func (l *liveOutput) wasRead() bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytesShown[0] > 0 && l.thresholds[0] > 1 || l.bytesShown[1] > 0 && l.thresholds[1] > 1
}

// follow shows what a command prints that runs here, until end.
func (l *liveOutput) follow(c *proc.Command) (end func()) {
	if l == nil {
		return func() {}
	}
	c.Printed, c.Joined = new(proc.Printed), l.sameFile
	shown := cli.InBackground(context.Background(), func(ctx context.Context) { c.Printed.Follow(ctx, l.thresholds, l.show) })
	return func() {
		shown()
		c.Printed.End()
	}
}

// trimShown leaves in the outputs of a command that has ended what is not shown yet.
func (l *liveOutput) trimShown(f *finishedTask) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.finished = true
	var all [2]parallel.Stream
	all[0], all[1] = f.streams()
	for i, stream := range all {
		rest := &streamSuffix{stream, l.bytesShown[i]}
		switch {
		case l.bytesShown[i] == 0:
		case rest.prefixMatches(l.shownHashes[i]):
			all[i] = rest
		case l.thresholds[i] == 1:
			all[i] = parallel.Headed{Head: render.RestartNotice, Stream: stream}
		default:
			f.result.State, f.result.Exit, f.result.Signal = task.Failed, proc.ExitFilchFailed, 0
			f.result.Err = fmt.Errorf("the command had to be restarted, and its new output differs from the %d bytes that were already printed: run it again", l.bytesShown[i])
			stream.Close()
			all[i] = outputStream{inlineBlob("")}
		}
	}
	f.stdout, f.stderr = all[0], all[1]
}

// A remainder is a stream without its beginning.
type streamSuffix struct {
	parallel.Stream
	offset int64
}

// prefixMatches reports whether what is left out has this sum.
func (r *streamSuffix) prefixMatches(sum hash.Hash) bool {
	h := sha256.New()
	_, _ = r.Stream.WriteTo(&rangeWriter{w: h, end: r.offset}) // an error of the stream comes again when it is printed
	return string(h.Sum(nil)) == string(sum.Sum(nil))
}

// WriteTo implements parallel.Stream.
func (r *streamSuffix) WriteTo(w io.Writer) (int64, error) {
	n, err := r.Stream.WriteTo(&rangeWriter{w: w, start: r.offset, end: r.Len()})
	return max(0, n-r.offset), err
}

// A window passes on the part of a stream between two offsets, and ends the stream behind it.
type rangeWriter struct {
	w                  io.Writer
	start, end, offset int64
}

func (w *rangeWriter) Write(p []byte) (int, error) {
	begin := w.offset
	w.offset += int64(len(p))
	part := p[min(max(0, w.start-begin), int64(len(p))):min(max(0, w.end-begin), int64(len(p)))]
	if len(part) > 0 {
		if n, err := w.w.Write(part); err != nil {
			return n, err
		}
	}
	if begin >= w.end {
		return 0, io.ErrShortWrite
	}
	return len(p), nil
}
