package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/history"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal/core"
)

// This file tells what the node runs now, and what it ran lately, whatever the home of the tasks. Only the history is kept all the time: everything else is
// looked up when a viewer asks.

// maxActiveTasks is how many running pieces one answer has.
const maxActiveTasks = 100

// Activity implements control.Backend.
func (a api) Activity(ctx context.Context) (control.Activity, error) { return a.activity(ctx, false) }

// BriefActivity implements control.Backend.
func (a api) BriefActivity(ctx context.Context) (control.Activity, error) {
	return a.activity(ctx, true)
}

func (a api) activity(ctx context.Context, brief bool) (control.Activity, error) {
	n := a.node
	is := control.Activity{Node: n.config.Name, NodeID: n.self.identity.ID().String(), Jobs: []control.ActiveJob{}, Running: []control.ActiveTask{}}
	if err := a.checkReady(); err != nil {
		return is, err
	}
	is.Cores = n.cores()
	now, running, ended := n.work.exec.Recent()
	jobs := n.newActiveJobs(ctx, &is)
	silent := make(map[core.JobID]bool) // runs that do not describe their tasks
	var frozen []core.FrozenPiece
	if err := n.work.driver.Ask(ctx, func(c *core.Core) { frozen = c.Frozen() }); err != nil {
		return is, apierr.From(err)
	}
	use := new(control.Use)
	if !brief {
		use = n.work.recorder.MachineUse(ctx)
	}
	var begun []proc.Process // of the commands in is.Running
	for k := range running {
		if k == maxActiveTasks {
			is.More = len(running) - k
			break
		}
		r := &running[k]
		t, first := n.describeRunning(r, now, silent)
		t.Job = jobs.indexOf(r.Job)
		hides := jobs.hides(t.Job)
		recordDeviceUse(use, &t, r.Job.Tenant, !hides)
		if hides {
			t.Task, t.Runs, t.Devices, first = 0, control.Private, nil, proc.Process{}
		}
		begun = append(begun, first)
		if f := slices.IndexFunc(frozen, func(f core.FrozenPiece) bool { return f.Job == r.Job.ID && f.Span == r.Tasks }); f >= 0 {
			t.FrozenFor = frozen[f].For
		}
		is.Running = append(is.Running, t)
	}
	if !brief {
		for k, used := range proc.MemoryOf(begun) {
			is.Running[k].MemoryBytes = used
		}
		if is.Use = use; is.More == 0 { // else one of the tasks that are not listed may have them
			n.work.recorder.MarkDevicesOfOthers(use)
		}
	}
	is.Past.WindowSeconds = history.Window.Seconds()
	for _, e := range ended {
		job := jobs.indexOf(e.Job)
		if jobs.hides(job) {
			e.Task, e.Exit = 0, 0
		}
		is.Past.Add(control.PastAttempt{
			Ago: (now - e.Start).Seconds(), Took: e.Took.Seconds(), Busy: e.Busy.Seconds(), Core: e.Rows.First, Cores: e.Rows.N,
			Job: job, Task: e.Task, Tasks: e.Tasks, State: stateNames[e.State], Exit: e.Exit,
		})
	}
	return is, nil
}

var stateNames = map[task.State]string{task.Done: control.TaskDone, task.Failed: control.TaskFailed, task.Cancelled: control.TaskCancelled}

// describeRunning describes a piece that runs, but for its job, and returns the first process of its command, if it is known. Its commands run one after the other: those that have ended are
// left out.
func (n *Node) describeRunning(r *history.Running, now time.Duration, silent map[core.JobID]bool) (t control.ActiveTask, first proc.Process) {
	t = control.ActiveTask{Task: r.Tasks.Lo, Tasks: r.Tasks.Len(), RanSeconds: (now - r.Start).Seconds()}
	for _, g := range r.Rows {
		t.Cores = append(t.Cores, [2]int{g.First, g.N})
	}
	for ; t.Tasks > 0; t.Task, t.Tasks = t.Task+1, t.Tasks-1 {
		b := n.work.commands.Begun(r.Job.ID, t.Task)
		if b == nil {
			break
		}
		t.RanSeconds = time.Since(b.At).Seconds()
		t.Devices, first = b.Used.Devices(), b.Used.Process()
		if t.Tasks == 1 || n.work.commands.Begun(r.Job.ID, t.Task+1) == nil {
			break
		}
	}
	var body []byte
	if k := t.Task - r.Tasks.Lo; k < uint64(len(r.Bodies)) {
		body = r.Bodies[k]
	} else if s := n.work.table.StreamOf(r.Job.ID); s != nil && !silent[r.Job.ID] {
		var err error
		body, err = s.Describe(t.Task)
		silent[r.Job.ID] = err != nil
	}
	if body != nil {
		if b, err := command.DecodeBody(body); err == nil {
			if t.Runs = showLine(&b); b.Process.Number > 0 {
				t.Devices, first = b.Devices, b.Process
			}
		}
	} else if j := n.work.table.Job(r.Job.ID); j != nil && j.Name == control.Private {
		t.Runs = j.Show(int(t.Task))
	}
	if n.work.calls != nil && t.Devices == nil {
		t.Devices = n.work.calls.Devices(r.Job.ID, t.Task)
	}
	t.Runs = task.Clip(cmp.Or(t.Runs, r.Job.Runs), apiview.MaxLine)
	return t, first
}

// showLine is command.Show, without the shell that a run has put before a line of its template.
func showLine(b *command.Body) string {
	if len(b.Argv) == 3 && b.Argv[1] == "-c" {
		return b.Argv[2]
	}
	return b.ShownLine()
}

// activeJobs lists the jobs of an Activity once each.
type activeJobs struct {
	ctx      context.Context // of the request
	node     *Node
	activity *control.Activity
	members  []Member
	index    map[core.JobID]int
	hidden   []bool // by index: the request gets only names and counts
}

func (n *Node) newActiveJobs(ctx context.Context, is *control.Activity) *activeJobs {
	return &activeJobs{ctx: ctx, node: n, activity: is, members: n.Members(), index: make(map[core.JobID]int)}
}

// indexOf returns the index of a job in the list; -1: the attempt is of several.
func (a *activeJobs) indexOf(j history.Job) int {
	if j.ID == (core.JobID{}) {
		return -1
	}
	k, ok := a.index[j.ID]
	if ok {
		return k
	}
	is := control.ActiveJob{ID: j.ID.String(), Name: j.Name, Runs: j.Runs, Home: a.node.nameIn(a.members, string(j.ID.Home)), User: j.User, Tenant: j.Tenant}
	if i := slices.IndexFunc(a.members, func(m Member) bool { return m.ID == string(j.ID.Home) }); i >= 0 {
		is.Level = a.members[i].Level
	}
	hidden := j.Runs == control.Private
	if run, ok := a.node.work.runs.ByJob(j.ID); ok {
		is.Name, is.Runs, is.Run = run.Name, run.Runs, run.ID
		hidden = run.HiddenFrom(a.ctx)
	} else if job := a.node.work.table.Job(j.ID); job != nil {
		is.Name, hidden = job.Title, apiview.HidesJob(a.ctx, job)
	}
	a.hidden = append(a.hidden, hidden)
	is.Name, is.Runs = task.Clip(is.Name, apiview.MaxLine), task.Clip(is.Runs, apiview.MaxLine)
	k = len(a.activity.Jobs)
	a.index[j.ID], a.activity.Jobs = k, append(a.activity.Jobs, is)
	return k
}

// hides reports whether the request gets only the name of the job with that index, and how many of its tasks run.
func (a *activeJobs) hides(index int) bool { return index >= 0 && a.hidden[index] }

// recordDeviceUse records that a task of Activity.Jobs has devices. seen: the request may know more of the job than its name.
func recordDeviceUse(u *control.Use, t *control.ActiveTask, tenant string, seen bool) {
	for i := range u.Devices {
		if d := &u.Devices[i]; slices.Contains(t.Devices, d.Name) {
			if d.Job = t.Job; seen {
				d.Task, d.Tenant = t.Task, tenant
			}
		}
	}
}
