package home

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/function"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// This file is about calls whose argument or result cannot travel: it is too large, or means something in its process only. Here
// such a call runs without being encoded. So it stays, or comes back, and has the same outcome as if no peer had ever asked for
// work. Where it must not run here, by its terms, it fails.

// isEncodingFailure tells whether a call failed on the way, and not in its function.
func isEncodingFailure(err error) bool {
	var e *TaskError
	if !errors.As(err, &e) || e.Function == "" {
		return false
	}
	kind := call.Failure(e.Exit)
	return kind == call.BadArgument || kind == call.BadResult
}

// readLongResult reads a result that travelled by itself. One that is too long is a failure of its way.
func readLongResult(function string, c *core.Commit, outputs []steal.Output, index uint64) ([]byte, error) {
	b, err := readResult(outputs, index)
	if errors.Is(err, ErrTooMany) {
		err = Failed(function, c.Host, c.Piece.Attempt.N, call.BadResult, err.Error())
	}
	return b, err
}

// runLater does what the driver must not wait for; after the end of Run at once.
func (t *Table) runLater(f func()) {
	if !t.deferred.push(f) {
		f()
	}
}

// fallBackToLocal runs a call on this node because its argument cannot be encoded.
func (c *Calls) fallBackToLocal(i uint64, why error) {
	c.mu.Lock()
	p := c.remove(i)
	c.mu.Unlock()
	if !p.inUse {
		return // it has its outcome, or was kept already
	}
	_ = c.table.driver.Tell(core.CancelTasks{Job: c.ID, Span: core.Span{Lo: i, Hi: i + 1}})
	c.runLocally(p, Failed(c.name, "", 0, call.BadArgument, why.Error()))
}

// runLocally has a call that was taken out run on this node, or fail with why.
func (c *Calls) runLocally(p pendingCall, why error) {
	here, err := c.table.localCalls(cmp.Or(c.variant.fallback, &c.terms), c.variant.live, c.ID.Home, why)
	if err != nil {
		c.table.counts.add(task.KindFunc, task.Failed, 1)
		c.table.flight.Leave(1)
		p.fail(err)
		return
	}
	here.adopt(p)
}

// adopt goes on with a call that was taken out of other Calls.
func (c *Calls) adopt(p pendingCall) {
	place, err := c.enqueue(context.Background(), p)
	if err != nil {
		p.fail(err)
		return
	}
	if p.value != nil {
		p.value.Moved(place)
	}
}

// A Keeper is the node's part in this.
type Keeper struct {
	Able func(*core.Terms) bool           // whether the node has what a call of these terms requires
	Kept func(function string, why error) // is told of each call that stays
}

// KeepBy sets the table's Keeper. Without one the node has no labels.
func (t *Table) KeepBy(k Keeper) { t.keeper.Store(&k) }

// localCalls returns the Calls under the same terms that do not leave this node. The error is why if they may not run here.
func (t *Table) localCalls(terms *core.Terms, live bool, home core.PeerID, why error) (*Calls, error) {
	w := &terms.Where
	if w.Local || len(w.On) > 0 && !slices.Contains(w.On, home) || slices.Contains(w.Avoid, home) {
		return nil, why
	}
	k := t.keeper.Load()
	if k == nil && len(w.Require) > 0 || k != nil && !k.Able(terms) {
		return nil, why
	}
	if k != nil {
		k.Kept(terms.Name, why)
	}
	local := *terms
	local.Where.Local = true
	return t.findOrCreateCalls(context.Background(), local, callsVariant{live: live})
}

// rangeFallback is which calls of a Range go on by themselves.
type rangeFallback struct {
	mu          sync.Mutex
	encodeErrs  map[uint64]error // calls that are to stay here as soon as no peer has them; guarded by mu, as all below
	detached    []Place          // of those that go on by themselves
	cancelled   bool
	strandedErr error // why all others were cancelled: no node may run them; nil: something else
}

func (k *rangeFallback) cancelReason(err error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return cmp.Or(k.strandedErr, err)
}

func (k *rangeFallback) cancel() {
	k.mu.Lock()
	k.cancelled = true
	places := k.detached
	k.mu.Unlock()
	for _, p := range places {
		p.Cancel()
	}
}

// fallBackToLocal takes a call back whose argument cannot be encoded. The driver says whether it has no outcome yet.
func (r *Range) fallBackToLocal(i uint64, why error) {
	k := &r.fallback
	k.mu.Lock()
	_, known := k.encodeErrs[i]
	if !known {
		if k.encodeErrs == nil {
			k.encodeErrs = make(map[uint64]error)
		}
		k.encodeErrs[i] = Failed(r.name, "", 0, call.BadArgument, why.Error())
	}
	k.mu.Unlock()
	if !known {
		_ = r.table.driver.Tell(core.CancelTasks{Job: r.ID, Span: core.Span{Lo: i, Hi: i + 1}})
	}
}

// fallbackReason tells why the outcome of a call is none: it is to go on by itself.
func (r *Range) fallbackReason(i uint64, c *core.Commit, err error) (why error) {
	if c.State != task.Cancelled {
		if c.Host != r.ID.Home && isEncodingFailure(err) {
			return err
		}
		return nil
	}
	r.fallback.mu.Lock()
	defer r.fallback.mu.Unlock()
	switch {
	case r.fallback.cancelled || r.fallback.strandedErr != nil && r.fallbackTerms == nil:
		return nil
	case r.fallback.strandedErr != nil:
		return r.fallback.strandedErr
	}
	return r.fallback.encodeErrs[i]
}

// fallbackCalls returns the Calls that a call goes on in, or why it fails.
func (r *Range) fallbackCalls(why error) (*Calls, error) {
	r.fallback.mu.Lock()
	lost := r.fallback.strandedErr
	r.fallback.mu.Unlock()
	if lost != nil && r.fallbackTerms != nil {
		return r.table.findOrCreateCalls(context.Background(), *r.fallbackTerms, callsVariant{live: true})
	}
	return r.table.localCalls(cmp.Or(r.fallbackTerms, &r.terms), true, r.ID.Home, why)
}

// runDetached has a call without an outcome go on by itself, or fail with why.
func (r *Range) runDetached(i uint64, why error) {
	calls, err := r.fallbackCalls(why)
	if err != nil {
		r.settleOne(i, Reply{Err: err})
		return
	}
	place, err := LiveCalls{calls}.GoInside(&rangeCall{r, i})
	if err != nil {
		r.settleOne(i, Reply{Err: err})
		return
	}
	r.fallback.mu.Lock()
	r.fallback.detached = append(r.fallback.detached, place)
	cancelled := r.fallback.cancelled
	r.fallback.mu.Unlock()
	if cancelled {
		place.Cancel()
	}
}

func (r *Range) settleOne(i uint64, reply Reply) {
	r.calls.Settle(i, reply)
	r.countSettled(1)
}

// countSettled counts calls that have their outcome.
func (r *Range) countSettled(n int64) {
	r.table.rangeCalls.Add(-n)
	if r.remaining.Add(-n) == 0 {
		r.close()
	}
}

// A rangeCall is one call of a Range, by itself.
type rangeCall struct {
	parent *Range
	index  uint64
}

// Run implements function.Local.
func (c *rangeCall) Run(ctx context.Context, t *function.Task) error {
	of := *t
	of.Index, of.Kept = c.index, nil
	return c.parent.calls.Run(ctx, &of)
}

// Encode implements Live.
func (c *rangeCall) Encode(b []byte) ([]byte, error) { return c.parent.calls.Encode(b, c.index) }

// Settle implements Live.
func (c *rangeCall) Settle(reply Reply) { c.parent.settleOne(c.index, reply) }

// Moved implements Live.
func (c *rangeCall) Moved(Place) {}
