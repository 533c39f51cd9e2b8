package steal

import (
	"context"
	"io"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/cost"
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
	// maxMailboxBytesPerStream limits the bytes of frames from one stream that wait in the mailbox.
	maxMailboxBytesPerStream = 4 << 20
	// maxWriteQueueBytes limits the bytes waiting to be written to one peer. Beyond it, the peer is assumed to have
	// stopped reading, and its channel is closed and reopened.
	maxWriteQueueBytes = 8 << 20
	// maxInlineBodyBytes limits the bytes of task descriptions that are sent with one grant.
	maxInlineBodyBytes = cost.SmallInputBytes
	// maxBodyBytes is the maximum size of one task's description.
	maxBodyBytes = 16 << 20
	// maxFetchAnswerBytes is the approximate number of bytes of task descriptions in the answer to one fetch.
	maxFetchAnswerBytes = 512 << 10
	// maxBodyCacheBytes is the size of the cache of task descriptions, in bytes. Descriptions that do not fit are
	// fetched again when their tasks have a core, and are then stored beyond this limit.
	maxBodyCacheBytes = 64 << 20
	// maxCachedHeaders is the maximum number of jobs in the cache of task descriptions.
	maxCachedHeaders = 4096
	// MaxValues limits the total bytes of one outcome's result values in a report. Longer values are sent separately on
	// a data stream, like a command's output.
	MaxValues = 16 << 10
	// maxStoredOutputBytes limits the bytes of stored outputs, in memory and in files. Beyond it, outputs from peers
	// are refused.
	maxStoredOutputBytes = 4 << 30
	// maxInMemoryOutput is the size in bytes beyond which a received output moves from memory to a file.
	maxInMemoryOutput = 64 << 10

	// dialTimeout is the timeout for opening a stream. The core closes a channel after 3 s of silence, so a longer
	// timeout would not help.
	dialTimeout = 5 * time.Second
	// prefaceTimeout is the timeout for reading the first bytes of a stream, which state the peer's protocol version.
	prefaceTimeout = 10 * time.Second
	// dataSilenceTimeout is how long a peer may be silent on a data stream while it owes an answer.
	dataSilenceTimeout = 12 * time.Second
	// fetchStallTimeout is how long a fetch of task descriptions may go without receiving a byte. There is no limit on
	// its total duration.
	fetchStallTimeout = 5 * time.Second
	// keepaliveInterval is the interval between the keepalives of a peer that is working on a request but cannot answer
	// yet.
	keepaliveInterval = 2 * time.Second
	// cacheSweepInterval is the interval at which the descriptions and outputs of tasks that are no longer held are removed.
	// The shared description of a job with no held tasks stays cached for one to two intervals.
	cacheSweepInterval = time.Minute
	// maxFetchAttempts is the number of attempts to fetch a task's description from one peer.
	maxFetchAttempts = 3
	// fetchRetryDelay is the delay before a failed fetch of task descriptions is retried.
	fetchRetryDelay = 100 * time.Millisecond
	// dataIdleTimeout is how long an unused data stream stays open.
	dataIdleTimeout = 30 * time.Second
	// maxTimerPostponement is how long a due timer may be postponed in favour of events that wait in the mailbox.
	maxTimerPostponement = 5 * time.Millisecond
)

// Protocols of streams.
const (
	controlProtocol = "/filch/control/1"
	dataProtocol    = "/filch/data/1"
)
