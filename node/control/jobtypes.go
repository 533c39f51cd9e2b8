package control

import (
	"fmt"
	"time"
)

// States of a job and of a task. A task is waiting or running until it has its one outcome.
const (
	JobRunning   = "running"   // some task has no outcome yet
	JobPaused    = "paused"    // as running, but no task starts: see Job.Paused
	JobDone      = "done"      // all tasks are done
	JobFailed    = "failed"    // it ended, and some tasks failed
	JobCancelled = "cancelled" // it was cancelled before it ended
	JobCutOff    = "cut off"   // it has copies, and waits until more than half of the nodes that have it answer
	JobStuck     = "stuck"     // the tasks that it waits for were not done, as Job.Waits says; it goes on when they are retried
	JobMoved     = "moved"     // it goes on at another node, as Job.Next
	JobLost      = "lost"      // its records are not on its node's disk any more

	TaskWaiting   = "waiting"
	TaskRunning   = "running"
	TaskDone      = "done"
	TaskFailed    = "failed"
	TaskCancelled = "cancelled"
)

// Submission is the body of POST /v1/jobs: a job of commands.
type Submission struct {
	Demands
	Commands []Command `json:"commands"`
	Dir      string    `json:"dir,omitempty"` // absolute; needed unless Anywhere
	Anywhere bool      `json:"anywhere,omitempty"`
	// Env is "NAME=value": the whole environment, or with Anywhere what is declared.
	Env            []string   `json:"env,omitempty"`
	Umask          *int       `json:"umask,omitempty"` // null: the node's
	TimeoutSeconds float64    `json:"timeout_seconds,omitempty"`
	AutoMemory     bool       `json:"auto_memory,omitempty"` // as much as such commands have used before, as "filch submit --mem auto"
	Gang           int        `json:"gang,omitempty"`        // so many commands in a row start together, or none
	At             *time.Time `json:"at,omitempty"`          // none starts before
	Keep           bool       `json:"keep,omitempty"`        // a node that is cut off finishes its running tasks
	Private        bool       `json:"private,omitempty"`     // other users and nodes see only its name and counts
	RawDir         []byte     `json:"dir_base64,omitempty"`  // in place of Dir, where that is not UTF-8; Client sets them
	RawEnv         [][]byte   `json:"env_base64,omitempty"`
	Copies         int        `json:"copies,omitempty"` // other nodes that keep its records, so that one can go on with it
	Carry          bool       `json:"carry,omitempty"`  // the files of Dir that a command opens go along, and what it changes there comes back
	Send           []string   `json:"send,omitempty"`   // patterns of the files that go along with Carry; null: all
	Fetch          []string   `json:"fetch,omitempty"`  // the same of those that come back
	Show           []string   `json:"show,omitempty"`   // with Carry: further paths that commands may read and change; "all" is everything
	// Proof is for a job that is left with another node: a file in Dir, which that node must find. "filch submit" makes it.
	Proof *DirProof `json:"proof,omitempty"`
	// Array has the one command run for each number, which stands where the command has a NUL.
	Array *Array `json:"array,omitempty"`
	// Together are jobs that are submitted in place of this one: all of them, or none. After and Along of each name jobs before it in the list, by index. The tasks of
	// these have to be done before its own start: all of them, or only the one of the same index.
	Together []Submission `json:"together,omitempty"`
	After    []int        `json:"after,omitempty"`
	Along    []int        `json:"along,omitempty"`
	// By is the submitter that another member names; nil: the node's own user.
	By *string `json:"-"`
	// Files are those of a job that another member sends, with From as its ID: see FilesBackend.
	Files *SentFiles `json:"files,omitempty"`
	From  string     `json:"-"`
	// Guest: By is another user of this machine, at the socket of a group.
	Guest bool `json:"-"`
}

// An Array is the numbers from First to Last.
type Array struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// Submitted is the answer to POST /v1/jobs.
type Submitted struct {
	Job            // the last, if there are several
	Together []Job `json:"together,omitempty"` // all of them
}

// A DirProof is a file that proves a directory: its name and content are known only where the directory is.
type DirProof struct {
	File    string `json:"file"`
	Content []byte `json:"content"`
}

// Command is one task of a Submission. Argv is executed as it is; Line goes to a shell if
// there is no Argv, or if a shell would treat it differently.
type Command struct {
	Argv    []string `json:"argv,omitempty"`
	Line    string   `json:"line,omitempty"`
	RawArgv [][]byte `json:"argv_base64,omitempty"` // in place of Argv, where that is not UTF-8; Client sets them
	RawLine []byte   `json:"line_base64,omitempty"`
}

// Job is a job as its home reports it.
type Job struct {
	ID        string `json:"id"` // HOME/START.NUMBER
	Name      string `json:"name"`
	Runs      string `json:"runs"` // the function or program of its tasks
	Kind      string `json:"kind"` // proc or func
	State     string `json:"state"`
	Tasks     int    `json:"tasks"`
	Done      int    `json:"done"`
	Failed    int    `json:"failed"`
	Cancelled int    `json:"cancelled"`
	Running   int    `json:"running,omitempty"` // tasks, as far as the home knows: what another node has counts, up to its number of cores
	// LeftSeconds is how long the job takes if it goes on as since its first task started, and LeftRange the least and the most that
	// its pace so far suggests. Both are null if too few tasks have ended, or the pace is too uneven.
	LeftSeconds *float64    `json:"left_seconds,omitempty"`
	LeftRange   *[2]float64 `json:"left_range_seconds,omitempty"`

	Nice      int        `json:"nice"`
	Submitted time.Time  `json:"submitted"`
	Ended     *time.Time `json:"ended"`             // null while it runs
	Durable   bool       `json:"durable,omitempty"` // it survives its node
	Paused    string     `json:"paused,omitempty"`  // why none of its tasks starts
	Resumes   bool       `json:"resumes,omitempty"` // it goes on by itself when that is over; else a user has to say so
	Next      string     `json:"next,omitempty"`    // the job that goes on with it, if its state is moved
	// Begins is before which time none of its tasks starts; nil once that has come, or the job has been told to go on.
	Begins *time.Time `json:"begins,omitempty"`
	// Waits is why none of its tasks runs, such as "gpu: 2 of 2 here in use by lab/vision, …"; "": one does, or it has ended.
	Waits string `json:"waits,omitempty"`
	// NextWaits is why no further task starts while some run; "": all have started.
	NextWaits string `json:"next_waits,omitempty"`
	// Sender is the node whose machine has sent the job's files along; "": none. Results is of how many tasks what they have made waits for it here.
	Sender  string `json:"sender,omitempty"`
	Results int    `json:"results,omitempty"`
	// FilesKept says that these files are still here. Results may come until they are not, also from other jobs that have them.
	FilesKept bool `json:"files_kept,omitempty"`
	// ResultsDeleted is of how many tasks a cancel has deleted results that had not been fetched.
	ResultsDeleted int `json:"results_deleted,omitempty"`
	// MemoryBytes is what is kept for each command; 0: nothing was requested.
	MemoryBytes int64 `json:"memory_bytes,omitempty"`
	// User is the name of the user that submitted it, and Tenant that of --as. "": not known, or hidden from the caller.
	User   string `json:"user,omitempty"`
	Tenant string `json:"tenant,omitempty"`
}

// Taken is the answer to POST /v1/jobs/ID/take.
type Taken struct {
	Job         string   `json:"job"`          // that goes on with the one that was taken, here or, if WaitSeconds is 0, where another node was first
	Was         string   `json:"was"`          // the one that was asked for
	WaitSeconds float64  `json:"wait_seconds"` // until its tasks start: commands of the former home have ended by then
	Silent      []string `json:"silent"`       // nodes that had the job and do not answer
}

// Retrying selects tasks for POST /v1/jobs/ID/retry.
type Retrying struct {
	Tasks  Tasks
	States []string // done, failed, cancelled; none: the last two
}

// Jobs is the answer to GET /v1/jobs, the oldest first.
type Jobs struct {
	Jobs []Job `json:"jobs"`
	// Left are those that the node's machine has left with other nodes, with their files: what they make comes back here.
	Left []Job `json:"left,omitempty"`
	// Room is how many bytes of files there may come here with jobs of other machines.
	Room int64 `json:"room_bytes,omitempty"`
}

// Task is the outcome of a job's task, or its present state.
type Task struct {
	ID         string     `json:"id"` // HOME/START.NUMBER/INDEX
	Index      int        `json:"index"`
	Runs       string     `json:"runs"` // the command
	State      string     `json:"state"`
	Exit       *int       `json:"exit"` // null without an outcome; 128 + n: signal n ended it
	Reason     string     `json:"reason,omitempty"`
	Host       string     `json:"host"` // name of the node that ran it, or runs it; "" if none does
	HostID     string     `json:"host_id"`
	Attempt    uint32     `json:"attempt"`     // the number of the attempt that counted, counted per job
	RanSeconds float64    `json:"ran_seconds"` // of a command that runs: so far
	Ended      *time.Time `json:"ended"`
	PeakBytes  int64      `json:"peak_bytes,omitempty"` // the most memory that the command has used; 0: not known
	// FrozenFor is the tenant, or its job, that has the core of a command in state running that is frozen meanwhile; "": it is not.
	FrozenFor string `json:"frozen_for,omitempty"`
	// Tries is how often this task was started, with failures and losses; 0: it has not ended, was cancelled, or an earlier release recorded it.
	Tries int `json:"tries,omitempty"`
}

// LeftJobs is the whole answer to POST /v1/leave.
type LeftJobs struct {
	Left
	Unfinished []Job `json:"unfinished_jobs"`        // jobs that had the node as their home, and ended with it
	Waiting    []Job `json:"waiting_jobs,omitempty"` // those that go on when it starts again
}

// JobDetail is the answer to GET /v1/jobs/ID: a page of tasks. Next is the index at which
// the next page begins, 0 after the last.
type JobDetail struct {
	Job
	Page []Task `json:"page"`
	Next int    `json:"next"`
}

// Output is the answer to GET /v1/jobs/ID/output: the stored output of a task. The
// texts are base64 in JSON.
type Output struct {
	Task
	Stdout      []byte `json:"stdout"`
	Stderr      []byte `json:"stderr"`
	StdoutBytes int64  `json:"stdout_bytes"` // of all that it printed
	StderrBytes int64  `json:"stderr_bytes"`
	// Of a long stream the beginning and the end are kept, with a line in between that contains the number of missing bytes.
	StdoutMissing int64  `json:"stdout_missing_bytes"`
	StderrMissing int64  `json:"stderr_missing_bytes"`
	Result        []byte `json:"result,omitempty"` // of a function
	Dropped       bool   `json:"dropped"`          // a part of it is no longer stored
	// Again: the command was started again since the reader had output of it, and this is from the beginning.
	Again bool `json:"again,omitempty"`
}

// Outputs is the answer to GET /v1/jobs/ID/outputs: tasks with their outputs, in the order in which they ended. After is what the next request continues with.
type Outputs struct {
	Outputs []Output `json:"outputs"`
	After   int      `json:"after"`
	Over    bool     `json:"over"` // the job has ended, and nothing follows
	// Running is what tasks have printed that have not ended, behind what the request said was seen; Seen is for the next request. Both are only for a request with
	// seen. Of a task that ended, Outputs then has what follows behind that.
	Running []Output `json:"running,omitempty"`
	Seen    string   `json:"seen,omitempty"`
}

// Cancelled is the answer to POST /v1/jobs/ID/cancel.
type Cancelled struct {
	Accepted bool `json:"accepted"` // no task starts any more, and each unfinished one ends as cancelled
	Stopped  bool `json:"stopped"`  // no task of it runs on any node
	// Unconfirmed are the nodes, by name, that vanished with tasks of it.
	Unconfirmed []string `json:"unconfirmed"`
	Unknown     bool     `json:"unknown"` // some node may still run a part of it, but it is not known which

	ResultsDeleted int `json:"results_deleted,omitempty"` // as of Job
}

// Explanation is the answer to GET /v1/explain: what happened to a task, and why.
type Explanation struct {
	Task  string `json:"task"` // HOME/START.NUMBER/INDEX
	Home  string `json:"home"` // the home's name; of a task of a "filch run" that of its node
	Run   *Run   `json:"run"`  // the run that the task belongs to; null unless it is a "filch run"
	Job   *Job   `json:"job"`  // null for single calls and runs
	Runs  string `json:"runs"`
	Kind  string `json:"kind"`
	State string `json:"state"`
	Ended *Task  `json:"ended"` // its outcome; null without one, and of runs
	// Running is the task while its command runs; null else, and of runs.
	Running *Task    `json:"running,omitempty"`
	Story   []string `json:"story"` // the accounts as text
	// Accounts are the records of each process that had the task: the home's first, then those of the nodes
	// that it was lent to.
	Accounts []Account `json:"accounts"`
	Peers    []Peer    `json:"peers"` // the nodes in the story, as the home's node sees them now
	// NotBegun is why no task of its job has started yet; "" if some have, or that is not known.
	NotBegun string `json:"not_begun,omitempty"`
	// Unable are the idle nodes that cannot run the task, by reason; only while it waits.
	Unable []Unable `json:"unable"`
	// Hopeless is why no node can run the task at present; "" if one may.
	Hopeless string `json:"hopeless"`
}

// Unable is why idle nodes cannot run a waiting task.
type Unable struct {
	Nodes  int    `json:"nodes"`  // how many
	Name   string `json:"name"`   // of the first
	Reason string `json:"reason"` // such as "they do not accept commands"
	Hint   string `json:"hint"`   // what to do about it
}

// String returns a sentence such as "2 idle nodes cannot run this: they do not accept commands (have one accept them …)".
func (u Unable) String() string {
	subject := fmt.Sprintf("%d idle nodes", u.Nodes)
	if u.Nodes == 1 {
		subject = "1 idle node (" + u.Name + ")"
	}
	return fmt.Sprintf("%s cannot run this: %s (%s)", subject, u.Reason, u.Hint)
}

// Account is one process's record of a task.
type Account struct {
	By       string     `json:"by"` // name
	ByID     string     `json:"by_id"`
	Home     bool       `json:"home"`  // the account of the task's home, which decides
	State    string     `json:"state"` // at home: queued, held or committed
	Events   []Incident `json:"events"`
	Older    uint64     `json:"older"`   // number of the job's forgotten events
	Holders  []Holder   `json:"holders"` // the nodes that have it now
	Refusals []Refusal  `json:"refusals"`
	Waits    []string   `json:"waits"` // why it does not run; empty unless it is queued
	// Failures count against the retries, Losses against the crash limit; Blamed are failures attributed to nodes.
	Failures int  `json:"failures"`
	Losses   int  `json:"losses"`
	Blamed   int  `json:"blamed"`
	Suspect  bool `json:"suspect"` // it was lost once, perhaps after its start, and is sent alone
}

// Incident is one event of a task.
type Incident struct {
	Time    time.Time `json:"time"`
	What    string    `json:"what"`    // such as "granted to", followed by the node
	Tasks   string    `json:"tasks"`   // indices of the tasks with the same event, such as 0-63
	Attempt uint32    `json:"attempt"` // 0: no particular one
	Node    string    `json:"node"`    // name; "" if no node is involved
	NodeID  string    `json:"node_id"`
	Why     string    `json:"why"`
	// Estimates are the basis of a decision where the task runs; null for other events.
	Estimates *Estimates `json:"estimates"`
}

// Estimates are in seconds, as of the decision.
type Estimates struct {
	Level    string  `json:"level"`            // distance of the node; "self": the deciding node
	Here     float64 `json:"here_seconds"`     // until the last waiting task would have started where it was
	Queue    float64 `json:"queue_seconds"`    // until a core is free at the node
	Transfer float64 `json:"transfer_seconds"` // to the node
	Run      float64 `json:"run_seconds"`
	Return   float64 `json:"return_seconds"`
	LoadAge  float64 `json:"load_age_seconds"` // of the node's announced load
}

// Holder is a node that has a task now.
type Holder struct {
	Node    string `json:"node"` // name; "": unknown after a restart
	NodeID  string `json:"node_id"`
	Attempt uint32 `json:"attempt"`
	State   string `json:"state"`
	LentTo  string `json:"lent_to"` // name of the node that it was lent on to; ""
}

// Refusal counts how often a node did not get, or did not accept, tasks of the job, for one reason.
type Refusal struct {
	Node   string `json:"node"` // name; "": several nodes
	NodeID string `json:"node_id"`
	Reason string `json:"reason"`
	Tasks  uint64 `json:"tasks"` // those of all times: one that waits is counted each time
	Times  uint64 `json:"times"`
}

// Run is a "filch run" on a node's machine, as the node reports it.
type Run struct {
	ID      string     `json:"id"`   // run-…, a new one each time
	Name    string     `json:"name"` // --job
	Runs    string     `json:"runs"` // its command
	Node    string     `json:"node"` // name of the node
	NodeID  string     `json:"node_id"`
	Started time.Time  `json:"started"`
	Ended   *time.Time `json:"ended"` // null while it lives

	Job string `json:"job,omitempty"` // what nodes call it among each other, as ActiveJob.ID
	// Tasks are the inputs that it has read so far, and what became of them; 0 if the node does not remember.
	Tasks     int `json:"tasks,omitempty"`
	Done      int `json:"done,omitempty"`
	Failed    int `json:"failed,omitempty"`
	Cancelled int `json:"cancelled,omitempty"`
	Running   int `json:"running,omitempty"`
	// LeftSeconds and LeftRange are as those of a Job, for these inputs. NextWaits is why the last of them does not start; "": it has.
	LeftSeconds *float64    `json:"left_seconds,omitempty"`
	LeftRange   *[2]float64 `json:"left_range_seconds,omitempty"`
	NextWaits   string      `json:"next_waits,omitempty"`
	User        string      `json:"user,omitempty"` // as Job.User, like Tenant
	Tenant      string      `json:"tenant,omitempty"`
}

// TimeLeft estimates how many seconds the tasks take that have no outcome, from the time that the others took since the start; nil: there is nothing to go by.
func TimeLeft(since time.Duration, ended, tasks int) *float64 {
	if ended <= 0 || ended >= tasks || since <= 0 {
		return nil
	}
	left := since.Seconds() * float64(tasks-ended) / float64(ended)
	return &left
}

// Runs is the answer to GET /v1/runs, the oldest first.
type Runs struct {
	Runs []Run `json:"runs"`
}

// Peer is a node that an explanation mentions.
type Peer struct {
	Name        string   `json:"name"`
	ID          string   `json:"id"`
	State       string   `json:"state"`
	Level       string   `json:"level"`
	LevelReason string   `json:"level_reason"`
	RTTSeconds  *float64 `json:"rtt_seconds"`
	FreeCores   *int     `json:"free_cores"`
	AgeSeconds  *float64 `json:"age_seconds"` // of the news of its load
}

// Steal counts the tasks that one node took from another and ran, or lent on, since the reporting node started.
type Steal struct {
	Thief   string  `json:"thief"` // name
	Victim  string  `json:"victim"`
	ThiefID string  `json:"thief_id"`
	FromID  string  `json:"victim_id"`
	Level   string  `json:"level"` // how far they are from each other
	Home    string  `json:"home"`  // of the tasks: a node's name, or NODE of a "filch run"
	HomeID  string  `json:"home_id"`
	Job     string  `json:"job"`  // of a "filch run": its name; "" if it is not known
	Runs    string  `json:"runs"` // and what it runs
	Tasks   uint64  `json:"tasks"`
	Failed  uint64  `json:"failed"` // of them
	Seconds float64 `json:"ran_seconds"`
}

// Steals is the answer to GET /v1/steals. Totals are the protocol's counters on this node.
type Steals struct {
	Steals []Steal           `json:"steals"` // by level, then tasks
	Totals map[string]uint64 `json:"totals"`
}

// Explaining is a request between nodes for the story of a task of the
// receiver's. It is not part of the HTTP API.
type Explaining struct {
	Task string `json:"task"`
	Held bool   `json:"held,omitempty"` // only the account of the asked node, whatever the task's home is
	// FromOne: the task is one of a run. The story counts tasks from 1, as the run does.
	FromOne bool `json:"from_one,omitempty"`
	// To, if it is above the index of Task, asks for the Places of that task and the following ones, up to it. Nodes
	// without this field answer with an account.
	To uint64 `json:"to,omitempty"`
}

// Place is where some unfinished tasks of a job are, as far as the asked node knows.
type Place struct {
	From    uint64 `json:"from"`
	To      uint64 `json:"to"` // beyond the last
	NodeID  string `json:"node_id"`
	Running bool   `json:"running"`
	// RanSeconds is for how long a command has run; 0: not known.
	RanSeconds float64 `json:"ran_seconds,omitempty"`
	FrozenFor  string  `json:"frozen_for,omitempty"` // as Task.FrozenFor
}

// Explained is the answer to Explaining: one of the fields, with Status beside Error.
type Explained struct {
	Explanation *Explanation `json:"explanation,omitempty"`
	Account     *Account     `json:"account,omitempty"`
	Error       *Error       `json:"error,omitempty"`
	Status      int          `json:"status,omitempty"` // of the error
	Places      []Place      `json:"places"`           // null: no places were requested, or the node does not know the field
}
