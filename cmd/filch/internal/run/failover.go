package run

import (
	"errors"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

const (
	reclaimDelay = 50 * time.Millisecond
	// reconnectInterval is how often a run looks whether its node is back.
	reconnectInterval = 100 * time.Millisecond
	// maxSessions bounds the jobs of a run: after so many it does not return to a node that ends again and again.
	maxSessions = 64
)

// Left implements session.Owner: it gives the rows to another home.
func (h *homeSession) Left(closed bool) {
	h.client.feedMu.Lock()
	defer h.client.feedMu.Unlock()
	h.client.mu.Lock()
	ended, first := h.client.startsStopped, !h.homeStopped
	h.homeStopped = true
	h.thawAll()
	h.client.mu.Unlock()
	if closed {
		defer h.Idle()
		h.Told(core.Unconfirmed{})
	}
	if ended {
		return
	}
	if closed && len(h.client.run.plan.clusterResources()) > 0 {
		h.client.run.stopper.Stop(errResourceManagerLost)
		return
	}
	if first && !h.client.needsNode() {
		if h == h.client.currentSession {
			h.client.run.notice("this machine's node stopped responding: continuing on this machine only")
		}
		h.failOver(false)
	}
	if closed {
		h.recovery.Go(h.reconnect)
	}
}

var errNodeGone = errors.New("this machine's node stopped responding, and the run cannot reach other nodes without it")

// reconnect has the run return to its node, if that answers again in time. A node that has restarted goes on with the rows that its peers may have. Else these
// start anew at the present home when the peers' lease is over.
func (h *homeSession) reconnect() {
	end := time.Now().Add(core.LeaseTTL)
	back := false
	for ; !back && time.Now().Before(end); back = h.tryReconnect() {
		if !h.sleep(reconnectInterval) {
			return
		}
	}
	if len(h.rowIndexes(true)) > 0 && !h.sleep(time.Until(end)) {
		return
	}
	h.client.feedMu.Lock()
	defer h.client.feedMu.Unlock()
	if h.client.hasStoppedStarting() {
		return
	}
	if !back && h.client.run.distributor.needsPeers() {
		h.client.run.stopper.Stop(errNodeGone)
		return
	}
	if n := len(h.rowIndexes(true)); n > 0 {
		h.client.run.notice("restarting %d commands that were on other nodes, because this machine's node lost track of them and cannot collect their results", n)
		h.failOver(true)
	}
}

// tryReconnect opens the run's jobs at a node that answers again; false: it does not.
func (h *homeSession) tryReconnect() bool {
	h.client.feedMu.Lock()
	defer h.client.feedMu.Unlock()
	if h.client.hasStoppedStarting() || len(h.client.sessions) > maxSessions {
		return false
	}
	if away := h.rowIndexes(true); len(away) > 0 {
		past := session.Past{Job: h.nodeJob.Number(), Tasks: h.nextIndex}
		for _, i := range away {
			past.Out = append(past.Out, core.Span{Lo: i, Hi: i + 1})
		}
		if again, err := h.client.openNodeSession(h.client.run.node, &past); err == nil { // else it is the same process, which has cancelled the job, or is not back
			again.nextIndex = h.nextIndex
			h.client.mu.Lock()
			for _, i := range away {
				if u := h.client.unfinished[i]; u != nil && u.session == h {
					u.session = again
				}
			}
			h.client.mu.Unlock()
		}
	}
	if h.client.currentSession != h && h.client.currentSession.nodeJob != nil {
		return true // another post has found the node
	}
	at, err := h.client.openNodeSession(h.client.run.node, &session.Past{})
	if err != nil {
		return false
	}
	old := h.client.currentSession
	h.client.currentSession = at
	if old.nodeJob == nil {
		h.client.run.notice("this machine's node is responding again")
	}
	old.moveRowsTo(at, false)
	return true
}

// rowIndexes lists those of a post, by index: those that peers may run, or the others.
func (h *homeSession) rowIndexes(away bool) (all []uint64) {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	for i, u := range h.client.unfinished {
		if u.session == h && u.sentToPeer == away && !u.outcomeClaimed {
			all = append(all, i)
		}
	}
	slices.Sort(all)
	return all
}

// failOver gives rows of a post to a new job where the run has its home now: those that no peer may run, or else these. The caller has feeding.
func (h *homeSession) failOver(away bool) {
	if h.client.currentSession != h && h.client.currentSession.nodeJob != nil {
		if at, err := h.client.openNodeSession(h.client.run.node, nil); err == nil {
			h.client.currentSession = at
			h.moveRowsTo(at, away)
			return
		}
	}
	if h.client.run.distributor.needsPeers() {
		h.client.run.stopper.Stop(errNodeGone)
		return
	}
	if err := h.client.openInProcessSession(); err != nil {
		h.client.run.stopper.Stop(err)
		return
	}
	h.moveRowsTo(h.client.currentSession, away)
}

// moveRowsTo gives them to another post. Commands that run go on: when that home starts their rows, they are meant. The caller has feeding.
func (h *homeSession) moveRowsTo(at *homeSession, away bool) {
	rows := h.rowIndexes(away)
	var ends []func()
	h.client.mu.Lock()
	for _, i := range rows {
		u := h.client.unfinished[i]
		if u == nil || u.session != h {
			continue
		}
		if end := u.reportEnd; end != nil { // for the former home it has ended
			f := core.Finished{Piece: u.piece, State: task.Cancelled, Owner: true}
			ends = append(ends, func() { end(steal.End{Finished: f}) })
		}
		u.session, u.reportEnd, u.sentToPeer = at, nil, false
	}
	h.client.mu.Unlock()
	if h.nodeJob == nil {
		_ = h.job.Cancel() // it halts nothing, since the rows are of another post now
	}
	for _, end := range ends {
		end()
	}
	for _, i := range rows {
		if err := at.addRow(i); err != nil {
			h.client.run.stopper.Stop(err)
			return
		}
	}
}

// reclaimRows gives the rows to another home that peers had, and have no more. Most come together.
func (h *homeSession) reclaimRows() {
	if !h.sleep(reclaimDelay) {
		return
	}
	h.client.feedMu.Lock()
	defer h.client.feedMu.Unlock()
	h.client.mu.Lock()
	h.reclaimPending = false
	h.client.mu.Unlock()
	if !h.client.hasStoppedStarting() {
		h.failOver(false)
	}
}

// sleep waits for a time; false: the run ends before.
func (h *homeSession) sleep(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-h.client.closed:
		return false
	}
}
