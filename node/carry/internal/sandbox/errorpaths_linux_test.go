package sandbox

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/machine"
)

// TestAShortenedFileIsNotLeftOpen turns the garbage collector off, because it would close a leaked file.
func TestAShortenedFileIsNotLeftOpen(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	_, dir := newFolder(t, map[string]string{"a": "1"})
	c := &view.Change{Entry: view.Entry{Size: 1}, Was: view.Entry{Size: 2}, File: filepath.Join(dir, "a")}
	if new(copiedSandbox).startsWithOriginal(t.Context(), c) {
		t.Error("a shorter file starts with the original")
	}
	fds, _ := filepath.Glob("/proc/self/fd/*")
	for _, fd := range fds {
		if target, _ := os.Readlink(fd); target == c.File {
			t.Errorf("%s is still open", target)
		}
	}
}

// TestAnOriginThatSendsNoListingIsRefused answers the request for a missing file of a snapshot with no directories.
func TestAnOriginThatSendsNoListingIsRefused(t *testing.T) {
	l := newLaptop(t, map[string]string{"project/in": "input"})
	l.snapshot(t)
	g := l.lazy
	g.sandboxes.Dial = func(context.Context, string, wire.Key) (io.ReadWriteCloser, error) {
		here, there := net.Pipe()
		go func() {
			defer there.Close()
			r := bufio.NewReader(there)
			_, _ = r.ReadByte() // wire.RequestPeerName
			_, _ = wire.ReadText(r, wire.MaxPeerNameLen)
			_, _ = r.ReadByte() // wire.RequestSnapshot
			_ = wire.DecodeFrame(r, wire.MaxQuerySize, new(wire.SnapshotRequest).Code)
			var empty wire.SnapshotReply
			empty.About.Kept = new(machine.Kept)
			reply, _ := wire.EncodeFrame(wire.ReplySnapshot, empty.Code)
			_, _ = there.Write(reply)
		}()
		return here, nil
	}
	g.Programs = nil
	if err := g.fetch(l.dir, filepath.Join(l.dir, "in")); !errors.Is(err, wire.ErrProtocol) {
		t.Errorf("got %v, want a protocol error", err)
	}
}
