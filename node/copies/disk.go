package copies

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/node/copies/quorum"
	"github.com/filchsched/filch/node/journal"
)

// The first byte of each record in a log's journal is its kind. The rest is a msgpack map, or an unmodified record of
// the job. Later releases read these records, so a map may only gain keys.
const (
	recordHead  = 1
	recordState = 2 // a quorum.Copy; on the home it names the successor, if any
	recordOfJob = 3
	recordWhole = 4 // on a successor's home: the log is complete, so members may vote for it
	recordBegun = 5 // on a successor's home: it has won the vote
)

// A file is a log on this node's disk.
type file struct {
	dir string

	mu    sync.Mutex
	log   *journal.Log // nil once closed or deleted; mu guards this and the fields below
	head  Head
	copy  quorum.Copy
	whole bool
	begun bool
	sums  []uint64           // the records' checksums, which the home needs when it starts
	reads map[string]*cursor // keyed by the member that the records are for
}

// A cursor is a position in a log. It lets a long log be read once, rather than from the start for each message.
type cursor struct {
	at   uint64 // number of the job's next record
	next func() ([]byte, error, bool)
	stop func()
}

// maxReads is the maximum number of cursors per log. Each holds an open file.
const maxReads = 8

var errForgotten = errors.New("the job's replica has been deleted")

// path returns the directory of a job's log.
func (c *Copies) path(job string) string {
	return filepath.Join(c.Dir, strings.Replace(job, "/", "_", 1))
}

// openFile opens the log in a directory.
func (c *Copies) openFile(dir string) (*file, error) {
	f := &file{dir: dir, reads: make(map[string]*cursor)}
	return f, f.open(c.Log.Warn)
}

// open opens and replays the journal. f.mu must be held, unless f is new.
func (f *file) open(warn func(string, ...any)) (err error) {
	lost := func(err error) { warn("part of a job's replica is lost", "dir", f.dir, "err", err) }
	f.log, err = journal.Open(f.dir, func(b []byte) {
		if err := f.took(b); err != nil {
			lost(err)
		}
	}, func(err error) {
		if !errors.Is(err, journal.ErrUnsynced) {
			f.damaged()
		}
		lost(err)
	})
	return err
}

// damaged notes that records have been lost. f.mu must be held, unless f is new.
func (f *file) damaged() { f.copy.Damaged, f.copy.Needs = true, 0 }

// renew discards the log's content and starts over with head and state. f.mu must be held.
func (f *file) renew(head *Head, state quorum.Copy) error {
	if f.log == nil {
		return errForgotten
	}
	for member := range f.reads {
		f.leave(member)
	}
	err := f.log.Snapshot(func() iter.Seq[[]byte] {
		return slices.Values([][]byte{encode(recordHead, head), encode(recordState, state)})
	})
	if err == nil {
		f.head, f.copy = *head, state
	}
	return err
}

// took applies a record that was replayed from disk.
func (f *file) took(b []byte) (err error) {
	if len(b) == 0 {
		return errors.New("empty record")
	}
	switch b[0] {
	case recordHead:
		err = msgpack.Unmarshal(b[1:], &f.head)
	case recordState:
		was := f.copy
		err = msgpack.Unmarshal(b[1:], &f.copy)
		f.copy.Records, f.copy.Sum, f.copy.Damaged = was.Records, was.Sum, f.copy.Needs > 0
		if was.Damaged {
			f.copy.Damaged, f.copy.Needs = true, was.Needs
		}
	case recordOfJob:
		f.copy = f.copy.Wrote(b[1:])
		f.sums = append(f.sums, f.copy.Sum)
	case recordWhole:
		f.whole = true
	case recordBegun:
		f.begun = true
	default:
		err = fmt.Errorf("a job's replica contains the unknown record type %d, possibly from a newer release", b[0])
	}
	return err
}

// write appends a record and returns once it is durable. f.mu must be held.
func (f *file) write(kind byte, v any) error {
	if f.log == nil {
		return errForgotten
	}
	return f.log.Append(encode(kind, v), nil)
}

func encode(kind byte, v any) []byte {
	b, ok := v.([]byte)
	if !ok {
		b, _ = msgpack.Marshal(v) // encoding cannot fail for these record types
	}
	return append([]byte{kind}, b...)
}

// set saves the replica's new state, if it has changed.
func (f *file) set(next quorum.Copy) error {
	if next == f.copy {
		return nil
	}
	if err := f.write(recordState, next); err != nil {
		return err
	}
	f.copy = next
	return nil
}

// read returns the job's records in [first, end) for a member. It stops early after about batch bytes. f.mu must be
// held.
func (f *file) read(member string, first, end uint64, warn func(string, ...any)) (some [][]byte, err error) {
	c := f.reads[member]
	if c == nil || c.at != first {
		c = f.seek(member, warn)
	}
	for size := 0; c.at < end && size < batch; {
		b, err, ok := c.next()
		if err != nil || !ok {
			f.leave(member)
			return some, err
		}
		if len(b) == 0 || b[0] != recordOfJob {
			continue
		}
		if c.at >= first {
			some = append(some, bytes.Clone(b[1:]))
			size += len(b)
		}
		c.at++
	}
	if c.at >= end {
		f.leave(member)
	}
	return some, nil
}

// seek returns a new cursor for a member at the start of the log, evicting other cursors if necessary. f.mu must be
// held.
func (f *file) seek(member string, warn func(string, ...any)) *cursor {
	f.leave(member)
	for other := range f.reads {
		if len(f.reads) >= maxReads {
			f.leave(other)
		}
	}
	c := &cursor{}
	c.next, c.stop = iter.Pull2(journal.Read(f.dir, func(err error) {
		f.damaged() // f.mu is held, because only read calls next
		warn("part of a job's replica is lost", "dir", f.dir, "err", err)
	}))
	f.reads[member] = c
	return c
}

// leave closes a member's cursor. f.mu must be held.
func (f *file) leave(member string) {
	if c := f.reads[member]; c != nil {
		c.stop()
		delete(f.reads, member)
	}
}

// shut closes the cursors and the journal. f.mu must be held.
func (f *file) shut() {
	for member := range f.reads {
		f.leave(member)
	}
	if f.log != nil {
		_ = f.log.Close() // all acknowledged data is already synced
		f.log = nil
	}
}

// remove deletes the log.
func (f *file) remove() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.shut()
	_ = os.RemoveAll(f.dir)
}

func (f *file) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.shut()
}
