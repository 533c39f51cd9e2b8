package steal

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// A Network opens streams to peers and accepts streams from them. A node implements it with its libp2p host, and tests
// use an in-memory implementation.
type Network interface {
	// Open opens a stream, connecting to the peer first if necessary. It may return before the peer has accepted the
	// stream. ctx applies only to opening the stream.
	Open(ctx context.Context, to core.PeerID, protocol string) (Stream, error)
	// Handle registers f to be called, on its own goroutine, for each stream that a peer opens for the protocol. A nil
	// f removes the handler.
	Handle(protocol string, f func(from core.PeerID, s Stream))
}

// A Prober is a Network that can distinguish a peer whose process has exited from a peer that is unreachable.
type Prober interface {
	// Down reports whether the peer's process is known not to be running.
	Down(ctx context.Context, peer core.PeerID) bool
}

// A Stream is a reliable, ordered, flow-controlled pipe in both directions. Write may be
// called by one goroutine at a time and Read by another; Reset ends both at once.
type Stream interface {
	io.ReadWriteCloser
	CloseWrite() error
	Reset() error
}

// Limits of the driver.
const (
	// maxUndealt limits the bytes of frames from one stream that wait in the mailbox.
	maxUndealt = 4 << 20
	// maxQueued limits the bytes waiting to be written to one peer. Beyond it, the peer is assumed to have stopped
	// reading, and its channel is closed and reopened.
	maxQueued = 8 << 20
	// maxInline limits the bytes of headers and bodies that are sent with one grant.
	maxInline = 32 << 10
	// maxBody is the maximum size of a task's body.
	maxBody = 16 << 20
	// maxAnswer is the approximate number of bytes of bodies in the answer to one fetch.
	maxAnswer = 512 << 10
	// maxBodies is the size of the body cache in bytes. Bodies that do not fit are fetched again when they are needed.
	maxBodies = 64 << 20
	// maxHeaders is the maximum number of cached headers.
	maxHeaders = 4096
	// MaxValues limits the total bytes of one outcome's values in a report. Longer values are sent as outputs.
	MaxValues = 16 << 10
	// maxOutputs limits the bytes of stored outputs, in memory and in files. Beyond it, outputs from peers are refused.
	maxOutputs = 4 << 30
	// spillAfter is the size in bytes beyond which a received output moves from memory to a file.
	spillAfter = 64 << 10

	// dialPatience is the timeout for opening a stream. The core closes a channel after 3 s of silence, so a longer
	// timeout would not help.
	dialPatience = 5 * time.Second
	// prefacePatience is the timeout for reading a peer's preface.
	prefacePatience = 10 * time.Second
	// feedPatience is how long a peer may be silent on a data stream while it owes an answer.
	feedPatience = 12 * time.Second
	// fetchPatience is how long a fetch may go without receiving a byte. There is no limit on its total duration.
	fetchPatience = 5 * time.Second
	// aliveEvery is the interval between the signs of life of a peer that is working on a request but cannot answer yet.
	aliveEvery = 2 * time.Second
	// headerLasts is the interval between sweeps. The header of a job with no held tasks stays cached for one to two
	// intervals.
	headerLasts = time.Minute
	// fetchTries is the number of attempts to fetch a body from one peer.
	fetchTries = 3
	// fetchAgain is the delay before a failed fetch is retried.
	fetchAgain = 100 * time.Millisecond
	// feedIdle is how long an unused data stream stays open.
	feedIdle = 30 * time.Second
	// starving is how long a due timer may be postponed in favour of pending mail.
	starving = 5 * time.Millisecond
)

// Protocols of streams.
const (
	controlProtocol = "/filch/control/1"
	dataProtocol    = "/filch/data/1"
)

// A relay is a peer's pending fetch for tasks that this process has sub-granted but has no bodies for yet. It waits for
// this process's own fetch from its grantor.
type relay struct {
	job  core.JobID
	span core.Span
	from core.PeerID
	done chan struct{}
}

// relay fetches the first bodies of s from their grantor, and waits until the fetch completes or fails. Meanwhile it
// calls alive every aliveEvery.
func (d *Driver) relay(job core.JobID, s core.Span, alive func()) {
	r := &relay{job: job, span: s, done: make(chan struct{})}
	if !d.mail.put(mail{do: func(l *loop) { l.beginRelay(r) }}) {
		return
	}
	tick := time.NewTicker(aliveEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			alive()
		case <-r.done:
			return
		case <-d.mail.done:
			return
		}
	}
}

func (l *loop) beginRelay(r *relay) {
	k := slices.IndexFunc(l.origins[r.job], func(o origin) bool { return o.Lo <= r.span.Lo && r.span.Lo < o.Hi })
	if k < 0 {
		close(r.done) // this process no longer holds the task
		return
	}
	o := l.origins[r.job][k]
	r.from = o.peer
	r.span.Hi = min(r.span.Hi, o.Hi)
	missing, noHeader := l.bodies.lacks(bodyKey{o.peer, r.job}, r.span)
	if missing.Len() == 0 {
		if !noHeader {
			close(r.done)
			return
		}
		missing = r.span
	}
	l.relays = append(l.relays, r)
	l.ask(o.peer, r.job, missing, noHeader, false)
}

// endRelays wakes the relays that waited for the answer to a fetch.
func (l *loop) endRelays(f *fetching) {
	l.relays = slices.DeleteFunc(l.relays, func(r *relay) bool {
		if r.from != f.from || r.job != f.job || r.span.Lo >= f.span.Hi || f.span.Lo >= r.span.Hi {
			return false
		}
		close(r.done)
		return true
	})
}
