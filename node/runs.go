package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/steal/core"
)

// runs are the "filch run"s that have their home at this node, or had it lately. It is safe for
// concurrent use.
type runs struct {
	mu    sync.Mutex
	by    map[core.PeerID]*knownRun
	order []*knownRun // as they came
	told  int         // of them have a story, and have ended
}

// A knownRun is what is known of one.
type knownRun struct {
	control.Run
	id     core.JobID
	job    *home.Stream    // nil: its story is forgotten
	left   runOutcomes     // of job, when that was forgotten
	report *session.Report // of its latest connection
}

// runOutcomes are what became of the tasks of a run, since this process is its home.
type runOutcomes struct {
	counts   JobCounts
	failed   []TaskOutcome // the first ones
	failedAt time.Time     // the latest one
}

func (k *knownRun) outcomes() runOutcomes {
	if k.job == nil {
		return k.left
	}
	is := runOutcomes{counts: k.job.Counts()}
	if is.counts.Failed > 0 {
		is.failed, is.failedAt = k.job.Failures()
	}
	return is
}

const (
	maxRuns    = 1024 // that are remembered, the oldest that ended are forgotten first
	maxStories = 32   // of runs that have ended
)

func (r *runs) came(about session.About, job *home.Stream, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.by == nil {
		r.by = make(map[core.PeerID]*knownRun)
	}
	if len(r.order) >= maxRuns {
		if k := slices.IndexFunc(r.order, func(x *knownRun) bool { return x.Ended != nil }); k >= 0 {
			r.forgetStory(r.order[k])
			delete(r.by, core.PeerID(r.order[k].ID))
			r.order = slices.Delete(r.order, k, k+1)
		}
	}
	if old := r.by[about.ID]; old != nil { // it had lost its home here, and has come back
		if old.Ended != nil {
			r.forgetStory(old)
		}
		old.Ended, old.id, old.job, old.report = nil, job.ID, job, about.Report
		return
	}
	k := &knownRun{Run: control.Run{ID: string(about.ID), Name: about.Job, Runs: about.Runs, Started: at, User: command.NameOf(command.Submitter()), Tenant: about.Tenant}, id: job.ID, job: job, report: about.Report}
	r.by[about.ID] = k
	r.order = append(r.order, k)
}

// runCame lists a run. The caller calls left when the run has left.
func (n *Node) runCame(job *home.Stream, about session.About) (left func()) {
	if !session.IsRun(about.ID) {
		about.ID = session.NewID()
	}
	n.work.runs.came(about, job, time.Now())
	n.work.stir()
	return func() {
		n.work.runs.went(about.ID, time.Now())
		n.work.stir()
	}
}

// went records the end of a run, and forgets the oldest story if there are too many.
func (r *runs) went(id core.PeerID, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.by[id]
	if k == nil || k.Ended != nil {
		return
	}
	k.Ended = &at
	r.told++
	for i := 0; r.told > maxStories && i < len(r.order); i++ {
		if o := r.order[i]; o != k && o.Ended != nil {
			r.forgetStory(o)
		}
	}
}

// forgetStory forgets that of a run that has ended. r.mu is held.
func (r *runs) forgetStory(k *knownRun) {
	if k.job != nil {
		k.left = k.outcomes()
		k.job.Forget()
		k.job = nil
		r.told--
	}
}

// away counts the tasks of runs that peers have.
func (r *runs) away(c *core.Core) (tasks uint64) {
	for _, k := range r.list() {
		if k.Ended == nil {
			tasks += c.Away(k.id)
		}
	}
	return tasks
}

// list are copies, the oldest first.
func (r *runs) list() []knownRun {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := []knownRun{}
	for _, k := range r.order {
		all = append(all, *k)
	}
	return all
}

// of returns the run that a job is of.
func (r *runs) of(id core.JobID) (knownRun, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.order, func(k *knownRun) bool { return k.id == id }); i >= 0 {
		return *r.order[i], true
	}
	return knownRun{}, false
}

// minRunPrefix is how much of a run's ID names it.
const minRunPrefix = len("run-") + 4

// called finds a run by its ID, the beginning of one, or its name: the newest one of those that live, else of
// those that have ended.
func (r *runs) called(name string) (knownRun, bool) {
	all := r.list()
	slices.Reverse(all)
	for _, fits := range []func(*knownRun) bool{
		func(k *knownRun) bool { return k.ID == name },
		func(k *knownRun) bool { return len(name) >= minRunPrefix && strings.HasPrefix(k.ID, name) },
		func(k *knownRun) bool { return k.Name == name && k.Ended == nil },
		func(k *knownRun) bool { return k.Name == name },
	} {
		if i := slices.IndexFunc(all, func(k knownRun) bool { return fits(&k) }); i >= 0 {
			return all[i], true
		}
	}
	return knownRun{}, false
}

// Runs returns the runs of command lines ("filch run") that have their home at this node, or lately had, the oldest first.
func (n *Node) Runs() []control.Run {
	all := []control.Run{}
	if !n.isReady() {
		return all
	}
	for _, k := range n.work.runs.list() {
		all = append(all, n.viewRun(&k))
	}
	return all
}

// viewRunFor is viewRun for a request, which may not see the user and tenant of a private run.
func (n *Node) viewRunFor(ctx context.Context, k *knownRun) control.Run {
	v := n.viewRun(k)
	if hidesRun(ctx, k) {
		v.User, v.Tenant = "", ""
	}
	return v
}

func (n *Node) viewRun(k *knownRun) control.Run {
	v := k.Run
	v.Node, v.NodeID = n.config.Name, n.self.identity.ID().String()
	return v
}

// Runs implements control.Backend.
func (a api) Runs(ctx context.Context) ([]control.Run, error) {
	if err := a.up(); err != nil {
		return []control.Run{}, err
	}
	known, members := a.node.work.runs.list(), a.node.Members()
	cores, shares := coresOf(members), a.node.jobShares(ctx, members)
	all := make([]control.Run, len(known))
	err := a.node.work.driver.Ask(ctx, func(c *core.Core) {
		for i := range known {
			all[i] = a.node.viewRunFor(ctx, &known[i])
			if known[i].job != nil {
				addProgress(&all[i], &known[i], c, cores)
				all[i].Share = shares[known[i].id]
				all[i].NextWaits = a.node.inNames(apiview.WithCompetitor(all[i].Share, lastWaits(c, known[i].id))...)
			}
		}
	})
	if err != nil {
		return []control.Run{}, apierr.From(err) // the question may still be answered, into all
	}
	return all, nil
}

// addProgress adds how far a run has come, as its home knows it.
func addProgress(v *control.Run, k *knownRun, c *core.Core, cores func(core.PeerID) int) {
	_, _, ended := c.Counts(k.id)
	bad := k.job.Counts()
	v.Job, v.Tasks, v.Failed, v.Cancelled = k.id.String(), int(c.Tasks(k.id)), bad.Failed, bad.Cancelled
	v.Done = max(0, int(ended)-bad.Failed-bad.Cancelled) // also those of an earlier process of this node
	if k.Ended == nil {
		v.Running = int(c.Running(k.id, cores))
		v.LeftSeconds, v.LeftRange = apiview.TimeLeft(k.job.Left(v.Tasks-int(ended), v.Running))
	}
}

// runAsJob returns a run with its counts, in the form of a job. If the driver does not answer, Tasks counts only those that have ended.
func (n *Node) runAsJob(ctx context.Context, k *knownRun) control.Job {
	c := k.outcomes().counts
	v := control.Job{
		ID: k.id.String(), Name: task.Clip(k.Name, apiview.MaxLine), Runs: task.Clip(k.Runs, apiview.MaxLine), Kind: string(task.KindProc), State: control.JobRunning,
		Tasks: c.Ended(), Done: c.Done, Failed: c.Failed, Cancelled: c.Cancelled, Submitted: k.Started, Ended: k.Ended, User: k.User, Tenant: k.Tenant,
	}
	var tasks, ended uint64
	if k.job != nil && n.work.driver.Ask(ctx, func(c *core.Core) { _, _, ended = c.Counts(k.id); tasks = c.Tasks(k.id) }) == nil {
		v.Tasks, v.Done = max(v.Tasks, int(tasks)), max(v.Done, int(ended)-c.Failed-c.Cancelled)
	}
	if k.Ended != nil {
		if v.State = control.JobDone; c.Failed > 0 {
			v.State = control.JobFailed
		}
		if k.report.Abandoned() && v.Done+v.Failed < v.Tasks {
			v.State = control.JobLost
		}
	}
	return v
}

// viewRunTask is viewTask for a task of a run that has ended. If the run has not sent its command, Runs is the template.
func (n *Node) viewRunTask(k *knownRun, o TaskOutcome) control.Task {
	v := control.Task{
		ID: fmt.Sprintf("%s/%d", k.ID, o.Index+1), Index: o.Index + 1, Runs: cmp.Or(k.report.Command(uint64(o.Index)), k.Runs), State: apiview.TaskState(o.State), Exit: &o.Exit, Reason: o.Reason,
		HostID: o.Host, Attempt: o.Attempt, Tries: o.Tries, RanSeconds: o.Ran.Seconds(), Ended: &o.Ended,
	}
	if o.Host != "" {
		v.Host = n.nameOf(o.Host)
	}
	return v
}

// explainRun is the story of a task of a run that this node knows: of its input of that number.
func (n *Node) explainRun(ctx context.Context, k *knownRun, number uint64) (control.Explanation, error) {
	run := n.viewRun(k)
	e := control.Explanation{
		Task: fmt.Sprintf("%s/%d", k.ID, number), Home: n.config.Name, Run: &run, Runs: k.Runs, Kind: string(task.KindProc), State: control.TaskWaiting,
	}
	if hidesRun(ctx, k) {
		return e, n.isPrivate(k.ID)
	}
	if number == 0 {
		return e, &control.Error{
			Status: http.StatusBadRequest, Message: k.ID + " has no task 0", Reason: control.ReasonBadRequest,
			Hint: "the tasks of a run are numbered from 1, as in its job log",
		}
	}
	tasks := uint64(0)
	if k.job != nil {
		if err := n.work.driver.Ask(ctx, func(c *core.Core) { tasks = c.Tasks(k.job.ID) }); err != nil {
			return e, apierr.From(err)
		}
	}
	switch {
	case k.job == nil:
		return e, &control.Error{
			Status: http.StatusNotFound, Message: fmt.Sprintf("%s has finished, and this node no longer has the events of its task %d", k.ID, number),
			Reason: control.ReasonNotFound, Hint: fmt.Sprintf("a node keeps the events of its last %d runs", maxStories),
		}
	case number > tasks:
		return e, noTask(k, tasks, number)
	case k.report.Command(number-1) != "":
		e.Runs = k.report.Command(number - 1)
	case k.Ended == nil:
		e.Runs = cmp.Or(lineOf(k.job, number-1), e.Runs)
	}
	return e, n.complete(ctx, &e, k.job.ID, number-1)
}

// lineOf is what a task of a run executes; "" if the run does not say.
func lineOf(job *home.Stream, index uint64) string {
	body, err := job.Describe(index)
	if err != nil {
		return ""
	}
	return command.Show(body)
}

func noTask(k *knownRun, tasks, number uint64) error {
	has, yet := "no tasks", ""
	if tasks > 0 {
		has = fmt.Sprintf("tasks 1 to %d", tasks)
	}
	if k.Ended == nil {
		yet = " so far"
	}
	return &control.Error{Status: http.StatusNotFound, Message: fmt.Sprintf("%s has %s%s, so there is no task %d", k.ID, has, yet, number), Reason: control.ReasonNotFound}
}
