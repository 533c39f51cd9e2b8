package home

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/vmihailenco/msgpack/v5"
)

// errUnreadableTasks is the error for tasks that the journal has and that cannot be read.
var errUnreadableTasks = errors.New("cannot read the tasks of a job")

// taskBodies are what the tasks of a job are. Those of a job that comes back from the journal are unpacked when one of them is wanted, some thousands at once: a million
// take a tenth of the memory until then, and a restart does not wait for them. Its methods may be called concurrently, but for add and keep.
type taskBodies struct {
	bodies     [][]byte
	compressed []*compressedTasks // by first
	series     *Series            // in place of both
}

// A Series is tasks that are made when they are wanted: a million cost as much as one.
type Series struct {
	N      int
	Record []byte                      // has what Make needs, for the next process; if it is nil, the journal stores every task
	Size   int64                       // bytes of all tasks if Record is nil, and otherwise 0
	Make   func(i int) ([]byte, error) // returns what a task is, encoded; it may be called concurrently
}

// compressedTasks are the n tasks from index first on, as a record of the journal.
type compressedTasks struct {
	first, n int
	once     sync.Once
	record   []byte // nil: they are in tasks.bodies
	err      error
}

// add takes in tasks from an index on.
func (t *taskBodies) add(first int, more *packedBodies) error {
	if first < 0 || first > len(t.bodies) {
		return errUnreadableTasks
	}
	return more.unpackInto(t.bodies[first:])
}

// keepCompressed takes in a record with tasks that follow those before; false: it has to be unpacked.
func (t *taskBodies) keepCompressed(p *compressedTasks, record []byte) bool {
	after := 0
	if n := len(t.compressed); n > 0 {
		after = t.compressed[n-1].first + t.compressed[n-1].n
	}
	if p.first < after || p.n > len(t.bodies)-p.first {
		return false
	}
	p.record = slices.Clone(record)
	t.compressed = append(t.compressed, p)
	return true
}

// body returns what a task is.
func (t *taskBodies) body(i int) ([]byte, error) {
	if t.series != nil {
		return t.series.Make(i)
	}
	if at, ok := slices.BinarySearchFunc(t.compressed, i, func(p *compressedTasks, i int) int { return cmp.Compare(p.first, i) }); ok || at > 0 {
		if !ok {
			at--
		}
		if p := t.compressed[at]; i < p.first+p.n {
			if err := t.decompress(p); err != nil {
				return nil, err
			}
		}
	}
	return t.bodies[i], nil
}

func (t *taskBodies) decompress(p *compressedTasks) error {
	p.once.Do(func() {
		var all tasksRecord
		_, text, err := new(inflater).decode(p.record)
		if err == nil {
			err = msgpack.Unmarshal(text, &all)
		}
		if err == nil {
			err = t.add(p.first, &all.Tasks)
		}
		p.err, p.record = err, nil
	})
	return p.err
}

// all returns what each task is. Tasks that cannot be read are nil; of a series there is none.
func (t *taskBodies) all() [][]byte {
	for _, p := range t.compressed {
		_ = t.decompress(p)
	}
	return t.bodies
}

// peekTasks reads the beginning of a tasksRecord. ok is false if it is not as tasksRecord writes it.
func peekTasks(text io.Reader) (job uint64, p *compressedTasks, size int64, ok bool) {
	d, p := msgpack.NewDecoder(text), new(compressedTasks)
	n, err := d.DecodeMapLen()
	for ; n > 0 && err == nil; n-- {
		var key string
		if key, err = d.DecodeString(); err != nil {
			break
		}
		switch key {
		case "j":
			job, err = d.DecodeUint64()
		case "f":
			p.first, err = d.DecodeInt()
		case "b":
			var inner int
			if inner, err = d.DecodeMapLen(); err == nil {
				n += inner
			}
		case "n":
			p.n, err = d.DecodeInt()
		case "t":
			length, err := d.DecodeBytesLen()
			return job, p, int64(length), err == nil && p.n > 0
		default:
			return 0, nil, 0, false
		}
	}
	return 0, nil, 0, false
}

type tasksRecord struct {
	Job   uint64       `msgpack:"j"`
	First int          `msgpack:"f"` // index
	Tasks packedBodies `msgpack:"b"`
	Files [][]byte     `msgpack:"x,omitempty"` // KeptFile.Record of each, in a record without tasks
}

// packedBodies are tasks as Submission.Bodies has them: for each its length as uvarint, and its bytes.
type packedBodies struct {
	N    int    `msgpack:"n"`
	Text []byte `msgpack:"t"`
}

// pack takes as many tasks from index first on as fit into one record, but none from index end on. A task that cannot
// be read is stored as empty.
func (t *taskBodies) pack(first, end int) (b packedBodies) {
	for i := first; i < end && len(b.Text) < targetRecordSize; i++ {
		one, _ := t.body(i)
		b.Text = append(binary.AppendUvarint(b.Text, uint64(len(one))), one...)
		b.N++
	}
	return b
}

// unpackInto puts the tasks into room, which has to be large enough.
func (b *packedBodies) unpackInto(room [][]byte) error {
	if b.N < 0 || b.N > len(room) {
		return errUnreadableTasks
	}
	text := b.Text
	for i := range b.N {
		length, n := binary.Uvarint(text)
		if n <= 0 || length > uint64(len(text)-n) {
			return errUnreadableTasks
		}
		end := n + int(length)
		room[i] = text[n:end:end]
		text = text[end:]
	}
	return nil
}
