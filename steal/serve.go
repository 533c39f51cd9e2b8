package steal

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// handleData serves a data stream that a peer has opened. It answers fetches, and receives outputs and their reports.
func (d *Driver) handleData(from core.PeerID, s Stream) {
	d.start(func() {
		if !d.own(s) {
			return
		}
		defer d.disown(s)
		p, version, r, err := d.readPreface(from, s)
		if err != nil {
			return
		}
		v := &server{d: d, from: from, inc: p.Inc, enc: wire.NewEncoder(), arriving: make(map[arrival]*proc.Spool), used: newCredit()}
		v.w = bufio.NewWriterSize(countingWriter{s, &d.counts.dataOut}, 64<<10)
		v.w.Write(wire.Preface{Inc: d.config.Core.Incarnation}.AppendIn(nil, version))
		if err = v.w.Flush(); err == nil {
			err = v.serve(r)
		}
		d.countFault(from, err)
		for _, s := range v.arriving {
			s.Capture().Close()
		}
		for _, o := range v.whole {
			o.Data.Close()
		}
		d.outputs.unbook(v.booked)
	})
}

// A server is our end of a data stream that a peer has opened.
type server struct {
	d    *Driver
	from core.PeerID
	inc  uint64
	w    *bufio.Writer
	enc  *wire.Encoder
	used *credit

	lastSign time.Duration // when the current record began to arrive or was last signalled; 0 before it begins

	arriving map[arrival]*proc.Spool // incomplete outputs
	whole    []wholeOutput           // complete outputs that are waiting for their report
	booked   int64                   // bytes reserved for arriving and whole
	gauge    gauge                   // measures how fast the outputs arrive
}

type arrival struct {
	outputKey
	name uint8
}

type wholeOutput struct {
	outputKey
	Output
}

func (v *server) serve(r *bufio.Reader) error {
	dec := wire.NewDecoder()
	var buf []byte
	var in io.Reader = progressReader{r, v.receiving}
	for {
		var err error
		v.lastSign = 0
		if buf, err = wire.ReadRecord(in, buf, wire.MaxData); err != nil {
			return err
		}
		v.d.counts.dataIn.Add(uint64(len(buf)))
		rec, err := dec.Decode(buf)
		if err != nil {
			return err
		}
		switch rec := rec.(type) {
		case wire.Fetch:
			err = v.answer(&rec)
		case wire.Chunk:
			v.gauge.arrived(v.d, len(rec.Data))
			if err = v.take(&rec); err == nil {
				err = v.confirm(wire.Missing{N: wire.Alive, Job: rec.Job})
			}
		case wire.Frame:
			v.gauge.done(v.d, v.from)
			if err = v.report(&rec, len(buf)); err == nil {
				err = v.confirm(wire.Missing{N: 1})
			}
		default:
			err = wire.Garbage("unexpected record on a data stream")
		}
		if err != nil {
			return err
		}
	}
}

// receiving sends a sign of life every aliveEvery while a single record is arriving. On a slow link, the sender would
// otherwise time out before the record is complete and can be acknowledged.
func (v *server) receiving() {
	switch now := v.d.config.Clock(); {
	case v.lastSign == 0:
		v.lastSign = now
	case now-v.lastSign >= aliveEvery:
		v.lastSign = now
		v.alive()
	}
}

// alive tells the peer that its request is making progress.
func (v *server) alive() {
	_ = v.confirm(wire.Missing{N: wire.Alive}) // the writer keeps the error for the next answer
}

// confirm acknowledges outputs to their sender.
func (v *server) confirm(m wire.Missing) error {
	if err := writeRecord(v.w, v.enc, m); err != nil {
		return err
	}
	return v.w.Flush()
}

// maxArriving bounds the outputs of one report.
const maxArriving = 4096

// take appends a chunk to the output that it belongs to.
func (v *server) take(c *wire.Chunk) error {
	k := arrival{outputKey{c.Job, c.Index, c.Attempt}, c.Name}
	s := v.arriving[k]
	switch {
	case s == nil && c.Offset == 0 && len(v.arriving)+len(v.whole) < maxArriving && c.Name < wire.NameHeader:
		s = proc.NewSpool(spillAfter)
		v.arriving[k] = s
	case s == nil || s.Len() != c.Offset:
		return wire.Garbage("part of an output arrived out of order")
	}
	if !v.d.outputs.book(len(c.Data)) {
		v.d.counts.overflows.Add(1)
		return errors.New("steal: there is no room to store more task output from other nodes")
	}
	v.booked += int64(len(c.Data))
	s.Write(c.Data)
	isHome := c.Job.Home == v.d.config.Core.ID
	if err := s.Err(); err != nil && (c.Last || !isHome) {
		v.d.config.Logger.Error("cannot store a task's output", "peer", v.from, "err", err)
		if !isHome { // the home node carries on instead, and readers of the output get the error
			p := core.Piece{Job: c.Job, Span: core.Span{Lo: c.Index, Hi: c.Index + 1}, Attempt: c.Attempt}
			v.d.mail.put(mail{ev: core.Unkept{Peer: v.from, Piece: p}})
			return err // if the peer cannot reach the home node, it resends the output, which may fit by then
		}
	}
	if c.Last {
		delete(v.arriving, k)
		v.whole = append(v.whole, wholeOutput{k.outputKey, Output{Index: c.Index, Name: c.Name, Data: s.Capture()}})
		v.d.counts.outputsIn.Add(1)
	}
	return nil
}

// report validates a report of size bytes against the outputs that preceded it, stores them, and passes the report to
// the loop.
func (v *server) report(f *wire.Frame, size int) error {
	m, ok := f.Msg.(core.Report)
	switch {
	case !ok || !f.Data || f.Epoch == 0 || len(m.Ends) > 0:
		return wire.Garbage("unexpected frame on a data stream")
	case f.Inc != v.inc:
		return wire.Garbage("a message was sent by a different process than the one that opened the connection")
	case int(f.Outputs) != len(v.whole):
		return wire.Garbage(fmt.Sprintf("a report lists %d outputs, but %d arrived", f.Outputs, len(v.whole)))
	}
	for _, o := range v.whole {
		belongs := false
		for k := range m.Outcomes {
			x := &m.Outcomes[k]
			belongs = belongs || x.Job == o.job && x.Attempt == o.attempt && x.Lo <= o.index && o.index < x.Hi
		}
		if !belongs {
			return wire.Garbage("an output does not belong to any reported task")
		}
	}
	for _, o := range v.whole {
		n := o.Data.Len()
		v.d.outputs.put(o.outputKey, o.Output)
		v.d.outputs.unbook(n)
		v.booked -= n
	}
	v.whole = nil
	v.d.counts.framesIn.Add(1)
	v.used.acquire(size)
	v.d.mail.put(mail{credit: v.used, bytes: size, do: func(l *loop) {
		l.receive(core.Received{From: v.from, Up: true, Frame: f.Frame})
		for k := range m.Outcomes {
			p := m.Outcomes[k].Piece
			if p.Job.Home == l.config.Core.ID || len(l.core.HeldOf(p)) == 0 {
				l.outputs.settle(p) // release outputs that were not committed and will not be forwarded
			}
		}
	}})
	return nil
}

// answer sends the bodies that a peer has requested, followed by a wire.Missing that ends the answer.
func (v *server) answer(f *wire.Fetch) error {
	why := v.bodies(f)
	if err := writeRecord(v.w, v.enc, wire.Missing{N: f.N, Job: f.Job, Why: why}); err != nil {
		return err
	}
	return v.w.Flush()
}

// maxAsked limits the number of tasks in the answer to one fetch.
const maxAsked = 4096

func (v *server) bodies(f *wire.Fetch) (why string) {
	d := v.d
	var header []byte
	var data [][]byte
	if f.Job.Home == d.config.Core.ID {
		var err error
		if f.Header {
			if header, err = d.config.Home.Header(f.Job); err != nil {
				return err.Error()
			}
		}
		s := f.Span
		s.Hi = min(s.Hi, s.Lo+maxAsked)
		if data, err = d.config.Home.Bodies(f.Job, s, maxAnswer); err != nil {
			return err.Error()
		}
	} else {
		var ok bool
		s := f.Span
		s.Hi = min(s.Hi, s.Lo+maxAsked)
		if header, data, ok = d.bodies.find(f.Job, s); !ok {
			d.relay(f.Job, s, v.alive)
			header, data, ok = d.bodies.find(f.Job, s)
		}
		if !ok {
			return "this node does not have the task's definition"
		}
	}
	if f.Header {
		if err := writeRecord(v.w, v.enc, wire.Header{Job: f.Job, Data: header}); err != nil {
			return err.Error()
		}
	}
	return v.sendBodies(f, data)
}

// sendBodies sends short bodies in batches and long bodies in chunks. It returns the reason for a failure, or "".
func (v *server) sendBodies(f *wire.Fetch, data [][]byte) (why string) {
	lo := f.Span.Lo
	for len(data) > 0 {
		n, size := 0, 0
		for n < len(data) && size+len(data[n]) <= maxAnswer {
			size += len(data[n]) + 8
			n++
		}
		var err error
		if n > 0 {
			err = writeRecord(v.w, v.enc, wire.Bodies{Job: f.Job, Lo: lo, Data: data[:n]})
		} else if n = 1; len(data[0]) > maxBody {
			return fmt.Sprintf("the task is %d bytes long, and the limit is %d", len(data[0]), maxBody)
		} else {
			err = writeChunks(v.w, v.enc, make([]byte, wire.MaxChunk), wire.Chunk{Job: f.Job, Index: lo, Name: wire.NameBody}, Memory(data[0]))
		}
		if err != nil {
			return err.Error()
		}
		lo += uint64(n)
		data = data[n:]
	}
	return ""
}
