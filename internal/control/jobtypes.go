package control

import "time"

// States of a job and of a task. A task is waiting or running until it has its one outcome.
const (
	JobRunning   = "running"   // some task has no outcome yet
	JobPaused    = "paused"    // like JobRunning, but no task starts; Job.Paused says why
	JobDone      = "done"      // all tasks are done
	JobFailed    = "failed"    // the job ended, and some tasks failed
	JobCancelled = "cancelled" // the job was cancelled before it ended, or it ended with cancelled tasks and no failed ones
	JobCutOff    = "cut off"   // the job has replicas and waits for a majority of the nodes that store it
	JobStuck     = "stuck"     // a dependency did not succeed (Job.Waits); the job resumes when that is retried
	JobMoved     = "moved"     // the job continues on another node as Job.Next
	JobLost      = "lost"      // the job's records are no longer on its home node's disk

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
	Dir      string    `json:"dir,omitempty"` // working directory; absolute; required unless Anywhere is set
	Anywhere bool      `json:"anywhere,omitempty"`
	// Env holds "NAME=value" strings: the whole environment or, with Anywhere, only the declared variables.
	Env            []string `json:"env,omitempty"`
	Umask          *int     `json:"umask,omitempty"` // nil means the node's umask
	TimeoutSeconds float64  `json:"timeout_seconds,omitempty"`
	// Declared names the variables of Env that the user has asked for. A command gets them even in directory mode, which
	// leaves out the variables that describe the submitting machine.
	Declared []string `json:"declared_env,omitempty"`
	// Withheld has further variables as NAME=value, which only the commands on the submitting machine get. Other machines
	// receive only their names. RawWithheld replaces it on the wire if one of them is not UTF-8.
	Withheld    []string `json:"withheld_env,omitempty"`
	RawWithheld [][]byte `json:"withheld_env_base64,omitempty"`
	// MinLimits has soft resource limits by the names that prlimit(1) uses, such as "stack" and "nofile". A node raises
	// the limits of the commands to these values, as far as its hard limits allow, and never lowers them.
	MinLimits map[string]uint64 `json:"min_limits,omitempty"`
	// AutoMemory requests memory according to the program's past peak use, like "filch submit --mem auto".
	AutoMemory bool `json:"auto_memory,omitempty"`
	// Gang is the size of each gang: that many consecutive commands must start together.
	Gang int        `json:"gang,omitempty"`
	At   *time.Time `json:"at,omitempty"`   // earliest start time
	Keep bool       `json:"keep,omitempty"` // a disconnected node finishes its running tasks
	// Private hides everything but the job's name and counts from other users and nodes.
	Private bool     `json:"private,omitempty"`
	RawDir  []byte   `json:"dir_base64,omitempty"` // replaces Dir if that is not UTF-8; set by Client
	RawEnv  [][]byte `json:"env_base64,omitempty"`
	Copies  int      `json:"copies,omitempty"` // number of replicas on other nodes
	Carry   bool     `json:"carry,omitempty"`  // send the files in Dir that commands open; copy changes back
	Send    []string `json:"send,omitempty"`   // patterns of the files that Carry sends; nil means all
	Fetch   []string `json:"fetch,omitempty"`  // patterns of the files that Carry copies back; nil means all
	// TakeoverSeconds is how long the home node of a job with two or more Copies must be unreachable before another node
	// takes the job over. 0 means a minute, and a negative value means never.
	TakeoverSeconds float64 `json:"takeover_after_seconds,omitempty"`
	// LostAfterSeconds is how long a node may be silent before its running commands start again elsewhere. With 0, it
	// depends on how long each command had run.
	LostAfterSeconds float64 `json:"lost_after_seconds,omitempty"`
	// CrashLimit is how many nodes may be lost while running a task, not counting the first, before the task fails. It is
	// at most 255, and 0 means the default.
	CrashLimit int `json:"crash_limit,omitempty"`
	// Show lists further paths that carried commands may read and write, or is "all". A path with the prefix
	// "read-only:" may only be read.
	Show []string `json:"show,omitempty"`
	// Proof is a file in Dir that the home must find if the job is submitted to another node. "filch submit" creates
	// it.
	Proof *DirProof `json:"proof,omitempty"`
	// Array runs the single command once for each number, which replaces every NUL in the command.
	Array *Array `json:"array,omitempty"`
	// Values, if not nil, turns Commands into templates and holds each task's values. See CommandTable.
	Values []byte `json:"values_base64,omitempty"`
	// Results, if not empty, has an absolute path for each task, to which the home node writes the task's output as
	// "filch run --results" does. See command.ResultFilesAt.
	Results [][]byte `json:"results_base64,omitempty"`
	// Checkpoints, if not empty, has the path of --checkpoint for each task, relative to Dir. It requires Carry.
	// Several paths of one task are separated by NUL.
	Checkpoints []string `json:"checkpoints,omitempty"`
	// TaskNodes, if not empty, has the only node that may run each task. The tasks of a node must be consecutive.
	TaskNodes []TaskNode `json:"task_nodes,omitempty"`
	// Stdin is the standard input of every command, and has at most 512 KiB. It requires TaskNodes.
	Stdin []byte `json:"stdin_base64,omitempty"`
	// WithholdsStdin marks a job that an earlier release has recorded without its input. Such a job is refused.
	WithholdsStdin bool `json:"withhold_stdin,omitempty"`
	// Together lists jobs that are submitted atomically instead of this one. In each of them, After and Along hold
	// indices of earlier jobs in the list. A task starts only when all tasks of the After jobs have succeeded, as well
	// as the task with its own index in each Along job.
	Together []Submission `json:"together,omitempty"`
	After    []int        `json:"after,omitempty"`
	Along    []int        `json:"along,omitempty"`
	// List, in a job with After or Along, names a file from which the job gets its commands when it starts. Commands then has
	// a single example, which does not run.
	List *List `json:"list,omitempty"`
	// By is the submitter, as named by a forwarding member or a group socket. It is nil for the node's own user.
	By *string `json:"-"`
	// Files locates the files of a job that another member sends, and From is that member's ID. See FilesBackend.
	Files *SentFiles `json:"files,omitempty"`
	From  string     `json:"-"`
	// Resend, in a request to POST /v1/sent, replaces all other fields but Env, whose variables override those of the job.
	Resend *Resend `json:"resend,omitempty"`
	// Guest reports that By is another user of this machine, and that the job arrived over a group socket.
	Guest bool `json:"-"`
}

// A List is a file with the inputs of a job. Only "filch submit" creates one.
type List struct {
	Path   []byte `json:"path_base64"`   // relative to Submission.Dir if the file is inside it, and otherwise absolute
	Recipe []byte `json:"recipe_base64"` // how inputs become commands; the format is private to the filch command
}

// An Array is the range of numbers from First to Last, inclusive.
type Array struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// Submitted is the response to POST /v1/jobs.
type Submitted struct {
	Job            // the submitted job, or the last one if there are several
	Together []Job `json:"together,omitempty"` // all jobs of an atomic submission
}

// A DirProof proves that two nodes share a directory. It describes a file in that directory whose name and content are
// otherwise unknown.
type DirProof struct {
	File    string `json:"file"`
	Content []byte `json:"content"`
}

// Command is one task of a Submission. Argv is executed directly. Line is passed to a shell if Argv is empty, or if a
// shell would interpret Line differently.
type Command struct {
	Argv    []string `json:"argv,omitempty"`
	Line    string   `json:"line,omitempty"`
	RawArgv [][]byte `json:"argv_base64,omitempty"` // replaces Argv if that is not UTF-8; set by Client
	RawLine []byte   `json:"line_base64,omitempty"`
}

// Job is a job as its home reports it.
type Job struct {
	ID        string `json:"id"` // HOME/START.NUMBER
	Name      string `json:"name"`
	Runs      string `json:"runs"` // the function or program of its tasks
	Kind      string `json:"kind"` // proc for commands, or func for Go functions
	State     string `json:"state"`
	Tasks     int    `json:"tasks"`
	Done      int    `json:"done"`
	Failed    int    `json:"failed"`
	Cancelled int    `json:"cancelled"`
	// Recovered counts those of the Failed tasks that have since succeeded in a retry.
	Recovered int `json:"recovered,omitempty"`
	// RetryOf is the ID of the job of which this job retries tasks, if any.
	RetryOf string `json:"retry_of,omitempty"`
	// Running is the home node's estimate of the number of running tasks. It assumes that a peer runs the tasks that it
	// holds, up to its number of cores.
	Running int `json:"running,omitempty"`
	// LeftSeconds estimates the remaining time from the pace since the first task started, and LeftRange gives its
	// lower and upper bounds. Both are nil if too few tasks have ended or the pace is too uneven.
	LeftSeconds *float64    `json:"left_seconds,omitempty"`
	LeftRange   *[2]float64 `json:"left_range_seconds,omitempty"`

	Nice      int        `json:"nice"`
	Submitted time.Time  `json:"submitted"`
	Ended     *time.Time `json:"ended"`               // nil until the job ends
	Durable   bool       `json:"durable,omitempty"`   // the job survives a restart of its node
	Paused    string     `json:"paused,omitempty"`    // why the job is paused
	Resumes   bool       `json:"resumes,omitempty"`   // the pause ends automatically, without a user's action
	EachNode  bool       `json:"each_node,omitempty"` // every task belongs to one node (--each)
	// Next is the ID under which the job continues on another node, if State is JobMoved.
	Next string `json:"next,omitempty"`
	// Begins is the earliest start time. It is nil once that time has passed or the job has been continued.
	Begins *time.Time `json:"begins,omitempty"`
	// Waits explains why no task is running, such as "gpu: 2 of 2 here in use by lab/vision, …". It is empty if a task
	// is running or the job has ended.
	Waits string `json:"waits,omitempty"`
	// NextWaits explains why no further task starts while some are running. It is empty if all have started.
	NextWaits string `json:"next_waits,omitempty"`
	// PassedOver names the idle nodes that get none of the waiting tasks because faster nodes will finish them sooner.
	PassedOver string `json:"passed_over,omitempty"`
	// SilentNodes is as in Run. Waits includes it.
	SilentNodes string `json:"silent_nodes,omitempty"`
	// Notice is set if tasks of the job have run with fewer cores than they asked for, or have lost their files with a node.
	Notice string `json:"notice,omitempty"`
	// Warning names the forbidden writes of carried commands, and the secrets that were sent to other nodes.
	Warning string `json:"warning,omitempty"`
	// Sender is the node that sent the job's files, if any. Results counts the tasks whose results are waiting for that
	// node to fetch them.
	Sender  string `json:"sender,omitempty"`
	Results int    `json:"results,omitempty"`
	// FilesKept reports that the home still stores the sent files. Until they are deleted, more results may arrive,
	// also from other jobs that share the files.
	FilesKept bool `json:"files_kept,omitempty"`
	// Upload describes the installed files of an unfinished job's snapshot.
	Upload *Upload `json:"upload,omitempty"`
	// ResultsHeld replaces Results if the job was cancelled. These results are fetched only at the user's request.
	ResultsHeld int `json:"results_held,omitempty"`
	// ResultsDeleted counts the tasks whose unfetched results were deleted after a cancellation.
	ResultsDeleted int `json:"results_deleted,omitempty"`
	// CancelledAlone reports that some tasks were cancelled, but not the job. Earlier releases never set it.
	CancelledAlone bool `json:"cancelled_alone,omitempty"`
	// NoOutput reports that the job has ended, and that its home node keeps no output of its tasks.
	NoOutput bool `json:"no_output,omitempty"`
	// OutputsCut counts the finished tasks of which the home node has only a part of the output, or none.
	OutputsCut int `json:"outputs_cut,omitempty"`
	// OutputRead reports that the job has ended, and that a client has read all its output since its home node started.
	OutputRead bool `json:"output_read,omitempty"`
	// CoresRequest is the value of --cores, such as "0.5:4" or "auto". It is empty for the default of one core.
	CoresRequest string `json:"cores_request,omitempty"`
	// MemoryBytes is the memory reserved for each command, or 0 if none was requested.
	MemoryBytes int64 `json:"memory_bytes,omitempty"`
	// User is the submitter's name, and Tenant is the value of --as. They are empty if unknown or hidden from the
	// caller.
	User   string `json:"user,omitempty"`
	Tenant string `json:"tenant,omitempty"`
	// FromOtherMachine reports that another member has submitted the job to its home node. In Jobs.Sent, it marks the jobs
	// that were not submitted through the queried node.
	FromOtherMachine bool `json:"from_other_machine,omitempty"`
	// Share compares the job's cores with its fair share. It is nil unless the job holds cores or waits for some.
	Share *Share `json:"share,omitempty"`
	// Home is the name of the job's home node, and is set only in Jobs.Sent. Stale reports that this node has not
	// answered, so that the other fields hold the last known state.
	Home  string `json:"home,omitempty"`
	Stale bool   `json:"stale,omitempty"`
	// Replicas names the nodes that store replicas of an unfinished job, or is nil. It is a pointer because programs
	// compare Jobs with ==.
	Replicas *[]string `json:"replicas,omitempty"`
	// Takeover tells when a job with an unreachable home node will move, or why it cannot. If the home node is working, it
	// is set only to warn that too few replicas are left for a takeover.
	Takeover string `json:"takeover,omitempty"`
	// NodeDirs reports that the job uses --node-dir, so that its files may exist nowhere else.
	NodeDirs bool `json:"node_dirs,omitempty"`
}

// Taken is the response to POST /v1/jobs/ID/take.
type Taken struct {
	// Job is the new ID under which the job continues. If WaitSeconds is 0, another node took the job over first and is
	// its new home node.
	Job string `json:"job"`
	Was string `json:"was"` // the job's ID in the request
	// WaitSeconds is the time until tasks start. The commands of the old home node have ended by then.
	WaitSeconds float64  `json:"wait_seconds"`
	Silent      []string `json:"silent"` // nodes that stored the job and did not respond
}

// Retrying selects tasks for POST /v1/jobs/ID/retry.
type Retrying struct {
	Tasks  Tasks
	States []string // done, failed or cancelled; empty means failed and cancelled
}

// Jobs is the response to GET /v1/jobs. It lists the oldest job first.
type Jobs struct {
	Jobs []Job `json:"jobs"`
	// Left lists the jobs that this machine has sent to other nodes with their files. Their results return to it.
	Left []Job `json:"left,omitempty"`
	// Sent lists all jobs that were submitted through this node to other nodes, if the request has sent=true. It ends
	// with the jobs of which this node has a replica, and for which it cannot find a new home node.
	Sent []Job `json:"sent,omitempty"`
	// Unreported, also set only for sent=true, has the IDs of the jobs that have been fetched completely since the last
	// request to fetch them.
	Unreported []string `json:"unreported,omitempty"`
	// Caller, also set only for sent=true, is the name that Job.User has in the jobs that the client submits.
	Caller string `json:"caller,omitempty"`
	// Room is the number of bytes available for the files of other machines' jobs.
	Room int64 `json:"room_bytes,omitempty"`
}

// Task describes a task's outcome, or its current state if it has none.
type Task struct {
	ID       string `json:"id"` // HOME/START.NUMBER/INDEX
	Index    int    `json:"index"`
	Runs     string `json:"runs"` // the command
	State    string `json:"state"`
	Exit     *int   `json:"exit"` // exit code; nil if unfinished or cancelled; 128+n for signal n
	Reason   string `json:"reason,omitempty"`
	Host     string `json:"host"` // name of the executing node, if any
	HostID   string `json:"host_id"`
	EachNode bool   `json:"each_node,omitempty"` // the task belongs to Host, even while it waits
	// Attempt is the number of the attempt that produced the outcome. Attempts are numbered across the whole job.
	Attempt    uint32     `json:"attempt"`
	RanSeconds float64    `json:"ran_seconds"` // run time; so far, if the command is still running
	Ended      *time.Time `json:"ended"`
	CPUSeconds float64    `json:"cpu_seconds,omitempty"` // the command's user and system time; 0 if unknown
	PeakBytes  int64      `json:"peak_bytes,omitempty"`  // the command's peak memory use; 0 if unknown
	// FrozenFor names the tenant or job that has taken the core of a suspended command; State remains running. It is
	// empty if the command is not suspended.
	FrozenFor string `json:"frozen_for,omitempty"`
	// Tries is the number of times the task was started, including failed and lost attempts. It is 0 if the task has
	// not ended, was cancelled, or was recorded by an older release.
	Tries int `json:"tries,omitempty"`
	// OutputLost is the number of bytes that the finished command has printed and that its home node does not have.
	OutputLost int64 `json:"output_lost_bytes,omitempty"`
}

// LeftJobs is the full response to POST /v1/leave.
type LeftJobs struct {
	Left
	Unfinished []Job `json:"unfinished_jobs"`        // the node's unfinished jobs that ended with it
	Waiting    []Job `json:"waiting_jobs,omitempty"` // the node's jobs that resume when it restarts
}

// JobDetail is the response to GET /v1/jobs/ID: a job with one page of its tasks. Next is the index at which the next
// page begins, or 0 on the last page.
type JobDetail struct {
	Job
	Page []Task `json:"page"`
	Next int    `json:"next"`
	// Retries has the IDs of the jobs that retry tasks of this job, oldest first.
	Retries []string `json:"retries,omitempty"`

	// The remaining fields are set only if the request asks for tasks.

	// Dir is the directory of the commands, on the submitting machine if they are carried.
	Dir string `json:"dir,omitempty"`
	// Flags has the job's options as arguments of "filch submit", without its variables. FirstTaskFlags has those whose
	// values differ among the tasks, as they apply to task 0.
	Flags          []string `json:"flags,omitempty"`
	FirstTaskFlags []string `json:"first_task_flags,omitempty"`
	// Updated has the current values of all options that an update can change. It is nil if the job was never updated.
	Updated *Update `json:"updated,omitempty"`
	// AheadCount is the number of jobs that will get the memory or devices for which this job waits before it does. It counts
	// only jobs of the same home node and tenant that have not started. Ahead has the IDs of the first few.
	AheadCount int      `json:"ahead_count,omitempty"`
	Ahead      []string `json:"ahead,omitempty"`
}

// Cancelled is the response to POST /v1/jobs/ID/cancel. In response to POST /v1/jobs/ID/cancel-tasks, it describes only the
// selected tasks.
type Cancelled struct {
	Accepted bool `json:"accepted"` // no more tasks start, and unfinished tasks end as cancelled
	Stopped  bool `json:"stopped"`  // none of the job's tasks is running on any node
	// Unconfirmed names the nodes that vanished while they held tasks of the job.
	Unconfirmed []string `json:"unconfirmed"`
	Unknown     bool     `json:"unknown"` // a task may still be running on an unidentified node
	// AlreadyFinished reports that nothing was cancelled, because the job or the selected tasks had finished.
	AlreadyFinished bool `json:"already_finished,omitempty"`

	ResultsDeleted int `json:"results_deleted,omitempty"` // tasks that lost their unfetched results
	ResultsHeld    int `json:"results_held,omitempty"`    // see Job.ResultsHeld
}

// Run is a "filch run" on a node's machine, as the node reports it.
type Run struct {
	ID      string     `json:"id"`   // run-…, unique to each invocation
	Name    string     `json:"name"` // the name given with --job
	Runs    string     `json:"runs"` // the run's command
	Node    string     `json:"node"` // the node's name
	NodeID  string     `json:"node_id"`
	Started time.Time  `json:"started"`
	Ended   *time.Time `json:"ended"` // when the run ended; nil while it is running

	Job string `json:"job,omitempty"` // the internal ID that nodes use, as in ActiveJob.ID
	// Tasks counts the inputs read so far, and the following fields count them by state. All are 0 if the node no
	// longer has the counts.
	Tasks     int `json:"tasks,omitempty"`
	Done      int `json:"done,omitempty"`
	Failed    int `json:"failed,omitempty"`
	Cancelled int `json:"cancelled,omitempty"`
	Running   int `json:"running,omitempty"`
	// RunningOnPeers counts those of the Running tasks that other nodes have, and WaitingForFiles those of them that
	// are waiting for a transfer.
	RunningOnPeers  int `json:"running_on_peers,omitempty"`
	WaitingForFiles int `json:"waiting_for_files,omitempty"`
	// SilentNodes says for which silent nodes tasks are waiting, and for how much longer. It is empty if there are none.
	SilentNodes string `json:"silent_nodes,omitempty"`
	// LeftSeconds and LeftRange are as in Job, for the inputs read so far. NextWaits explains why the last of these has
	// not started, or is empty if it has.
	LeftSeconds *float64    `json:"left_seconds,omitempty"`
	LeftRange   *[2]float64 `json:"left_range_seconds,omitempty"`
	NextWaits   string      `json:"next_waits,omitempty"`
	PassedOver  string      `json:"passed_over,omitempty"` // as in Job
	User        string      `json:"user,omitempty"`        // the submitter's name; empty if unknown or hidden, like Tenant
	Tenant      string      `json:"tenant,omitempty"`
	// Share compares the run's cores with its fair share. It is nil unless the run holds cores or waits for some.
	Share *Share `json:"share,omitempty"`
}

// Runs is the response to GET /v1/runs. It lists the oldest run first.
type Runs struct {
	Runs []Run `json:"runs"`
}

// Steal counts the tasks that one node took from another and ran, or granted on to a third node, since the reporting
// node started.
type Steal struct {
	Thief   string  `json:"thief"` // the thief's name
	Victim  string  `json:"victim"`
	ThiefID string  `json:"thief_id"`
	FromID  string  `json:"victim_id"`
	Level   string  `json:"level"` // distance between thief and victim
	Home    string  `json:"home"`  // the tasks' home: a node's name, or the node of a "filch run"
	HomeID  string  `json:"home_id"`
	Job     string  `json:"job"`  // the name of the latest task's job; empty if unknown
	Runs    string  `json:"runs"` // the command of that job
	Tasks   uint64  `json:"tasks"`
	Failed  uint64  `json:"failed"` // how many of Tasks failed
	Seconds float64 `json:"ran_seconds"`
}

// Steals is the response to GET /v1/steals. Totals holds this node's protocol counters.
type Steals struct {
	Steals []Steal           `json:"steals"` // sorted by distance, then by number of tasks
	Totals map[string]uint64 `json:"totals"`
	// Workers counts the steals between this node's workers by level, from "core" to "host", which is across sockets. It
	// is nil if the node runs no Go functions.
	Workers map[string]uint64 `json:"between_workers,omitempty"`
}
