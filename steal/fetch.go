package steal

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A fetching is a fetch that has not been answered yet.
type fetching struct {
	n    uint64
	from core.PeerID
	job  core.JobID
	span core.Span
	more bool // a prefetch: also request the bodies that the answer omits
}

// fetch requests bodies from a peer, unless a request for them is already pending.
func (l *loop) fetch(from core.PeerID, job core.JobID, s core.Span, header bool) {
	l.ask(from, job, s, header, false)
}

func (l *loop) ask(from core.PeerID, job core.JobID, s core.Span, header, more bool) {
	for _, f := range l.fetching {
		if f.from == from && f.job == job && f.span.Lo <= s.Lo && s.Lo < f.span.Hi {
			return
		}
	}
	l.fetches++
	f := &fetching{l.fetches, from, job, s, more}
	l.fetching = append(l.fetching, f)
	l.counts.fetches.Add(1)
	l.feed(feedKey{from, feedFetch}, parcel{fetch: &wire.Fetch{N: f.n, Job: job, Span: s, Header: header}})
	l.watchFetch(f.n, l.feeds[feedKey{from, feedFetch}], fetchPatience)
}

// watchFetch fails fetch number n once its feed has received nothing for fetchPatience, and first checks this after the
// given delay. Bytes of earlier answers count as progress too, because the peer answers fetches in order.
func (l *loop) watchFetch(n uint64, on *feed, after time.Duration) {
	l.later(after, func(l *loop) {
		pending := slices.ContainsFunc(l.fetching, func(f *fetching) bool { return f.n == n })
		if left := on.lastReceived() + fetchPatience - l.now; pending && left > 0 {
			l.watchFetch(n, on, left)
			return
		}
		l.fetched(n, "no answer")
	})
}

// prefetch requests the missing bodies of a grant before its tasks start.
func (l *loop) prefetch(from core.PeerID, m *core.Grant) {
	if l.config.Executor == nil {
		return
	}
	for k := range m.Parts {
		p := &m.Parts[k]
		if p.Job.Home == l.config.Core.ID || !l.config.Executor.Wants(p.Job) {
			continue
		}
		if missing, noHeader := l.bodies.lacks(bodyKey{from, p.Job}, p.Span); missing.Len() > 0 && l.bodies.room() {
			l.ask(from, p.Job, missing, noHeader, true)
		}
	}
}

// fetched completes fetch number n. why is the reason for its failure, or empty on success.
func (l *loop) fetched(n uint64, why string) {
	k := slices.IndexFunc(l.fetching, func(f *fetching) bool { return f.n == n })
	if k < 0 {
		return
	}
	f := l.fetching[k]
	l.fetching = slices.Delete(l.fetching, k, k+1)
	defer l.endRelays(f)
	missing, noHeader := l.bodies.lacks(bodyKey{f.from, f.job}, f.span)
	progress := missing.Lo > f.span.Lo
	if why != "" || !progress && missing.Len() > 0 {
		l.counts.fetchFailed.Add(1)
		if why == "" {
			why = "there is no room to store the task definitions"
		}
		l.fetchFailed(f, why)
		return
	}
	l.startWaiting(f.from, f.job)
	if f.more && missing.Len() > 0 && l.bodies.room() {
		l.ask(f.from, f.job, missing, noHeader, true)
	}
}

// startWaiting starts the waiting runs that now have their bodies.
func (l *loop) startWaiting(from core.PeerID, job core.JobID) {
	l.waiting = slices.DeleteFunc(l.waiting, func(w *waitingRun) bool {
		return w.from == from && w.Piece.Job == job && l.tryStart(w)
	})
}

// fetchFailed handles the runs that were waiting for a failed fetch. A run tries its grantor fetchTries times, then its
// home node, and then fails.
func (l *loop) fetchFailed(f *fetching, why string) {
	wait := false
	l.waiting = slices.DeleteFunc(l.waiting, func(w *waitingRun) bool {
		if w.from != f.from || w.Piece.Job != f.job {
			return false
		}
		if missing, noHeader := l.bodies.lacks(bodyKey{w.from, w.Piece.Job}, w.Piece.Span); missing.Len() == 0 && !noHeader {
			return l.tryStart(w) // an earlier fetch was answered late
		}
		if w.tries++; w.tries >= fetchTries {
			if w.from == w.Piece.Job.Home {
				l.failUndescribed(w.Piece, core.Undescribed+": "+why)
				return true
			}
			w.from, w.tries = w.Piece.Job.Home, 0
			return l.tryStart(w)
		}
		wait = true
		return false
	})
	if wait {
		l.later(fetchAgain, func(l *loop) { l.startWaiting(f.from, f.job) })
	}
	l.drain()
}

// lacks returns the part of s that begins at the first task without a cached body, and whether the header is missing.
func (b *bodies) lacks(k bodyKey, s core.Span) (missing core.Span, noHeader bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	j := b.of[k]
	if j == nil {
		return s, true
	}
	for ; s.Lo < s.Hi; s.Lo++ {
		if _, ok := j.data[s.Lo]; !ok {
			break
		}
	}
	return s, !j.hasHeader
}

// room reports whether the cache has room for prefetching.
func (b *bodies) room() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.size < maxBodies/2
}
