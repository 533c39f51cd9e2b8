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
	// TakeOver copies the result to this node, because the node that stores it is shutting down. It reports whether it
	// succeeded.
	TakeOver(ctx context.Context) bool
}

type claimEntry struct {
	Claim
	size      int64
	takenOver bool // the result's size is counted in claimTable.takenOverBytes
}

type claimTable struct {
	mu             sync.Mutex // guards the fields below and claimEntry.takenOver
	byKey          map[Key]*claimEntry
	takenOverBytes int64 // bytes of the wanted results that were copied from nodes that shut down
}

// Claim records this node's interest in the result that r describes, which another node stores. The interest lasts
// until c.Wanted returns false.
func (x Exchange) Claim(r Receipt, c Claim) {
	x.claims.mu.Lock()
	defer x.claims.mu.Unlock()
	if x.claims.byKey == nil {
		x.claims.byKey = make(map[Key]*claimEntry)
	}
	if x.claims.byKey[r.Key] == nil { // a restricted member could repeat the key of its input
		x.claims.byKey[r.Key] = &claimEntry{Claim: c, size: r.Digest.Size}
	}
}

// dropUnwanted forgets the results on other nodes that the program can no longer ask for.
func (s *claimTable) dropUnwanted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byKey, func(_ Key, c *claimEntry) bool {
		wanted := c.Wanted()
		if !wanted && c.takenOver {
			s.takenOverBytes -= c.size
		}
		return !wanted
	})
}

// findWanted returns this node's record of the result with the given key, or nil if the result is not wanted.
func (s *claimTable) findWanted(key Key) *claimEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.byKey[key]; c != nil && c.Wanted() {
		return c
	}
	return nil
}

// reserveTakeover counts a result among those that this node copies from nodes that shut down. It returns false if
// their total would exceed limit bytes.
func (s *claimTable) reserveTakeover(key Key, limit int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.byKey[key]
	if c != nil && !c.takenOver && s.takenOverBytes+c.size <= limit {
		c.takenOver = true
		s.takenOverBytes += c.size
	}
	return c != nil && c.takenOver
}

const (
	// gcBeforeTakeoverBytes is the size in bytes above which this node runs a garbage collection before it copies
	// results from a node that shuts down. A result counts as wanted until its future has been collected, so the
	// collection can save most of the transfer.
	gcBeforeTakeoverBytes = 16 << 20
	// maxConcurrentTakeovers is the number of results that are fetched concurrently from a node that shuts down.
	maxConcurrentTakeovers = 8
)

// copyWantedResults copies the wanted results among keys to this node, and returns which of them it has copied.
func (s *claimTable) copyWantedResults(ctx context.Context, keys []Key, limit int64) []bool {
	var size int64
	for _, key := range keys {
		if c := s.findWanted(key); c != nil {
			size += c.size
		}
	}
	if size > min(gcBeforeTakeoverBytes, limit) {
		runtime.GC()
		s.dropUnwanted()
	}
	taken := make([]bool, len(keys))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range maxConcurrentTakeovers {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(keys)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				c := s.findWanted(keys[i])
				taken[i] = c != nil && s.reserveTakeover(keys[i], limit) && c.TakeOver(ctx)
			}
		})
	}
	workers.Wait()
	return taken
}
