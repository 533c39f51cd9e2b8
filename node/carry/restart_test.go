package carry

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/exec/view"
)

// plainNode returns sandboxes that reach their home with dial. They must be closed inside the test's bubble.
func plainNode(t *testing.T, dial func() (io.ReadWriteCloser, error)) *Sandboxes {
	dir := t.TempDir()
	return &Sandboxes{
		Plain: true,
		Rooms: []func() (string, func(), error){func() (string, func(), error) { return dir, func() {}, os.MkdirAll(dir, 0o700) }},
		Dial:  func(context.Context, string, Key) (io.ReadWriteCloser, error) { return dial() },
	}
}

// TestASleepingHomeFailsNoCommand checks that a command which cannot reach its home restarts, also if it is cancelled while it waits. A home
// that keeps granting tasks but never answers is a fault of the node.
func TestASleepingHomeFailsNoCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := plainNode(t, func() (io.ReadWriteCloser, error) { return nil, errors.New("no route to host") })
		defer s.Close()
		ctx, cancel := context.WithTimeout(t.Context(), homeUnreachableTimeout/2)
		defer cancel()
		if res, _ := s.Run(ctx, nil, proc.Command{}, Place{}); res.State != task.Cancelled {
			t.Errorf("a command whose lease has ended: %+v", res.Outcome)
		}
		for round := 1; round <= maxRestarts+1; round++ {
			var commands sync.WaitGroup
			for range 2 * maxRestarts {
				commands.Go(func() {
					res, _ := s.Run(t.Context(), nil, proc.Command{}, Place{})
					if restarts := res.State == task.Cancelled && errors.As(res.Err, new(*Later)); restarts != (round <= maxRestarts) {
						t.Errorf("round %d: %+v", round, res.Outcome)
					}
				})
			}
			commands.Wait()
		}
	})
}

// TestASlowListIsAwaited has a home take ten minutes to list its directory, as a large one may on a busy machine.
func TestASlowListIsAwaited(t *testing.T) {
	f, _ := folder(t, map[string]string{"a": "1"})
	synctest.Test(t, func(t *testing.T) {
		s := plainNode(t, func() (io.ReadWriteCloser, error) {
			here, there := net.Pipe()
			time.AfterFunc(10*time.Minute, func() { _ = f.Serve(there) })
			return here, nil
		})
		defer s.Close()
		s.space.statDisk = func(string) (int64, int64, error) { return 0, 0, nil } // the command goes no further than its list
		if res, _ := s.Run(t.Context(), nil, proc.Command{}, Place{}); !errors.As(res.Err, new(*noSpaceError)) {
			t.Errorf("%+v", res.Outcome)
		}
	})
}

// TestCommandsShareAWalk checks that commands which arrive during a walk share the next one, and never get the walk that was under way.
func TestCommandsShareAWalk(t *testing.T) {
	var s sharedScan
	var walks atomic.Int64
	walk := func() ([]view.Entry, error) { return []view.Entry{{Size: walks.Add(1)}}, nil }
	arrival := s.numStarted.Load()
	var lateArrival uint64
	_, _ = s.walkAfter(arrival, func() ([]view.Entry, error) {
		lateArrival = s.numStarted.Load()
		return walk()
	})
	if got, _ := s.walkAfter(arrival, walk); got[0].Size != 1 {
		t.Errorf("a command that arrived before the first walk got walk %d", got[0].Size)
	}
	if got, _ := s.walkAfter(lateArrival, walk); got[0].Size != 2 {
		t.Errorf("a command that arrived during the first walk got walk %d", got[0].Size)
	}
}

func TestFileNamesAreEscaped(t *testing.T) {
	for name, want := range map[string][2]string{
		"/a/größe.txt":   {"/a/größe.txt", "/a/größe.txt"},
		"/it's $x":       {"/it's $x", `'/it'\''s $x'`},
		"/\x1b[2J\n\x9b": {`/\x1b[2J\n\x9b`, `$'/\x1b[2J\n\x9b'`},
		"/\u202e'":       {`/\u202e'`, `$'/\u202e\''`},
	} {
		if got := [2]string{Printable(name), ShellWord(name)}; got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}
