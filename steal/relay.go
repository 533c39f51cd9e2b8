package steal

import (
	"slices"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// A relayedFetch is a peer's pending fetch for tasks that this process has granted on to that peer but has no
// descriptions for yet. It waits for this process's own fetch from its grantor.
type relayedFetch struct {
	job  core.JobID
	span core.Span
	from core.PeerID
	done chan struct{}
}

// fetchFromGrantorAndWait fetches the descriptions of the first tasks of s from their grantor, and waits until the fetch completes
// or fails. Meanwhile it calls alive every keepaliveInterval.
func (d *Driver) fetchFromGrantorAndWait(job core.JobID, s core.Span, alive func()) {
	r := &relayedFetch{job: job, span: s, done: make(chan struct{})}
	if !d.mailbox.put(mail{callback: func(l *loop) { l.beginRelayedFetch(r) }}) {
		return
	}
	tick := time.NewTicker(keepaliveInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			alive()
		case <-r.done:
			return
		case <-d.mailbox.done:
			return
		}
	}
}

func (l *loop) beginRelayedFetch(r *relayedFetch) {
	k := slices.IndexFunc(l.origins[r.job], func(o pieceOrigin) bool { return o.Lo <= r.span.Lo && r.span.Lo < o.Hi })
	if k < 0 {
		close(r.done) // this process no longer holds the task
		return
	}
	o := l.origins[r.job][k]
	r.from = o.peer
	r.span.Hi = min(r.span.Hi, o.Hi)
	missing, noHeader := l.bodies.missingSpan(bodyKey{o.peer, r.job}, r.span)
	if missing.Len() == 0 {
		if !noHeader {
			close(r.done)
			return
		}
		missing = r.span
	}
	l.relayedFetches = append(l.relayedFetches, r)
	l.startFetch(pendingFetch{from: o.peer, job: r.job, span: missing, header: noHeader})
}

// finishRelayedFetches wakes the peers' requests for task descriptions that were waiting for this node's own fetch.
func (l *loop) finishRelayedFetches(f *pendingFetch) {
	l.relayedFetches = slices.DeleteFunc(l.relayedFetches, func(r *relayedFetch) bool {
		if r.from != f.from || r.job != f.job || r.span.Lo >= f.span.Hi || f.span.Lo >= r.span.Hi {
			return false
		}
		close(r.done)
		return true
	})
}
