package retained

import (
	"context"
	"maps"
	"runtime"
	"sync"
	"sync/atomic"
)

// A Claim is a home node's interest in a result that another node keeps.
type Claim interface {
	// Wanted reports whether the program can still ask for the result. It must not block.
	Wanted() bool
	// TakeOver copies the result to this node, because its keeper is shutting down. It reports whether it succeeded.
	TakeOver(ctx context.Context) bool
}

type claim struct {
	Claim
	size  int64
	taken bool // counted in claims.taken
}

type claims struct {
	mu    sync.Mutex // guards the fields below and claim.taken
	by    map[Key]*claim
	taken int64 // bytes of the wanted results that were taken over
}

// Claim records this node's interest in the result of a receipt. It lasts until c.Wanted returns false.
func (x Exchange) Claim(r Receipt, c Claim) {
	x.claims.mu.Lock()
	defer x.claims.mu.Unlock()
	if x.claims.by == nil {
		x.claims.by = make(map[Key]*claim)
	}
	x.claims.by[r.Key] = &claim{Claim: c, size: r.Digest.Size}
}

// sweep deletes the claims to results that are no longer wanted.
func (s *claims) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.by, func(_ Key, c *claim) bool {
		wanted := c.Wanted()
		if !wanted && c.taken {
			s.taken -= c.size
		}
		return !wanted
	})
}

// find returns the claim for a key, or nil if the result is not wanted.
func (s *claims) find(key Key) *claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.by[key]; c != nil && c.Wanted() {
		return c
	}
	return nil
}

// reserve counts a result as taken over. It returns false if that would exceed limit bytes.
func (s *claims) reserve(key Key, limit int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.by[key]
	if c != nil && !c.taken && s.taken+c.size <= limit {
		c.taken = true
		s.taken += c.size
	}
	return c != nil && c.taken
}

const (
	// collectAbove is the size in bytes above which a handover begins with a garbage collection. A result counts as wanted
	// until its future has been collected, so the collection can save most of the transfer.
	collectAbove = 16 << 20
	// takenAtOnce is the number of results that are fetched concurrently in a handover.
	takenAtOnce = 8
)

// takeOver copies the wanted results among keys to this node, and returns which of them it has copied.
func (s *claims) takeOver(ctx context.Context, keys []Key, limit int64) []bool {
	var size int64
	for _, key := range keys {
		if c := s.find(key); c != nil {
			size += c.size
		}
	}
	if size > min(collectAbove, limit) {
		runtime.GC()
		s.sweep()
	}
	taken := make([]bool, len(keys))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range takenAtOnce {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(keys)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				c := s.find(keys[i])
				taken[i] = c != nil && s.reserve(keys[i], limit) && c.TakeOver(ctx)
			}
		})
	}
	workers.Wait()
	return taken
}
