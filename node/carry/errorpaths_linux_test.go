package carry

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/replace"
	"github.com/filchsched/filch/node/machine"
)

// TestAShortenedFileIsNotLeftOpen turns the garbage collector off, because it would close a leaked file.
func TestAShortenedFileIsNotLeftOpen(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	_, dir := folder(t, map[string]string{"a": "1"})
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
	g := l.snapshot(t).machine.(*lazySnapshot)
	g.sandboxes.Dial = func(context.Context, string, Key) (io.ReadWriteCloser, error) {
		here, there := net.Pipe()
		go func() {
			defer there.Close()
			r := bufio.NewReader(there)
			_, _ = r.ReadByte() // requestPeerName
			_, _ = readText(r, maxPeerNameLen)
			_, _ = r.ReadByte() // requestSnapshot
			_ = decodeFrame(r, maxQuerySize, new(snapshotRequest).code)
			var empty snapshotReply
			empty.About.Kept = new(machine.Kept)
			reply, _ := encodeFrame(replySnapshot, empty.code)
			_, _ = there.Write(reply)
		}()
		return here, nil
	}
	g.Programs = nil
	if err := g.fetch(l.dir, filepath.Join(l.dir, "in")); !errors.Is(err, errProtocol) {
		t.Errorf("got %v, want a protocol error", err)
	}
}

// TestAFailedLstatIsNotAMissingFile uses a name that is too long to be examined, even by root.
func TestAFailedLstatIsNotAMissingFile(t *testing.T) {
	f, _ := folder(t, nil)
	name := strings.Repeat("n", 300)
	if reply := f.answerEdits(&machineQuery{Began: 5, Knows: []pathValue{{Path: name}}}); reply.Edited != name || reply.Clock != 5 {
		t.Error("the file counts as unedited")
	}
	if !f.isLockFile(name, false) {
		t.Error("the file does not count as a lock file")
	}
	c := commit{folder: f, premises: premises{Files: []filePremise{{Entry: view.Entry{Path: name, Version: 1}}}}}
	if c.validate() == nil {
		t.Error("the file counts as unchanged")
	}
	d := &delivery{deleted: make([]fileChange, 1), files: make([]stagedFile, 1)}
	d.begin(f.root)
	defer d.tx.Close()
	d.deleted[0].Path, d.files[0].Path, d.files[0].Op = name, "new", view.Created
	f.checkMoves(d)
	if d.conflict == nil {
		t.Error("the file counts as having no attributes")
	}
	if err := d.tx.Probe(name, replace.Writers); !isConflict(err) {
		t.Error("the file counts as idle")
	}
	if _, sure := d.tx.Inherited(name).NewPerm(0o644, 0, false); sure {
		t.Error("the directory counts as having no default ACL")
	}
}
