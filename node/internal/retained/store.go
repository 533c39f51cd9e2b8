package retained

import (
	"container/list"
	"slices"
	"sync"
	"time"
)

const (
	// heldFor is how long a result is kept after its last use, or after its home node last confirmed that it is wanted.
	heldFor = 10 * time.Minute
	// spentFor replaces heldFor for a result of an earlier release, once it has been used. The call that used it may be
	// retried meanwhile. It is also the time after which a home node is first asked about a result.
	spentFor = 10 * time.Second
	// askEvery is the interval at which a home node is asked again.
	askEvery = time.Minute
)

// A Result is the result of a call, as its keeper stores it. It must not be changed after Put.
type Result struct {
	Value   any
	Encode  func() ([]byte, error) // encodes Value as a result of its function
	Size    int64                  // bytes of that encoding
	Home    string                 // the caller's node
	Claimed bool                   // the home node records claims; false for an earlier release
}

type entry struct {
	Result
	key    Key
	used   time.Time     // when it was last stored, used or confirmed
	askAt  time.Time     // when its home node is asked whether it is still wanted
	spent  *list.Element // its place in store.spent; nil if it has not been used
	handed bool          // its home node has taken it over
}

// A store holds the results that this node keeps for other nodes.
type store struct {
	mu     sync.Mutex // guards the fields below and those of the entries, except for Result and key
	by     map[Key]*entry
	spent  list.List // of *entry: the results that may be evicted, least recently used first
	bytes  int64
	unused int64 // bytes of the results that are not in spent
	closed bool
}

// Put stores a result. It returns false if the node is shutting down or has no room, in which case the caller must send
// the result to its home node.
func (x Exchange) Put(key Key, r Result) bool { return x.store.put(key, r, x.Host.Limit()) }

// Take returns a stored result for use by a call, or nil. From then on the result may be evicted.
func (x Exchange) Take(key Key) *Result { return x.store.take(key) }

// Drop deletes a stored result, if it exists.
func (x Exchange) Drop(key Key) {
	x.store.mu.Lock()
	defer x.store.mu.Unlock()
	x.store.drop(key)
}

func (s *store) put(key Key, r Result, limit int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(key) // under an earlier release, all attempts at a call share their key
	if s.closed || s.unused+r.Size > limit {
		return false
	}
	for s.bytes+r.Size > limit {
		s.drop(s.spent.Front().Value.(*entry).key)
	}
	if s.by == nil {
		s.by = make(map[Key]*entry)
	}
	now := time.Now()
	s.by[key] = &entry{Result: r, key: key, used: now, askAt: now.Add(spentFor)}
	s.bytes += r.Size
	s.unused += r.Size
	return true
}

// drop deletes a result, if it exists. The caller must hold s.mu.
func (s *store) drop(key Key) {
	e := s.by[key]
	if e == nil {
		return
	}
	delete(s.by, key)
	s.bytes -= e.Size
	if e.spent != nil {
		s.spent.Remove(e.spent)
	} else {
		s.unused -= e.Size
	}
}

func (s *store) take(key Key) *Result {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.by[key]
	if e == nil {
		return nil
	}
	e.used = time.Now()
	if e.spent == nil {
		e.spent = s.spent.PushBack(e)
		s.unused -= e.Size
	}
	s.spent.MoveToBack(e.spent)
	return &e.Result
}

func (s *store) has(key Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.by[key] != nil
}

// tidy drops the results that have expired or whose home node is gone. It returns the keys that are due to be confirmed,
// by home node.
func (s *store) tidy(now time.Time, present func(home string) bool) map[string][]Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := make(map[string][]Key)
	for key, e := range s.by {
		switch idle := now.Sub(e.used); {
		case idle > heldFor, !e.Claimed && e.spent != nil && idle > spentFor, !present(e.Home):
			s.drop(key)
		case e.Claimed && !now.Before(e.askAt):
			e.askAt = now.Add(askEvery)
			due[e.Home] = append(due[e.Home], key)
		}
	}
	return due
}

// confirm applies a home node's answers about the leading keys: it renews the wanted results and drops the others.
func (s *store) confirm(now time.Time, keys []Key, wanted []bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, yes := range wanted {
		if e := s.by[keys[i]]; e != nil && yes {
			e.used = now
		} else {
			s.drop(keys[i])
		}
	}
}

// close makes put fail, and returns the keys of the results that have yet to be handed over, by home node. The most
// recently used results come first, because there may not be enough time for all.
func (s *store) close() map[string][]Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	var all []*entry
	for _, e := range s.by {
		if e.Claimed && !e.handed {
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b *entry) int { return b.used.Compare(a.used) })
	keys := make(map[string][]Key)
	for _, e := range all {
		keys[e.Home] = append(keys[e.Home], e.key)
	}
	return keys
}

// handedOver records which of the leading keys their home node has taken. The results stay for calls that are under way.
func (s *store) handedOver(keys []Key, taken []bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, yes := range taken {
		if e := s.by[keys[i]]; e != nil && yes {
			e.handed = true
		}
	}
}
