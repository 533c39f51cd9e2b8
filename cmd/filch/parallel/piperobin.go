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
	source        *Pipe
	jobs          int
	strictOrder   bool // commands get all blocks in turn, so that the same stream is always divided in the same way
	startTimedOut bool // a command has not started when its turn came: none waits for another one any more

	inputs       []*robinInput
	sharedBlocks chan *block // for whichever command is first
	closed       chan struct{}
	closeOnce    sync.Once
}

// RoundRobin returns the rows. It closes from.
func RoundRobin(from *Pipe, jobs int, turn bool) *Robin {
	return &Robin{source: from, jobs: jobs, strictOrder: turn, sharedBlocks: make(chan *block), closed: make(chan struct{})}
}

// Next returns a row for each of the first blocks, and io.EOF when the commands have taken the others.
func (r *Robin) Next() (Row, error) {
	for len(r.inputs) == r.jobs {
		b, err := r.source.nextBlock()
		if err != nil {
			r.endBlocks()
			return Row{}, err
		}
		if err := r.dispatch(b); err != nil {
			b.free()
			return Row{}, err
		}
	}
	b, err := r.source.nextBlock()
	if err != nil {
		r.endBlocks()
		return Row{}, err
	}
	m := &robinInput{robin: r, firstBlock: b, bytesAssigned: len(b.header) + len(b.data), ownBlocks: make(chan *block), done: make(chan struct{})}
	r.inputs = append(r.inputs, m)
	return Row{Seq: uint64(len(r.inputs)), Stdin: m}, nil
}

// robinStartTimeout is how long a command may take to start before the others get blocks out of turn.
const robinStartTimeout = 5 * time.Second

// linuxPipeCapacity is how many bytes a command can have got before it reads: as many as Linux keeps in a pipe.
const linuxPipeCapacity = 64 << 10

// dispatch waits for a command that takes a block; io.EOF: all have ended. The next command gets the block if its pipe holds all that it has got, since then it
// need not have read it; so a short stream is divided evenly.
func (r *Robin) dispatch(b *block) error {
	for range r.inputs {
		m := r.inputs[0]
		r.inputs = append(r.inputs[1:], m)
		any, late := r.sharedBlocks, make(<-chan time.Time)
		if !r.startTimedOut && (r.strictOrder || m.bytesAssigned+len(b.data) <= linuxPipeCapacity) {
			any = nil
			if !m.isOpen.Load() {
				timer := time.NewTimer(robinStartTimeout)
				defer timer.Stop()
				late = timer.C
			}
		}
		select {
		case m.ownBlocks <- b:
			m.bytesAssigned += len(b.data)
			return nil
		case <-late:
			r.startTimedOut = true // it may start only when the others have ended, which wait for their input
			return r.dispatch(b)
		case any <- b:
			return nil
		case <-m.done:
		case <-r.closed:
			return os.ErrClosed
		}
	}
	return io.EOF
}

// endBlocks tells the commands that there are no further blocks.
func (r *Robin) endBlocks() { r.closeOnce.Do(func() { close(r.closed) }) }

// Close implements Feed.
func (r *Robin) Close() error {
	r.endBlocks()
	return r.source.Close()
}

// A member is the standard input of a command of a Robin.
type robinInput struct {
	robin         *Robin
	firstBlock    *block
	bytesAssigned int // bytes that it was given in its turn; for the Robin
	ownBlocks     chan *block
	done          chan struct{} // closed when the command takes no more
	isOpen        atomic.Bool   // the command has its input

	writers  sync.WaitGroup
	writeEnd *os.File
}

// Open implements Input.
func (m *robinInput) Open() (*os.File, error) {
	if m.writeEnd != nil {
		return nil, errors.New("--round-robin cannot give a command its input a second time, so a failed command cannot be retried: omit --retries")
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	r.Fd() // has reads wait, as commands expect it
	m.writeEnd = w
	m.isOpen.Store(true)
	m.writers.Go(m.write)
	return r, nil
}

func (m *robinInput) write() {
	defer close(m.done)
	defer m.writeEnd.Close()
	for b := m.firstBlock; b != nil; b = m.nextBlock() {
		if b != m.firstBlock {
			b.header = nil
		}
		err := b.write(m.writeEnd)
		b.free()
		if err != nil {
			return // the command has read as much as it wanted
		}
	}
}

// nextBlock waits for another block; nil: there is none.
func (m *robinInput) nextBlock() *block {
	select {
	case b := <-m.ownBlocks:
		return b
	case b := <-m.robin.sharedBlocks:
		return b
	case <-m.robin.closed:
		return nil
	}
}

// Close implements Input.
func (m *robinInput) Close() error {
	if m.writeEnd == nil {
		close(m.done)
		m.firstBlock.free()
		return nil
	}
	m.writeEnd.Close() // a write that waits for a reader returns
	m.writers.Wait()
	return nil
}

// Len implements Input: what it will be is not known when the command starts.
func (m *robinInput) Len() int64 { return int64(len(m.firstBlock.header) + len(m.firstBlock.data)) }
