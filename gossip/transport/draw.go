package transport

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/libp2p/go-libp2p/core/peer"
)

// memberlist sends queued messages at a fixed interval and wakes up for that five times a second, also without any
// message; nor does it report whether there are any. But it adds queued messages to each answer to a probe. So a Drawer makes
// memberlist answer a probe that no member sent, removes the answer, and sends the rest as memberlist would have.

// drawPort is the port in the address of such an answer. Members have Port.
const drawPort = Port + 1

var drawSuffix = ":" + strconv.Itoa(drawPort)

// A Drawer is a Transport with which the caller decides when memberlist sends queued messages.
type Drawer struct {
	*Transport
	onQueued func()          // one of this node's messages contained queued ones
	results  chan drawResult // what the answer to the last draw contained
	mu       sync.Mutex      // held by Draw
}

// drawResult is the result of one draw.
type drawResult uint8

const (
	drewNothing        drawResult = iota // the queue is empty
	drewOnlySuppressed                   // only announcements that are not repeated (see introduce.go)
	drewMessages                         // messages that were sent
)

// NewDrawer returns t for memberlist. queued is called when there may be more queued messages; it must not block.
func NewDrawer(t *Transport, queued func()) *Drawer {
	return &Drawer{Transport: t, onQueued: queued, results: make(chan drawResult, 1)}
}

// Draw sends a member one packet of memberlist's queued messages, and reports whether there were any. A
// packet for this node itself is dropped.
func (d *Drawer) Draw(ctx context.Context, to peer.ID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for {
		if result := d.drawOnce(ctx, to); result != drewOnlySuppressed {
			return result == drewMessages
		}
	}
}

// drawOnce makes memberlist take one packet's worth of messages from its queue. d.mu is held.
func (d *Drawer) drawOnce(ctx context.Context, to peer.ID) drawResult {
	b := append(appendKey([]byte{typePing, 0x80 | 4}, "SeqNo"), 0)
	b = appendRaw(appendKey(b, "SourceAddr"), IP(to))
	b = append(appendKey(b, "SourcePort"), drawPort)
	b = appendRaw(appendKey(b, "SourceNode"), []byte(to.String()))
	b = appendRaw(appendKey(b, "Node"), []byte(d.net.ID().String()))
	select {
	case d.packets <- &memberlist.Packet{Buf: b, From: peerAddr("this node"), Timestamp: time.Now()}:
	case <-ctx.Done():
		return drewNothing
	}
	select {
	case result := <-d.results:
		return result
	case <-ctx.Done():
		return drewNothing
	}
}

// maxProbeDuration is how long a probe without an answer may take, with which memberlist is patient when this node is slow.
const maxProbeDuration = 10 * time.Second

// EndProbes makes new probes fail and answers those under way: a goroutine of memberlist waits for each, also after Shutdown. It
// returns when memberlist has the answers.
func (d *Drawer) EndProbes(ctx context.Context) {
	d.probesStopped.Store(true)
	for _, seq := range d.probes.sentSince(time.Now().Add(-maxProbeDuration)) {
		select {
		case d.packets <- &memberlist.Packet{Buf: ackMessage(seq), From: peerAddr("this node"), Timestamp: time.Now()}:
		case <-ctx.Done():
			return
		}
	}
	for range 2 { // a Draw that was interrupted may have left its result
		d.Draw(ctx, d.net.ID())
	}
}

// WriteToAddress sends a packet of memberlist's, without the announcements that are not repeated. From the answer to a
// Draw it also removes the answer itself.
func (d *Drawer) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	messages := splitCompound(b)
	queued := d.announcements.dropSuppressed(messages[1:])
	if !strings.HasSuffix(a.Addr, drawSuffix) {
		if len(queued) == 0 {
			return d.Transport.WriteToAddress(messages[0], a)
		}
		d.onQueued()
		return d.Transport.WriteToAddress(joinCompound(append(messages[:1], queued...)), a)
	}
	switch {
	case len(messages) == 1:
		d.results <- drewNothing
		return time.Now(), nil
	case len(queued) == 0:
		d.results <- drewOnlySuppressed
		return time.Now(), nil
	}
	d.results <- drewMessages
	to, err := PeerOf(a.Name)
	if err != nil || to == d.net.ID() {
		return time.Now(), err
	}
	return d.Transport.WriteToAddress(joinCompound(queued), Address(to))
}
