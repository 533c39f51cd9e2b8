package steal

import (
	"sync"

	"github.com/filchsched/filch/steal/core"
)

// A mail is a unit of work for the loop, such as an event to step or a function to call.
type mail struct {
	ev core.Event
	do func(*loop)
	// end is the result of a run. The receiver must close its outputs.
	end *End
	// extend adds tasks to a job, and is used instead of ev. Consecutive extensions of a job are merged unless they
	// skip indices (Past).
	extend core.Extend
	// more, if not nil, returns the number of tasks to add to extend.Job. The loop calls it when it handles the mail.
	more func() uint64
	// credit, if not nil, has bytes released to it once the mail has been handled.
	credit *credit
	bytes  int
}

// A mailbox queues mail for the loop, in order. It costs one lock for each mail, and one for
// each batch that the loop takes.
type mailbox struct {
	mu    sync.Mutex
	list  []mail // appended to by any goroutine, taken by the loop
	ended bool
	wake  chan struct{} // signals that list may be non-empty
	done  chan struct{} // closed when the loop has ended
}

func newMailbox() *mailbox {
	return &mailbox{wake: make(chan struct{}, 1), done: make(chan struct{})}
}

// rouse wakes the loop.
func (b *mailbox) rouse() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// put appends mail and wakes the loop. It returns false if the loop has stopped.
func (b *mailbox) put(more ...mail) bool {
	first, ok := b.add(more...)
	if first {
		b.rouse()
	}
	return ok
}

// add appends mail without waking the loop. If first is true, the mailbox was empty and the caller must see to it that
// the mail is handled. ok is false if the loop has stopped.
func (b *mailbox) add(more ...mail) (first, ok bool) {
	b.mu.Lock()
	if b.ended {
		b.mu.Unlock()
		return false, false
	}
	first = len(b.list) == 0
	for k := range more {
		x := &more[k].extend
		if n := len(b.list); n > 0 && x.N > 0 && x.Past == 0 && b.list[n-1].extend.N > 0 && b.list[n-1].extend.Job == x.Job {
			b.list[n-1].extend.N += x.N
			continue
		}
		b.list = append(b.list, more[k])
	}
	b.mu.Unlock()
	return first, true
}

// take returns the list and puts an empty one in its place.
func (b *mailbox) take(empty []mail) []mail {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := b.list
	b.list = empty
	return list
}

// end closes the mailbox and returns the unhandled mail.
func (b *mailbox) end() []mail {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	close(b.done)
	return b.list
}

// A credit limits the bytes that one stream has in the mailbox. At the limit, the stream's reader waits for the loop,
// which never waits for a peer.
type credit struct {
	mu   sync.Mutex
	room sync.Cond
	used int
}

func newCredit() *credit {
	c := new(credit)
	c.room.L = &c.mu
	return c
}

func (c *credit) acquire(n int) {
	c.mu.Lock()
	for c.used > maxUndealt {
		c.room.Wait()
	}
	c.used += n
	c.mu.Unlock()
}

func (c *credit) release(n int) {
	c.mu.Lock()
	c.used -= n
	c.mu.Unlock()
	c.room.Signal()
}
