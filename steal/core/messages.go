package core

import (
	"time"

	"github.com/filchsched/filch/exec/task"
)

// A Frame is one message between a holder and a grantor. For a given peer, session, epoch, direction and stream, frames
// arrive in order or not at all. Seq lets the receiver drop duplicates.
type Frame struct {
	Inc     uint64 // incarnation of the sender
	Session uint32 // how many times the holder has given up on this grantor; the grantor echoes it
	Epoch   uint64 // the channel's epoch, which the holder increments at each reconnect
	Seq     uint64 // counted from 1 per epoch, direction and stream
	Data    bool   // the frame may use the data stream, which is unordered relative to the control stream
	Msg     Message
}

// A Message is one of the structs below. They are flat and limited in size, so that each fits into a control frame of
// 64 KiB when encoded.
type Message interface{ message() }

// A ClaimState is the state that a holder reports for a piece.
type ClaimState uint8

// The states of a claim, in the order in which a piece passes through them.
const (
	ClaimUnstarted ClaimState = iota + 1
	ClaimRunning
	ClaimSub    // sub-granted to a peer
	ClaimEnded  // finished; the outcome is not acknowledged yet
	ClaimKilled // started and then stopped; the End is not acknowledged yet
	ClaimLost   // sub-granted and lost; the End is not acknowledged yet
	ClaimGoneUp // now claimed directly from the root home node
)

func (s ClaimState) String() string {
	return [...]string{"-", "unstarted", "running", "sub-granted", "ended", "killed", "lost", "gone-up"}[s]
}

// A Warrant is the home node's signature proving that it granted an attempt at a span to a holder. Pieces that are
// split or sub-granted keep the warrant of the whole span.
type Warrant struct {
	Span
	Holder PeerID
	MAC    [16]byte
}

// A Claim reports one piece that the sender holds.
type Claim struct {
	Piece
	State   ClaimState
	Warrant Warrant
}

// A LaneLeft is the remaining lease time of one lane, counted from when the holder sent the acknowledged heartbeat.
// Lane 0 carries the grantor's own jobs. Every other lane corresponds to a lease that the grantor itself holds.
type LaneLeft struct {
	Lane uint32
	Left time.Duration // zero or negative if the lease has expired
}

// A Part is one piece of a Grant, with everything that the holder needs to schedule it.
type Part struct {
	Piece
	Terms   Terms
	Warrant Warrant
	Lane    uint32
	Depth   uint8 // depth in the tree of leases; 1 if the home node is the grantor
	Suspect bool  // the holder must send StartAsk before it starts the task
	Fails   uint8 // how many times each of the tasks has already failed
	// Not lists the nodes that failed to start these tasks or other tasks of the job. A home node of the first release
	// may grant the part to such a node, to be passed on; the node hands it back instead.
	//
	// Anyway tells any other holder to start the tasks even if it failed to start earlier tasks of the job. Parts from
	// the first release are decoded with Anyway set.
	Not    []PeerID
	Anyway bool
	Here   bool          // the holder already has the tasks' input files
	Safe   time.Duration // how long a task may run before it can be preempted and requeued
}

// An EndKind describes how an attempt ended without an outcome.
type EndKind uint8

// The ways in which an attempt can end without an outcome.
const (
	EndReturned EndKind = iota + 1 // handed back without having started
	EndDropped                     // dropped at the grantor's request without having started
	EndKilled                      // started and then stopped
	EndLost                        // sub-granted to a peer that was then lost
	EndStarted                     // not a real end: a Recall came after the tasks had started
)

func (k EndKind) String() string {
	return [...]string{"-", "returned", "dropped", "killed", "lost", "started"}[k]
}

// An End reports the end of an attempt without an outcome.
type End struct {
	Piece
	Kind    EndKind
	Refused string // why the holder refused the piece; the grantor then waits before granting it to that holder again
	Warrant Warrant
}

// An Exception describes a task within an Outcome that did not simply succeed.
type Exception struct {
	Index  uint64
	State  task.State
	Exit   int32
	Smell  bool // the node lacked something needed to start it: exit code 126 or 127, no directory, or a failed spawn
	Reason string
}

// An Outcome is the result of the tasks of a piece. Values holds small results; large outputs are fetched separately
// over the data stream.
type Outcome struct {
	Piece
	Warrant    Warrant
	Values     [][]byte // one per task, or empty
	Exceptions []Exception
	Ran        time.Duration // total run time of the tasks
	Host       PeerID        // the node that ran them
}

// Messages from holder to grantor.
type (
	// Hello opens an epoch and starts the full set, which is the list of all the holder's claims.
	Hello struct {
		Claims []Claim
		More   bool // Page messages follow
	}
	// Beat is a heartbeat.
	Beat struct {
		N       uint64 // sequence number within the epoch
		Applied uint64 // number of the last grant that the holder has applied
		Digest  uint64 // digest of the pieces without a reported end
		Full    bool   // Claims starts the full set
		Claims  []Claim
		More    bool

		Descendants []JobCores // cores that root jobs hold beyond their leases (descendants.go)
	}
	// Page continues a full set that did not fit into the Hello or Beat.
	Page struct {
		Claims []Claim
		More   bool
	}
	// Report carries outcomes and ends, in batches.
	Report struct {
		Outcomes []Outcome
		Ends     []End
	}
	// StartAsk requests permission to start a suspect task, or a gang member that has obtained its cores.
	StartAsk struct{ Piece Piece }
	// Offer is a steal request: it announces that the sender has room for tasks.
	//
	// In a large cluster, a middle adds the demand of the thieves that wait for it to Cores, Tasks and Time.
	Offer struct {
		N        uint64 // increasing number that identifies the offer in the answer
		Standing bool   // the victim keeps the offer until it has work
		Cores    int32  // free cores, or -1 (allCoresBusy) if long tasks hold them all; see updateBusyOffer
		Tasks    uint32 // the most tasks to grant, limited by slow start
		Time     time.Duration
		Memory   int64
		Kinds    []task.Kind
		Labels   []string
		// Functions holds the FunctionHash of each function that the thief can run. Empty means any function.
		Functions []uint32
		Waiting   time.Duration // how long the thief has had room
		Free      []task.Need   // free amount of each of the thief's named resources, even if it is zero
		Below     Service       // if not 0, accept only the receiver's own jobs with less service (rivals.go)
		Occupants []Occupant    // the jobs on the thief's cores, if the receiver is reclaiming cores (reclaim.go)
	}
	// Withdraw cancels a standing offer.
	Withdraw struct{ N uint64 }
	// Proof answers a Challenge. If the holder has no proof, Refused gives the reason, such as "no such directory".
	Proof struct {
		Job     JobID
		MAC     [16]byte // MAC of the job and the prover, keyed with the file's content; see ProveDir
		Refused string
	}
)

// Messages from grantor to holder.
type (
	// Ack answers a Beat, or a Hello (with Beat 0), and renews the leases. It is sent after all other responses to the
	// holder's set, such as Drop.
	Ack struct {
		Beat    uint64
		Lanes   []LaneLeft
		Sync    bool         // the digests differ, so the holder must send its full set
		Service Service      // the lowest among the sender's own jobs of which the peer holds tasks
		Jobs    []JobService // for the root jobs of the peer's tasks; an empty Job.Home means the sender
	}
	// Grant leases pieces to the holder. Grants are numbered within the epoch.
	Grant struct {
		N       uint64
		Offer   uint64 // the offer that this grant answers, or 0
		Parts   []Part
		Lanes   []LaneLeft
		Rest    time.Duration // estimated work left at the victim, which guides the thief's next choice
		Service Service       // as in Ack
		Weight  Weight        // total weight of the sender's own jobs
	}
	// Drop tells the holder to stop and forget pieces.
	Drop struct{ Pieces []Piece }
	// Gone tells the holder to turn to the root home node, because the sender is not the pieces' grantor.
	Gone struct{ Pieces []Piece }
	// Recorded acknowledges outcomes and ends.
	Recorded struct{ Pieces []Piece }
	// StartOK permits a suspect task or a gang member to start. For a gang, Hosts lists the node of each member, in
	// task order.
	StartOK struct {
		Piece Piece
		Hosts []PeerID
	}
	// Recall asks the holder to hand back the tasks of these pieces that have not started.
	Recall struct{ Pieces []Piece }
	// Refused closes an epoch.
	Refused struct{}
	// NoWork declines an offer. Standing offers are never declined.
	NoWork struct {
		Offer   uint64
		Reason  string
		Ask     []PeerID // other peers that the sender believes to have work
		Service Service  // the lowest among the jobs that were not below Offer.Below
		Weight  Weight   // as in Grant
	}
	// News announces surplus work at Source. It spreads along lifelines, to thieves with standing offers.
	News struct {
		Source PeerID
		Event  uint64
		Hops   uint8
		Rest   time.Duration
	}
	// Challenge asks a holder to prove that it has a job's directory, by reading a file in it.
	Challenge struct {
		Job        JobID
		Path, File string
	}
	// Invite asks a peer to steal work from the sender, usually work that the sender cannot run itself. It needs no
	// channel and belongs to no epoch, so its frame has epoch 0.
	Invite struct {
		Surplus time.Duration
		Service Service     // if not 0, the sender can run the work but is far below its share (catchup.go)
		Reclaim *JobService // if set, this job wants cores that better served jobs occupy; Surplus is 0 (reclaim.go)
	}
)

func (Hello) message()     {}
func (Beat) message()      {}
func (Page) message()      {}
func (Report) message()    {}
func (StartAsk) message()  {}
func (Offer) message()     {}
func (Withdraw) message()  {}
func (Proof) message()     {}
func (Ack) message()       {}
func (Grant) message()     {}
func (Drop) message()      {}
func (Gone) message()      {}
func (Recorded) message()  {}
func (StartOK) message()   {}
func (Recall) message()    {}
func (Refused) message()   {}
func (NoWork) message()    {}
func (News) message()      {}
func (Challenge) message() {}
func (Invite) message()    {}
