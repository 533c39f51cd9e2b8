package sim

import (
	"fmt"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// A conn is the connection between a holder and a grantor for one epoch. It has a control stream and a data stream in
// each direction. The frames of a stream arrive in order or not at all.
type conn struct {
	holder, grantor         *node
	holderLife, grantorLife int
	holderIncarnation       uint64
	epoch                   uint64
	extraDelay              time.Duration    // added to the delay of each frame
	closed                  bool             // no more frames can be sent
	dropsInFlight           bool             // frames in flight are lost too
	lastArrival             [4]time.Duration // arrival time of each stream's latest frame
	forgedFrames            [4]uint64        // number of forged frames inserted into each stream
	lastSeq                 [4]uint64        // sequence number of each stream's latest frame
	stalled                 [4][]func()      // frames that wait for a partition to heal
}

func streamIndex(up, data bool) int {
	k := 0
	if up {
		k = 2
	}
	if data {
		k++
	}
	return k
}

func (w *world) openConn(n *node, e core.Open) {
	to := w.findNode(e.Peer)
	c := &conn{holder: n, grantor: to, holderLife: n.life, holderIncarnation: n.incarnation, epoch: e.Epoch}
	if w.farDelay > 0 && (to == nil || len(n.name)+int(n.name[1])%2 != len(to.name)+int(to.name[1])%2) {
		c.extraDelay = w.randDuration(w.farDelay/2, w.farDelay)
	}
	w.conns = append(w.conns, c)
	if to == nil || !to.alive {
		w.after(w.frameDelay(), func() { w.notify(n, c.holderLife, core.Broken{Peer: e.Peer, Up: true, Epoch: e.Epoch}) })
		c.closed, c.dropsInFlight = true, true
		return
	}
	c.grantorLife = to.life
}

// notify passes an event, such as a broken connection, to a node unless the node has crashed since the given life.
func (w *world) notify(n *node, life int, ev core.Event) {
	if n.life == life {
		n.step(ev)
	}
}

func (w *world) findConn(holder, grantor *node, epoch uint64) *conn {
	for k := len(w.conns) - 1; k >= 0; k-- {
		c := w.conns[k]
		if c.holder == holder && c.grantor == grantor && c.epoch == epoch && c.holderLife == holder.life && (grantor == nil || c.grantorLife == grantor.life) {
			return c
		}
	}
	return nil
}

// closeConn closes a connection from the holder's side. Frames in flight may still arrive.
func (w *world) closeConn(n *node, e core.Close) {
	c := w.findConn(n, w.findNode(e.Peer), e.Epoch)
	if c == nil || c.closed {
		return
	}
	c.closed, c.dropsInFlight = true, w.chance(0.5)
	g, life := c.grantor, c.grantorLife
	w.after(w.frameDelay(), func() {
		if !w.isBlocked(n, g) {
			w.notify(g, life, core.Broken{Peer: n.id, Epoch: e.Epoch})
		}
	})
}

// breakConn breaks a connection. Frames in flight are either lost or delivered late. If told is true, both nodes are
// notified.
func (w *world) breakConn(c *conn, told bool) {
	if c.closed {
		return
	}
	c.closed, c.dropsInFlight = true, w.chance(0.5)
	if !told {
		return
	}
	h, g := c.holder, c.grantor
	w.after(w.frameDelay(), func() { w.notify(h, c.holderLife, core.Broken{Peer: g.id, Up: true, Epoch: c.epoch}) })
	w.after(w.frameDelay(), func() { w.notify(g, c.grantorLife, core.Broken{Peer: h.id, Epoch: c.epoch}) })
}

func (w *world) frameDelay() time.Duration {
	d := w.randDuration(100*time.Microsecond, 5*time.Millisecond)
	if w.maxExtraDelay > 0 && w.chance(0.2) {
		d += w.randDuration(0, w.maxExtraDelay)
	}
	return d
}

func (w *world) send(n *node, e core.Send) {
	to := w.findNode(e.To)
	if to == nil || n.mute {
		return
	}
	w.check.checkFrame(n, to, e)
	if w.onSend != nil {
		w.onSend(e.Frame.Msg)
	}
	if _, ok := e.Frame.Msg.(core.Invite); ok { // an invitation needs no connection
		w.after(w.frameDelay(), func() {
			if !w.isBlocked(n, to) {
				to.step(core.Received{From: n.id, Up: e.Up, Frame: e.Frame})
			}
		})
		return
	}
	holder, grantor := n, to
	if !e.Up {
		holder, grantor = to, n
	}
	c := w.findConn(holder, grantor, e.Frame.Epoch)
	if c == nil || c.closed || !e.Up && c.holderIncarnation != e.Holder {
		return
	}
	if w.tracing {
		w.logf("%s -> %s epoch %d #%d %s", n.name, to.name, e.Frame.Epoch, e.Frame.Seq, describeMessage(e.Frame.Msg))
	}
	k := streamIndex(e.Up, e.Frame.Data)
	e.Frame.Seq += c.forgedFrames[k]
	c.lastSeq[k] = e.Frame.Seq
	at := max(c.lastArrival[k]+1, w.now+c.extraDelay+w.frameDelay())
	c.lastArrival[k] = at
	arrive := func() {
		if c.dropsInFlight || to.life != c.lifeOf(to) {
			return
		}
		to.step(core.Received{From: n.id, Up: e.Up, Frame: to.rejectOutputs(n, e.Frame)})
	}
	w.after(at-w.now, func() {
		if w.isBlocked(n, to) || len(c.stalled[k]) > 0 {
			c.stalled[k] = append(c.stalled[k], arrive)
			return
		}
		arrive()
	})
	if w.duplicateFrames && w.chance(0.05) {
		w.after(at-w.now+w.randDuration(0, time.Second), func() {
			if !w.isBlocked(n, to) {
				arrive()
			}
		})
	}
}

func (c *conn) lifeOf(n *node) int {
	if n == c.holder {
		return c.holderLife
	}
	return c.grantorLife
}

func (w *world) isBlocked(from, to *node) bool { return w.blocked[[2]string{from.name, to.name}] > 0 }

// block holds back the frames from one node to another until unblock is called. Calls may be nested.
func (w *world) block(from, to *node) { w.blocked[[2]string{from.name, to.name}]++ }

func (w *world) unblock(from, to *node) {
	key := [2]string{from.name, to.name}
	if w.blocked[key]--; w.blocked[key] > 0 {
		return
	}
	for _, c := range w.conns {
		if c.dropsInFlight || c.closed && w.chance(0.5) {
			continue
		}
		for k := range c.stalled {
			up := k >= 2
			if up && (c.holder != from || c.grantor != to) || !up && (c.grantor != from || c.holder != to) {
				continue
			}
			late := c.stalled[k]
			c.stalled[k] = nil
			at := max(c.lastArrival[k], w.now)
			for _, arrive := range late {
				at++
				w.after(at-w.now, arrive)
			}
			c.lastArrival[k] = at
		}
	}
}

func (w *world) removeClosedConns() {
	live := w.conns[:0]
	for _, c := range w.conns {
		if !c.closed {
			live = append(live, c)
		}
	}
	clear(w.conns[len(live):])
	w.conns = live
}

// describeMessage formats a message for the trace. It avoids addresses, which would differ between two runs of a seed.
func describeMessage(m core.Message) string {
	if g, ok := m.(core.Grant); ok && g.Speeds != nil {
		speeds := *g.Speeds
		g.Speeds = nil
		return fmt.Sprintf("%T%+v with %+v", g, g, speeds)
	}
	return fmt.Sprintf("%T%+v", m, m)
}
