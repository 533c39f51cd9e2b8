package steal

import (
	"bufio"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A feedKind is the purpose of a data stream. Each kind has its own stream, so fetches do not wait behind long outputs.
type feedKind uint8

const (
	feedPush  feedKind = iota // sends outputs and the reports that they belong to
	feedFetch                 // fetches bodies
)

type feedKey struct {
	peer core.PeerID
	kind feedKind
}

// A feed is an outgoing data stream to a peer, with its send queue. It closes when it is idle or broken, and the next
// use opens a new feed.
type feed struct {
	d   *Driver
	key feedKey

	mu     sync.Mutex
	queue  []parcel
	under  map[core.Piece]struct{} // reports with outputs that are queued or not yet acknowledged
	closed bool
	wake   chan struct{}

	unanswered []core.Piece  // the piece of each parcel that the peer has not answered yet, oldest first
	silence    *time.Timer   // resets the stream if an answer is overdue; nil until the stream is open
	received   time.Duration // when bytes last arrived from the peer, by Config.Clock
}

// A parcel is an entry in a feed's queue: either a fetch or a report with its outputs.
type parcel struct {
	fetch   *wire.Fetch
	piece   core.Piece // the piece that the report is about
	report  core.Frame
	outputs []sending
}

// A sending is an output borrowed from the output store while it is being sent.
type sending struct {
	key  outputKey
	kept *kept
}

// feed queues a parcel on the feed k, opening the feed if necessary.
func (l *loop) feed(k feedKey, p parcel) {
	f := l.feeds[k]
	if f != nil && f.put(p) {
		return
	}
	f = &feed{d: l.Driver, key: k, under: make(map[core.Piece]struct{}), wake: make(chan struct{}, 1)}
	f.put(p)
	l.feeds[k] = f
	if !l.start(f.run) {
		f.drop(f.queue, ErrEnded)
	}
}

// put queues a parcel. It returns false if the feed is closed.
func (f *feed) put(p parcel) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return false
	}
	f.queue = append(f.queue, p)
	if p.fetch == nil {
		f.under[p.piece] = struct{}{}
	}
	select {
	case f.wake <- struct{}{}:
	default:
	}
	return true
}

// carries reports whether the outputs of a piece are already queued or on their way. The core resends an outcome that is
// not recorded within one heartbeat, and long outputs can take longer than that.
func (f *feed) carries(p core.Piece) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, ok := f.under[p]
	return ok && !f.closed
}

// expect counts a parcel that the peer must answer and starts the silence timer. The timer is needed because a
// half-open connection accepts writes without returning an error.
func (f *feed) expect(p core.Piece) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unanswered = append(f.unanswered, p); len(f.unanswered) == 1 {
		f.silence.Reset(feedPatience)
	}
}

// heard restarts the silence timer after bytes from the peer, or stops it if no answers are outstanding. last indicates
// that the bytes complete an answer.
func (f *feed) heard(last bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.received = f.d.config.Clock()
	if last && len(f.unanswered) > 0 {
		delete(f.under, f.unanswered[0])
		f.unanswered = f.unanswered[1:]
	}
	if f.silence.Stop(); len(f.unanswered) > 0 {
		f.silence.Reset(feedPatience)
	}
}

// lastReceived returns when bytes last arrived from the peer.
func (f *feed) lastReceived() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.received
}

// take removes and returns the queued parcels. If idle is set, the queue is empty and no answer is outstanding, it
// closes the feed.
func (f *feed) take(idle bool) (queue []parcel, closed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	queue, f.queue = f.queue, nil
	f.closed = idle && len(queue) == 0 && len(f.unanswered) == 0
	return queue, f.closed
}

func (f *feed) run() {
	err := f.live()
	f.mu.Lock()
	f.closed = true
	left := f.queue
	f.queue = nil
	f.mu.Unlock()
	if err == nil {
		err = io.EOF
	}
	f.drop(left, err)
}

// drop releases parcels that were not sent completely, and fails their fetches. The core resends their reports.
func (f *feed) drop(parcels []parcel, err error) {
	for _, p := range parcels {
		for _, s := range p.outputs {
			f.d.outputs.giveBack(s.kept)
		}
		if p.fetch != nil {
			n := p.fetch.N
			f.d.mail.put(mail{do: func(l *loop) { l.fetched(n, err.Error()) }})
		}
	}
}

// live opens the stream and writes parcels to it until it breaks or has been idle for feedIdle.
func (f *feed) live() error {
	ctx, cancel := context.WithTimeout(f.d.ctx, dialPatience)
	s, err := f.d.config.Network.Open(ctx, f.key.peer, dataProtocol)
	cancel()
	if err != nil {
		return err
	}
	if !f.d.own(s) {
		return ErrEnded
	}
	defer f.d.disown(s)
	f.silence = time.AfterFunc(time.Hour, func() { s.Reset() })
	f.silence.Stop()
	defer f.silence.Stop()
	readerEnded := make(chan struct{})
	version := f.d.version(f.key.peer)
	if !f.d.start(func() { defer close(readerEnded); f.read(s, version) }) {
		return ErrEnded
	}
	w := bufio.NewWriterSize(countingWriter{s, &f.d.counts.dataOut}, 64<<10)
	w.Write(wire.Preface{Inc: f.d.config.Core.Incarnation}.AppendIn(nil, version))
	enc := wire.NewEncoder()
	idle := time.NewTimer(feedIdle)
	defer idle.Stop()
	for {
		ends := false
		select {
		case <-f.wake:
		case <-idle.C:
			ends = true
		case <-readerEnded:
			return errors.New("the data stream to the other node was closed")
		case <-f.d.ctx.Done():
			return ErrEnded
		}
		queue, closed := f.take(ends)
		if closed {
			return nil
		}
		for k, p := range queue {
			err := f.write(w, enc, p)
			if err != nil {
				f.drop(queue[k:], err)
				return err
			}
			for _, s := range p.outputs {
				f.d.outputs.giveBack(s.kept)
			}
		}
		if err := w.Flush(); err != nil {
			for _, p := range queue { // their fetches will never be answered
				f.drop([]parcel{{fetch: p.fetch}}, err)
			}
			return err
		}
		idle.Reset(feedIdle)
	}
}

// write writes one parcel. Outputs precede their report, so the receiver has all of them when the report arrives.
func (f *feed) write(w *bufio.Writer, enc *wire.Encoder, p parcel) error {
	f.expect(p.piece) // the peer answers each parcel, and acknowledges each chunk as a sign of life
	if p.fetch != nil {
		return writeRecord(w, enc, *p.fetch)
	}
	buf := make([]byte, wire.MaxChunk)
	for _, s := range p.outputs {
		if err := writeChunks(w, enc, buf, wire.Chunk{Job: s.key.job, Index: s.key.index, Attempt: s.key.attempt, Name: s.kept.Name}, s.kept.Data); err != nil {
			return err
		}
		f.d.counts.outputsOut.Add(1)
	}
	return writeRecord(w, enc, wire.Frame{Frame: p.report, Outputs: uint32(len(p.outputs))})
}

// writeChunks writes a blob as a sequence of chunks. c is their template and identifies the task.
func writeChunks(w *bufio.Writer, enc *wire.Encoder, buf []byte, c wire.Chunk, b Blob) error {
	r := b.Reader()
	for size := b.Len(); ; {
		n, err := io.ReadFull(r, buf[:min(int64(len(buf)), size-c.Offset)])
		if err != nil && !(n == 0 && size == c.Offset && err == io.EOF) {
			return err
		}
		c.Data = buf[:n]
		c.Last = c.Offset+int64(n) == size
		if err := writeRecord(w, enc, c); err != nil || c.Last {
			return err
		}
		c.Offset += int64(n)
	}
}

func writeRecord(w *bufio.Writer, enc *wire.Encoder, r wire.Record) error {
	b, err := enc.Append(w.AvailableBuffer(), r, wire.MaxData)
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return err
}

// read handles the peer's answers to fetches and its acknowledgements of outputs.
func (f *feed) read(s Stream, version uint8) {
	r := bufio.NewReaderSize(progressReader{s, func() { f.heard(false) }}, wire.MaxControl)
	if _, err := f.d.readAnswer(f.key.peer, s, r, version); err != nil {
		return
	}
	var err error
	dec := wire.NewDecoder()
	var buf []byte
	var long assembly
	var g gauge
	for {
		if buf, err = wire.ReadRecord(r, buf, wire.MaxData); err != nil {
			f.d.countFault(f.key.peer, err)
			return
		}
		f.d.counts.dataIn.Add(uint64(len(buf)))
		rec, err := dec.Decode(buf)
		if err == nil {
			end, ok := rec.(wire.Missing)
			if !ok {
				g.arrived(f.d, len(buf))
			} else if end.N != wire.Alive {
				f.heard(true)
				g.done(f.d, f.key.peer)
			}
			err = f.answer(rec, &long)
		}
		if err != nil {
			f.d.countFault(f.key.peer, err)
			s.Reset()
			return
		}
	}
}

// An assembly collects the chunks of a long body.
type assembly struct {
	of   wire.Chunk
	data []byte
}

func (f *feed) answer(rec wire.Record, long *assembly) error {
	switch rec := rec.(type) {
	case wire.Header:
		f.d.bodies.putHeader(bodyKey{f.key.peer, rec.Job}, rec.Data)
	case wire.Bodies:
		f.d.bodies.put(bodyKey{f.key.peer, rec.Job}, rec.Lo, rec.Data)
	case wire.Missing:
		if f.key.kind == feedPush || rec.N == wire.Alive { // an acknowledgement or a sign of life needs no action
			return nil
		}
		f.d.mail.put(mail{do: func(l *loop) { l.fetched(rec.N, rec.Why) }})
	case wire.Chunk:
		if rec.Name != wire.NameBody || rec.Offset != int64(len(long.data)) || rec.Offset > 0 && (long.of.Job != rec.Job || long.of.Index != rec.Index) || rec.Offset+int64(len(rec.Data)) > maxBody {
			return wire.Garbage("part of a task definition arrived out of order")
		}
		long.of = rec
		long.data = append(long.data, rec.Data...)
		if rec.Last {
			f.d.bodies.put(bodyKey{f.key.peer, rec.Job}, rec.Index, [][]byte{long.data})
			long.data = nil
		}
	default:
		return wire.Garbage("a reply does not match any request")
	}
	return nil
}

// A progressReader calls progress after each Read that returns bytes.
type progressReader struct {
	r        io.Reader
	progress func()
}

func (p progressReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	if n > 0 {
		p.progress()
	}
	return n, err
}

type countingWriter struct {
	w io.Writer
	n interface{ Add(uint64) uint64 }
}

func (c countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n.Add(uint64(n))
	return n, err
}

// splitOutputReports removes the outcomes that have outputs from a report and sends each of them, after its outputs, on
// the data stream. It returns the remaining outcomes.
func (l *loop) splitOutputReports(e core.Send, outcomes []core.Outcome) []core.Outcome {
	if !e.Up || !l.outputs.any() {
		return outcomes
	}
	push := l.feeds[feedKey{e.To, feedPush}]
	for k := 0; k < len(outcomes); k++ {
		o := &outcomes[k]
		if push != nil && push.carries(o.Piece) {
			outcomes = slices.Delete(outcomes, k, k+1)
			k--
			continue
		}
		var all []sending
		for i := o.Lo; i < o.Hi; i++ {
			key := outputKey{o.Job, i, o.Attempt}
			for _, x := range l.outputs.borrow(key) {
				all = append(all, sending{key, x})
			}
		}
		if len(all) == 0 {
			continue
		}
		f := e.Frame
		f.Data, f.Seq = true, 1 // the receiver assigns the real sequence number
		f.Msg = core.Report{Outcomes: []core.Outcome{*o}}
		l.feed(feedKey{e.To, feedPush}, parcel{piece: o.Piece, report: f, outputs: all})
		outcomes = slices.Delete(outcomes, k, k+1)
		k--
	}
	return outcomes
}
