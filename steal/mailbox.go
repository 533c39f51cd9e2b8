package steal

import (
	"sync"

	"github.com/filchsched/filch/steal/core"
)

// A mail is a unit of work for the loop, such as an event to step or a function to call.
type mail struct {
	event    core.Event
	callback func(*loop)
	// runResult is the result of executing a piece. The receiver must close its outputs.
	runResult *End
	// extend adds tasks to a job, and is used instead of event. Consecutive extensions of a job are merged unless they
	// skip indices (Past).
	extend core.Extend
	// countNewTasks, if not nil, returns the number of tasks to add to extend.Job. The loop calls it when it handles
	// the mail.
	countNewTasks func() uint64
	// credit, if not nil, is the budget of the stream that delivered this entry. It gets quotaBytes back once the
	// entry has been handled.
	streamQuota *mailboxQuota
	quotaBytes  int
}

// A mailbox queues mail for the loop, in order. It costs one lock for each mail, and one for
// each batch that the loop takes.
type mailbox struct {
	mu     sync.Mutex
	queue  []mail // the pending entries; any goroutine appends, and the event loop takes them
	closed bool
	wake   chan struct{} // signals that queue may be non-empty
	done   chan struct{} // closed when the loop has ended
}

func newMailbox() *mailbox {
	return &mailbox{wake: make(chan struct{}, 1), done: make(chan struct{})}
}

// wakeLoop wakes the driver's event loop without blocking.
func (b *mailbox) wakeLoop() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// put appends mail and wakes the loop. It returns false if the loop has stopped.
func (b *mailbox) put(more ...mail) bool {
	first, ok := b.putWithoutWake(more...)
	if first {
		b.wakeLoop()
	}
	return ok
}

// putWithoutWake appends mail without waking the loop. If first is true, the mailbox was empty and the caller must see
// to it that the mail is handled. ok is false if the loop has stopped.
func (b *mailbox) putWithoutWake(more ...mail) (first, ok bool) {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return false, false
	}
	first = len(b.queue) == 0
	for k := range more {
		x := &more[k].extend
		if n := len(b.queue); n > 0 && x.N > 0 && x.Past == 0 && b.queue[n-1].extend.N > 0 && b.queue[n-1].extend.Job == x.Job {
			b.queue[n-1].extend.N += x.N
			continue
		}
		b.queue = append(b.queue, more[k])
	}
	b.mu.Unlock()
	return first, true
}

// takeAll returns the queued mail, and uses empty as the new queue.
func (b *mailbox) takeAll(empty []mail) []mail {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := b.queue
	b.queue = empty
	return list
}

// close closes the mailbox and returns the unhandled mail.
func (b *mailbox) close() []mail {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	close(b.done)
	return b.queue
}

// A mailboxQuota limits the bytes that one stream has in the mailbox. At the limit, the stream's reader waits for the
// loop, which never waits for a peer.
type mailboxQuota struct {
	mu        sync.Mutex
	hasRoom   sync.Cond
	usedBytes int
}

func newMailboxQuota() *mailboxQuota {
	c := new(mailboxQuota)
	c.hasRoom.L = &c.mu
	return c
}

func (c *mailboxQuota) acquire(n int) {
	c.mu.Lock()
	for c.usedBytes > maxMailboxBytesPerStream {
		c.hasRoom.Wait()
	}
	c.usedBytes += n
	c.mu.Unlock()
}

func (c *mailboxQuota) release(n int) {
	c.mu.Lock()
	c.usedBytes -= n
	c.mu.Unlock()
	c.hasRoom.Signal()
}
