package steal

import (
	"context"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A lock is a mutex that may be held during a slow stream write. It is a channel because the fake clock of
// testing/synctest advances while goroutines block on a channel, and that clock has to advance for the write to time
// out.
type lock chan struct{}

func newLock() lock    { return make(lock, 1) }
func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }
func (l lock) TryLock() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

// A loop holds the state machine and the driver's related state. Only the goroutine that holds turns may use it.
type loop struct {
	*Driver
	core *core.Core

	turns lock        // held by the goroutine that handles mail; guards all of the loop's state
	alarm *time.Timer // wakes run
	spare []mail      // buffer of an earlier batch, for reuse
	over  bool        // run has returned

	now time.Duration // time of the current step
	enc *wire.Encoder

	ups, downs map[core.PeerID]*channel // channels to grantors (ups) and to holders (downs)
	written    []*channel               // channels with unflushed frames
	quick      bool                     // a run has started that may finish immediately
	usual      time.Duration            // mean time per task of the last run
	feeds      map[feedKey]*feed        // outgoing data streams
	dataSeq    uint64                   // last sequence number given to a frame from a data stream

	refs      uint64
	submitted map[uint64]chan core.JobID
	waiting   []*waitingRun // runs that are still missing bodies
	relays    []*relay
	fetching  []*fetching
	fetches   uint64
	soon      []core.Event // events to step after the effects of the current step

	reaches  map[core.Piece]*Reach   // for the runs that can be shortened
	sweeping bool                    // a sweep is scheduled
	backlog  bool                    // the core accepts no work because too many outputs are waiting
	idle     map[core.JobID]struct{} // jobs that had bodies and no origin at the last sweep
	arena    []byte                  // scratch space for describe
	cuts     []int                   // scratch space for describe
	data     [][]byte                // scratch space for describe
	origins  map[core.JobID][]origin
	headers  map[core.JobID][]byte // cached headers of this process's own jobs
	timers   map[*time.Timer]struct{}
}

func newLoop(d *Driver) *loop {
	l := &loop{Driver: d, turns: newLock(), enc: wire.NewEncoder(), ups: make(map[core.PeerID]*channel), downs: make(map[core.PeerID]*channel),
		feeds: make(map[feedKey]*feed), submitted: make(map[uint64]chan core.JobID), origins: make(map[core.JobID][]origin),
		headers: make(map[core.JobID][]byte), timers: make(map[*time.Timer]struct{}), reaches: make(map[core.Piece]*Reach)}
	l.now = d.config.Clock()
	l.alarm = time.NewTimer(time.Hour)
	l.core = core.New(d.config.Core, l.now)
	return l
}

// run handles mail and timers until ctx ends. The caller has locked turns.
func (l *loop) run(ctx context.Context) {
	defer l.alarm.Stop()
	defer l.turns.Unlock()
	defer func() { l.over = true }()
	l.step(core.Tick{})
	l.flush()
	for ctx.Err() == nil {
		sleep := l.turn()
		if sleep <= 0 {
			continue
		}
		l.alarm.Reset(sleep)
		l.turns.Unlock()
		select {
		case <-l.mail.wake:
		case <-l.alarm.C:
		case <-ctx.Done():
		}
		l.turns.Lock()
	}
}

// bring is like mailbox.put, but the caller handles the mail itself if the loop is idle, which saves a switch to the
// loop's goroutine. Mail that remains after bringTurns turns is left to that goroutine.
func (l *loop) bring(more ...mail) bool {
	first, ok := l.mail.add(more...)
	if !first {
		return ok
	}
	if !l.turns.TryLock() {
		l.mail.rouse()
		return true
	}
	sleep := time.Duration(0)
	for k := 0; k < bringTurns && sleep <= 0 && !l.over; k++ {
		sleep = l.turn()
	}
	if sleep > 0 {
		l.alarm.Reset(sleep)
	} else {
		l.mail.rouse()
	}
	l.turns.Unlock()
	return true
}

// bringTurns limits the turns that bring takes. It typically needs one for its own mail, one for the result of a short
// run, and one that finds the mailbox empty.
const bringTurns = 4

// turn handles the pending mail and the timers that are due. It returns how long the loop may sleep; a result of 0 or
// less means that another turn must follow immediately.
func (l *loop) turn() (sleep time.Duration) {
	// Read the clock before taking the mail, so that frames that arrived while the process was frozen are handled
	// before the timers that expired.
	l.now = max(l.now, l.config.Clock())
	batch := l.mail.take(l.spare)
	l.spare = nil
	for k := range batch {
		l.handleMail(&batch[k], k)
	}
	due, ok := l.core.Next()
	if ok && due <= l.now && (len(batch) == 0 || l.now-due > starving) {
		if l.now-due > 100*time.Millisecond {
			l.counts.lateSteps.Add(1)
		}
		l.step(core.Tick{})
		l.flush()
	} else if len(batch) > 0 {
		if !l.letRun() {
			l.flush()
		}
	} else if sleep = l.wait(due, ok); sleep <= 0 {
		l.flush()
	}
	if cap(batch) <= 64<<10 {
		clear(batch)
		l.spare = batch[:0]
	}
	return sleep
}

// wait returns how long the loop may sleep if no mail arrives. If ok is set, due is the core's next deadline.
func (l *loop) wait(due time.Duration, ok bool) time.Duration {
	if !ok {
		due = l.now + time.Hour
	}
	return l.leaving(due) - l.now
}

// clockEvery is the number of mails of one batch after which the clock is read again.
const clockEvery = 256

func (l *loop) handleMail(m *mail, k int) {
	if k%clockEvery == clockEvery-1 {
		l.now = max(l.now, l.config.Clock())
	}
	switch {
	case m.do != nil:
		m.do(l)
	case m.end != nil:
		l.ended(*m.end)
	case m.more != nil:
		if n := m.more(); n > 0 {
			l.step(core.Extend{Job: m.extend.Job, N: n})
		}
	case m.extend.N > 0:
		l.step(m.extend)
	default:
		if r, ok := m.ev.(core.Received); ok {
			l.receive(r)
		} else {
			l.step(m.ev)
		}
	}
	if m.credit != nil {
		m.credit.release(m.bytes)
	}
}

// step passes one event to the core and carries out its effects.
func (l *loop) step(ev core.Event) {
	l.counts.steps.Add(1)
	for _, e := range l.core.Step(l.now, ev) {
		l.carry(e)
	}
	l.drain()
}

// drain steps the events that were queued while effects were being carried out. They cannot be stepped earlier, because
// the core reuses the memory of one step's effects in the next step.
func (l *loop) drain() {
	for len(l.soon) > 0 {
		ev := l.soon[0]
		l.soon = l.soon[1:]
		l.counts.steps.Add(1)
		for _, e := range l.core.Step(l.now, ev) {
			l.carry(e)
		}
	}
	l.soon = nil
}

func (l *loop) carry(e core.Effect) {
	switch e := e.(type) {
	case core.Open:
		l.open(e)
	case core.Close:
		l.close(e)
	case core.Send:
		l.send(e)
	case core.Run:
		l.startRun(e)
	case core.Halt:
		l.order(e.Piece, Halt)
	case core.Freeze:
		l.order(e.Piece, Freeze)
	case core.Thaw:
		l.order(e.Piece, Thaw)
	case core.TakeBack:
		l.order(e.Piece, TakeBack)
	case core.Curtail:
		l.mail.put(mail{do: func(l *loop) { l.curtail(e.Piece) }})
	case core.Leash:
		if l.config.Executor != nil {
			l.config.Executor.Leash(e.Key, e.Until)
		}
	case core.Submitted:
		if got := l.submitted[e.Ref]; got != nil {
			delete(l.submitted, e.Ref)
			got <- e.Job
		}
	case core.Commit:
		l.commit(e)
	case core.Retain:
		l.outputs.retain(e)
	case core.JobDone:
		delete(l.headers, e.Job)
		l.config.Home.Told(e)
	case core.Noted, core.Mark, core.CancelAccepted, core.Stopped, core.Unconfirmed, core.Wanted, core.Retried:
		l.config.Home.Told(e)
	case core.Prove:
		l.prove(e)
	case core.Probe:
		l.probe(e.Peer)
	}
}

// probe checks in the background whether a peer's process has exited, and notifies the core only if it has.
func (l *loop) probe(peer core.PeerID) {
	p, ok := l.config.Network.(Prober)
	if !ok {
		return
	}
	since := l.now
	l.start(func() {
		if p.Down(l.Driver.ctx, peer) {
			l.mail.put(mail{do: func(l *loop) { l.step(core.Down{Peer: peer, Since: since}) }})
		}
	})
}

// receive passes a frame to the core, and does the driver's bookkeeping for grants and recorded outcomes.
func (l *loop) receive(r core.Received) {
	if r.Frame.Data { // number them on arrival: a stream never loses or repeats, but two streams have no common order
		l.dataSeq++
		r.Frame.Seq = l.dataSeq
	}
	switch m := r.Frame.Msg.(type) {
	case core.Grant:
		if !r.Up {
			l.granted(r.From, &m)
			l.step(r)
			l.prefetch(r.From, &m)
			return
		}
	case core.Recorded:
		if !r.Up {
			l.step(r)
			l.recorded(m.Pieces)
			return
		}
	}
	l.step(r)
}

// later calls do on the loop after the given delay, unless the driver shuts down first.
func (l *loop) later(after time.Duration, do func(*loop)) {
	var t *time.Timer
	t = time.AfterFunc(after, func() {
		l.mail.put(mail{do: func(l *loop) {
			delete(l.timers, t)
			do(l)
		}})
	})
	l.timers[t] = struct{}{}
}

// end stops the loop's timers. All streams have already been reset.
func (l *loop) end() {
	for t := range l.timers {
		t.Stop()
	}
}
