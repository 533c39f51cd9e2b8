package parallel

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// A Robin is a Feed of as many rows as run at a time. Their commands get the blocks of a stream while they run: each block goes to one that has read what
// it had.
type Robin struct {
	from *Pipe
	jobs int
	turn bool // commands get all blocks in turn, so that the same stream is always divided in the same way
	late bool // a command has not started when its turn came: none waits for another one any more

	members []*member
	any     chan *block // for whichever command is first
	closed  chan struct{}
	once    sync.Once
}

// RoundRobin returns the rows. It closes from.
func RoundRobin(from *Pipe, jobs int, turn bool) *Robin {
	return &Robin{from: from, jobs: jobs, turn: turn, any: make(chan *block), closed: make(chan struct{})}
}

// Next returns a row for each of the first blocks, and io.EOF when the commands have taken the others.
func (r *Robin) Next() (Row, error) {
	for len(r.members) == r.jobs {
		b, err := r.from.next()
		if err != nil {
			r.end()
			return Row{}, err
		}
		if err := r.give(b); err != nil {
			b.free()
			return Row{}, err
		}
	}
	b, err := r.from.next()
	if err != nil {
		r.end()
		return Row{}, err
	}
	m := &member{robin: r, first: b, got: len(b.header) + len(b.data), own: make(chan *block), over: make(chan struct{})}
	r.members = append(r.members, m)
	return Row{Seq: uint64(len(r.members)), Stdin: m}, nil
}

// startsWithin is how long a command may take to start before the others get blocks out of turn.
const startsWithin = 5 * time.Second

// pipeKeeps is how many bytes a command can have got before it reads: as many as Linux keeps in a pipe.
const pipeKeeps = 64 << 10

// give waits for a command that takes a block; io.EOF: all have ended. The next command gets the block if its pipe holds all that it has got, since then it
// need not have read it; so a short stream is divided evenly.
func (r *Robin) give(b *block) error {
	for range r.members {
		m := r.members[0]
		r.members = append(r.members[1:], m)
		any, late := r.any, make(<-chan time.Time)
		if !r.late && (r.turn || m.got+len(b.data) <= pipeKeeps) {
			any = nil
			if !m.begun.Load() {
				timer := time.NewTimer(startsWithin)
				defer timer.Stop()
				late = timer.C
			}
		}
		select {
		case m.own <- b:
			m.got += len(b.data)
			return nil
		case <-late:
			r.late = true // it may start only when the others have ended, which wait for their input
			return r.give(b)
		case any <- b:
			return nil
		case <-m.over:
		case <-r.closed:
			return os.ErrClosed
		}
	}
	return io.EOF
}

// end tells the commands that there are no further blocks.
func (r *Robin) end() { r.once.Do(func() { close(r.closed) }) }

// Close implements Feed.
func (r *Robin) Close() error {
	r.end()
	return r.from.Close()
}

// A member is the standard input of a command of a Robin.
type member struct {
	robin *Robin
	first *block
	got   int // bytes that it was given in its turn; for the Robin
	own   chan *block
	over  chan struct{} // closed when the command takes no more
	begun atomic.Bool   // the command has its input

	writing sync.WaitGroup
	w       *os.File
}

// Open implements Input.
func (m *member) Open() (*os.File, error) {
	if m.w != nil {
		return nil, errors.New("--round-robin cannot give a command its input a second time, so a failed command cannot be retried: omit --retries")
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	r.Fd() // has reads wait, as commands expect it
	m.w = w
	m.begun.Store(true)
	m.writing.Go(m.write)
	return r, nil
}

func (m *member) write() {
	defer close(m.over)
	defer m.w.Close()
	for b := m.first; b != nil; b = m.next() {
		if b != m.first {
			b.header = nil
		}
		err := b.write(m.w)
		b.free()
		if err != nil {
			return // the command has read as much as it wanted
		}
	}
}

// next waits for another block; nil: there is none.
func (m *member) next() *block {
	select {
	case b := <-m.own:
		return b
	case b := <-m.robin.any:
		return b
	case <-m.robin.closed:
		return nil
	}
}

// Close implements Input.
func (m *member) Close() error {
	if m.w == nil {
		close(m.over)
		m.first.free()
		return nil
	}
	m.w.Close() // a write that waits for a reader returns
	m.writing.Wait()
	return nil
}

// Len implements Input: what it will be is not known when the command starts.
func (m *member) Len() int64 { return int64(len(m.first.header) + len(m.first.data)) }
