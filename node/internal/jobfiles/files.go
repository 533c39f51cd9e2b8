package jobfiles

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"sync"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// Files are the folders of submitted jobs that carry them, and the results of their commands on the way home.
//
// A command must not run again on files that it has changed. So results are put into the data directory first, then the outcome is recorded, and then they are
// brought to the folder. A node that dies in between does the last step after its restart, once more if it has done some of it (resume).
type Files struct {
	node       *Config
	dataDir    string // the data directory, which does not travel; "": there is none
	resultsDir string // in it, for results of durable jobs; others are brought home at once
	log        *slog.Logger
	retryWake  chan struct{} // has something in it when there are more unplaced

	waitsChanged func() // is called when Waits has changed

	snapshots *snapshotStore // of jobs from other machines
	Remote    *RemoteJobs    // jobs that this machine has left with other nodes
	restored  []*home.Job    // unfinished jobs with files, from Restore until Run

	mu              sync.Mutex // guards the rest
	folders         map[carry.Key]*carry.Folder
	unplaced        []unplacedResult         // results of recorded outcomes, in order; only retryUnplaced removes some
	diskFullReasons map[*home.Job]string     // why outcomes of a job with a snapshot wait
	pendingPaths    map[string]chan struct{} // files of which the outcome is being recorded, by path; closed when they are in their folder
}

// Config lists what this package needs from its node.
type Config struct {
	ID, Name string // of the node
	Dir      string // the data directory, or "" if the node has none
	Limit    int64  // bytes for all snapshots; 0 means a quarter of the disk
	Log      *slog.Logger

	Table     *home.Table
	Sandboxes *carry.Sandboxes
	Network   steal.Network
	Homes     Homes

	Members func() []control.Member
	NameOf  func(id string) string    // returns the name of a member for messages
	Tell    func(...core.Event) error // passes events to the scheduler
	Go      func(func())              // starts a goroutine that the node waits for when it closes
}

// Homes is the part of the control API with which a node asks the home node of a job. Way reaches another member. It
// returns nil for this node, which answers through the other methods.
type Homes interface {
	Way(member string) (http.RoundTripper, error)
	Job(ctx context.Context, name string, from, limit int) (control.JobDetail, error)
	Results(ctx context.Context, name string, to control.Sender, send func(control.Result, io.Reader) error) error
	Taken(ctx context.Context, name string, by control.Sender, upTo uint64) error
}

// A Command is one command of a job. It has the fields of node.Command. Its MessagePack encoding is stored in the
// data directory, so the fields must keep their names.
type Command struct {
	Argv []string
	Line string
}

// New returns the Files of a node. The caller calls Restore if the node has a data directory, and then Run.
func New(c Config) *Files {
	f := &Files{
		node: &c, log: c.Log, waitsChanged: c.Table.Steer, retryWake: make(chan struct{}, 1),
		folders: make(map[carry.Key]*carry.Folder), diskFullReasons: make(map[*home.Job]string), pendingPaths: make(map[string]chan struct{}),
	}
	if c.Dir != "" {
		f.dataDir, f.resultsDir = c.Dir, filepath.Join(c.Dir, dirResults)
	}
	f.snapshots, f.Remote = newSnapshotStore(&c), newRemoteJobs(&c, f)
	return f
}

// Restore takes up what earlier processes have left in the data directory. jobs are those that the journal had.
// Snapshots come first, because results that were not placed before the restart may belong in one.
func (f *Files) Restore(jobs []*home.Job) {
	logs, later := f.snapshots.replicatedJobs()
	resumed := f.snapshots.restore(jobs, logs)
	f.restoreStaged(jobs, later)
	resumed()
	f.Remote.restore()
	for _, j := range jobs {
		if j.Ended().IsZero() && apiview.CarriedBy(j) != nil {
			f.restored = append(f.restored, j)
		}
	}
}

// Run does the background work until ctx is done: it places results that had to wait, follows remote jobs, and
// maintains snapshots and their replicas.
func (f *Files) Run(ctx context.Context) error {
	for _, j := range f.restored {
		f.closeWhenDone(j, apiview.CarriedBy(j))
	}
	f.restored = nil
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { f.retryLoop(ctx) })
	loops.Go(func() { f.Remote.pollLoop(ctx) })
	loops.Go(func() { f.snapshots.maintain(ctx) })
	if f.snapshots.replicaLogs == nil {
		return nil
	}
	loops.Go(func() { f.Remote.serveForwarded(ctx) })
	return f.snapshots.parts.Run(ctx)
}

// Attach hands the files that Open has opened over to the job that was submitted with them. They are closed when the job
// ends.
func (f *Files) Attach(j *home.Job, c *command.Carry, commands []Command) {
	if c.Away != nil {
		f.snapshots.attachJob(c.Away.Snapshot, j)
	}
	f.node.Go(func() { f.reportFileLocations(f.node.Table, j.ID, c, commands) })
	f.closeWhenDone(j, c)
}

// closeWhenDone frees what is kept for the files of a job when the job has ended.
func (f *Files) closeWhenDone(j *home.Job, c *command.Carry) {
	f.node.Go(func() {
		<-j.Done()
		if j.Cancellation().Accepted {
			f.FinishCancel(j)
		}
		f.Close(c)
	})
}

// Describe adds the state of a job's files to its view. The view's Ended field must be set already.
func (f *Files) Describe(j *home.Job, c *command.Carry, v *control.Job) {
	if c.Away != nil {
		v.Sender = c.Away.Name
		v.Results, v.ResultsDeleted, v.FilesKept = f.snapshots.resultCounts(c.Away.Snapshot)
	}
	if v.Ended != nil {
		v.Waits = f.unplacedReason(j)
	}
}

// Problems returns what filch doctor should report about results and snapshots.
func (f *Files) Problems() []string {
	return slices.DeleteFunc([]string{f.problem(), f.snapshots.problem()}, func(p string) bool { return p == "" })
}
