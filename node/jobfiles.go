package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/journal"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// jobFiles are the folders of submitted jobs that carry them, and the results of their commands on the way home.
//
// A command must not run again on files that it has changed. So results are put into the data directory first, then the outcome is recorded, and then they are
// brought to the folder. A node that dies in between does the last step after its restart, once more if it has done some of it (resume).
type jobFiles struct {
	data string // the data directory, which does not travel; "": there is none
	dir  string // in it, for results of durable jobs; others are brought home at once
	log  *slog.Logger
	more chan struct{} // has something in it when there are more unplaced

	steer func() // is called when Waits has changed

	snapshots *snapshots // of jobs from other machines

	mu       sync.Mutex // guards the rest
	by       map[carry.Key]*carry.Folder
	unplaced []unplaced               // results of recorded outcomes, in order; only placeAll removes some
	cramped  map[*Job]string          // why outcomes of a job with a snapshot wait
	coming   map[string]chan struct{} // files of which the outcome is being recorded, by path; closed when they are in their folder
}

// placePatience is how long a result waits for another one with the same files to be in the folder. It takes a disk some milliseconds.
const placePatience = 2 * time.Second

// dirResults is a directory in the data directory.
const dirResults = "results"

func newJobFiles(n *Node) *jobFiles {
	f := &jobFiles{log: n.log, by: make(map[carry.Key]*carry.Folder), cramped: make(map[*Job]string), coming: make(map[string]chan struct{}), more: make(chan struct{}, 1), steer: func() {}}
	if n.self.dir != "" {
		f.data, f.dir = n.self.dir, filepath.Join(n.self.dir, dirResults)
	}
	return f
}

// open has peers get the files of a job, which was submitted at a time, until close. It says in c where they are.
func (f *jobFiles) open(c *command.Carry, at time.Time) error {
	folder, err := f.folderOf(c, at)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.by[c.Key] = folder
	c.Root, c.Dir = folder.Root(), folder.Dir()
	return nil
}

// folderOf returns the folder of a job that was submitted at a time. The caller closes it with shut.
func (f *jobFiles) folderOf(c *command.Carry, at time.Time) (*carry.Folder, error) {
	if c.Away != nil {
		return f.snapshots.open(c, at)
	}
	dir := filepath.Join(c.Root, c.Dir)
	folder, err := carry.Open(dir, c.Choice)
	if err != nil {
		return nil, err
	}
	folder.Since(at)
	if len(c.Env) > 0 {
		m, err := machine.Open(machine.Project{Dir: dir, Env: c.Env, Show: c.Show, Never: []string{f.data}})
		if err != nil {
			return nil, errors.Join(err, folder.Close())
		}
		folder.See(m, false)
	}
	return folder, nil
}

// shut ends the use of the folder of a job.
func (f *jobFiles) shut(c *command.Carry, folder *carry.Folder) {
	if c.Away != nil {
		f.snapshots.shut(c.Away.Snapshot)
		return
	}
	folder.Close()
}

// see has the commands of a job see this machine elsewhere, if its environment asks for that, it chooses no files, and this node has the rights of
// its submitter.
func (f *jobFiles) see(h *command.Header, env []string, all []Command, show []string) error {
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

func (f *jobFiles) of(key carry.Key) *carry.Folder {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.by[key]
}

// locate has the commands of a job go where their files are.
func (f *jobFiles) locate(t *home.Table, id core.JobID, c *command.Carry, all []Command) {
	folder := f.of(c.Key)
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

// close ends that. nil is nothing.
func (f *jobFiles) close(c *command.Carry) {
	if c == nil {
		return
	}
	f.mu.Lock()
	folder := f.by[c.Key]
	delete(f.by, c.Key)
	f.mu.Unlock()
	if folder != nil {
		f.shut(c, folder)
	}
}

// headerOf returns what the commands of a job have in common; nil: it has none.
func headerOf(j *Job) *command.Header {
	if j.Kind != task.KindProc {
		return nil
	}
	h, err := command.DecodeHeader(j.Header())
	if err != nil {
		return nil
	}
	return &h
}

// carriedBy returns what a job carries; nil: nothing.
func carriedBy(j *Job) *command.Carry {
	if h := headerOf(j); h != nil {
		return h.Carry
	}
	return nil
}

// Stage implements home.Stage.
func (f *jobFiles) Stage(j *Job, o TaskOutcome, changes steal.Blob, mayRerun bool) (place func(), err error) {
	c := carriedBy(j)
	if c == nil {
		return func() {}, nil
	}
	place, err = f.stage(j, c, o, changes, mayRerun)
	if conflict := new(carry.ConflictError); mayRerun && errors.As(err, &conflict) {
		f.log.Info("restarting a command on this machine, because its results conflict with changes here", "job", j.ID, "task", o.Index, "reason", conflict)
		return nil, &home.Discarded{Reason: conflict.Error()}
	}
	if c.Away == nil {
		return place, err
	}
	full := journal.IsFull(err)
	f.mu.Lock()
	_, was := f.cramped[j]
	if delete(f.cramped, j); full && !j.Cancellation().Accepted {
		f.cramped[j] = fmt.Sprintf("the disk of %s has no room for the result files of task %d: free up space there", f.snapshots.name, o.Index)
	}
	f.mu.Unlock()
	if was != full {
		f.steer()
	}
	if full {
		err = home.ErrNoRoom // the machine that could start the job again may be off
	}
	return place, err
}

// stage is Stage for a job that carries c.
func (f *jobFiles) stage(j *Job, c *command.Carry, o TaskOutcome, changes steal.Blob, mayRerun bool) (place func(), err error) {
	none := func() {}
	folder := f.of(c.Key)
	if folder == nil {
		return none, fmt.Errorf("cannot save the command's result files: %s no longer exists", c.Root)
	}
	copied := len(j.Files()) > 0
	if copied {
		if err := f.snapshots.copyGrown(j, c.Away.Snapshot, folder); err != nil {
			return none, fmt.Errorf("cannot replicate the files that the command read: %w", err)
		}
	}
	if changes == nil {
		return none, nil
	}
	v, err := folder.Validate(changes.Reader, mayRerun)
	if err != nil {
		return none, notSaved(err)
	}
	// No later start of the node knows a job that is not durable. A command that uses locks expects other writers, so
	// there must be no gap between the check of its files and their replacement. If the node dies before the outcome
	// is recorded, such a command runs again, like one that was running on this node.
	if f.dir == "" || !j.Durable() || v.CannotWait() {
		defer v.Release()
		t, err := v.Apply(o.State == task.Done, fmt.Sprint(o.Index))
		f.tell(&t)
		return none, cmp.Or(notSaved(err), t.Err())
	}
	v.Release()
	conflicts, comes, err := folder.Conflicts(v.Changes())
	if err == nil && f.await(comes) {
		conflicts, _, err = folder.Conflicts(v.Changes())
	}
	if err != nil {
		return none, notSaved(err)
	}
	failure := (&carry.Taken{Conflict: conflicts}).Err()
	if c.Away == nil && (mayRerun || failure == nil) {
		if failure = notSaved(v.Check(o.State == task.Done)); mayRerun && failure != nil {
			return none, failure
		}
	}
	file := filepath.Join(f.dir, fmt.Sprintf("%d-%d-%d-%d", j.ID.Seq, o.Index, o.Attempt, o.State))
	err = os.MkdirAll(f.dir, 0o700)
	if err == nil && copied {
		err = f.snapshots.copyResult(j, c.Away.Snapshot, o, changes, file)
	} else if err == nil {
		err = durable.Replace(file, v.Changes())
	}
	if err != nil {
		return none, notSaved(err)
	}
	placed := f.expect(comes)
	return func() {
		f.place(folder, unplaced{file: file, of: c, job: j, done: o.State == task.Done, name: fmt.Sprint(o.Index)})
		placed()
	}, failure
}

// notSaved returns the failure of a task whose result files were not applied because of err, which may be nil.
func notSaved(err error) error {
	if err == nil || errors.As(err, new(*carry.ConflictError)) {
		return err
	}
	return fmt.Errorf("cannot save the command's result files: %w", carry.PrintableError(err))
}

// await returns when none of these files is on its way into its folder; false: none was.
func (f *jobFiles) await(files []string) (waited bool) {
	late := time.After(placePatience)
	for _, path := range files {
		f.mu.Lock()
		placed := f.coming[path]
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

// expect has await wait for files until placed is called.
func (f *jobFiles) expect(files []string) (placed func()) {
	over := make(chan struct{})
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, path := range files {
		f.coming[path] = over
	}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, path := range files {
			if f.coming[path] == over {
				delete(f.coming, path)
			}
		}
		close(over)
	}
}

// tell logs which results do not come back.
func (f *jobFiles) tell(t *carry.Taken) {
	if len(t.Secret) > 0 {
		f.log.Warn("some files that may contain secrets were not copied back from other nodes: to get them, list them with --fetch when you submit the job", "files", t.Secret)
	}
}

// A stagedName is the name of a result in the data directory.
type stagedName struct {
	file       string
	job, index uint64 // job is core.JobID.Seq
	attempt    uint32
	state      task.State
}

// staged returns the results in the data directory, by their jobs. Those that were not written whole have the job 0.
func (f *jobFiles) staged() map[uint64][]stagedName {
	all := make(map[uint64][]stagedName)
	files, _ := os.ReadDir(f.dir)
	for _, d := range files {
		s := stagedName{file: filepath.Join(f.dir, d.Name())}
		if _, err := fmt.Sscanf(d.Name(), "%d-%d-%d-%d", &s.job, &s.index, &s.attempt, &s.state); err != nil || strings.Contains(d.Name(), durable.Unfinished) {
			s.job = 0
		}
		all[s.job] = append(all[s.job], s)
	}
	return all
}

// resume opens the folders of jobs of earlier starts, and brings home what these have recorded and not placed. Results of the jobs in later stay: these are read later.
func (f *jobFiles) resume(jobs []*Job, later []uint64) {
	if f.dir == "" {
		return
	}
	staged := f.staged()
	for _, j := range jobs {
		f.resumeJob(j, staged[j.ID.Seq])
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

// resumeJob is resume for one job.
func (f *jobFiles) resumeJob(j *Job, staged []stagedName) {
	open := j.Ended().IsZero()
	if !open && len(staged) == 0 {
		return
	}
	c := carriedBy(j)
	if c == nil {
		return
	}
	gone := f.open(c, j.Submitted)
	if gone != nil {
		f.log.Warn("cannot open a job's directory: this node will try again when results arrive", "job", j.ID, "err", gone)
	}
	for _, s := range staged {
		u := unplaced{file: s.file, of: c, job: j, done: s.state == task.Done, name: fmt.Sprint(s.index)}
		switch o, err := j.Outcome(int(s.index)); {
		case err != nil || o.State == 0 || o.Attempt != s.attempt: // its task runs again
			os.Remove(s.file)
		case gone == nil:
			f.place(f.of(c.Key), u)
		default:
			f.wait(u, gone)
		}
	}
	if !open {
		f.close(c)
	}
}

var _ home.Stage = (*jobFiles)(nil)
