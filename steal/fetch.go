package steal

import (
	"slices"
	"time"

	"github.com/filchsched/filch/internal/cause"
	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// A pendingFetch is a request for task descriptions that has not been answered yet.
type pendingFetch struct {
	id         uint64
	from       core.PeerID
	job        core.JobID
	span       core.Span
	isPrefetch bool // the fetch is ahead of need, and is followed by one for the descriptions that the answer omits
}

// fetchForRun requests task descriptions from a peer, unless a request for them is already pending.
func (l *loop) fetchForRun(from core.PeerID, job core.JobID, s core.Span, header bool) {
	l.startFetch(from, job, s, header, false)
}

func (l *loop) startFetch(from core.PeerID, job core.JobID, s core.Span, header, more bool) {
	for _, f := range l.pendingFetches {
		if f.from == from && f.job == job && f.span.Lo <= s.Lo && s.Lo < f.span.Hi {
			return
		}
	}
	l.lastFetchID++
	f := &pendingFetch{l.lastFetchID, from, job, s, more}
	l.pendingFetches = append(l.pendingFetches, f)
	l.counters.fetches.Add(1)
	l.sendOnDataStream(dataStreamKey{from, fetchStream}, dataRequest{fetch: &wire.Fetch{N: f.id, Job: job, Span: s, Header: header}})
	l.failFetchIfStalled(f.id, l.dataStreams[dataStreamKey{from, fetchStream}], fetchStallTimeout)
}

// failFetchIfStalled fails fetch number n once its data stream has received nothing for fetchStallTimeout, and first checks
// this after the given delay. Bytes of earlier answers count as progress too, because the peer answers fetches in
// order.
func (l *loop) failFetchIfStalled(n uint64, on *dataStream, after time.Duration) {
	l.afterDelay(after, func(l *loop) {
		pending := slices.ContainsFunc(l.pendingFetches, func(f *pendingFetch) bool { return f.id == n })
		if left := on.lastReceived() + fetchStallTimeout - l.now; pending && left > 0 {
			l.failFetchIfStalled(n, on, left)
			return
		}
		l.finishFetch(n, "no answer")
	})
}

// prefetchDescriptions requests the missing task descriptions of a grant before its tasks start.
func (l *loop) prefetchDescriptions(from core.PeerID, m *core.Grant) {
	if l.config.Executor == nil {
		return
	}
	for k := range m.Parts {
		p := &m.Parts[k]
		if p.Job.Home == l.config.Core.ID || !l.config.Executor.Wants(p.Job) {
			continue
		}
		if missing, noHeader := l.bodies.missingSpan(bodyKey{from, p.Job}, p.Span); missing.Len() > 0 && l.bodies.canPrefetch() {
			l.startFetch(from, p.Job, missing, noHeader, true)
		}
	}
}

// finishFetch completes the request for task descriptions with number n. why is the reason for its failure, or empty on
// success.
func (l *loop) finishFetch(n uint64, why string) {
	k := slices.IndexFunc(l.pendingFetches, func(f *pendingFetch) bool { return f.id == n })
	if k < 0 {
		return
	}
	f := l.pendingFetches[k]
	l.pendingFetches = slices.Delete(l.pendingFetches, k, k+1)
	defer l.finishRelayedFetches(f)
	missing, noHeader := l.bodies.missingSpan(bodyKey{f.from, f.job}, f.span)
	progress := missing.Lo > f.span.Lo
	if why != "" || !progress && missing.Len() > 0 {
		l.counters.fetchFailed.Add(1)
		if why == "" {
			why = "there is no room to store the task definitions"
		}
		l.handleFailedFetch(f, why)
		return
	}
	l.startWaitingRuns(f.from, f.job)
	if f.isPrefetch && missing.Len() > 0 && l.bodies.canPrefetch() {
		l.startFetch(f.from, f.job, missing, noHeader, true)
	}
}

// startWaitingRuns starts the pieces that were waiting for task descriptions and now have them.
func (l *loop) startWaitingRuns(from core.PeerID, job core.JobID) {
	l.waitingRuns = slices.DeleteFunc(l.waitingRuns, func(w *waitingRun) bool {
		return w.from == from && w.Piece.Job == job && l.tryStartRun(w)
	})
}

// handleFailedFetch handles the pieces that were waiting for a failed fetch of task descriptions. The driver asks a
// piece's grantor maxFetchAttempts times, then its home node, and then fails the piece.
func (l *loop) handleFailedFetch(f *pendingFetch, why string) {
	wait := false
	l.waitingRuns = slices.DeleteFunc(l.waitingRuns, func(w *waitingRun) bool {
		if w.from != f.from || w.Piece.Job != f.job {
			return false
		}
		if missing, noHeader := l.bodies.missingSpan(bodyKey{w.from, w.Piece.Job}, w.Piece.Span); missing.Len() == 0 && !noHeader {
			return l.tryStartRun(w) // an earlier fetch was answered late
		}
		if w.failedFetches++; w.failedFetches >= maxFetchAttempts {
			if w.from == w.Piece.Job.Home {
				l.failUndescribed(w.Piece, cause.Undescribed.With(why))
				return true
			}
			w.from, w.failedFetches = w.Piece.Job.Home, 0
			return l.tryStartRun(w)
		}
		wait = true
		return false
	})
	if wait {
		l.afterDelay(fetchRetryDelay, func(l *loop) { l.startWaitingRuns(f.from, f.job) })
	}
	l.stepDeferredEvents()
}

// missingSpan returns the part of s that begins at the first task without a cached description, and whether the job's
// shared description (header) is missing.
func (b *bodyCache) missingSpan(k bodyKey, s core.Span) (missing core.Span, noHeader bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	j := b.byKey[k]
	if j == nil {
		return s, true
	}
	for ; s.Lo < s.Hi; s.Lo++ {
		if _, ok := j.byIndex[s.Lo]; !ok {
			break
		}
	}
	return s, !j.hasHeader
}

// canPrefetch reports whether the cache has room for task descriptions that are not needed yet.
func (b *bodyCache) canPrefetch() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.totalBytes < maxBodyCacheBytes/2
}
