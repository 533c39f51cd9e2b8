package sim

import (
	"time"

	"github.com/filchsched/filch/steal/core"
)

// These constants are the costs of operations in the large simulation. A node's event loop and network code together
// use at most one processor, since filch runs one thread in addition to its workers. The node's running tasks lose that
// processor time.
const (
	// costStep is the cost of one step of the core, and costPiece is added for each piece, claim, outcome or part in
	// the step's event. They are based on BenchmarkCallThroughBothCores, in which one call's share of eight steps takes
	// 247 ns on a virtual machine with 2 cores.
	costStep  = 200 * time.Nanosecond
	costPiece = 100 * time.Nanosecond
	// costFrame is the cost of sending or receiving one frame, including the encoding and the kernel's work. Between
	// two processes on two cores, libp2p over TCP and TLS handled 350,000 requests per second with many in flight, and
	// 25,000 with one in flight. Each request had an answer of 76 bytes, which makes four such operations. A busy node
	// lies between these two cases.
	costFrame = 3 * time.Microsecond
	// costDial is the cost of a new connection for each of its two nodes. The handshake and libp2p's identify protocol
	// take 2 ms for both nodes on one machine.
	costDial = time.Millisecond
	// costStream is the cost of a new stream on an existing connection for each of its two nodes. A request takes 100
	// µs on a new stream and 40 µs on an open stream.
	costStream = 25 * time.Microsecond
	// costRun is the cost of passing a piece to the engine and getting its result back.
	costRun = time.Microsecond
	// costNews is the cost of sending or receiving a datagram of load news.
	costNews = 10 * time.Microsecond

	dialRoundTrips = 3 // before the first frame on a new connection; measured as 154 ms at an RTT of 50 ms

	timePerByte = 8 * time.Nanosecond // 1 Gbit/s in each direction
	headerBytes = 90                  // per frame: TLS record, yamux, TCP/IP and a share of the ACKs
	dialBytes   = 4000                // sent in each direction for a new connection
	newsBytes   = 28 + 40 + 28 + 8*20 // headers, authentication and at most eight entries
)

// latency is the one-way network delay for each level.
var latency = [...]time.Duration{levelSelf: 0, levelRack: 50 * time.Microsecond, levelZone: 200 * time.Microsecond, levelRemote: 2 * time.Millisecond}

// The levels, which are the possible distances between two nodes of the large simulation.
const (
	levelSelf = iota
	levelRack
	levelZone
	levelRemote
	numLevels
)

// The sizes of the parts of frames, in bytes. A libp2p peer ID takes 38 bytes, and a job ID is a peer ID and a number.
// A warrant consists of an interval, a peer ID and 16 more bytes.
const (
	bytesFrame   = 24
	bytesPiece   = 60
	bytesWarrant = 70
	bytesTerms   = 40
)

// frameSize returns the size of a message's frame in bytes and the number of records in it. args and result are the
// sizes of one task's arguments and result.
func frameSize(m core.Message, args, result int) (size, records int) {
	size = bytesFrame
	add := func(n, each int) {
		size += n * each
		records += n
	}
	switch m := m.(type) {
	case core.Hello:
		add(len(m.Claims), bytesPiece+bytesWarrant)
	case core.Beat:
		add(len(m.Claims), bytesPiece+bytesWarrant)
	case core.Page:
		add(len(m.Claims), bytesPiece+bytesWarrant)
	case core.Report:
		add(len(m.Outcomes), bytesPiece+bytesWarrant+40)
		add(len(m.Ends), bytesPiece+bytesWarrant)
		for k := range m.Outcomes {
			size += int(m.Outcomes[k].Len()) * result
		}
	case core.Offer:
		size += 80
	case core.Grant:
		add(len(m.Parts), bytesPiece+bytesWarrant+bytesTerms)
		for k := range m.Parts {
			size += int(m.Parts[k].Len()) * args
		}
	case core.Ack:
		size += 12 * len(m.Lanes)
	case core.Recorded:
		add(len(m.Pieces), bytesPiece)
	case core.Drop:
		add(len(m.Pieces), bytesPiece)
	case core.Gone:
		add(len(m.Pieces), bytesPiece)
	case core.Recall:
		add(len(m.Pieces), bytesPiece)
	case core.NoWork:
		size += 10 + 40*len(m.Ask)
	case core.News:
		size += 50
	}
	return size + headerBytes, records
}
