package live

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// A recorder is a Receiver that fails every failEvery-th call of Show, which breaks the stream.
type recorder struct {
	failEvery int

	mu            sync.Mutex
	calls         int
	streams       [2][]byte
	waited, ended bool
	hasGap        bool
}

func (r *recorder) Begin(_ Attempt, waiting bool) ([2]int64, Verdict) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waited = r.waited || waiting
	return [2]int64{int64(len(r.streams[0])), int64(len(r.streams[1]))}, Send
}

func (r *recorder) Show(_ Attempt, stream int, at int64, text []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.calls++; r.failEvery > 0 && r.calls%r.failEvery == 0 {
		return errors.New("broken")
	}
	r.hasGap = r.hasGap || at != int64(len(r.streams[stream]))
	r.streams[stream] = append(r.streams[stream], text...)
	return nil
}

func (r *recorder) Alive(_ Attempt, ended bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ended = ended
}

func (r *recorder) has(stdout, stderr string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return string(r.streams[0]) == stdout && string(r.streams[1]) == stderr
}

// pushed runs a script and pushes its output to r. It closes the script's input once r has the given output.
func pushed(t *testing.T, script string, s Settings, r *recorder, stdout, stderr string) (wasDialogue bool) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reveals what a process waits for")
	}
	runner, err := proc.New(proc.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer runner.Close()
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	defer to.Close()
	var running, receiving sync.WaitGroup
	c := proc.Command{Shell: script, Stdin: from, Printed: new(proc.Printed), Used: new(proc.Used)}
	end := Push(&c, 7, &s, func(context.Context) (io.ReadWriteCloser, error) {
		here, there := net.Pipe()
		receiving.Go(func() {
			_ = Receive(bufio.NewReader(there), there, r)
			there.Close()
		})
		return here, nil
	}, func(err error) { t.Error(err) })
	var result proc.Result
	running.Go(func() { result = runner.Run(t.Context(), c) })
	steady.Until(t, "the output arrives while the command runs", func() bool { return r.has(stdout, stderr) })
	to.Close()
	running.Wait()
	wasDialogue = end(true)
	receiving.Wait()
	result.Stdout.Close()
	result.Stderr.Close()
	if r.hasGap {
		t.Error("the output has a gap or a repetition")
	}
	return wasDialogue
}

func TestOutputContinuesAfterABrokenStream(t *testing.T) {
	const script = "yes | head -c 1000000; echo err >&2; cat"
	pushed(t, script, Settings{From: [2]int64{1, 1}, Dialogue: true}, &recorder{failEvery: 3}, strings.Repeat("y\n", 500_000), "err\n")
}

func TestWaitingForInputBeginsADialogue(t *testing.T) {
	r := new(recorder)
	if !pushed(t, "echo name; echo err >&2; cat", Settings{Dialogue: true}, r, "name\n", "err\n") || !r.waited {
		t.Error("no dialogue has begun")
	}
}

func TestOnlyTheChosenStreamIsPushed(t *testing.T) {
	r := new(recorder)
	if pushed(t, "echo held; echo err >&2; cat", Settings{From: [2]int64{100, 1}}, r, "", "err\n") || !r.has("", "err\n") {
		t.Errorf("%+v", r.streams)
	}
}

func FuzzReceive(f *testing.F) {
	f.Add([]byte("\x01b\x00\x05\x01t\x00\x00\x02hiae"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if Receive(bufio.NewReader(bytes.NewReader(b)), io.Discard, new(recorder)) == nil {
			t.Error("a stream has ended without an error")
		}
	})
}
