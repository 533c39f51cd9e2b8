package home

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// Calls are the calls of one function under one set of terms. Make them with Table.Calls.
// Its methods may be called concurrently.
type Calls struct {
	ID    core.JobID
	name  string
	terms core.Terms
	table *Table
	kind  callsKind

	mu      sync.Mutex
	pages   []*page // of calls without an outcome; pages[0] is number first
	first   uint64
	next    uint64        // index of the next call
	known   uint64        // calls that the driver was told of
	telling bool          // the driver is going to ask for more
	more    func() uint64 // untold, made once
	over    bool          // the node has ended
	open    int           // calls without an outcome
	used    bool          // since forgetIdleCalls looked last
	gone    bool          // forgotten: another Calls of these terms takes its calls

	stranded time.Time // since when no node is known that may run them; zero: one is. FailStranded's
}

// A page is a stretch of calls, so that what has returned leaves nothing behind.
type page struct {
	calls [pageLen]pending
	open  int // calls that have not returned, or are still to come
}

const pageLen = 256

// maxCalls is how many functions, or sets of terms, are remembered while nothing of them is under way. Those that have a call are
// bounded by MaxInFlight.
const maxCalls = 1024

// sweepDescendantsEvery is after how many new Calls with a root job the unused ones are forgotten. Each root job has its
// own, and most are never used again after it has ended.
const sweepDescendantsEvery = 16

// A callsKind is what tells Calls of equal terms apart.
type callsKind struct {
	live bool // the calls are Go values
	// otherwise are the terms that hold once no node can run a call under the others, which were advice; nil: such a
	// call fails.
	otherwise *core.Terms
}

// A callsKey finds the Calls that may be of some terms: few share one.
type callsKey struct {
	live  bool
	name  string
	nice  int8
	root  core.JobID
	on    core.PeerID // the first
	label string      // the first that is required
}

func keyOf(terms *core.Terms, live bool) callsKey {
	k := callsKey{live: live, name: terms.Name, nice: terms.Nice, root: terms.Root}
	if w := &terms.Where; len(w.On) > 0 {
		k.on = w.On[0]
	} else if len(w.Require) > 0 {
		k.label = w.Require[0]
	}
	return k
}

// callsOfTerms returns the Calls of exactly these terms, or nil. t.mu is held.
func (t *Table) callsOfTerms(terms *core.Terms, kind callsKind) *Calls {
	for _, c := range t.calls[keyOf(terms, kind.live)] {
		if reflect.DeepEqual(&c.terms, terms) && reflect.DeepEqual(c.kind, kind) {
			return c
		}
	}
	return nil
}

// A pending call has args until it returns, and somebody to return to.
type pending struct {
	args  []byte
	value Live                // instead of args, and told instead of to and done
	to    chan<- reply        // who waits; has room for it
	done  func([]byte, error) // or who is called back
	live  bool
}

type reply struct {
	value []byte
	err   error
}

// Calls returns the calls of a function under terms of which Name is the function's.
// Equal terms have the same Calls.
func (t *Table) Calls(ctx context.Context, terms core.Terms) (*Calls, error) {
	return t.callsOf(ctx, terms, callsKind{})
}

func (t *Table) callsOf(ctx context.Context, terms core.Terms, kind callsKind) (*Calls, error) {
	terms.Kind = task.KindFunc
	if terms.Name == "" || len(terms.Name) > call.MaxName {
		return nil, fmt.Errorf("a function name must be 1 to %d bytes long, not %d", call.MaxName, len(terms.Name))
	}
	t.mu.RLock()
	c, closed := t.callsOfTerms(&terms, kind), t.closed
	t.mu.RUnlock()
	if closed {
		return nil, ErrEnded
	}
	if c != nil {
		return c, nil
	}
	id, err := t.driver.Submit(ctx, terms, 0)
	if err != nil {
		return nil, ended(err)
	}
	var forgotten []core.Event
	defer func() {
		if len(forgotten) > 0 {
			_ = t.driver.Tell(forgotten...) // without t.mu; an ended driver has forgotten everything
		}
	}()
	t.mu.Lock()
	defer t.mu.Unlock()
	if c = t.callsOfTerms(&terms, kind); c != nil || t.closed {
		// Another caller was faster. This job has no task and never will have one.
		forgotten = forget(forgotten, id)
		if c == nil {
			return nil, ErrEnded
		}
		return c, nil
	}
	c = &Calls{ID: id, name: terms.Name, terms: terms, table: t, kind: kind, used: true}
	c.more = c.untold
	forgotten = t.forgetIdleCalls()
	if terms.Root != (core.JobID{}) {
		if t.newDescendants++; t.newDescendants == sweepDescendantsEvery {
			t.newDescendants, forgotten = 0, t.sweep(forgotten, true, func(k callsKey) bool { return k.root != core.JobID{} })
		}
	}
	k := keyOf(&terms, kind.live)
	t.calls[k], t.records[id] = append(t.calls[k], c), c
	t.callsKnown++
	return c, nil
}

// forget has the driver forget a job of calls. It is cancelled first, so that the driver tells when a second attempt of it has ended,
// before which nothing is forgotten.
func forget(events []core.Event, id core.JobID) []core.Event {
	return append(events, core.CancelJob{Job: id}, core.Forget{Job: id})
}

// forgetIdleCalls makes room for another Calls: those go of which nothing is under way, first those that were not used since
// the last time. Callers may keep them; the next call finds another. t.mu is held.
func (t *Table) forgetIdleCalls() (forgotten []core.Event) {
	for _, sparing := range []bool{true, false} {
		if t.callsKnown < maxCalls {
			break
		}
		forgotten = t.sweep(forgotten, sparing, func(callsKey) bool { return true })
	}
	return forgotten
}

// sweep forgets the idle Calls whose key matches, and appends the events for the driver to forgotten. If sparing is
// set, it keeps the Calls that were used since the last sweep. t.mu is held.
func (t *Table) sweep(forgotten []core.Event, sparing bool, match func(callsKey) bool) []core.Event {
	for k, all := range t.calls {
		if !match(k) {
			continue
		}
		all = slices.DeleteFunc(all, func(c *Calls) bool {
			if !c.forget(sparing) {
				return false
			}
			delete(t.records, c.ID)
			t.callsKnown--
			forgotten = forget(forgotten, c.ID)
			return true
		})
		if t.calls[k] = all; len(all) == 0 {
			delete(t.calls, k)
		}
	}
	return forgotten
}

// forget has the Calls take no more calls if it has none; those that were used a while ago are spared if sparing.
func (c *Calls) forget(sparing bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	used := c.used
	c.used = false
	c.gone = c.open == 0 && !(sparing && used)
	return c.gone
}

// Go calls the function with args, which must not be changed before it has returned, and
// returns once the call is counted in, which takes as long as MaxInFlight calls are under
// way. done is then called once, on a goroutine that all callbacks share: it must not
// block for long. An error of Go's own means that done is not called.
func (c *Calls) Go(ctx context.Context, args []byte, done func(result []byte, err error)) error {
	_, err := c.add(ctx, pending{args: args, done: done, live: true}, true)
	return err
}

// Call calls the function with args, which must not be changed before the function has
// returned, and returns what it returns: an error of the function's is a *TaskError. When ctx
// is done, Call returns its cause; the call itself goes on, and nobody hears of it.
func (c *Calls) Call(ctx context.Context, args []byte) ([]byte, error) {
	to := make(chan reply, 1) // of its own: testing/synctest does not let others use those that were made there
	if _, err := c.add(ctx, pending{args: args, to: to, live: true}, true); err != nil {
		return nil, err
	}
	select {
	case r := <-to:
		return r.value, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (c *Calls) add(ctx context.Context, p pending, wait bool) (Place, error) {
	if len(p.args) > MaxBody {
		return Place{}, tooMany("bytes of arguments", len(p.args), MaxBody)
	}
	if err := c.table.flight.Enter(ctx, wait); err != nil {
		return Place{}, err
	}
	return c.put(ctx, p)
}

// put adds a call that is counted in.
func (c *Calls) put(ctx context.Context, p pending) (Place, error) {
	c.mu.Lock()
	for c.gone {
		c.mu.Unlock()
		next, err := c.table.callsOf(ctx, c.terms, c.kind)
		if err != nil {
			c.table.flight.Leave(1)
			return Place{}, err
		}
		c = next
		c.mu.Lock()
	}
	if c.over {
		c.mu.Unlock()
		c.table.flight.Leave(1)
		return Place{}, ErrEnded
	}
	c.open++
	c.used = true
	at := c.next
	c.next++
	if at/pageLen-c.first == uint64(len(c.pages)) {
		c.pages = append(c.pages, &page{open: pageLen})
	}
	c.pages[at/pageLen-c.first].calls[at%pageLen] = p
	first := !c.telling
	c.telling = true
	c.mu.Unlock()
	if first {
		c.table.stir()
		// An ended driver is noticed by who runs the table, which then ends all calls.
		_ = c.table.driver.ExtendBy(c.ID, c.more)
	}
	return Place{c, at}, nil
}

// untold is how many calls came since the driver was told last.
func (c *Calls) untold() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.next - c.known
	c.known, c.telling = c.next, false
	return n
}

// at returns the call of an index, or nil. c.mu is held.
func (c *Calls) at(i uint64) *pending {
	n := i/pageLen - c.first
	if i/pageLen < c.first || n >= uint64(len(c.pages)) || c.pages[n] == nil {
		return nil
	}
	return &c.pages[n].calls[i%pageLen]
}

func (c *Calls) header() ([]byte, error) { return []byte(c.name), nil }

func (c *Calls) body(b []byte, i uint64) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.at(i)
	if p == nil || !p.live {
		return b, fmt.Errorf("call %d of %s has already returned", i, c.name)
	}
	if p.value != nil {
		all, err := encoded(b, p.value.Encode)
		if err != nil {
			c.table.later.put(func() { c.keepHere(i, err) }) // c.mu is held; after the end no caller waits for it
		}
		return all, err
	}
	return append(b, p.args...), nil
}

// take takes a call out that has its outcome. c.mu is held.
func (c *Calls) take(i uint64) pending {
	p := c.at(i)
	if p == nil || !p.live {
		return pending{}
	}
	was := *p
	*p = pending{}
	c.open--
	n := i/pageLen - c.first
	if c.pages[n].open--; c.pages[n].open == 0 {
		c.pages[n] = nil
		for len(c.pages) > 0 && c.pages[0] == nil {
			c.pages[0] = nil
			c.pages = c.pages[1:]
			c.first++
		}
	}
	return was
}

// returned is a call with what it is to be called back with.
type returned struct {
	done func([]byte, error)
	reply
}

func (c *Calls) committed(m core.Commit, outputs []steal.Output) func() {
	if len(outputs) > 0 {
		return func() { // outputs may have to be read from a disk
			if f := c.settle(m, outputs); f != nil {
				f()
			}
			steal.CloseAll(outputs)
		}
	}
	return c.settle(m, nil)
}

// settle answers who waits, and returns what calls back the others.
func (c *Calls) settle(m core.Commit, outputs []steal.Output) func() {
	var back []returned
	var settled []settledCall
	var again []func()
	taken := 0
	c.mu.Lock()
	for i := m.Piece.Lo; i < m.Piece.Hi; i++ {
		p := c.take(i)
		if !p.live {
			continue
		}
		taken++
		var r reply
		if m.State != task.Done {
			r.err = c.table.failure(c.name, &m)
		}
		if m.Values != nil { // of a failure, what its error wraps
			r.value = m.Values[i-m.Piece.Lo]
		}
		if len(outputs) > 0 && len(r.value) == 0 {
			value, err := resultFrom(c.name, &m, outputs, i)
			r.value, r.err = value, cmp.Or(r.err, err)
		}
		if r.err != nil && p.value == nil {
			r.value = nil
		}
		if cannotTravel(r.err) && m.Host != c.ID.Home {
			taken--
			again = append(again, func() { c.runHere(p, r.err) })
			continue
		}
		if p.value != nil {
			settled = append(settled, settledCall{p.value, Reply{Value: r.value, Err: r.err, Node: m.Host, Attempt: m.Piece.Attempt, Ran: m.Ran / time.Duration(m.Piece.Len())}})
		} else if p.to != nil {
			p.to <- r
		} else {
			back = append(back, returned{p.done, r})
		}
	}
	c.mu.Unlock()
	for _, f := range again {
		c.table.soon(f)
	}
	c.table.counts.add(task.KindFunc, m.State, uint64(taken))
	c.table.flight.Leave(taken - len(back))
	for i := range settled { // without the lock: who is told may call
		settled[i].call.Settle(settled[i].reply)
	}
	if len(back) == 0 {
		return nil
	}
	return func() {
		defer c.table.flight.Leave(len(back))
		for _, b := range back {
			b.done(b.value, b.err)
		}
	}
}

// told has nothing to do: the calls' job is never over.
func (c *Calls) told(core.Effect) {}

// end tells who waits that the node has ended.
func (c *Calls) end() {
	c.mu.Lock()
	c.over = true
	var all []pending
	for _, p := range c.pages {
		if p == nil {
			continue
		}
		for i := range p.calls {
			if p.calls[i].live {
				all = append(all, p.calls[i])
			}
		}
	}
	c.pages = nil
	c.mu.Unlock()
	for _, p := range all {
		p.fail(ErrEnded)
	}
	c.table.flight.Leave(len(all))
}

// fail answers a call with an error.
func (p *pending) fail(err error) {
	switch {
	case p.value != nil:
		p.value.Settle(Reply{Err: err})
	case p.to != nil:
		p.to <- reply{err: err}
	default:
		p.done(nil, err)
	}
}
