package core

import (
	"time"

	"github.com/filchsched/filch/exec/task"
)

// An Event is something that happened: one of the structs below.
type Event interface{ event() }

type (
	// Tick is the alarm at Next. Frames that have arrived are handed in before it.
	Tick struct{}
	// Received is a frame of a peer. Up: the peer is the holder and we the grantor.
	Received struct {
		From  PeerID
		Up    bool
		Frame Frame
	}
	// Broken is the end of a connection: a hint to dial anew, nothing more.
	Broken struct {
		Peer  PeerID
		Up    bool // the channel on which we are the holder
		Epoch uint64
	}
	// Submit makes a job of N tasks. The answer is Submitted with the same Ref.
	Submit struct {
		Ref   uint64
		Terms Terms
		N     uint64
		Files []Files // that the tasks read, as far as that is known
	}
	// Extend adds tasks to a job, and before them Past ones that have their outcomes from elsewhere: they
	// only take their numbers.
	Extend struct {
		Job     JobID
		Past, N uint64
	}
	// Adopt takes over a job of an earlier incarnation of this home for its owner, which has the outcomes of all tasks but those of Out. Holders that
	// show them go on. Nothing of the job is granted or started any more: what no holder shows within a lease from the start of this process, what is
	// handed back or lost later, and what has failed and has retries left, is committed as Cancelled; the owner starts it anew, as another job,
	// and with all its retries. A job of another home, or one that is known, is left as it is.
	Adopt struct {
		Job   JobID
		Terms Terms
		Tasks uint64
		Out   []Span
	}
	// CancelJob cancels what is not committed of a job.
	CancelJob struct{ Job JobID }
	// CancelTasks cancels what is not committed of a span of a job; the rest goes on.
	// After this step nothing of the span is granted or started any more.
	CancelTasks struct {
		Job  JobID
		Span Span
	}
	// RecallJob asks holders for what they have not started of a span.
	RecallJob struct {
		Job  JobID
		Span Span
	}
	// HedgeTask lets a second attempt of a running task be granted to Peer.
	HedgeTask struct {
		Job   JobID
		Index uint64
		Peer  PeerID
	}
	// Inputs says what tasks of a job read. It replaces what was known of them. They may be tasks that an Extend adds later.
	Inputs struct {
		Job   JobID
		Files []Files
	}
	// Kept says that the owner of a job has the outcomes of a span. It is for jobs with Terms.Receipts.
	Kept struct {
		Job  JobID
		Span Span
	}
	// Marked answers Mark.
	Marked struct{ Job JobID }
	// Forget ends home's memory of a job that is done.
	Forget struct{ Job JobID }
	// Finished says that a Run has ended here. State Cancelled: it was stopped by
	// Halt or by its leash and has no outcome; everything it started is dead. With a Reason it has not begun, and may soon here, or elsewhere.
	Finished struct {
		Piece      Piece
		State      task.State
		Exit       int32
		Smell      bool
		Reason     string
		Values     [][]byte
		Exceptions []Exception // of a run of several; State then speaks about the others
		Ran        time.Duration
		Owner      bool // the owner of the job has executed the task, and has its outcome (owner.go)
		Again      bool // but wants it to start again
	}
	// Curtailed answers Curtail: the last Left tasks of the piece have not begun and do not any more. The run goes
	// on as one of the others, and ends as that.
	Curtailed struct {
		Piece Piece
		Left  uint64
	}
	// Candidates is what is believed about peers, the freshest last heard first.
	Candidates struct{ List []Candidate }
	// UsedElsewhere lists what other homes hold below ceilings of shares, as far as it is known.
	UsedElsewhere struct{ List []HomeUse }
	// Members lists the cluster's members and their places ("zone/rack/host"). The
	// Core keeps List, which must not be changed any more.
	Members struct{ List []Member }
	// SettlingMembers is like Members, for a list that is likely to change again soon. The Core takes no new lifelines
	// from it, because each one costs a connection. A Members event must follow.
	SettlingMembers struct{ List []Member }
	// Functions is which functions this process knows, as FunctionHash; nil: any.
	Functions struct{ Hashes []uint32 }
	// Resize changes the number of cores that tasks may use here.
	Resize struct{ Cores int }
	// Slack is how many of the cores that functions hold are idle because those functions wait.
	// The cores of commands must not be included. It should have lasted for a moment, longer than a run takes
	// from its effect to its start.
	Slack struct{ Cores int }
	// Drain hands back what has not started and takes nothing more.
	Drain struct{}
	// Down answers Probe: at some moment after Since no process of the peer ran.
	Down struct {
		Peer  PeerID
		Since time.Duration
	}
	// Unkept says that this process, a middle, has no room for the outputs of a piece that a peer has ended. The peer takes them to the home.
	Unkept struct {
		Peer  PeerID
		Piece Piece
	}
	// Backlog says whether so many outputs wait here for other homes that this process takes no more of their tasks.
	Backlog struct{ On bool }
	// Scarce says that the machine is about to run out of memory. The driver repeats it about once a second for as long as that is so.
	Scarce struct{}
	// Cordon says whether nothing may start here, of any home. What runs goes on, and peers may take what waits here.
	Cordon struct{ On bool }
	// Evict ends the commands that run here. Their tasks start again, at no charge.
	Evict struct{}
	// Left says that a peer has left for good.
	Left struct{ Peer PeerID }
	// PauseJob stops starting and granting tasks of a job, or goes on with it. What
	// others have not started is recalled. Halt ends what runs of it, too, here and at
	// peers; those tasks start anew when the job goes on.
	// A task that had no description meanwhile has not been tried. Lend has the cores of what runs here count as free until the job goes on.
	PauseJob struct {
		Job  JobID
		On   bool
		Halt bool
		Lend bool
		Why  string // for explanations
		// In is after how long the job is expected to go on, with On. Room is kept for its tasks by then; 0: not known, and none is.
		In time.Duration
	}
	// Restore takes up a durable job of this home while the process runs. Paused: none of its tasks starts before a PauseJob. A job that is known is left
	// as it is.
	Restore struct {
		Restored
		Paused bool
	}
	// Moved says how long so many bytes of arguments or outputs took to arrive from a peer.
	Moved struct {
		Peer  PeerID
		Bytes int64
		Took  time.Duration
	}
	// Proved answers Prove. An empty Refused is success.
	Proved struct {
		Peer    PeerID
		Job     JobID
		MAC     [16]byte
		Refused string
	}
)

// A Candidate is a peer that may have work, as gossip believes.
type Candidate struct {
	Peer    PeerID
	Level   uint8         // how far: smaller is nearer
	Surplus time.Duration // estimated work it could give away
	Age     time.Duration // of that belief
	RTT     time.Duration
	Home    bool // it has jobs of its own
}

// A Member is a peer and where it sits.
type Member struct {
	Peer   PeerID
	Place  string        // "zone/rack/host", for the order of lifelines
	Level  uint8         // how far it is from here: smaller is nearer
	RTT    time.Duration // 0: not known
	Kinds  []task.Kind   // that it runs for others; nil: not known
	Cores  int32         // that it has; 0: not known
	Labels []string      // "key=value", as Config.Labels
	Has    []task.Supply // as Config.Has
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

// An Effect is something for the driver to do: one of the structs below. Effects
// are carried out in order. Those of a durable job that the journal needs
// (Submitted, Commit, CancelAccepted) are on disk before a later effect of the
// same step leaves the process.
type Effect interface{ effect() }

type (
	// Open dials a peer for a new epoch, on which we are the holder.
	Open struct {
		Peer  PeerID
		Epoch uint64
	}
	// Close gives a channel up. What was sent on it may or may not arrive.
	Close struct {
		Peer  PeerID
		Epoch uint64
	}
	// Send sends a frame. Up: we are the holder and the peer the grantor. Else Holder is
	// the incarnation that opened the channel: a peer that restarts counts its epochs
	// anew, so that a late answer to a dead process would fit the channel of the next.
	Send struct {
		To     PeerID
		Up     bool
		Holder uint64 // 0 if Up, or without an epoch
		Frame  Frame
	}
	// Run starts the tasks of a piece, in rising order. Leash names the lease that
	// it runs under; 0 is none, for tasks that no deadline stops.
	Run struct {
		Piece   Piece
		Terms   Terms
		Leash   uint64
		Sleeps  bool // at the end of its leash it is stopped, and goes on when the leash is moved; a Halt ends it in its sleep
		Suspect bool
		Fails   uint8         // how often each of its tasks has failed before
		Safe    time.Duration // it runs before it may be taken back: its tasks were twice already
		From    PeerID        // that lent it to us; empty: it is of this home
		Depth   uint8         // of that: 1 if it is the task's home
		Hosts   []PeerID      // the nodes that run the members of its gang, in order; nil: it has none
	}
	// Halt stops a run as fast as can be; Finished follows in any case.
	Halt struct{ Piece Piece }
	// Freeze stops the command of a run, and all that it has started, until Thaw. Its lease goes on, and a Halt or TakeBack ends it all the same. Time
	// in which it is frozen does not count against its own limit; Finished.Ran includes it.
	Freeze struct{ Piece Piece }
	// Thaw has a frozen command go on.
	Thaw struct{ Piece Piece }
	// TakeBack ends a run as Halt does, but its task starts anew: Finished follows, with what the command ended in if that was before, and
	// else with Cancelled.
	TakeBack struct{ Piece Piece }
	// Curtail asks for the tasks of a run that have not begun, since it takes too long: Curtailed follows at once,
	// or nothing, if there are none.
	Curtail struct{ Piece Piece }
	// Leash moves a deadline. What runs under it must be dead by then, or asleep, even if this
	// process is frozen: the supervisor of commands keeps it.
	Leash struct {
		Key   uint64
		Until time.Duration
	}
	// Submitted answers Submit.
	Submitted struct {
		Ref uint64
		Job JobID
		N   uint64
	}
	// Commit is the one outcome of each of its tasks.
	Commit struct {
		Piece  Piece
		State  task.State
		Exit   int32
		Reason string
		Values [][]byte
		Host   PeerID
		Ran    time.Duration
		Fails  uint8 // failures and losses of the task, this one among them
		Owner  bool  // the job's owner has reported it

		MayRerun bool // the owner may discard the outcome with Rerun
	}
	// Retried reports a failure of a function that is not the task's outcome, because the task will be tried again.
	Retried struct{ Failure Commit }
	// Retain has what a task has printed kept, since the outcome may be committed later. Over: it is not.
	Retain struct {
		Piece Piece
		Over  bool
	}
	// Noted has the journal keep what went wrong with tasks of a durable job so far.
	Noted struct {
		Job   JobID
		Notes Stretch[Note]
	}
	// Mark has the journal keep what peers may get of a durable job from now on. Marked answers when it is on disk. Until then they get no more.
	Mark struct {
		Job     JobID
		Granted Granted
	}
	// CancelAccepted answers CancelJob: nothing of the job is granted any more, and
	// nothing commits but cancelled.
	CancelAccepted struct{ Job JobID }
	// Stopped says that nothing of a cancelled job runs anywhere.
	Stopped struct{ Job JobID }
	// Unconfirmed lists the peers that might still run something of a cancelled job.
	Unconfirmed struct {
		Job   JobID
		Peers []PeerID
	}
	// JobDone says that every task of a job has its outcome.
	JobDone struct{ Job JobID }
	// Wanted says that peers wait here for work that they could start at once, and there is
	// none: see Appetite.
	Wanted struct{}
	// Prove asks for the proof that a directory is the one that a peer means: read the
	// file and answer with Proved. It must not block the caller of Step.
	Prove struct {
		Peer       PeerID
		Job        JobID
		Path, File string
	}
	// Probe asks whether the process of a peer has ended: see Down. There may be no answer.
	Probe struct{ Peer PeerID }
	// Took reports that a grantor took something back because its holder's set did not
	// show it; a simulator can judge whether that was right.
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
