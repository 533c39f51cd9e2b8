package proto

import (
	"fmt"
	"strconv"
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A PeerID identifies a process in the cluster. It stays valid for as long as the process keeps its identity on disk; a
// process without a data directory gets a new PeerID each time it starts.
type PeerID string

// A JobID identifies a job permanently. A home node never reuses a Seq, because its upper half is the node's start
// count (incarnation).
type JobID struct {
	Home PeerID
	Seq  uint64 // the home node's start count in the upper 32 bits, and the job's number since that start in the lower
}

func (j JobID) String() string {
	var buffer [len("/4294967295.4294967295")]byte
	seq := strconv.AppendUint(append(buffer[:0], '/'), j.Seq>>32, 10)
	seq = strconv.AppendUint(append(seq, '.'), uint64(uint32(j.Seq)), 10)
	return string(j.Home) + string(seq)
}

// A Span is the half-open interval of task indices [Lo, Hi) of one job.
type Span struct{ Lo, Hi uint64 }

// Len returns the number of indices in s.
func (s Span) Len() uint64 { return s.Hi - s.Lo }

// Single returns the span that contains only task i.
func Single(i uint64) Span { return Span{i, i + 1} }

func (s Span) String() string {
	if s.Len() == 1 {
		return fmt.Sprint(s.Lo)
	}
	return fmt.Sprintf("%d-%d", s.Lo, s.Hi-1)
}

// Intersect returns the intersection of s and o. ok is false if it is empty.
func (s Span) Intersect(o Span) (both Span, ok bool) {
	both = Span{max(s.Lo, o.Lo), min(s.Hi, o.Hi)}
	return both, both.Lo < both.Hi
}

// IsWithin reports whether s lies inside o.
func (s Span) IsWithin(o Span) bool { return o.Lo <= s.Lo && s.Hi <= o.Hi }

// An Attempt is the fencing token for one try at running a span of tasks. Attempts are numbered per job and per process
// (incarnation) of the home node, and are never issued twice.
type Attempt = task.Attempt

// A Piece is a span of a job's tasks under one attempt. Grants, claims, ends and outcomes all refer to pieces.
type Piece struct {
	Job JobID
	Span
	Attempt Attempt
}

func (p Piece) String() string {
	return fmt.Sprintf("%v[%v]/%d.%d", p.Job, p.Span, p.Attempt.Incarnation, p.Attempt.N)
}

// Limits and timing of the protocol. Grantor and holder need not agree on the times exactly, because every
// acknowledgement states how long the lease lasts.
const (
	// LeaseTTL is how long a grantor waits after a holder's last heartbeat before it expires the lease.
	LeaseTTL = 10 * time.Second
	// HolderTTL is how long a holder may run its tasks, counted from when it sent the last acknowledged heartbeat. The
	// margin to LeaseTTL allows for clock drift and for commands that take a moment to die.
	HolderTTL = 7 * time.Second
	// MaxPatience limits how long a grantor waits beyond the lease, unless the job has a Terms.LostAfter.
	MaxPatience = 5 * time.Minute
	// MaxLostAfter limits Terms.LostAfter. Holders keep nothing for longer than this for a silent home node.
	MaxLostAfter = 7 * 24 * time.Hour
	// BeatEvery is the heartbeat interval of a holder that holds tasks.
	BeatEvery = time.Second
	// MaxLeaseDepth limits how many times in a row a task may be granted from node to node.
	MaxLeaseDepth = 4
	// MaxPartsPerGrant limits the parts in one grant, also to stay below 64 KiB.
	MaxPartsPerGrant = 256
)

// Timing and limits of placement that several parts of the scheduler use.
const (
	// BusyOfferDelay is how long all cores must have been busy before peers get an offer that says so (AllCoresBusy).
	// Short tasks end sooner.
	BusyOfferDelay = 250 * time.Millisecond
	// BusyOfferTTL is how long the offer of a node without free cores (AllCoresBusy) stays at a peer that grants no tasks.
	// The job that invited the node may have found cores elsewhere.
	BusyOfferTTL = 10 * time.Second
	// OversubscribeDelay is how long a tenant waits for a core before its tasks start beside the running tasks
	// (oversubscribe the cores). Short tasks free a core sooner, but long commands could hold theirs for hours.
	OversubscribeDelay = time.Second
	MinInviteInterval  = 250 * time.Millisecond // the initial and minimum interval between rounds of invitations
	// MaxInviteInterval is the longest interval between rounds of invitations, reached while no member responds. A job may
	// wait long for a suitable machine.
	MaxInviteInterval  = 8 * time.Second
	MaxPrefetchPerCore = 1024 // limit on prefetched tasks per core
	// RefusalTTL is how long a peer is not granted a task that it has refused, so that the task does not bounce between two
	// nodes. A holder also waits this long before it hands back a task that found no taker or no room.
	RefusalTTL = 2 * time.Second
)
