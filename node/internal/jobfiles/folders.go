package jobfiles

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/journal"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// placeWaitTimeout is how long a result waits for another one with the same files to be in the folder. It takes a disk some milliseconds.
const placeWaitTimeout = 2 * time.Second

// dirResults is a directory in the data directory.
const dirResults = "results"

// Open has peers get the files of a job, which was submitted at a time, until close. It says in c where they are.
func (f *Files) Open(c *command.Carry, at time.Time) error {
	folder, err := f.openFolder(c, at)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.folders[c.Key] = folder
	c.Root, c.Dir = folder.Root(), folder.Dir()
	return nil
}

// openFolder returns the folder of a job that was submitted at a time. The caller closes it with shut.
func (f *Files) openFolder(c *command.Carry, at time.Time) (*carry.Folder, error) {
	if c.Away != nil {
		return f.snapshots.openFolder(c, at)
	}
	dir := filepath.Join(c.Root, c.Dir)
	folder, err := carry.Open(dir, c.Choice)
	if err != nil {
		return nil, err
	}
	folder.Since(at)
	if len(c.Env) > 0 {
		m, err := machine.Open(machine.Project{Dir: dir, Env: c.Env, Show: c.Show, Never: []string{f.dataDir}})
		if err != nil {
			return nil, errors.Join(err, folder.Close())
		}
		folder.See(m, false)
	}
	return folder, nil
}

// releaseFolder ends the use of the folder of a job.
func (f *Files) releaseFolder(c *command.Carry, folder *carry.Folder) {
	if c.Away != nil {
		f.snapshots.release(c.Away.Snapshot)
		return
	}
	folder.Close()
}

// ExposeMachine has the commands of a job see this machine elsewhere, if its environment asks for that, it chooses no files, and this node has the rights of
// its submitter.
func (f *Files) ExposeMachine(h *command.Header, env []string, all []Command, show []string) error {
	c := h.Carry
	if !carry.Views(env) || len(c.Choice.Send)+len(c.Choice.Fetch) > 0 || h.By != command.Submitter() {
		return nil
	}
	p := machine.Project{Dir: c.Root, Env: env, Show: show}
	for _, one := range all {
		p.Args = append(append(p.Args, one.Argv...), one.Line)
	}
	shown, err := p.Named()
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	c.Env, c.Show = env, shown
	return err
}

// Folder returns the open folder with the given key, or nil.
func (f *Files) Folder(key carry.Key) *carry.Folder {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.folders[key]
}

// reportFileLocations has the commands of a job go where their files are.
func (f *Files) reportFileLocations(t *home.Table, id core.JobID, c *command.Carry, all []Command) {
	folder := f.Folder(c.Key)
	if folder == nil {
		return // it has ended
	}
	l := folder.Locate(func(all []core.Files) { _ = t.Reads(id, all) }) // an error means that this node ends
	for i, one := range all {
		words := one.Argv
		if len(words) == 0 {
			words = strings.Fields(one.Line)
		}
		l.Add(uint64(i), words)
	}
}

// Close closes the files that Open has opened. It does nothing if c is nil.
func (f *Files) Close(c *command.Carry) {
	if c == nil {
		return
	}
	f.mu.Lock()
	folder := f.folders[c.Key]
	delete(f.folders, c.Key)
	f.mu.Unlock()
	if folder != nil {
		f.releaseFolder(c, folder)
	}
}

// Stage implements home.Stage.
func (f *Files) Stage(j *home.Job, o home.Outcome, changes steal.Blob, mayRerun bool) (place func(), err error) {
	c := apiview.CarriedBy(j)
	if c == nil {
		return func() {}, nil
	}
	place, err = f.stageCarried(j, c, o, changes, mayRerun)
	if conflict := new(carry.ConflictError); mayRerun && errors.As(err, &conflict) {
		f.log.Info("restarting a command on this machine, because its results conflict with changes here", "job", j.ID, "task", o.Index, "reason", conflict)
		return nil, &home.Discarded{Reason: conflict.Error()}
	}
	if c.Away == nil {
		return place, err
	}
	full := journal.IsFull(err)
	f.mu.Lock()
	_, was := f.diskFullReasons[j]
	if delete(f.diskFullReasons, j); full && !j.Cancellation().Accepted {
		f.diskFullReasons[j] = fmt.Sprintf("the disk of %s has no room for the result files of task %d: free up space there", f.snapshots.nodeName, o.Index)
	}
	f.mu.Unlock()
	if was != full {
		f.waitsChanged()
	}
	if full {
		err = home.ErrNoRoom // the machine that could start the job again may be off
	}
	return place, err
}

// stageCarried is Stage for a job that carries c.
func (f *Files) stageCarried(j *home.Job, c *command.Carry, o home.Outcome, changes steal.Blob, mayRerun bool) (place func(), err error) {
	none := func() {}
	folder := f.Folder(c.Key)
	if folder == nil {
		return none, fmt.Errorf("cannot save the command's result files: %s no longer exists", c.Root)
	}
	replicated := len(j.Files()) > 0
	if replicated {
		if err := f.snapshots.replicateAddedFiles(j, c.Away.Snapshot, folder); err != nil {
			return none, fmt.Errorf("cannot replicate the files that the command read: %w", err)
		}
	}
	if changes == nil {
		return none, nil
	}
	v, err := folder.Validate(changes.Reader, mayRerun)
	if err != nil {
		return none, wrapSaveError(err)
	}
	// No later start of the node knows a job that is not durable. A command that uses locks expects other writers, so
	// there must be no gap between the check of its files and their replacement. If the node dies before the outcome
	// is recorded, such a command runs again, like one that was running on this node.
	if f.resultsDir == "" || !j.Durable() || v.CannotWait() {
		defer v.Release()
		t, err := v.Apply(o.State == task.Done, fmt.Sprint(o.Index))
		f.logWithheldSecrets(&t)
		return none, cmp.Or(wrapSaveError(err), t.Err())
	}
	v.Release()
	conflicts, paths, err := folder.Conflicts(v.Changes())
	if err == nil && f.awaitPendingPaths(paths) {
		conflicts, _, err = folder.Conflicts(v.Changes())
	}
	if err != nil {
		return none, wrapSaveError(err)
	}
	failure := (&carry.Taken{Conflict: conflicts}).Err()
	if c.Away == nil && (mayRerun || failure == nil) {
		if failure = wrapSaveError(v.Check(o.State == task.Done)); mayRerun && failure != nil {
			return none, failure
		}
	}
	file := filepath.Join(f.resultsDir, fmt.Sprintf("%d-%d-%d-%d", j.ID.Seq, o.Index, o.Attempt, o.State))
	err = os.MkdirAll(f.resultsDir, 0o700)
	if err == nil && replicated {
		err = f.snapshots.replicateResult(j, c.Away.Snapshot, o, changes, file)
	} else if err == nil {
		err = durable.Replace(file, v.Changes())
	}
	if err != nil {
		return none, wrapSaveError(err)
	}
	placed := f.markPendingPaths(paths)
	return func() {
		f.place(folder, unplacedResult{file: file, carry: c, job: j, succeeded: o.State == task.Done, taskName: fmt.Sprint(o.Index)})
		placed()
	}, failure
}

// wrapSaveError returns the failure of a task whose result files were not applied because of err, which may be nil.
func wrapSaveError(err error) error {
	if err == nil || errors.As(err, new(*carry.ConflictError)) {
		return err
	}
	return fmt.Errorf("cannot save the command's result files: %w", carry.PrintableError(err))
}

// awaitPendingPaths returns when none of these files is on its way into its folder; false: none was.
func (f *Files) awaitPendingPaths(files []string) (waited bool) {
	late := time.After(placeWaitTimeout)
	for _, path := range files {
		f.mu.Lock()
		placed := f.pendingPaths[path]
		f.mu.Unlock()
		if placed == nil {
			continue
		}
		waited = true
		select {
		case <-placed:
		case <-late:
			return true
		}
	}
	return waited
}

// markPendingPaths has await wait for files until placed is called.
func (f *Files) markPendingPaths(files []string) (placed func()) {
	over := make(chan struct{})
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, path := range files {
		f.pendingPaths[path] = over
	}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, path := range files {
			if f.pendingPaths[path] == over {
				delete(f.pendingPaths, path)
			}
		}
		close(over)
	}
}

// logWithheldSecrets logs which results do not come back.
func (f *Files) logWithheldSecrets(t *carry.Taken) {
	if len(t.Secret) > 0 {
		f.log.Warn("some files that may contain secrets were not copied back from other nodes: to get them, list them with --fetch when you submit the job", "files", t.Secret)
	}
}

// A stagedResult is the name of a result in the data directory.
type stagedResult struct {
	file       string
	job, index uint64 // job is core.JobID.Seq
	attempt    uint32
	state      task.State
}

// listStaged returns the results in the data directory, by their jobs. Those that were not written whole have the job 0.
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

// restoreStaged opens the folders of jobs of earlier starts, and brings home what these have recorded and not placed. Results of the jobs in later stay: these are read later.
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

// restoreJob is resume for one job.
func (f *Files) restoreJob(j *home.Job, staged []stagedResult) {
	open := j.Ended().IsZero()
	if !open && len(staged) == 0 {
		return
	}
	c := apiview.CarriedBy(j)
	if c == nil {
		return
	}
	openErr := f.Open(c, j.Submitted)
	if openErr != nil {
		f.log.Warn("cannot open a job's directory: this node will try again when results arrive", "job", j.ID, "err", openErr)
	}
	for _, s := range staged {
		u := unplacedResult{file: s.file, carry: c, job: j, succeeded: s.state == task.Done, taskName: fmt.Sprint(s.index)}
		switch o, err := j.Outcome(int(s.index)); {
		case err != nil || o.State == 0 || o.Attempt != s.attempt: // its task runs again
			os.Remove(s.file)
		case openErr == nil:
			f.place(f.Folder(c.Key), u)
		default:
			f.queueRetry(u, openErr)
		}
	}
	if !open {
		f.Close(c)
	}
}

var _ home.Stage = (*Files)(nil)
