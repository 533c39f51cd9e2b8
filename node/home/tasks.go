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

// errTasks is the error for tasks that the journal has and that cannot be read.
var errTasks = errors.New("cannot read the tasks of a job")

// tasks are what the tasks of a job are. Those of a job that comes back from the journal are unpacked when one of them is wanted, some thousands at once: a million
// take a tenth of the memory until then, and a restart does not wait for them. Its methods may be called concurrently, but for add and keep.
type tasks struct {
	bodies [][]byte
	packed []*packedTasks // by first
	series *Series        // in place of both
}

// A Series is tasks that are made when they are wanted: a million cost as much as one.
type Series struct {
	N      int
	Record []byte                      // has what Make needs, for the next process; if it is nil, the journal stores every task
	Size   int64                       // bytes of all tasks if Record is nil, and otherwise 0
	Make   func(i int) ([]byte, error) // returns what a task is, encoded; it may be called concurrently
}

// packedTasks are the n tasks from index first on, as a record of the journal.
type packedTasks struct {
	first, n int
	once     sync.Once
	record   []byte // nil: they are in tasks.bodies
	err      error
}

// add takes in tasks from an index on.
func (t *tasks) add(first int, more *bodies) error {
	if first < 0 || first > len(t.bodies) {
		return errTasks
	}
	return more.unpack(t.bodies[first:])
}

// keep takes in a record with tasks that follow those before; false: it has to be unpacked.
func (t *tasks) keep(p *packedTasks, record []byte) bool {
	after := 0
	if n := len(t.packed); n > 0 {
		after = t.packed[n-1].first + t.packed[n-1].n
	}
	if p.first < after || p.n > len(t.bodies)-p.first {
		return false
	}
	p.record = slices.Clone(record)
	t.packed = append(t.packed, p)
	return true
}

// of returns what a task is.
func (t *tasks) of(i int) ([]byte, error) {
	if t.series != nil {
		return t.series.Make(i)
	}
	if at, ok := slices.BinarySearchFunc(t.packed, i, func(p *packedTasks, i int) int { return cmp.Compare(p.first, i) }); ok || at > 0 {
		if !ok {
			at--
		}
		if p := t.packed[at]; i < p.first+p.n {
			if err := t.unpack(p); err != nil {
				return nil, err
			}
		}
	}
	return t.bodies[i], nil
}

func (t *tasks) unpack(p *packedTasks) error {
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
func (t *tasks) all() [][]byte {
	for _, p := range t.packed {
		_ = t.unpack(p)
	}
	return t.bodies
}

// peekTasks reads the beginning of a tasksRecord. ok is false if it is not as tasksRecord writes it.
func peekTasks(text io.Reader) (job uint64, p *packedTasks, size int64, ok bool) {
	d, p := msgpack.NewDecoder(text), new(packedTasks)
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
	Job   uint64   `msgpack:"j"`
	First int      `msgpack:"f"` // index
	Tasks bodies   `msgpack:"b"`
	Files [][]byte `msgpack:"x,omitempty"` // KeptFile.Record of each, in a record without tasks
}

// bodies are tasks as Submission.Bodies has them: for each its length as uvarint, and its bytes.
type bodies struct {
	N    int    `msgpack:"n"`
	Text []byte `msgpack:"t"`
}

// pack takes as many tasks from index first on as fit into one record, but none from index end on. A task that cannot
// be read is stored as empty.
func (t *tasks) pack(first, end int) (b bodies) {
	for i := first; i < end && len(b.Text) < recordSize; i++ {
		one, _ := t.of(i)
		b.Text = append(binary.AppendUvarint(b.Text, uint64(len(one))), one...)
		b.N++
	}
	return b
}

// unpack puts the tasks into room, which has to be large enough.
func (b *bodies) unpack(room [][]byte) error {
	if b.N < 0 || b.N > len(room) {
		return errTasks
	}
	text := b.Text
	for i := range b.N {
		length, n := binary.Uvarint(text)
		if n <= 0 || length > uint64(len(text)-n) {
			return errTasks
		}
		end := n + int(length)
		room[i] = text[n:end:end]
		text = text[end:]
	}
	return nil
}
