package core

import (
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/cause"
)

// An Event is an input to Core.Step. It is one of the structs below.
type Event interface{ event() }

type (
	// Tick reports that the time returned by Next has come. The driver delivers all frames that have arrived before it
	// delivers a Tick.
	Tick struct{}
	// Received delivers a frame from a peer. If Up is set, the peer is the holder and this node is the grantor.
	Received struct {
		From  PeerID
		Up    bool
		Frame Frame
	}
	// Broken reports that a connection has ended. The holder may reconnect; no lease ends because of it.
	Broken struct {
		Peer  PeerID
		Up    bool // this node is the holder on the connection, and Peer is the grantor
		Epoch uint64
	}
	// Submit creates a job of N tasks. The Core answers with a Submitted that has the same Ref.
	Submit struct {
		Ref   uint64
		Terms Terms
		N     uint64
		Files []Files // the tasks' input files, as far as they are known
	}
	// Extend adds N tasks to a job. It first skips Past indices, which stand for tasks that got their outcomes outside
	// this job.
	Extend struct {
		Job     JobID
		Past, N uint64
	}
	// Adopt takes over a job from an earlier process of this home node on behalf of its owner, which has the outcomes
	// of all tasks except those in Out. Holders that claim these tasks keep running them.
	//
	// No task of the job is granted or started any more. A task is committed as cancelled if no holder claims it within
	// one lease period after this process started, if it is later handed back or lost, or if it fails and has retries
	// left. The owner then resubmits it in a new job, with all its retries.
	//
	// Adopt has no effect on a job that is already known or belongs to another home node.
	Adopt struct {
		Job   JobID
		Terms Terms
		Tasks uint64
		Out   []Span
	}
	// CancelJob cancels all tasks of a job that have no outcome yet.
	CancelJob struct{ Job JobID }
	// CancelTasks cancels the tasks of a span that have no outcome yet. None of them is granted or started after this
	// step. The rest of the job continues.
	CancelTasks struct {
		Job  JobID
		Span Span
	}
	// RecallJob asks the holders of a span to hand back the tasks that have not started.
	RecallJob struct {
		Job  JobID
		Span Span
	}
	// HedgeTask requests that a second attempt at a running task be granted to Peer.
	HedgeTask struct {
		Job   JobID
		Index uint64
		Peer  PeerID
	}
	// Inputs reports the input files of some tasks of a job, and replaces earlier reports about these tasks. It may
	// describe tasks that a later Extend adds.
	Inputs struct {
		Job   JobID
		Files []Files
	}
	// Kept reports that a job's owner has received the outcomes of a span. It applies to jobs with Terms.Receipts.
	Kept struct {
		Job  JobID
		Span Span
	}
	// Marked reports that the journal has stored the bound on a job's grants from the last Mark effect.
	Marked struct{ Job JobID }
	// Forget deletes the home node's record of a finished job.
	Forget struct{ Job JobID }
	// Finished reports that a Run has ended on this node. If State is Cancelled, the run was stopped by Halt or by its
	// leash, it has no outcome, and all its processes are dead. Cancelled with a Reason means that the run did not
	// begin, and may be tried again soon on this node or another.
	Finished struct {
		Piece      Piece
		State      task.State
		Exit       int32
		Smell      bool
		Reason     cause.Cause
		Values     [][]byte
		Exceptions []Exception // for a batch, the tasks with a result other than State
		Ran        time.Duration
		Owner      bool // the job's owner has executed the task and has its outcome (owner.go)
		Again      bool // with Owner: the owner wants the task to be retried
	}
	// Curtailed answers Curtail. The last Left tasks of the piece have not begun, and the engine has given them up. The
	// run continues with the remaining tasks, and its Finished names only these.
	Curtailed struct {
		Piece Piece
		Left  uint64
	}
	// Candidates lists the peers that have surplus work according to gossip, most recent news first.
	Candidates struct{ List []Candidate }
	// UsedElsewhere reports the resources that other home nodes are known to hold under the tenants' cluster-wide
	// resource limits.
	UsedElsewhere struct{ List []HomeUse }
	// Members lists the cluster's members and their locations ("zone/rack/host"). The Core retains List, so the driver
	// must not modify it afterwards.
	Members struct{ List []Member }
	// SettlingMembers is like Members, for a list that is likely to change again soon. The Core takes no new lifelines
	// from it, because each one costs a connection. A Members event must follow.
	SettlingMembers struct{ List []Member }
	// Functions lists the FunctionHash of each function that this process can run. A nil list means any function.
	Functions struct{ Hashes []uint32 }
	// Resize changes the number of cores that tasks may use on this node.
	Resize struct{ Cores int }
	// Resupply replaces Config.Has by a list that differs only in its GPUs. It requires Config.GPUsMayAppear.
	Resupply struct{ Has []task.Supply }
	// Slack reports how many cores are idle because the functions that hold them are blocked. It must not include the
	// cores of commands. The driver should report a core only after it has been idle for longer than the engine takes
	// to start a Run.
	Slack struct{ Cores int }
	// Drain makes this node hand back all unstarted tasks of other home nodes and accept no more.
	Drain struct{}
	// Down answers Probe. It reports that at some moment after Since, the peer had no running process.
	Down struct {
		Peer  PeerID
		Since time.Duration
	}
	// Unkept reports that this node, as a middle, has no room for the outputs of a piece that Peer has finished. The
	// peer is told to deliver them directly to the home node.
	Unkept struct {
		Peer  PeerID
		Piece Piece
	}
	// Backlog reports whether too many outputs are waiting for delivery to other home nodes. While On is set, this node
	// accepts no tasks from peers.
	Backlog struct{ On bool }
	// Scarce reports that the machine is about to run out of memory. The driver repeats it about once a second while
	// the shortage lasts.
	Scarce struct{}
	// Cordon stops (On) or resumes the starting of tasks on this node, for all home nodes. Running tasks continue, and
	// peers may still steal queued tasks.
	Cordon struct{ On bool }
	// Evict stops the commands that are running on this node. Their tasks restart without using up a retry.
	Evict struct{}
	// Left reports that a peer has left the cluster permanently.
	Left struct{ Peer PeerID }
	// PauseJob pauses (On) or resumes a job. No task of a paused job is started or granted, and unstarted tasks are
	// recalled from their holders. A task that fails because its description cannot be fetched during the pause does
	// not count as tried.
	//
	// If Halt is set, running tasks are stopped on all nodes, and restart when the job resumes. If Lend is set, the
	// cores of the job's runs on this node count as free until the job resumes.
	PauseJob struct {
		Job  JobID
		On   bool
		Halt bool
		Lend bool
		Why  string // the reason for the pause, to show in explanations
		// In is the expected duration of the pause, if On is set. This node reserves room for the job's tasks at that
		// time. 0 means that the duration is unknown, and nothing is reserved.
		In time.Duration
	}
	// Restore restores a durable job of this home node after startup. If Paused is set, no task starts until a PauseJob
	// resumes the job. Restore has no effect on a job that is already known.
	Restore struct {
		Restored
		Paused bool
	}
	// Moved reports how long a transfer of arguments or outputs from a peer took. The Core estimates the link's
	// bandwidth from it.
	Moved struct {
		Peer  PeerID
		Bytes int64
		Took  time.Duration
	}
	// Proved answers Prove. Refused is the reason why there is no proof, or cause.None on success.
	Proved struct {
		Peer    PeerID
		Job     JobID
		MAC     [16]byte
		Refused cause.Cause
	}
)

// A Candidate is a peer that may have surplus work, according to gossip.
type Candidate struct {
	Peer    PeerID
	Level   uint8         // the peer's distance from this node; smaller is nearer
	Surplus time.Duration // the estimated run time of the tasks that the peer could give away
	Age     time.Duration // age of this information
	RTT     time.Duration
	Home    bool // the peer has jobs of its own
}

// A Member describes a node of the cluster: its location and its capabilities.
type Member struct {
	Peer   PeerID
	Name   string        // the member's name, for explanations
	Place  string        // the member's "zone/rack/host", which determines the choice of lifelines
	Level  uint8         // the member's distance from this node; smaller is nearer
	RTT    time.Duration // the round-trip time to the member; 0 if unknown
	Kinds  []task.Kind   // the kinds of tasks that the member runs for peers; nil if unknown
	Cores  int32         // total number of cores; 0 if unknown
	Speed  int32         // the announced speed of a core, in thousandths of a reference core's; 0 if unknown
	Labels []string      // the member's labels as "key=value"; see Config.Labels
	Has    []task.Supply // named resources, as in Config.Has
	Memory int64         // bytes available to tasks; 0 if unknown

	IsClosed  bool // the member is cordoned, or is not lending its cores
	TakesBids bool // the member has feature.Bids
}

func (Tick) event()          {}
func (Received) event()      {}
func (Broken) event()        {}
func (Submit) event()        {}
func (Extend) event()        {}
func (Adopt) event()         {}
func (CancelJob) event()     {}
func (CancelTasks) event()   {}
func (Slack) event()         {}
func (RecallJob) event()     {}
func (HedgeTask) event()     {}
func (Inputs) event()        {}
func (Kept) event()          {}
func (Marked) event()        {}
func (Forget) event()        {}
func (Finished) event()      {}
func (Curtailed) event()     {}
func (Candidates) event()    {}
func (Members) event()       {}
func (UsedElsewhere) event() {}

func (SettlingMembers) event() {}
func (Resupply) event()        {}
func (Resize) event()          {}
func (Functions) event()       {}
func (Drain) event()           {}
func (Unkept) event()          {}
func (Backlog) event()         {}
func (Scarce) event()          {}
func (Cordon) event()          {}
func (Evict) event()           {}
func (Left) event()            {}
func (Down) event()            {}
func (PauseJob) event()        {}
func (Restore) event()         {}
func (Proved) event()          {}
func (Moved) event()           {}

// An Effect is an action that the driver must carry out. It is one of the structs below. Effects are carried out in
// order. For a durable job, the effects that the journal needs (Submitted, Commit, CancelAccepted) must be on disk
// before any later effect of the same step becomes visible outside the process.
type Effect interface{ effect() }

type (
	// Open dials a peer, with this node as the holder. Epoch is the number of the new connection.
	Open struct {
		Peer  PeerID
		Epoch uint64
	}
	// Close closes a channel. Frames that were already sent on it may or may not arrive.
	Close struct {
		Peer  PeerID
		Epoch uint64
	}
	// Send sends a frame. If Up is set, this node is the holder and the peer is the grantor. Otherwise Holder is the
	// incarnation of the peer that opened the channel. The driver needs it because a restarted peer numbers its epochs
	// from the beginning, so a late answer to the old process could be mistaken for a frame to the new one.
	Send struct {
		To PeerID
		Up bool
		// Holder is the holder's start count (incarnation); 0 if Up is set, or if the frame belongs to no connection.
		Holder uint64
		Frame  Frame
		// Accepted is set with Up if the grantor has acknowledged the connection, and therefore acts on all its frames.
		Accepted bool
	}
	// Run starts the tasks of a piece, in index order. Leash is the key of the lease deadline that stops them, or 0 if
	// no deadline applies.
	Run struct {
		Piece   Piece
		Terms   Terms
		Leash   uint64
		Sleeps  bool // suspend the command when its leash expires, until a Leash extends it; Halt still kills it
		Suspect bool
		Repeats bool          // the home node starts a second attempt while a peer is running the first
		Fails   uint8         // how many times each of the tasks has failed before
		Safe    time.Duration // how long the task may run before it can be preempted; it is set after two preemptions
		From    PeerID        // the grantor of the piece; empty for a local job
		// Depth is the number of leases between the home node and this node; 1 if the grantor is the home node.
		Depth uint8
		Hosts []PeerID // the node of each gang member, in task order; nil without a gang
	}
	// Halt stops a running piece as soon as possible. The driver must always answer with Finished.
	Halt struct{ Piece Piece }
	// Freeze suspends the command of a running piece and all its child processes until Thaw. The lease continues, and
	// Halt or TakeBack still ends the command. Time spent frozen does not count against the command's timeout, but
	// Finished.Ran includes it.
	Freeze struct{ Piece Piece }
	// Thaw resumes a frozen command.
	Thaw struct{ Piece Piece }
	// TakeBack stops a running piece like Halt, so that its task can be requeued. The driver answers with Finished,
	// which has the command's own result if it had already exited, and the state Cancelled otherwise.
	TakeBack struct{ Piece Piece }
	// Curtail asks the engine to give up the unstarted tasks of a batch that is taking too long. The driver answers
	// with Curtailed at once, or not at all if every task has begun.
	Curtail struct{ Piece Piece }
	// Leash sets the lease deadline with the given key. Commands that run under it must be dead or suspended by Until.
	// The supervisor enforces that even if this process is frozen.
	Leash struct {
		Key   uint64
		Until time.Duration
	}
	// Submitted answers Submit with the ID of the new job.
	Submitted struct {
		Ref uint64
		Job JobID
		N   uint64
	}
	// Commit reports the final outcome of the tasks of a piece.
	Commit struct {
		Piece  Piece
		State  task.State
		Exit   int32
		Reason cause.Cause
		Values [][]byte
		Host   PeerID
		Ran    time.Duration
		Fails  uint8 // how often the task failed or was lost after a recorded start, including this failure
		Owner  bool  // the outcome was reported by the job's owner

		MayRerun bool // the owner may discard the outcome with Rerun
	}
	// Retried reports a failure of a function that is not the task's outcome, because the task will be tried again.
	Retried struct{ Failure Commit }
	// Retain tells the driver to keep the output of a failed attempt, because that failure may later be committed as
	// the task's outcome. If Over is set, the output is no longer needed.
	Retain struct {
		Piece Piece
		Over  bool
	}
	// Noted tells the driver to journal the failure counts of some tasks of a durable job.
	Noted struct {
		Job   JobID
		Notes Stretch[Note]
	}
	// Mark tells the driver to journal a new bound on the grants of a durable job. The driver answers with Marked once
	// it is on disk. Until then, grants stay within the previous bound.
	Mark struct {
		Job     JobID
		Granted Granted
	}
	// CancelAccepted answers CancelJob. From now on no task of the job is granted, and no outcome other than cancelled
	// is committed.
	CancelAccepted struct{ Job JobID }
	// Stopped reports that no task of a cancelled job is running on any node.
	Stopped struct{ Job JobID }
	// Unconfirmed lists the peers that may still be running tasks of a cancelled job.
	Unconfirmed struct {
		Job   JobID
		Peers []PeerID
	}
	// JobDone reports that every task of a job has an outcome.
	JobDone struct{ Job JobID }
	// Wanted reports that peers with free cores are waiting for work, and this node has none queued for them. See
	// Appetite.
	Wanted struct{}
	// Prove asks the driver to prove that this node sees the same directory as a peer. The driver reads the file and
	// answers with Proved. It must not block the caller of Step while it reads.
	Prove struct {
		Peer       PeerID
		Job        JobID
		Path, File string
	}
	// Probe asks the driver to check whether a peer's process has ended. If it has, the driver answers with Down.
	// Otherwise, or if the driver cannot tell, there is no answer.
	Probe struct{ Peer PeerID }
	// Took reports that this node took a piece back because its holder's list of held pieces did not include it. The
	// simulator uses it to check that the holder really did not have the piece.
	Took struct {
		Peer  PeerID
		Piece Piece
	}
)

func (Open) effect()           {}
func (Close) effect()          {}
func (Send) effect()           {}
func (Run) effect()            {}
func (Halt) effect()           {}
func (Freeze) effect()         {}
func (Thaw) effect()           {}
func (TakeBack) effect()       {}
func (Curtail) effect()        {}
func (Leash) effect()          {}
func (Submitted) effect()      {}
func (Commit) effect()         {}
func (Retried) effect()        {}
func (Retain) effect()         {}
func (Noted) effect()          {}
func (Mark) effect()           {}
func (CancelAccepted) effect() {}
func (Stopped) effect()        {}
func (Unconfirmed) effect()    {}
func (JobDone) effect()        {}
func (Took) effect()           {}
func (Prove) effect()          {}
func (Probe) effect()          {}
func (Wanted) effect()         {}
