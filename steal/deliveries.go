package steal

import (
	"maps"
	"sync"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// redeliveryDelay is how long outputs are not sent again after a grantor has received them. A home node records an
// outcome only when its files are in place, and the core repeats the outcome until then.
const redeliveryDelay = time.Minute

// A delivery records that a peer has received the outputs of a piece, and the report of its outcome.
type delivery struct {
	peer  core.PeerID
	epoch uint64 // the connection to which the report belonged
	at    time.Duration
}

// A deliveryLog holds the recent deliveries of outcomes that are not recorded yet. It is safe for concurrent use.
type deliveryLog struct {
	mu          sync.Mutex
	byPiece     map[core.Piece]delivery
	nextSweepAt time.Duration
}

func (l *deliveryLog) record(p core.Piece, d delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byPiece == nil {
		l.byPiece = make(map[core.Piece]delivery)
	}
	if d.at >= l.nextSweepAt {
		maps.DeleteFunc(l.byPiece, func(_ core.Piece, old delivery) bool { return d.at >= old.at+redeliveryDelay })
		l.nextSweepAt = d.at + redeliveryDelay
	}
	l.byPiece[p] = d
}

// isRecent reports whether the planned delivery would repeat a recent one. After a reconnect it does not, because the
// peer may have restarted.
func (l *deliveryLog) isRecent(p core.Piece, planned delivery) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	d, ok := l.byPiece[p]
	return ok && d.peer == planned.peer && d.epoch == planned.epoch && planned.at < d.at+redeliveryDelay
}

// forget removes the delivery of a piece whose outcome has been recorded.
func (l *deliveryLog) forget(p core.Piece) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byPiece, p)
}
