package core

import (
	"fmt"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/defaults"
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

func (j JobID) String() string { return fmt.Sprintf("%s/%d.%d", j.Home, j.Seq>>32, uint32(j.Seq)) }

// A Span is the half-open interval of task indices [Lo, Hi) of one job.
type Span struct{ Lo, Hi uint64 }

// Len returns the number of indices in s.
func (s Span) Len() uint64 { return s.Hi - s.Lo }

func (s Span) String() string {
	if s.Len() == 1 {
		return fmt.Sprint(s.Lo)
	}
	return fmt.Sprintf("%d-%d", s.Lo, s.Hi-1)
}

// intersect returns the intersection of s and o. ok is false if it is empty.
func (s Span) intersect(o Span) (both Span, ok bool) {
	both = Span{max(s.Lo, o.Lo), min(s.Hi, o.Hi)}
	return both, both.Lo < both.Hi
}

// isWithin reports whether s lies inside o.
func (s Span) isWithin(o Span) bool { return o.Lo <= s.Lo && s.Hi <= o.Hi }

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

// Terms are the scheduling parameters of a job, which a holder needs in order to lease its tasks. The command or call
// itself travels on the data stream, and this package never sees it.
type Terms struct {
	Name       string // registered function or the command's program; the key for run time estimates
	Kind       task.Kind
	Idempotent bool  // two copies of a command may run at the same time
	Keep       bool  // a command keeps running after its lease expires (--cut-off=keep)
	Durable    bool  // the home node journals submissions, commits and cancellations
	Retries    uint8 // how many times a failed task is retried
	// CrashLimit is how often a started task may be lost with its node before it fails; 0 means defaults.CrashLimit.
	CrashLimit uint8
	Estimate   time.Duration // the home node's estimate of one task's run time; 0 if unknown
	Needs      task.Resources
	Nice       int8   // the job's nice value (−20..19), relative to the other jobs of the home node
	InBytes    uint32 // size of one task's arguments, as far as the home node knows
	OutBytes   uint32 // size of one task's result
	Where      Where
	Here       uint32 // limit on tasks running at once on the home node; 0 means no limit
	Over       bool   // start up to Here tasks on the home node even if it has fewer cores
	Receipts   bool   // acknowledge an outcome only once the job's owner has it; see Kept
	// With Receipts: outcomes include files, and a Kept event means that they are in place; see job.concurrentTasks.
	Carries bool
	Sleep   bool       // suspend commands when their lease expires, until the home node is back (suspend.go)
	Child   bool       // running tasks may be waiting for these tasks, so they start first (blocked.go)
	As      string     // path of the tenant; empty means the default tenant of the job's home node
	Yield   task.Yield // how a running task may be preempted for a tenant below its share (preempt.go)

	Gang uint32 // number of consecutive tasks that must start together (gang.go); 0 means no gangs

	// Root is the job that is charged for these tasks, if they were spawned by a call of that job or by a task that
	// descends from such a call. Hops is then greater than the Hops of every task of the root job that the grantor
	// holds (jobservice.go).
	Root JobID
	Hops uint32

	// MayYield is set in a grant if the holder may hand the commands back because it lacks their files (coldpeers.go).
	MayYield bool

	// Only the home node acts on the remaining fields; see withoutHomeFields.
	Prefer []string      // "key=value" labels of the nodes that get tasks first (prefer.go)
	Spread string        // a label key; tasks are spread evenly over its values
	Near   PeerID        // a node that gets tasks first, as with Prefer; empty means none
	Every  time.Duration // average interval between task starts; 0 means no limit (ratelimit.go)
	Origin bool          // tasks read a snapshot on the home node, as the submitter may be offline (origin.go)
	Rest   time.Duration // delay before the first retry, doubled for each further one; 0 means none (retry.go)

	LongestRest time.Duration
	// ImmutableArg means that a call on the home node shares no memory with its caller. Only such a call may lose a race
	// with a second attempt, because the caller may change the argument while the loser is still reading it.
	ImmutableArg bool
}

// Where restricts the nodes on which a job's tasks may run. The zero value allows all nodes. The slices are shared and
// must not be modified.
type Where struct {
	Require         []string // "key=value" labels, all of which a node must have
	On              []PeerID // the only nodes that may run the tasks; empty means any
	Avoid           []PeerID
	Local           bool     // run only on the home node
	MaxRunning      uint32   // limit on tasks running at once in the whole cluster; 0 means no limit
	preferredLabels []string // the preferred labels that are temporarily treated like Require (prefer.go)
	Dir             *Dir     // working directory to which a peer must prove access before it gets a task, or nil
}

// A Dir is a job's working directory. A peer proves that it sees the same directory by reading a secret, Nonce, from a
// file in it.
type Dir struct {
	Path  string // the directory's absolute path
	File  string // name of the file in Path that contains Nonce
	Nonce [32]byte
}

// String returns only the path, so that the secret is never printed.
func (d *Dir) String() string { return d.Path }

// needsFencing reports whether a second running copy of a task could do harm. If so, a holder that is cut off stops the
// task, and its grantor waits for the lease to expire before granting it again.
//
// An idempotent command of a durable job needs no such protection: its home node may be down, and accepts the outcome
// when it comes back.
func (t *Terms) needsFencing() bool {
	return t.Kind == task.KindProc && !t.Keep && !(t.Durable && t.Idempotent)
}

// forbidsDuplicates reports whether two copies of a task must never run at the same time.
func (t *Terms) forbidsDuplicates() bool { return t.needsFencing() && !t.Idempotent }

// mayRunTwice reports whether a task may get a second attempt only to finish sooner.
func (t *Terms) mayRunTwice() bool { return t.Kind == task.KindFunc || t.Idempotent }

func (t *Terms) crashLimit() uint8 {
	if t.CrashLimit == 0 {
		return defaults.CrashLimit
	}
	return t.CrashLimit
}

// Limits and timing of the protocol. Grantor and holder need not agree on the times exactly, because every
// acknowledgement states how long the lease lasts.
const (
	// LeaseTTL is how long a grantor waits after a holder's last heartbeat before it expires the lease.
	LeaseTTL = 10 * time.Second
	// HolderTTL is how long a holder may run its tasks, counted from when it sent the last acknowledged heartbeat. The
	// margin to LeaseTTL allows for clock drift and for commands that take a moment to die.
	HolderTTL = 7 * time.Second
	// BeatEvery is the heartbeat interval of a holder that holds tasks.
	BeatEvery = time.Second
	// idleHeartbeatInterval is the heartbeat interval on a channel that has only a standing offer. It is just short
	// enough to keep the lease valid, so that granted tasks can start without another round trip. Failure detection
	// does not depend on it: the connection and gossip reveal a lost peer sooner.
	idleHeartbeatInterval = 4 * time.Second
	// ackTimeout is how long a holder waits for a heartbeat's acknowledgement before it reconnects. After three
	// seconds, four seconds of the lease remain for a second try.
	ackTimeout = 3 * time.Second
	// minRedialDelay and maxRedialDelay bound the backoff between reconnects.
	minRedialDelay = 50 * time.Millisecond
	maxRedialDelay = 2 * time.Second
	// maxResendInterval is the longest interval between retransmissions of an unacknowledged outcome.
	maxResendInterval = 30 * time.Second
	// defaultGiveUpTimeout is the default for Config.GiveUp: how long a holder keeps the tasks of a silent home node.
	defaultGiveUpTimeout = 10 * time.Minute
	// outcomeRetention is how long a holder keeps outcomes of durable jobs for an unreachable home node. Their number
	// is limited to the tasks that the home node had granted at one time.
	outcomeRetention = 7 * 24 * time.Hour
	// processStallThreshold is how late a step may be before the node assumes that it was frozen.
	processStallThreshold = LeaseTTL / 4
	// maxLeaseDepth limits how many times in a row a task may be granted from node to node.
	maxLeaseDepth = 4
	// maxClaimsPerFrame limits the pieces that a holder lists in one frame. At about 100 bytes each, they stay below 64
	// KiB.
	maxClaimsPerFrame = 500
	// maxPartsPerGrant limits the parts in one grant, also to stay below 64 KiB.
	maxPartsPerGrant = 256
	// maxReportEntries limits the reports of ended pieces, with or without an outcome, in one frame.
	maxReportEntries = 256
	// minLeaseToSubGrant is how much of its own lease a middle must have left in order to sub-grant tasks.
	minLeaseToSubGrant = 2 * time.Second
	// minLeaseToStart is how much of a lease must be left in order to start a command that the lease's expiry would
	// stop. With less, the holder waits for the next acknowledgement, which should be on its way.
	minLeaseToStart = BeatEvery
)
