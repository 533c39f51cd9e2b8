package parts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A Feed brings the parts of a set to the members that keep it, until it is closed. Its methods may be called concurrently.
type Feed struct {
	store   *Store
	set     string
	members []string
	ctx     context.Context // ends with Close, and with the Store
	close   context.CancelCauseFunc
	sent    atomic.Int64

	mu      sync.Mutex // guards the rest
	parts   []Part
	added   map[Part]bool
	has     []int   // by member: how many of parts, from the first on
	failed  []error // by member: why it takes no more; nil: it does
	changed chan struct{}
}

const (
	// againAfter is the pause after an offer that has failed.
	againAfter = time.Second
	// checkEvery is how often a member that has all parts is asked how many it has: its disk may have lost them.
	checkEvery = 30 * time.Second
)

// errClosed is the cause of the end of a Feed that was closed.
var errClosed = errors.New("the files of the job are not copied any more")

// Feed begins to offer members the first parts of a set, which are here. Config.Needs reports the set until the Feed is closed.
func (s *Store) Feed(set string, members []string, first []Part) *Feed {
	f := &Feed{
		store: s, set: set, members: members, added: make(map[Part]bool),
		has: make([]int, len(members)), failed: make([]error, len(members)), changed: make(chan struct{}),
	}
	f.ctx, f.close = context.WithCancelCause(s.ctx)
	f.Add(first...)
	for i := range members {
		s.begin(func() { f.feed(i) })
	}
	return f
}

// Add has further parts offered, which are here.
func (f *Feed) Add(more ...Part) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range more {
		if !f.added[p] {
			f.added[p], f.parts = true, append(f.parts, p)
		}
	}
	f.wake()
}

// wake lets all look at the state again. f.mu is held.
func (f *Feed) wake() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// Sent returns how many bytes have gone to all members together.
func (f *Feed) Sent() int64 { return f.sent.Load() }

// Majority is how many members have to have a part, so that more than half of the job's nodes do, its home included.
func (f *Feed) Majority() int { return (len(f.members) + 1) / 2 }

// Await returns when a majority has all parts that were added before, however long that takes, or when the Feed is closed. The error says that the Store has ended.
func (f *Feed) Await() error {
	if err := f.await(context.Background(), f.Majority(), false); !errors.Is(err, errClosed) {
		return err
	}
	return nil
}

// Reach returns when so many members have all parts that were added before. It returns an error as soon as too many have failed to take them.
func (f *Feed) Reach(ctx context.Context, members int) error { return f.await(ctx, members, true) }

func (f *Feed) await(ctx context.Context, members int, givesUp bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for count := len(f.parts); ; {
		have := 0
		for _, has := range f.has {
			if has >= count {
				have++
			}
		}
		if have >= members {
			return nil
		}
		if why := f.lacks(members); why != "" && givesUp {
			return errors.New(why)
		}
		changed := f.changed
		f.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		case <-f.ctx.Done():
		}
		f.mu.Lock()
		if err := errors.Join(context.Cause(f.ctx), context.Cause(ctx)); err != nil {
			return err
		}
	}
}

// Lacks names the members that do not take the parts, if no majority does; "": one does, or the Feed is closed.
func (f *Feed) Lacks() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ctx.Err() != nil {
		return ""
	}
	return f.lacks(f.Majority())
}

// lacks is Lacks for another number of members. f.mu is held.
func (f *Feed) lacks(members int) string {
	var why []string
	for i, err := range f.failed {
		if err != nil {
			why = append(why, fmt.Sprintf("%s: %v", f.store.Name(f.members[i]), err))
		}
	}
	if len(f.members)-len(why) >= members {
		return ""
	}
	return strings.Join(why, "; ")
}

// Close ends the offers. Members keep what they have for as long as Config.Needs reports the set; those that answer ask that now.
func (f *Feed) Close() {
	f.close(errClosed)
	f.store.Sweep()
	for _, m := range f.members {
		f.store.begin(func() { _, _ = f.store.askBriefly(f.store.ctx, m, question{Kind: asksSweep, Set: f.set}) }) // the others ask when they are back
	}
}

// feed offers one member what it lacks.
func (f *Feed) feed(i int) {
	for f.ctx.Err() == nil {
		f.mu.Lock()
		first := f.has[i]
		some := f.parts[first:min(len(f.parts), first+batch)]
		f.mu.Unlock()
		count, err := f.offer(f.members[i], some)
		f.mu.Lock()
		if err == nil {
			if f.has[i] += len(some); count < f.has[i] { // it has lost some
				f.has[i] = 0
			}
		}
		news := (err == nil) != (f.failed[i] == nil)
		f.failed[i] = err
		f.wake()
		f.mu.Unlock()
		if news && f.ctx.Err() == nil {
			if err != nil {
				f.store.Log.Warn("a node does not keep its copy of a job's files", "node", f.store.Name(f.members[i]), "err", err)
			}
			f.store.Changed()
		}
		f.rest(i, err != nil)
	}
}

// rest returns when a member is to get the next offer.
func (f *Feed) rest(i int, failed bool) {
	pause := checkEvery
	if failed {
		pause = againAfter
	}
	for late := time.After(pause); ; {
		f.mu.Lock()
		behind, changed := f.has[i] < len(f.parts), f.changed
		f.mu.Unlock()
		if behind && !failed {
			return
		}
		select {
		case <-changed:
		case <-late:
			return
		case <-f.ctx.Done():
			return
		}
	}
}

// offer has a member keep some parts, and returns how many of the set it has then.
func (f *Feed) offer(member string, some []Part) (count int, err error) {
	err = f.store.ask(f.ctx, member, question{Kind: asksOffer, Set: f.set, Parts: some}, func(t *talk, a answer) error {
		if err := f.store.sendAll(counting{t, &f.sent}, f.set, a.Lacks); err != nil {
			return err
		}
		a, err := t.answer()
		count = a.Count
		return err
	})
	return count, err
}

// A counting writer adds up how many bytes it has written.
type counting struct {
	io.Writer
	bytes *atomic.Int64
}

func (c counting) Write(b []byte) (int, error) {
	n, err := c.Writer.Write(b)
	c.bytes.Add(int64(n))
	return n, err
}
