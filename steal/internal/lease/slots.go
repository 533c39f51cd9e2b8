package lease

import (
	"iter"
	"slices"
	"sort"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// slotState is the state of a held piece.
type slotState = proto.ClaimState

// Flags of a slot, the holder's record of a leased piece.
const (
	slotStartAsked       = 1 << iota // StartAsk was sent for this task, which may have crashed a node
	slotStartAllowed                 // the home node has allowed the start
	slotDropPending                  // forget the piece as soon as it has ended, on this node or at a peer
	slotRecallPending                // hand the piece back to the grantor if it returns unstarted
	slotAckOverdue                   // the piece has ended, and was already unacknowledged at the last heartbeat
	slotSubHolderStarted             // the peer to which the piece was granted on has reported its start
	slotStartReported                // the grantor has been told on this connection that the command has started
)

// A grantInfo holds the properties that all pieces of one granted Part share, however it is split.
type grantInfo struct {
	attempt             proto.Attempt
	warrant             proto.Warrant
	lane                *leaseLane
	leaseDepth          uint8
	suspect             bool
	failureCount        uint8
	unsolicited         bool           // the grant answered no offer
	excludedNodes       []proto.PeerID // nodes that must not start the tasks
	ignoreStartFailures bool           // start the tasks even if others of the job failed to start on this node
	hasInputFiles       bool           // this node has the tasks' input files
	minRunBeforePreempt time.Duration  // how long a task may run before it can be preempted and requeued
	receivedAt          time.Duration  // when the grant arrived

	hopsFromHome     uint32 // number of grants from the home node of the job that is charged
	forOccupiedCores bool   // the tasks were granted for cores that other jobs occupy
}

// A Slot is a piece that this node holds.
type Slot struct {
	proto.Span
	*grantInfo
	State     slotState
	flags     uint8
	SubHolder proto.PeerID   // the peer to which this node has granted the piece on, if any
	outcome   *proto.Outcome // the piece's outcome, if it has ended; it covers exactly the span
	startedAt time.Duration  // when the piece started, if it is running or has slotSubHolderStarted
}

// IsLive reports whether the piece is unstarted, running or granted on. Heartbeat digests cover only such pieces.
func (s *Slot) IsLive() bool { return s.State <= proto.ClaimSub }

// A HeldJob holds the tasks of one job that this node has from one grantor. Its slots are sorted by index and disjoint,
// because a node holds a task at most once.
type HeldJob struct {
	Policy any // the caller's own record of the job

	uplink *Uplink
	id     proto.JobID
	terms  proto.Terms
	slots  []Slot

	droppedInBatches    proto.Spans[bool] // dropped tasks in batches that keep running for their other tasks
	unstartedCount      uint64            // number of tasks that have not started
	pendingStartAsks    int               // unstarted tasks that have asked for permission to start
	unstartedIndexFloor uint64            // no unstarted task has a lower index

	// middleHeardAt is when a middle last renewed the lease of a piece that has since moved to this uplink, or 0.
	middleHeardAt time.Duration
}

func (h *HeldJob) pieceOf(s *Slot) proto.Piece {
	return proto.Piece{Job: h.id, Span: s.Span, Attempt: s.attempt}
}

// searchSlot returns the position in h.slots of the first held piece that ends after task i.
func (h *HeldJob) searchSlot(i uint64) int {
	return sort.Search(len(h.slots), func(k int) bool { return h.slots[k].Hi > i })
}

// splitSlotAt splits the held piece that contains task i, so that a piece begins at i, unless it is running or ended.
func (h *HeldJob) splitSlotAt(i uint64) {
	k := h.searchSlot(i)
	if k == len(h.slots) || h.slots[k].Lo >= i || h.slots[k].State == proto.ClaimRunning || h.slots[k].State == proto.ClaimEnded {
		return
	}
	low := h.slots[k]
	low.Hi = i
	h.slots[k].Lo = i
	h.slots = slices.Insert(h.slots, k, low)
}

// updateSlots calls f for every held piece (slot) of attempt a that lies within s. f may change the slot's state, and
// returns false to remove the slot.
func (h *HeldJob) updateSlots(s proto.Span, a proto.Attempt, f func(*Slot) bool) {
	h.splitSlotAt(s.Lo)
	h.splitSlotAt(s.Hi)
	from := h.searchSlot(s.Lo)
	at, to := from, from
	for ; to < len(h.slots) && h.slots[to].Lo < s.Hi; to++ {
		q := h.slots[to]
		if q.attempt == a && q.Span.IsWithin(s) {
			h.adjustCounts(&q, false)
			if !f(&q) {
				continue
			}
			h.adjustCounts(&q, true)
		}
		h.slots[at] = q
		at++
	}
	h.slots = slices.Delete(h.slots, at, to)
}

// adjustCounts updates unstartedCount, pendingStartAsks and unstartedIndexFloor for a piece that is added (comes is true)
// or removed.
func (h *HeldJob) adjustCounts(q *Slot, comes bool) {
	asked := int(q.flags & slotStartAsked)
	switch {
	case q.State != proto.ClaimUnstarted:
	case comes:
		h.unstartedCount += q.Len()
		h.pendingStartAsks += asked
		h.unstartedIndexFloor = min(h.unstartedIndexFloor, q.Lo)
	default:
		h.unstartedCount -= q.Len()
		h.pendingStartAsks -= asked
	}
}

// recount recomputes the counts after a change that bypassed updateSlots.
func (h *HeldJob) recount() {
	h.unstartedCount, h.pendingStartAsks, h.unstartedIndexFloor = 0, 0, 0
	for k := range h.slots {
		h.adjustCounts(&h.slots[k], true)
	}
}

// HasAllowedSuspect reports whether the home node has allowed the start of a task that may have crashed a node.
func (h *HeldJob) HasAllowedSuspect() bool {
	for q := range h.Unstarted {
		if q.flags&slotStartAllowed != 0 {
			return true
		}
	}
	return false
}

// FindJob returns the tasks of a job that are held from u, or nil.
func (u *Uplink) FindJob(id proto.JobID) *HeldJob { return u.jobs[id] }

func (u *Uplink) ensureJob(id proto.JobID, t *proto.Terms) *HeldJob {
	h := u.jobs[id]
	if h == nil {
		h = &HeldJob{uplink: u, id: id, terms: *t}
		u.jobs[id] = h
		u.jobList = append(u.jobList, h)
	}
	return h
}

// PruneEmptyJobs removes the jobs that have no held pieces left.
func (u *Uplink) PruneEmptyJobs() {
	u.jobList = slices.DeleteFunc(u.jobList, func(h *HeldJob) bool {
		if len(h.slots) == 0 {
			delete(u.jobs, h.id)
			u.ledger.observer.HeldJobRemoved(h)
			return true
		}
		return false
	})
}

// HoldsNothing reports whether this node holds no tasks from the peer.
func (u *Uplink) HoldsNothing() bool {
	return !slices.ContainsFunc(u.jobList, func(h *HeldJob) bool { return len(h.slots) > 0 })
}

// UnstartedTasks returns the number of tasks held from u that have not started.
func (u *Uplink) UnstartedTasks() (n uint64) {
	for _, h := range u.jobList {
		n += h.unstartedCount
	}
	return n
}

func (h *HeldJob) addSlot(q Slot) {
	k := h.searchSlot(q.Lo)
	h.slots = slices.Insert(h.slots, k, q)
	h.adjustCounts(&q, true)
}

// HasUnstarted reports whether any held task has yet to start.
func (h *HeldJob) HasUnstarted() bool { return h.unstartedCount > 0 }

// Jobs yields the jobs of which tasks are held from the peer.
func (u *Uplink) Jobs() iter.Seq[*HeldJob] { return slices.Values(u.jobList) }

// Piece returns the piece that a slot of the job describes.
func (h *HeldJob) Piece(q Slot) proto.Piece { return h.pieceOf(&q) }

// AllSlots yields copies of the held pieces, lowest index first.
func (h *HeldJob) AllSlots() iter.Seq[Slot] { return slices.Values(h.slots) }

// SlotAt returns a copy of the held piece that contains task i.
func (h *HeldJob) SlotAt(i uint64) (q Slot, ok bool) {
	if k := h.searchSlot(i); k < len(h.slots) && h.slots[k].Lo <= i {
		return h.slots[k], true
	}
	return q, false
}

// Unstarted yields copies of the held pieces that have not started, lowest index first.
func (h *HeldJob) Unstarted(yield func(Slot) bool) {
	begun := false
	for k := h.searchSlot(h.unstartedIndexFloor); k < len(h.slots) && h.unstartedCount > 0; k++ {
		q := &h.slots[k]
		if q.State != proto.ClaimUnstarted {
			continue
		}
		if !begun {
			h.unstartedIndexFloor, begun = q.Lo, true
		}
		if !yield(*q) {
			return
		}
	}
}

// HasLease reports whether the piece's lease is valid at the given time.
func (s *Slot) HasLease(at time.Duration) bool { return s.lane.isValidAt(at) }

// NeedsPermission reports whether the task may have crashed a node, and its home node has yet to record the start.
func (s *Slot) NeedsPermission() bool { return s.suspect && s.flags&slotStartAllowed == 0 }

// HasAsked reports whether permission to start the task was requested on the current connection.
func (s *Slot) HasAsked() bool { return s.flags&slotStartAsked != 0 }

// Attempt returns the attempt under which the tasks were granted.
func (g *grantInfo) Attempt() proto.Attempt { return g.attempt }

// ExcludedNodes returns Part.Not, which the caller must not modify.
func (g *grantInfo) ExcludedNodes() []proto.PeerID { return g.excludedNodes }

// IgnoresStartFailures returns Part.Anyway.
func (g *grantInfo) IgnoresStartFailures() bool { return g.ignoreStartFailures }

// HasInputFiles returns Part.Here.
func (g *grantInfo) HasInputFiles() bool { return g.hasInputFiles }

// HopsFromHome returns the number of grants from the home node of the job that is charged.
func (g *grantInfo) HopsFromHome() uint32 { return g.hopsFromHome }

// ReceivedAt returns when the grant arrived.
func (g *grantInfo) ReceivedAt() time.Duration { return g.receivedAt }

// IsUnsolicited reports whether the grant answered no offer.
func (g *grantInfo) IsUnsolicited() bool { return g.unsolicited }

// IsForOccupiedCores reports whether the tasks were granted for cores that other jobs occupy.
func (g *grantInfo) IsForOccupiedCores() bool { return g.forOccupiedCores }

// ID returns the job's ID.
func (h *HeldJob) ID() proto.JobID { return h.id }

// Terms returns the job's terms.
func (h *HeldJob) Terms() proto.Terms { return h.terms }

// Uplink returns the channel over which the tasks were granted.
func (h *HeldJob) Uplink() *Uplink { return h.uplink }

// UnstartedCount returns the number of tasks that have not started.
func (h *HeldJob) UnstartedCount() uint64 { return h.unstartedCount }

// PendingStartAsks returns how many of those have asked for permission to start.
func (h *HeldJob) PendingStartAsks() int { return h.pendingStartAsks }
