package jobfiles

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/durable"
	"github.com/filchsched/filch/internal/carry/folder"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/projectdir"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/carriedjob"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/internal/job/journal"
	"github.com/filchsched/filch/steal"
)

// dirResults is the subdirectory of the data directory that stores the file changes of commands until they are written
// to their job's directory.
const dirResults = "results"

// Open makes the files of a job available to peers until Close is called. at is the job's submission time. Open sets
// c.Root and c.Dir to the location of the files, and c.Project to their description.
func (f *Files) Open(c *command.Carry, at time.Time) error {
	if c.Away == nil && c.Project == nil {
		c.Project = projectdir.Describe(filepath.Join(c.Root, c.Dir), at)
	}
	return f.reopen(c, at)
}

// reopen is like Open for a job that was submitted earlier. It fails if another directory has taken the place of the
// job's own.
func (f *Files) reopen(c *command.Carry, at time.Time) error {
	carried, view, err := f.openFolder(c, at)
	if err != nil {
		return err
	}
	carried.SetHooks(f.hooksFor(c.Key))
	if f.config.Locations != nil {
		carried.UseLocations(f.config.Locations)
	}
	f.changeUse(func() {
		if consent, ok := f.consents[c.Key]; ok {
			carried.SetConsent(consent)
		}
		job := f.ensureOpenJob(c).Job
		if c.Away == nil { // the jobs of a snapshot share its folder, and their commands pause instead
			carried.WhenReturned(job.ReportReturn)
			carried.WhenInUse(func(conflict *folder.ConflictError) { f.warnOfConflict(c, conflict) })
		}
		job.SetFolder(carried, view)
		c.Root, c.Dir = carried.Root(), carried.Dir()
	})
	return nil
}

// openFolder opens the directory of a job, or its snapshot if another machine sent the job. at is the job's submission
// time. The caller must call releaseFolder.
func (f *Files) openFolder(c *command.Carry, at time.Time) (folder *folder.Folder, view *machine.Machine, err error) {
	if c.Away != nil {
		folder, err = f.snapshots.openFolder(c, at)
		return folder, nil, err
	}
	dir := filepath.Join(c.Root, c.Dir)
	if err := projectdir.Check(dir, c.Project); err != nil {
		return nil, nil, err
	}
	_, isSentAway := f.consentOf(c.Key)
	folder, view, err = carriedjob.Source{
		Project: machine.Project{Dir: dir, Env: c.Env, Show: c.Show, DataDirs: []string{f.dataDir}, OnlyPublicSystem: isSentAway},
		Choice:  c.Choice, HasView: len(c.Env) > 0,
	}.Open()
	if err == nil {
		folder.Since(at)
	}
	return folder, view, err
}

// releaseFolder releases a Folder that openFolder returned.
func (f *Files) releaseFolder(c *command.Carry, folder *folder.Folder) {
	if c.Away != nil {
		f.snapshots.release(c.Away.Snapshot)
		return
	}
	folder.Close()
}

// ShareNamedPaths adds the paths that the commands name to c.Show, for a job in machine mode.
func (f *Files) ShareNamedPaths(ctx context.Context, c *command.Carry, all []control.Command) (err error) {
	p := machine.Project{Dir: c.Root, Env: c.Env, Show: c.Show, DataDirs: []string{f.dataDir}}
	for _, one := range all {
		p.Args = append(append(p.Args, one.Argv...), one.Line)
	}
	c.Show, err = p.Named(ctx)
	return err
}

// FolderID returns the ID under which peers cache the files of a job. Jobs with the same ID share views and sandboxes, so
// it covers the submitter and the rules for what a command may read. A job with a snapshot has files of its own, and
// uses its key, which must be set.
func (f *Files) FolderID(ctx context.Context, h *command.Header) (id wire.Key) {
	c := h.Carry
	if c.Away != nil || h.By == "" {
		return c.Key
	}
	var rules string
	if len(c.Env) > 0 {
		project := machine.Project{Dir: filepath.Join(c.Root, c.Dir), Env: c.Env, Show: c.Show}
		var err error
		if rules, err = project.Fingerprint(ctx); err != nil {
			return c.Key // Open reports the error
		}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %#v %s", f.folderIDSecret, h.By, c.Root, c.Dir, c.Choice, rules))
	copy(id[:], sum[:])
	return id
}

// Close closes the files that Open has opened. It does nothing if c is nil.
func (f *Files) Close(c *command.Carry) {
	if c == nil {
		return
	}
	var carried *folder.Folder
	f.changeUse(func() {
		if job := f.open[c.Key]; job != nil {
			carried = job.Folder()
			job.SetFolder(nil, nil)
		}
		delete(f.open, c.Key)
		delete(f.consents, c.Key)
	})
	if carried != nil {
		f.releaseFolder(c, carried)
	}
}

// Stage implements home.Stage.
func (f *Files) Stage(j *home.Job, o home.Outcome, changes steal.Blob, mayRerun bool) (place func(), err error) {
	c := apiview.CarriedBy(j)
	if c == nil {
		return func() {}, nil
	}
	if changes != nil {
		defer f.snapshots.reserveForResult(changes.Len()).Release()
	}
	place, err = f.stageCarried(j, c, o, changes, mayRerun)
	if conflict := new(folder.ConflictError); mayRerun && errors.As(err, &conflict) {
		f.log.Info("restarting a command, because its results conflict with other changes to its files", "job", j.ID, "task", o.Index, "reason", conflict)
		if !conflict.IsLostClaim() {
			f.warnOfConflict(c, conflict)
		}
		return nil, &home.Discarded{Reason: conflict.Error(), Anywhere: conflict.IsLostClaim()}
	}
	if errors.Is(err, folder.ErrNotRepeated) {
		return place, &home.Conflicted{Reason: err.Error()}
	}
	if c.Away == nil {
		return place, err
	}
	f.snapshots.shrinkCacheAfter(err) // for the next try
	full := journal.IsFull(err)
	f.mu.Lock()
	_, was := f.diskFullReasons[j]
	if delete(f.diskFullReasons, j); full && !j.Cancellation().Accepted {
		f.diskFullReasons[j] = fmt.Sprintf("the disk of %s has no room for the result files of task %d: free up space there", f.snapshots.nodeName, o.Index)
	}
	f.mu.Unlock()
	if was != full {
		f.onWaitReasonChange()
	}
	if full {
		err = home.ErrNoRoom // wait instead of failing, since the submitting machine may be off and unable to resubmit
	}
	return place, err
}

// warnOfConflict tells the user why a command restarts, if it does so on the user's own machine.
func (f *Files) warnOfConflict(c *command.Carry, conflict *folder.ConflictError) {
	if job := f.stateOf(c.Key).Job; job != nil && c.Away == nil && f.mayRestart(c.Key) {
		job.WarnOfConflict(conflict.Error())
	}
}

// stageCarried does the work of Stage for a job with the carried files c.
func (f *Files) stageCarried(j *home.Job, c *command.Carry, o home.Outcome, changes steal.Blob, mayRerun bool) (place func(), err error) {
	none := func() {}
	if c.Away != nil {
		f.reopenIfDeleted(j, c)
	}
	job, carried := f.stateOf(c.Key), f.Folder(c.Key)
	if carried == nil && f.replacedDirReason(j) != "" {
		return none, home.ErrNoRoom // the outcome waits until the directory is back
	}
	if carried == nil || job.Job == nil {
		return none, fmt.Errorf("cannot save the command's result files: %s no longer exists", c.Root)
	}
	if len(j.Files()) > 0 {
		if err := f.snapshots.replicateAddedFiles(j, c.Away.Snapshot, carried); err != nil {
			return none, fmt.Errorf("cannot replicate the files that the command read: %w", err)
		}
	}
	if changes == nil {
		return none, nil
	}
	result := carriedjob.Result{
		Index: uint64(o.Index), Attempt: o.Attempt, Changes: changes.Reader,
		Peer: f.peerOrNone(o.Host), Succeeded: o.State == task.Done, MayRerun: mayRerun,
	}
	result.RerunsOnPeer = mayRerun && c.Away == nil && !f.mayRestart(c.Key)
	queue := &resultQueue{files: f, job: j, carry: c, outcome: o, folder: carried}
	// A job that is not durable does not survive a restart, so storing its results first would gain nothing. The results
	// of a snapshot are always stored, because the submitting machine has yet to fetch them.
	if c.Away != nil || f.resultsDir != "" && j.Durable() {
		result.Queue = queue
	}
	if hasCheckpoints(j) {
		if result.Checkpoint, err = checkpointOf(j, result.Index); err != nil {
			return none, wrapSaveError(err)
		}
	}
	taken, err := job.Accept(result)
	if rejection := taken.Err(); rejection != nil && len(taken.Conflict) == 0 {
		job.WarnOfRejection(result.Index, rejection)
	} else if errors.Is(err, folder.ErrNotRepeated) {
		job.WarnOfRejection(result.Index, err)
	}
	return job.checkpoints.dropAfter(o.Index, queue.markPending()), cmp.Or(wrapSaveError(err), taken.Err())
}

// wrapSaveError turns an error from applying result files into the task's failure. It returns nil, conflict errors
// and home.ErrNoRoom unchanged.
func wrapSaveError(err error) error {
	if err == nil || errors.As(err, new(*folder.ConflictError)) || errors.Is(err, folder.ErrNotRepeated) || errors.Is(err, home.ErrNoRoom) {
		return err
	}
	return fmt.Errorf("cannot save the command's result files: %w", wire.PrintableError(err))
}

// A stagedResult is a file in the data directory with the file changes of one command, which have yet to be written to
// the job's directory. The other fields are parsed from the file's name.
type stagedResult struct {
	file       string
	job, index uint64 // job is core.JobID.Seq
	attempt    uint32
	state      task.State
}

// listStaged returns the commands' file changes that are stored in the data directory, by their job's sequence number.
// Incomplete files are listed under 0.
func (f *Files) listStaged() map[uint64][]stagedResult {
	all := make(map[uint64][]stagedResult)
	files, _ := os.ReadDir(f.resultsDir)
	for _, d := range files {
		s := stagedResult{file: filepath.Join(f.resultsDir, d.Name())}
		if _, err := fmt.Sscanf(d.Name(), "%d-%d-%d-%d", &s.job, &s.index, &s.attempt, &s.state); err != nil || strings.Contains(d.Name(), durable.Unfinished) {
			s.job = 0
		}
		all[s.job] = append(all[s.job], s)
	}
	return all
}

// restoreStaged reopens the directories of restored jobs, and writes to them the file changes that were recorded but
// not applied before the restart. It deletes the stored changes of unknown jobs, except for the jobs with the sequence
// numbers in later, which will be restored from their replicated logs.
func (f *Files) restoreStaged(jobs []*home.Job, later []uint64) {
	if f.resultsDir == "" {
		return
	}
	staged := f.listStaged()
	for _, j := range jobs {
		f.restoreJob(j, staged[j.ID.Seq])
		delete(staged, j.ID.Seq)
	}
	for _, seq := range later {
		delete(staged, seq)
	}
	for _, forgotten := range staged {
		for _, s := range forgotten {
			os.Remove(s.file)
		}
	}
}

// restoreJob reopens the directory of one restored job, and applies those stored file changes that belong to a recorded
// outcome.
func (f *Files) restoreJob(j *home.Job, staged []stagedResult) {
	open := j.Ended().IsZero()
	if !open && len(staged) == 0 {
		return
	}
	c := apiview.CarriedBy(j)
	if c == nil {
		return
	}
	openErr := f.reopen(c, j.Submitted)
	if open && errors.Is(openErr, projectdir.ErrReplaced) {
		f.mu.Lock()
		f.replacedDirReasons[j] = openErr.Error()
		f.mu.Unlock()
	}
	if openErr != nil {
		f.log.Warn("cannot open a job's directory: this node will try again when results arrive", "job", j.ID, "err", openErr)
	}
	for _, s := range staged {
		u := unappliedResult{file: s.file, carry: c, job: j, succeeded: s.state == task.Done, taskName: fmt.Sprint(s.index)}
		switch o, err := j.Outcome(int(s.index)); {
		case err != nil || o.State == 0 || o.Attempt != s.attempt: // no such outcome, so the task runs again
			os.Remove(s.file)
		case openErr == nil:
			f.applyChanges(f.Folder(c.Key), u)
		default:
			f.queueRetry(u, openErr)
		}
	}
	if !open {
		f.Close(c)
	}
}

var _ home.Stage = (*Files)(nil)
