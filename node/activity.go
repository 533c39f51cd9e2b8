package node

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/history"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// This file tells what the node runs now, and what it ran lately, whatever the home of the tasks. Only the history is kept all the time: everything else is
// looked up when a viewer asks.

const (
	maxAttempts = 256 // of the past in one answer; with their columns about 8 KiB
	maxUnderWay = 100 // pieces that run now, in one answer
)

// begins records the start of a piece. x.mu is held.
func (x *tally) begins(r *steal.Run) *history.Running {
	runs := strings.TrimPrefix(r.Terms.Name, "exec ") // the name that a run gives its terms
	about := func() history.Job { return x.about(r, runs) }
	running := x.recent.Begin(time.Since(x.epoch), r.Piece.Job, about, r.Piece.Span, r.Terms.Needs.CoresOrOne().Ceil(), x.size())
	needs := &r.Terms.Needs
	running.Cores, running.GPUs, running.Named = float64(needs.CoresOrOne())/float64(task.One), float64(needs.Of(task.GPU).Ceil()), len(needs.Named) > 0
	if r.Terms.Kind == task.KindProc && runs != control.Private {
		running.Bodies = r.Bodies
	}
	return running
}

// about describes the job of a run to the history. Of a private one that is the name.
func (x *tally) about(r *steal.Run, runs string) history.Job {
	j := history.Job{Runs: runs}
	if r.Terms.Kind == task.KindProc && r.Header != nil {
		if h, err := command.DecodeHeader(r.Header); err == nil {
			j.Name, j.User = h.Job, command.NameOf(h.By)
		}
	} else if run, ok := x.runs.of(r.Piece.Job); ok { // it executes its own tasks
		j.Name, j.User = run.Name, run.User
	} else if own := x.job(r.Piece.Job); own != nil {
		j.Name = own.Title
	}
	if j.Tenant = r.Terms.As; runs == control.Private {
		j.User, j.Tenant = "", ""
	}
	return j
}

// ends records the end of a piece. x.mu is held.
func (x *tally) ends(running *history.Running, e *steal.End) {
	state, exit := e.State, int(e.Exit)
	for _, one := range e.Exceptions {
		if one.State == task.Failed {
			state, exit = one.State, int(one.Exit)
		}
	}
	at := time.Now()
	x.past.ended(running, e, at.Sub(x.epoch), since1970(at))
	x.recent.End(running, at.Sub(x.epoch), e.Piece.Span, state, exit)
}

// lately returns what runs, the oldest first, and what ran, with the time at which that held.
func (x *tally) lately() (now time.Duration, running []history.Running, ended []history.Attempt) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now, running = time.Since(x.epoch), x.recent.Running()
	slices.SortFunc(running, func(a, b history.Running) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), slices.CompareFunc(a.Rows, b.Rows, func(a, b history.Rows) int { return a.First - b.First }))
	})
	return now, running, x.recent.Lately(now, maxAttempts)
}

// Activity implements control.Backend.
func (a api) Activity(ctx context.Context) (control.Activity, error) { return a.activity(ctx, false) }

// BriefActivity implements control.Backend.
func (a api) BriefActivity(ctx context.Context) (control.Activity, error) {
	return a.activity(ctx, true)
}

func (a api) activity(ctx context.Context, brief bool) (control.Activity, error) {
	n := a.node
	is := control.Activity{Node: n.config.Name, NodeID: n.self.identity.ID().String(), Jobs: []control.ActiveJob{}, Running: []control.ActiveTask{}}
	if err := a.up(); err != nil {
		return is, err
	}
	is.Cores = n.cores()
	now, running, ended := n.work.exec.lately()
	jobs := n.newActiveJobs(ctx, &is)
	silent := make(map[core.JobID]bool) // runs that do not describe their tasks
	var frozen []core.FrozenPiece
	if err := n.work.driver.Ask(ctx, func(c *core.Core) { frozen = c.Frozen() }); err != nil {
		return is, apierr.From(err)
	}
	use := new(control.Use)
	if !brief {
		use = n.use(ctx)
	}
	var begun []proc.Process // of the commands in is.Running
	for k := range running {
		if k == maxUnderWay {
			is.More = len(running) - k
			break
		}
		r := &running[k]
		t, first := n.underWay(r, now, silent)
		t.Job = jobs.of(r.Job)
		hides := jobs.hides(t.Job)
		holds(use, &t, r.Job.Tenant, !hides)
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
			n.findOthers(use)
		}
	}
	is.Past.WindowSeconds = history.Window.Seconds()
	for _, e := range ended {
		job := jobs.of(e.Job)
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

// underWay describes a piece that runs, but for its job, and returns the first process of its command, if it is known. Its commands run one after the other: those that have ended are
// left out.
func (n *Node) underWay(r *history.Running, now time.Duration, silent map[core.JobID]bool) (t control.ActiveTask, first proc.Process) {
	t = control.ActiveTask{Task: r.Tasks.Lo, Tasks: r.Tasks.Len(), RanSeconds: (now - r.Start).Seconds()}
	for _, g := range r.Rows {
		t.Cores = append(t.Cores, [2]int{g.First, g.N})
	}
	for ; t.Tasks > 0; t.Task, t.Tasks = t.Task+1, t.Tasks-1 {
		b := n.work.commands.begun(r.Job.ID, t.Task)
		if b == nil {
			break
		}
		t.RanSeconds = time.Since(b.At).Seconds()
		t.Devices, first = b.Used.Devices(), b.Used.Process()
		if t.Tasks == 1 || n.work.commands.begun(r.Job.ID, t.Task+1) == nil {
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
	ctx     context.Context // of the request
	node    *Node
	is      *control.Activity
	members []Member
	index   map[core.JobID]int
	hidden  []bool // by index: the request gets only names and counts
}

func (n *Node) newActiveJobs(ctx context.Context, is *control.Activity) *activeJobs {
	return &activeJobs{ctx: ctx, node: n, is: is, members: n.Members(), index: make(map[core.JobID]int)}
}

// of returns the index of a job in the list; -1: the attempt is of several.
func (a *activeJobs) of(j history.Job) int {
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
	if run, ok := a.node.work.runs.of(j.ID); ok {
		is.Name, is.Runs, is.Run = run.Name, run.Runs, run.ID
		hidden = hidesRun(a.ctx, &run)
	} else if job := a.node.work.table.Job(j.ID); job != nil {
		is.Name, hidden = job.Title, apiview.HidesJob(a.ctx, job)
	}
	a.hidden = append(a.hidden, hidden)
	is.Name, is.Runs = task.Clip(is.Name, apiview.MaxLine), task.Clip(is.Runs, apiview.MaxLine)
	k = len(a.is.Jobs)
	a.index[j.ID], a.is.Jobs = k, append(a.is.Jobs, is)
	return k
}

// hides reports whether the request gets only the name of the job with that index, and how many of its tasks run.
func (a *activeJobs) hides(index int) bool { return index >= 0 && a.hidden[index] }
