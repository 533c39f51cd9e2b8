package parallel

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// A Robin is the Feed for --round-robin. It has one row for each job slot, and distributes the blocks of a stream among
// their running commands. Each block goes to a command that has read its previous input.
type Robin struct {
	source         *Pipe
	jobs           int
	strictRotation bool // commands get blocks strictly in turn, so that a stream is always divided the same way
	startTimedOut  bool // a command did not start in time, so dispatch no longer waits for a particular command

	inputs       []*robinInput
	sharedBlocks chan *block // blocks of input for the first command that is ready
	closed       chan struct{}
	closeOnce    sync.Once
}

// RoundRobin returns a Robin that distributes the blocks of from among jobs commands, strictly in turn if turn is set.
// Closing the Robin closes from.
func RoundRobin(from *Pipe, jobs int, turn bool) *Robin {
	return &Robin{source: from, jobs: jobs, strictRotation: turn, sharedBlocks: make(chan *block), closed: make(chan struct{})}
}

// Next returns a new row for each of the first blocks. It then distributes the remaining blocks among those rows'
// commands, and returns io.EOF.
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

// robinStartTimeout is how long a command may take to start under --round-robin before other commands get its blocks of
// input.
const robinStartTimeout = 5 * time.Second

// linuxPipeCapacity is the number of bytes that Linux buffers in a pipe, which a command can be given before it reads
// any.
const linuxPipeCapacity = 64 << 10

// dispatch waits until a command takes the block b. It returns io.EOF if all commands have ended. As long as everything
// assigned to the next command fits into its pipe, the block goes to that command, which cannot cause a wait for it to
// read. A short stream is thus divided evenly.
func (r *Robin) dispatch(b *block) error {
	for range r.inputs {
		m := r.inputs[0]
		r.inputs = append(r.inputs[1:], m)
		any, late := r.sharedBlocks, make(<-chan time.Time)
		if !r.startTimedOut && (r.strictRotation || m.bytesAssigned+len(b.data) <= linuxPipeCapacity) {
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
			// The command may be unable to start until the others have ended, and they are waiting for input.
			r.startTimedOut = true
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

// endBlocks tells the commands that there are no further blocks of input.
func (r *Robin) endBlocks() { r.closeOnce.Do(func() { close(r.closed) }) }

// Close implements Feed.
func (r *Robin) Close() error {
	r.endBlocks()
	return r.source.Close()
}

// A robinInput is the standard input of one of a Robin's commands.
type robinInput struct {
	robin         *Robin
	firstBlock    *block
	bytesAssigned int // bytes that were assigned to this command in strict rotation; only the Robin uses it
	ownBlocks     chan *block
	done          chan struct{} // closed when the command takes no more input
	isOpen        atomic.Bool   // Open has been called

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
	r.Fd() // puts the pipe into blocking mode, which commands expect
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
			return // the command has stopped reading
		}
	}
}

// nextBlock waits for another block of input. It returns nil when there are no more.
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
	m.writeEnd.Close() // unblocks a write that is waiting for a reader
	m.writers.Wait()
	return nil
}

// Len implements Input. It returns the size of the first block, because the total is not known when the command starts.
func (m *robinInput) Len() int64 { return int64(len(m.firstBlock.header) + len(m.firstBlock.data)) }
