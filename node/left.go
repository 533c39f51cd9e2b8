package node

import (
	"context"
	"encoding/binary"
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

// leftJobs are the jobs that this machine has left with other nodes, together with their files. This node gives out what their snapshots lack, and brings back what their commands make,
// from whichever node is their home by then.
type leftJobs struct {
	node  *Node
	files *jobFiles
	dir   string        // in the data directory; "": there is none
	turn  chan struct{} // has a value while a command runs here: changes of two at once could not be told apart

	mu  sync.Mutex // guards all, and what a leftJob says of it
	all []*leftJob // the oldest first
}

// A leftJob is one of them, or several that have the same snapshot.
type leftJob struct {
	id string // its first name

	fetching sync.Mutex      // held while results are taken, or a command runs here; guards what follows
	taken    map[uint64]bool // control.Result.ID of what is here, and hashes of its paths; nil: not read yet
	commands []leftCommands  // likewise
	group    []string        // the nodes that have copies of it; nil: not known
	sought   time.Time       // when these were asked for a successor

	// Writers of the rest hold both fetching and leftJobs.mu, readers one of them.
	leftRecord
	header *command.Header // nil: all results are here
	is     control.Job     // as its home has said last
	silent string          // why the home says nothing; "": it does
}

const (
	// leftEvery is how often the homes of such jobs are asked for news, and seekEvery how often other nodes are asked for the successor of one that does not answer.
	leftEvery, seekEvery = 2 * time.Second, 10 * time.Second
)

func newLeftJobs(n *Node, files *jobFiles) *leftJobs {
	l := &leftJobs{node: n, files: files, turn: make(chan struct{}, 1)}
	if n.self.dir != "" {
		l.dir = filepath.Join(n.self.dir, dirLeft)
	}
	return l
}

// find returns the first job that is so; nil: there is none. is is called with l.mu held.
func (l *leftJobs) find(is func(*leftJob) bool) *leftJob {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.all, is); i >= 0 {
		return l.all[i]
	}
	return nil
}

// now returns the name by which the home of a job is asked.
func (r *leftRecord) now() string { return r.Names[len(r.Names)-1] }

// next returns the job that goes on with one that was left with another node; "": none.
func (l *leftJobs) next(id string) (next string) {
	l.find(func(j *leftJob) bool {
		if j.Copies > 0 && slices.Contains(j.Names, id) && j.now() != id {
			next = j.now()
		}
		return next != ""
	})
	return next
}

// run asks the homes of left jobs for news, and brings their results, until ctx is done.
func (l *leftJobs) run(ctx context.Context) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	for {
		select {
		case <-time.After(leftEvery):
		case <-ctx.Done():
			return nil
		}
		l.find(func(j *leftJob) bool { // a home that is gone, or has much to give, does not hold up the others
			if j.header != nil && j.fetching.TryLock() {
				asking.Go(func() {
					defer j.fetching.Unlock()
					_ = l.update(ctx, j, false) // the job shows the error
				})
			}
			return false
		})
	}
}

// A resultsHome is the node that has a job and its results: another member, or this node if it has taken the job.
type resultsHome struct {
	job     func(ctx context.Context) (control.JobDetail, error)
	results func(ctx context.Context, take func(control.Result, io.Reader) error) error
	taken   func(ctx context.Context, upTo uint64) error
}

func (l *leftJobs) homeOf(id string) (h resultsHome, err error) {
	a, self := api{l.node}, control.Sender{Node: l.node.ID(), User: command.Submitter()}
	way, err := a.Way(copies.HomeOf(id))
	if way == nil {
		h.job = func(ctx context.Context) (control.JobDetail, error) { return a.Job(ctx, id, 0, 0) }
		h.results = func(ctx context.Context, take func(control.Result, io.Reader) error) error {
			return a.Results(ctx, id, self, take)
		}
		h.taken = func(ctx context.Context, upTo uint64) error { return a.Taken(ctx, id, self, upTo) }
		return h, err
	}
	h.job = func(ctx context.Context) (control.JobDetail, error) {
		ctx, cancel := context.WithTimeout(ctx, memberPatience)
		defer cancel()
		return control.JobOver(ctx, way, id)
	}
	h.results = func(ctx context.Context, take func(control.Result, io.Reader) error) error {
		return control.ResultsOver(ctx, way, id, take)
	}
	h.taken = func(ctx context.Context, upTo uint64) error { return control.TakenOver(ctx, way, id, upTo) }
	return h, nil
}

// update asks the home of a job how it stands, and takes what waits there. With urgent it looks for a successor without delay. The caller holds j.fetching.
func (l *leftJobs) update(ctx context.Context, j *leftJob, urgent bool) (err error) {
	if j.header == nil {
		return nil
	}
	home, d, err := l.ask(ctx, j, urgent)
	if err == nil && d.Results > 0 {
		if err = l.fetch(ctx, j, home); err != nil {
			err = fmt.Errorf("its results cannot be taken: %w", err)
		} else {
			d, err = home.job(ctx)
		}
	}
	l.mu.Lock()
	if j.silent = ""; err != nil {
		j.silent = err.Error()
	} else {
		j.is = d.Job
	}
	l.mu.Unlock()
	if errors.Is(err, errForgotten) {
		l.node.log.Warn("a job that was left with another node is not known there any more", "job", j.id)
		l.record(j, func(r *leftRecord) { r.Fetched.Lost, r.Untold = true, true })
	} else if err != nil || d.Ended == nil || d.Results > 0 || d.FilesKept {
		return err
	}
	l.finish(j)
	return nil
}

var errForgotten = errors.New("its home does not know it")

// ask returns the home of a job, and how the job stands there. If the job has copies and its home does not have it, ask looks for the node that has taken it.
func (l *leftJobs) ask(ctx context.Context, j *leftJob, urgent bool) (home resultsHome, d control.JobDetail, err error) {
	for range maxMoves {
		members := l.node.Members()
		there := slices.ContainsFunc(members, func(m Member) bool { return m.ID == copies.HomeOf(j.now()) && m.State == control.StateAlive })
		due := urgent || time.Since(j.sought) > seekEvery
		if !there && due && l.seek(ctx, j, members) {
			continue
		}
		if home, err = l.homeOf(j.now()); err != nil {
			return home, d, err
		}
		d, err = home.job(ctx)
		refusal := new(control.Error)
		forgotten := errors.As(err, &refusal) && refusal.Status == http.StatusNotFound && refusal.Reason == control.ReasonNotFound
		if (forgotten || err != nil && there && due) && l.seek(ctx, j, members) {
			continue
		}
		if forgotten && (j.Copies == 0 || j.group == nil) {
			err = errForgotten
		}
		break
	}
	return home, d, err
}

// seek asks members which job goes on with one that has copies, and reports whether there is one.
func (l *leftJobs) seek(ctx context.Context, j *leftJob, members []Member) bool {
	logs := l.node.work.copies
	if j.Copies == 0 || logs == nil {
		return false
	}
	asked := []string{}
	for _, m := range members {
		if !m.Self && m.State == control.StateAlive && (j.group == nil || slices.Contains(j.group, m.ID)) {
			asked = append(asked, m.ID)
		}
	}
	next, group := logs.Successor(ctx, j.now(), asked)
	if j.sought, j.group = time.Now(), group; copies.HomeOf(next) == "" {
		return false
	}
	j.group = nil
	l.record(j, func(r *leftRecord) { r.Names = append(r.Names, next) })
	return true
}

// folderOf returns the folder of a job. The caller holds j.fetching.
func (l *leftJobs) folderOf(j *leftJob) (*carry.Folder, error) {
	c := j.header.Carry
	if l.files.of(c.Key) == nil { // it was not there when this node started
		if err := l.files.open(c, time.Now()); err != nil {
			return nil, err
		}
	}
	return l.files.of(c.Key), nil
}

// fetch brings what waits at the home of a job into its folder, each result once. The caller holds j.fetching.
func (l *leftJobs) fetch(ctx context.Context, j *leftJob, home resultsHome) error {
	folder, err := l.folderOf(j)
	if err != nil {
		return err
	}
	taken, err := l.openTaken(j)
	if err != nil {
		return err
	}
	defer taken.Close()
	var last *uint64
	var f control.Fetched
	err = home.results(ctx, func(r control.Result, body io.Reader) error {
		if r.ID == 0 || !j.taken[r.ID] {
			t, err := folder.Take(body, r.Done, fmt.Sprint(r.Task))
			if err != nil {
				return err
			}
			ids := j.count(&f, r.ID, &t)
			_, _ = taken.Write(ids) // on a full disk the home still learns that it is here
		}
		last = &r.Number
		return nil
	})
	if len(f.Conflicts) > 0 {
		l.node.log.Warn("files were changed here while a job worked on them elsewhere: its versions are beside them, as NAME.filch-…", "job", j.id, "files", f.Conflicts)
	}
	if f.Results > 0 {
		_ = taken.Sync() // likewise
		l.record(j, func(r *leftRecord) {
			all := &r.Fetched
			all.Dir, all.Results, all.Changed, all.New = filepath.Join(j.header.Carry.Root, j.header.Carry.Dir), all.Results+f.Results, all.Changed+f.Changed, all.New+f.New
			all.Conflicts, all.Refused = withNamed(all.Conflicts, f.Conflicts), withNamed(all.Refused, f.Refused)
			r.Untold = r.Untold || len(f.Conflicts)+len(f.Refused) > 0
		})
	}
	if last != nil {
		err = errors.Join(err, home.taken(context.WithoutCancel(ctx), *last))
	}
	return err
}

// count adds a result that is here to f, each file once. It returns what is new in j.taken, encoded.
func (j *leftJob) count(f *control.Fetched, id uint64, t *carry.Taken) (ids []byte) {
	j.taken[id], ids = true, binary.LittleEndian.AppendUint64(nil, id)
	f.Results, f.Conflicts, f.Refused = f.Results+1, append(f.Conflicts, t.Conflict...), append(f.Refused, t.Refused...)
	for i, path := range slices.Concat(t.New, t.Old) {
		if id := machine.HashName(path); !j.taken[id] {
			j.taken[id], ids = true, binary.LittleEndian.AppendUint64(ids, id)
			if f.Changed++; i < len(t.New) {
				f.New++
			}
		}
	}
	return ids
}

// withNamed returns a list of files with some more, each once, and maxNamed at the most.
func withNamed(all, more []string) []string {
	all = slices.Concat(all, more)
	slices.Sort(all)
	all = slices.Compact(all)
	return all[:min(len(all), maxNamed)]
}

// Fetch implements control.Backend.
func (a api) Fetch(ctx context.Context, name string) (f control.Fetched, err error) {
	if err := a.up(); err != nil {
		return f, err
	}
	l, id := a.node.work.left, name
	if copies.HomeOf(name) == "" || len(name) < len(a.node.ID()) { // else its home need not be a member any more
		job, _, err := a.node.parseJob(name, false)
		if err != nil {
			return f, wrong(err)
		}
		id = job.String()
	}
	j := l.find(func(j *leftJob) bool { return slices.Contains(j.Names, id) })
	if j == nil { // this node may not know the name yet that another home has given it
		j = l.seekAll(ctx, id)
	}
	if j == nil {
		return f, &control.Error{Status: http.StatusNotFound, Message: "nothing of job " + id + " waits for this machine", Reason: control.ReasonNotFound, Hint: "results come to the machine that has submitted the job with --carry and --home"}
	}
	j.fetching.Lock()
	defer j.fetching.Unlock()
	if j.header != nil && j.Fetched.Dir == "" {
		l.record(j, func(r *leftRecord) { r.Fetched.Dir = filepath.Join(j.header.Carry.Root, j.header.Carry.Dir) })
	}
	if err := l.update(ctx, j, true); err != nil {
		return f, &control.Error{Status: http.StatusBadGateway, Message: l.silence(j), Reason: control.ReasonUnreachable, Hint: "this node goes on trying"}
	}
	if j.Untold {
		l.record(j, func(r *leftRecord) { r.Untold = false })
	}
	f = j.Fetched
	f.Job, f.Home, f.Conflicts, f.Refused = j.now(), a.node.nameOf(copies.HomeOf(j.now())), append([]string{}, f.Conflicts...), append([]string{}, f.Refused...)
	return f, nil
}

// seekAll returns the job with copies that goes on under a name; nil: none does.
func (l *leftJobs) seekAll(ctx context.Context, id string) *leftJob {
	l.mu.Lock()
	all := slices.DeleteFunc(slices.Clone(l.all), func(j *leftJob) bool { return j.header == nil || j.Copies == 0 })
	l.mu.Unlock()
	for _, j := range all {
		j.fetching.Lock()
		for i := 0; i < maxMoves && l.seek(ctx, j, l.node.Members()); i++ {
		}
		found := slices.Contains(j.Names, id)
		if j.fetching.Unlock(); found {
			return j
		}
	}
	return nil
}

// silence says why no results of a job come.
func (l *leftJobs) silence(j *leftJob) string {
	why := l.node.nameOf(copies.HomeOf(j.now())) + " has it, and its results: " + j.silent
	if j.Copies > 0 {
		why += "; if that node is gone for good, filch take goes on with the job"
	}
	return why
}

// Left implements control.Backend. A job with all results here is listed until filch fetch has named what needs a look.
func (a api) Left() (all []control.Job) {
	if a.up() != nil {
		return nil
	}
	l := a.node.work.left
	l.find(func(j *leftJob) bool {
		v, f := j.is, &j.Fetched
		switch v.ID = j.now(); {
		case j.silent != "":
			v.Waits = l.silence(j)
		case j.Untold && f.Lost:
			v.State, v.Waits = control.JobLost, "its node does not know it any more"
		case j.Untold && v.Waits == "":
			v.Waits = fmt.Sprintf("%d files here are not as the job has left them: filch fetch names them", len(f.Conflicts)+len(f.Refused))
		}
		if j.header != nil || j.Untold {
			all = append(all, v)
		}
		return false
	})
	return all
}
