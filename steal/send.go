package steal

import (
	"bufio"
	"context"
	"io"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// send writes a frame to the channel of its epoch. It discards the frame if that channel is gone or leads to a
// different incarnation of the holder.
func (l *loop) send(e core.Send) {
	if e.Frame.Epoch == 0 {
		l.sendLoose(e)
		return
	}
	side := l.downs
	if e.Up {
		side = l.ups
	}
	c := side[e.To]
	if c == nil || c.over || c.epoch != e.Frame.Epoch || !e.Up && c.inc != e.Holder {
		return
	}
	switch m := e.Frame.Msg.(type) {
	case core.Grant:
		l.attach(c, &m)
	case core.Report:
		if m.Outcomes = l.splitOutputReports(e, m.Outcomes); len(m.Outcomes)+len(m.Ends) == 0 {
			return
		}
		e.Frame.Msg = m
	}
	e.Frame.Data = false
	l.append(c, e.Frame)
}

// append adds a frame to a channel. Withdrawals and advance offers are held back until the next frame or flush, because
// the next frame may supersede them.
func (l *loop) append(c *channel, f core.Frame) {
	h := hasteOf(f.Msg)
	if c.held.Msg != nil {
		held := c.held
		c.held = core.Frame{}
		if !supersedes(f.Msg) {
			l.write(c, held)
		}
	}
	if h == afterRuns || isWithdraw(f.Msg) {
		c.held = f
	} else {
		l.write(c, f)
	}
	l.mark(c, h)
}

// write encodes a frame into the channel's buffer, splitting it if necessary. It assigns new sequence numbers, because
// some of the core's frames use the data stream or are never sent.
func (l *loop) write(c *channel, f core.Frame) {
	var err error
	c.fresh, err = l.enc.AppendSplit(c.fresh, f, func() uint64 { c.seq++; return c.seq })
	if err != nil {
		l.config.Logger.Error("cannot send a message to a peer; reconnecting", "peer", c.peer, "err", err)
		c.broken(err)
		return
	}
	l.counts.framesOut.Add(1)
	switch f.Msg.(type) {
	case core.Beat, core.Ack:
		l.counts.beatsOut.Add(1)
	case core.Offer, core.Withdraw, core.NoWork, core.Hello, core.News, core.Invite:
		l.counts.offersOut.Add(1)
	}
}

// attach writes the headers and bodies of granted tasks ahead of the grant, up to maxInline bytes. The holder fetches
// the rest.
func (l *loop) attach(c *channel, m *core.Grant) {
	left := maxInline
	var undescribed []core.Piece
	defer func() { l.awaitBodies(c, undescribed, left) }()
	for k := range m.Parts {
		p := &m.Parts[k]
		header, data, ok := l.describe(p.Piece, left)
		if !ok {
			continue
		}
		if _, sent := c.headers[p.Job]; !sent && len(header) <= left {
			left -= len(header)
			if len(c.headers) >= maxHeaders {
				clear(c.headers) // most belong to finished jobs, and resending a header is harmless
			}
			c.headers[p.Job] = struct{}{}
			l.record(c, wire.Header{Job: p.Job, Data: header})
		}
		if len(data) == 0 && p.Job.Home == l.config.Core.ID {
			undescribed = append(undescribed, p.Piece)
		}
		if data, left = fitting(data, left); len(data) > 0 {
			l.record(c, wire.Bodies{Job: p.Job, Lo: p.Lo, Data: data})
		}
		if left <= 0 {
			return
		}
	}
}

// fitting returns the leading bodies that fit into room bytes of a record, and the number of bytes that remain.
func fitting(bodies [][]byte, room int) (fit [][]byte, left int) {
	const overhead = 3 // bytes that encode the length of a body
	for k, body := range bodies {
		if len(body)+overhead > room {
			return bodies[:k], room
		}
		room -= len(body) + overhead
	}
	return bodies, room
}

// bodiesPatience is how long a grant waits for its bodies. Later frames on the channel wait behind it, so this must be
// short compared with a heartbeat.
const bodiesPatience = 50 * time.Millisecond

// awaitBodies delays the channel's frames while it asks Home for bodies that were not immediately available, and then
// sends up to room bytes of them ahead of the grant. The bodies of a "filch run" are in another process, but asking
// that process is much cheaper than a fetch by the peer, which would have to ask it too. If the answer is late, the
// grant is sent without bodies and the peer fetches them.
func (l *loop) awaitBodies(c *channel, pieces []core.Piece, room int) {
	late := c.awaited > 0 && l.now >= c.awaitUntil // Home has not answered an earlier request in time
	if len(pieces) == 0 || room <= 0 || late {
		return
	}
	if c.awaited++; c.awaited == 1 {
		c.awaitUntil = l.now + bodiesPatience
	}
	l.start(func() {
		var records []wire.Bodies
		for _, p := range pieces {
			data, err := l.config.Home.Bodies(p.Job, p.Span, max(room, 1))
			if data, room = fitting(data, room); err != nil || len(data) == 0 {
				break
			}
			records = append(records, wire.Bodies{Job: p.Job, Lo: p.Lo, Data: data})
		}
		l.bring(mail{do: func(l *loop) { l.prependBodies(c, records) }})
	})
}

// prependBodies ends one wait of awaitBodies. It puts the records in front of the frames that have been held back.
func (l *loop) prependBodies(c *channel, records []wire.Bodies) {
	if l.now < c.awaitUntil { // otherwise the grant may already have been sent
		frames := c.fresh
		c.fresh = nil
		for _, r := range records {
			l.record(c, r)
		}
		c.fresh = append(c.fresh, frames...)
	}
	c.awaited--
}

// describe returns the header of a piece's job and the leading bodies that are available locally. For this process's
// own jobs it stops after about most bytes, and data is valid only until the next call.
func (l *loop) describe(p core.Piece, most int) (header []byte, data [][]byte, ok bool) {
	if p.Job.Home != l.config.Core.ID {
		header, data, _, noHeader := l.bodies.get(bodyKey{l.originOf(p), p.Job}, p.Span)
		return header, data, !noHeader
	}
	header, err := l.ownHeader(p.Job)
	if err != nil {
		return nil, nil, false
	}
	l.arena = l.arena[:0]
	l.cuts = l.cuts[:0]
	for i := p.Lo; i < p.Hi && len(l.arena) <= most; i++ {
		if l.arena, err = l.config.Home.Body(l.arena, p.Job, i); err != nil {
			break
		}
		l.cuts = append(l.cuts, len(l.arena))
	}
	at := 0
	l.data = l.data[:0]
	for _, end := range l.cuts {
		l.data = append(l.data, l.arena[at:end])
		at = end
	}
	return header, l.data, true
}

func (l *loop) ownHeader(job core.JobID) ([]byte, error) {
	if h, ok := l.headers[job]; ok {
		return h, nil
	}
	h, err := l.config.Home.Header(job)
	if err == nil {
		l.headers[job] = h
	}
	return h, err
}

// record writes a header or bodies to the channel. A record that is too long is skipped, and the peer fetches it.
func (l *loop) record(c *channel, r wire.Record) {
	if b, err := l.enc.Append(c.fresh, r, wire.MaxControl); err == nil {
		c.fresh = b
		l.mark(c, atOnce)
	}
}

// sendLoose sends a frame that belongs to no epoch. It uses any open channel to the peer, or else a temporary stream.
func (l *loop) sendLoose(e core.Send) {
	for _, c := range []*channel{l.ups[e.To], l.downs[e.To]} {
		if c != nil && !c.over {
			if b, err := l.enc.Append(c.fresh, wire.Frame{Frame: e.Frame}, wire.MaxControl); err == nil {
				c.fresh = b
				l.mark(c, atOnce)
			}
			return
		}
	}
	b, err := l.enc.Append(wire.Preface{Inc: l.config.Core.Incarnation}.AppendIn(nil, l.version(e.To)), wire.Frame{Frame: e.Frame}, wire.MaxControl)
	if err != nil {
		return
	}
	l.start(func() { l.sendOnce(e.To, b) })
}

// sendOnce opens a control stream, writes b, and waits until the peer closes the stream.
func (d *Driver) sendOnce(to core.PeerID, b []byte) {
	ctx, cancel := context.WithTimeout(d.ctx, dialPatience)
	defer cancel()
	s, err := d.config.Network.Open(ctx, to, controlProtocol)
	if err != nil || !d.own(s) {
		return
	}
	defer d.disown(s)
	late := time.AfterFunc(prefacePatience, func() { s.Reset() })
	defer late.Stop()
	if _, err := s.Write(b); err == nil && s.CloseWrite() == nil {
		d.counts.controlOut.Add(uint64(len(b)))
		io.Copy(io.Discard, io.LimitReader(bufio.NewReader(s), wire.MaxControl))
	}
}
