package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/machine"
)

// RemoteJobs are the jobs that this machine has left with other nodes, together with their files. This node gives out what their snapshots lack, and brings back what their commands make,
// from whichever node is their home by then.
type RemoteJobs struct {
	node    *Config
	files   *Files
	dir     string        // in the data directory; "": there is none
	runSlot chan struct{} // has a value while a command runs here: changes of two at once could not be told apart

	mu   sync.Mutex   // guards all, and what a remoteJob says of it
	jobs []*remoteJob // the oldest first
}

// A remoteJob is one of them, or several that have the same snapshot.
type remoteJob struct {
	id string // its first name

	fetchMu             sync.Mutex       // held while results are taken, or a command runs here; guards what follows
	fetchedIDs          map[uint64]bool  // control.Result.ID of what is here, and hashes of its paths; nil: not read yet
	commands            []storedCommands // likewise
	replicaNodes        []string         // the nodes that have copies of it; nil: not known
	lastSuccessorSearch time.Time        // when these were asked for a successor

	// Writers of the rest hold both fetching and RemoteJobs.mu, readers one of them.
	remoteRecord
	header         *command.Header // nil: all results are here
	statuses       []control.Job   // as their home has said last
	runningLocally bool            // a command of it runs here
	pollError      string          // why the home says nothing; "": it does
}

const (
	// pollInterval is how often the homes of such jobs are asked for news, and successorSearchInterval how often other nodes are asked for the successor of one that does not answer.
	pollInterval, successorSearchInterval = 2 * time.Second, 10 * time.Second
)

func newRemoteJobs(n *Config, files *Files) *RemoteJobs {
	l := &RemoteJobs{node: n, files: files, runSlot: make(chan struct{}, 1)}
	if n.Dir != "" {
		l.dir = filepath.Join(n.Dir, dirRemoteJobs)
	}
	return l
}

// find returns the first job that is so; nil: there is none. is is called with l.mu held.
func (l *RemoteJobs) find(match func(*remoteJob) bool) *remoteJob {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.jobs, match); i >= 0 {
		return l.jobs[i]
	}
	return nil
}

// currentID returns the name by which the home of a job is asked.
func (r *remoteRecord) currentID() string { return r.Names[len(r.Names)-1] }

// currentIDs returns the present names of the jobs that were submitted together.
func (r *remoteRecord) currentIDs() []string {
	if r.Copies > 0 {
		return []string{r.currentID()}
	}
	return r.Names
}

// Successor returns the job that goes on with one that was left with another node; "": none.
func (l *RemoteJobs) Successor(id string) (next string) {
	l.find(func(j *remoteJob) bool {
		if j.Copies > 0 && slices.Contains(j.Names, id) && j.currentID() != id {
			next = j.currentID()
		}
		return next != ""
	})
	return next
}

// pollLoop asks the homes of left jobs for news, and brings their results, until ctx is done.
func (l *RemoteJobs) pollLoop(ctx context.Context) {
	var asking sync.WaitGroup
	defer asking.Wait()
	for {
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return
		}
		l.find(func(j *remoteJob) bool { // a home that is gone, or has much to give, does not hold up the others
			if j.header != nil && j.fetchMu.TryLock() {
				asking.Go(func() {
					defer j.fetchMu.Unlock()
					_ = l.poll(ctx, j, false) // the job shows the error
				})
			}
			return false
		})
	}
}

// A homeClient is the node that has a job and its results: another member, or this node if it has taken the job.
type homeClient struct {
	job         func(ctx context.Context, id string) (control.JobDetail, error)
	results     func(ctx context.Context, take func(control.Result, io.Reader) error) error
	acknowledge func(ctx context.Context, upTo uint64) error
}

func (l *RemoteJobs) homeClientFor(id string) (h homeClient, err error) {
	a, self := l.node.Homes, control.Sender{Node: l.node.ID, User: command.Submitter()}
	way, err := a.Way(copies.HomeOf(id))
	if way == nil {
		h.job = func(ctx context.Context, id string) (control.JobDetail, error) { return a.Job(ctx, id, 0, 0) }
		h.results = func(ctx context.Context, take func(control.Result, io.Reader) error) error {
			return a.Results(ctx, id, self, take)
		}
		h.acknowledge = func(ctx context.Context, upTo uint64) error { return a.Taken(ctx, id, self, upTo) }
		return h, err
	}
	h.job = func(ctx context.Context, id string) (control.JobDetail, error) {
		ctx, cancel := context.WithTimeout(ctx, control.MemberDialTimeout)
		defer cancel()
		return control.JobOver(ctx, way, id)
	}
	h.results = func(ctx context.Context, take func(control.Result, io.Reader) error) error {
		return control.ResultsOver(ctx, way, id, take)
	}
	h.acknowledge = func(ctx context.Context, upTo uint64) error { return control.TakenOver(ctx, way, id, upTo) }
	return h, nil
}

// poll asks the home of a job how it stands, and takes what waits there. With urgent it looks for a successor without delay. The caller holds j.fetching.
func (l *RemoteJobs) poll(ctx context.Context, j *remoteJob, urgent bool) (err error) {
	if j.header == nil {
		return nil
	}
	home, d, err := l.queryHome(ctx, j, urgent)
	if err == nil && d.Results > 0 {
		if err = l.fetchResults(ctx, j, home); err != nil {
			err = fmt.Errorf("cannot fetch the job's results: %w", err)
		} else {
			d, err = home.job(ctx, j.currentID())
		}
	}
	all := slices.Clone(j.statuses)
	for i := range len(all) - 1 {
		if err == nil && all[i].Ended == nil {
			var other control.JobDetail
			if other, err = home.job(ctx, all[i].ID); isJobUnknown(err) { // it has ended long ago
				err = nil
			} else {
				all[i] = other.Job
			}
		}
	}
	l.mu.Lock()
	if j.pollError, j.Fetched.Lost = "", errors.Is(err, errJobUnknown); err != nil {
		j.pollError = err.Error()
	} else {
		all[len(all)-1], j.statuses, j.Fetched.Deleted, j.Fetched.Failed = d.Job, all, d.ResultsDeleted, 0
		for _, one := range all {
			j.Fetched.Failed += one.Failed
		}
	}
	l.mu.Unlock()
	if j.Fetched.Lost {
		l.node.Log.Warn("a job that was submitted with --home is no longer known to its home node", "job", j.id)
	} else if err != nil || d.Ended == nil || d.Results > 0 || d.FilesKept {
		return err
	}
	l.finish(j)
	return nil
}

var errJobUnknown = errors.New("the job's home node does not know the job")

// isJobUnknown reports whether a home has answered that it has no such job.
func isJobUnknown(err error) bool {
	refusal := new(control.Error)
	return errors.As(err, &refusal) && refusal.Status == http.StatusNotFound && refusal.Reason == control.ReasonNotFound
}

// queryHome returns the home of a job, and how the job stands there. If the job has copies and its home does not have it, ask looks for the node that has taken it.
func (l *RemoteJobs) queryHome(ctx context.Context, j *remoteJob, urgent bool) (home homeClient, d control.JobDetail, err error) {
	for range copies.MaxMoves {
		members := l.node.Members()
		homeAlive := slices.ContainsFunc(members, func(m control.Member) bool {
			return m.ID == copies.HomeOf(j.currentID()) && m.State == control.StateAlive
		})
		due := urgent || time.Since(j.lastSuccessorSearch) > successorSearchInterval
		if !homeAlive && due && l.findSuccessor(ctx, j, members) {
			continue
		}
		if home, err = l.homeClientFor(j.currentID()); err != nil {
			return home, d, err
		}
		d, err = home.job(ctx, j.currentID())
		forgotten := isJobUnknown(err)
		if (forgotten || err != nil && homeAlive && due) && l.findSuccessor(ctx, j, members) {
			continue
		}
		if forgotten && (j.Copies == 0 || j.replicaNodes == nil) {
			err = errJobUnknown
		}
		break
	}
	return home, d, err
}

// findSuccessor asks members which job goes on with one that has copies, and reports whether there is one.
func (l *RemoteJobs) findSuccessor(ctx context.Context, j *remoteJob, members []control.Member) bool {
	logs := l.files.snapshots.replicaLogs
	if j.Copies == 0 || logs == nil {
		return false
	}
	asked := []string{}
	for _, m := range members {
		if !m.Self && m.State == control.StateAlive && (j.replicaNodes == nil || slices.Contains(j.replicaNodes, m.ID)) {
			asked = append(asked, m.ID)
		}
	}
	next, group := logs.Successor(ctx, j.currentID(), asked)
	if j.lastSuccessorSearch, j.replicaNodes = time.Now(), group; copies.HomeOf(next) == "" {
		return false
	}
	j.replicaNodes = nil
	l.updateRecord(j, func(r *remoteRecord) { r.Names = append(r.Names, next) })
	return true
}

// ensureFolder returns the folder of a job. The caller holds j.fetching.
func (l *RemoteJobs) ensureFolder(j *remoteJob) (*carry.Folder, error) {
	c := j.header.Carry
	if l.files.Folder(c.Key) == nil { // it was not there when this node started
		if err := l.files.Open(c, time.Now()); err != nil {
			return nil, err
		}
	}
	return l.files.Folder(c.Key), nil
}

// fetchResults brings what waits at the home of a job into its folder, each result once. The caller holds j.fetching.
func (l *RemoteJobs) fetchResults(ctx context.Context, j *remoteJob, home homeClient) error {
	folder, err := l.ensureFolder(j)
	if err != nil {
		return err
	}
	taken, err := l.openFetchLog(j)
	if err != nil {
		return err
	}
	defer taken.Close()
	var last *uint64
	err = home.results(ctx, func(r control.Result, body io.Reader) error {
		if r.ID == 0 || !j.fetchedIDs[r.ID] {
			t, err := folder.TakeOnce(body, r.Done, fmt.Sprint(r.Task), l.appendRecorder(j, r.ID))
			if err != nil {
				return err
			}
			_, _ = taken.Write(l.recordFetched(j, r.ID, &t)) // on a full disk the home still learns that it is here
		}
		last = &r.Number
		return nil
	})
	if last != nil {
		_ = taken.Sync() // likewise
		l.updateRecord(j, func(*remoteRecord) {})
		err = errors.Join(err, home.acknowledge(context.WithoutCancel(ctx), *last))
	}
	return err
}

// recordFetched records the trouble that a result has had, and counts the result. It returns the entries that say that the result is here.
func (l *RemoteJobs) recordFetched(j *remoteJob, id uint64, t *carry.Taken) (entries []byte) {
	if len(t.Conflict)+len(t.Refused) > 0 {
		l.node.Log.Warn(`some of a job's result files were not written to this machine: "filch fetch" lists them`, "job", j.id, "changed here", t.Conflict, "refused", t.Refused)
		l.updateRecord(j, func(r *remoteRecord) {
			r.Fetched.Conflicts, r.Fetched.Refused, r.Untold = mergePaths(r.Fetched.Conflicts, t.Conflict), mergePaths(r.Fetched.Refused, t.Refused), true
		})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, path := range t.New {
		entries = j.markFetched(entries, entryNewFile, machine.HashName(path))
	}
	for _, path := range t.Old {
		entries = j.markFetched(entries, entryChangedFile, machine.HashName(path))
	}
	return j.markFetched(entries, entryResult, id)
}

// mergePaths returns a list of files with some more, each once, and maxListedPaths at the most.
func mergePaths(all, more []string) []string {
	all = slices.Concat(all, more)
	slices.Sort(all)
	all = slices.Compact(all)
	return all[:min(len(all), maxListedPaths)]
}

// Fetch brings the waiting results of the job with the given ID to this machine, and reports what has arrived so far.
func (l *RemoteJobs) Fetch(ctx context.Context, id string) (f control.Fetched, err error) {
	j := l.find(func(j *remoteJob) bool { return slices.Contains(j.Names, id) })
	if j == nil { // this node may not know the name yet that another home has given it
		j = l.findBySuccessorID(ctx, id)
	}
	if j == nil {
		return f, &control.Error{Status: http.StatusNotFound, Message: "no results of job " + id + " are waiting for this machine", Reason: control.ReasonNotFound, Hint: "results can be fetched only on the machine that submitted the job with --carry and --home"}
	}
	if l.find(func(o *remoteJob) bool { return o == j && j.runningLocally }) == nil { // else that may take hours
		j.fetchMu.Lock()
		defer j.fetchMu.Unlock()
		if err := l.poll(ctx, j, true); err != nil {
			return f, &control.Error{Status: http.StatusBadGateway, Message: l.unreachableReason(j), Reason: control.ReasonUnreachable, Hint: "this node will keep trying"}
		}
		if j.Untold {
			l.updateRecord(j, func(r *remoteRecord) { r.Untold = false })
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	f = j.Fetched
	f.Job, f.Home, f.Conflicts, f.Refused = j.currentID(), l.node.NameOf(copies.HomeOf(j.currentID())), append([]string{}, f.Conflicts...), append([]string{}, f.Refused...)
	for _, one := range j.statuses {
		f.Waits = cmp.Or(f.Waits, one.Paused, one.Waits)
	}
	if j.runningLocally {
		f.Waits = "one of its commands is running on this machine, and the remaining results follow when it finishes"
	}
	return f, nil
}

// findBySuccessorID returns the job with copies that goes on under a name; nil: none does.
func (l *RemoteJobs) findBySuccessorID(ctx context.Context, id string) *remoteJob {
	l.mu.Lock()
	all := slices.DeleteFunc(slices.Clone(l.jobs), func(j *remoteJob) bool { return j.header == nil || j.Copies == 0 || j.runningLocally })
	l.mu.Unlock()
	for _, j := range all {
		j.fetchMu.Lock()
		for i := 0; i < copies.MaxMoves && l.findSuccessor(ctx, j, l.node.Members()); i++ {
		}
		found := slices.Contains(j.Names, id)
		if j.fetchMu.Unlock(); found {
			return j
		}
	}
	return nil
}

// unreachableReason says why no results of a job come.
func (l *RemoteJobs) unreachableReason(j *remoteJob) string {
	why := l.node.NameOf(copies.HomeOf(j.currentID())) + " holds the job and its results: " + j.pollError
	if j.Copies > 0 {
		why += `; if that node will not come back, resume the job with "filch take"`
	}
	return why
}

// List returns the jobs as filch jobs shows them. A job with all results here is listed until filch fetch has named what needs a look.
func (l *RemoteJobs) List() (all []control.Job) {
	l.find(func(j *remoteJob) bool {
		if j.header == nil && !j.Untold {
			return false
		}
		all = append(all, j.statuses...)
		v, f := &all[len(all)-1], &j.Fetched
		switch v.ID = j.currentID(); {
		case j.pollError != "":
			v.Waits = l.unreachableReason(j)
		case f.Lost:
			v.State, v.Waits = control.JobLost, "its home node no longer knows the job"
		case f.Deleted > 0:
			v.Waits = fmt.Sprintf("the results of %d tasks were deleted when the job was cancelled", f.Deleted)
		case j.Untold && v.Waits == "" && len(f.Conflicts)+len(f.Refused) > 0:
			v.Waits = fmt.Sprintf(`%d result files were not written to this machine: "filch fetch" lists them`, len(f.Conflicts)+len(f.Refused))
		}
		return false
	})
	return all
}
