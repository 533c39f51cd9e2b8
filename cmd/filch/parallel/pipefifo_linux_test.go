package parallel

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/testbed/steady"
)

// A fullInput has more in its pipe than a named one holds.
type fullInput struct{}

const fullSize = 512 << 10

func (fullInput) Open() (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	_, err = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, fullSize)
	if err == nil {
		_, err = w.Write(make([]byte, fullSize))
	}
	return r, errors.Join(err, w.Close())
}

func (fullInput) Close() error { return nil }
func (fullInput) Len() int64   { return fullSize }

// TestFifoWithoutReader: a command that never opens its named pipe holds nothing up, however far the writer is when it ends.
func TestFifoWithoutReader(t *testing.T) {
	for range steady.Rounds(100, 300) {
		n := &namedInput{Input: fullInput{}, name: t.TempDir() + "/fifo", mkfifo: func(path string) error { return unix.Mkfifo(path, 0o600) }}
		in, err := n.Open()
		if err != nil {
			t.Fatal(err)
		}
		in.Close()
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
