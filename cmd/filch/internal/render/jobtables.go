package render

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/fit"
)

// This file draws the tables of jobs, runs and tasks.

// JobName returns the name under which tables list a job.
func JobName(j *control.Job) string {
	return cmp.Or(control.NameOrProgram(j.Name, j.Runs), ShortJob(j.ID))
}

// OpenTasks returns the number of a job's tasks that have no outcome yet.
func OpenTasks(j *control.Job) int { return j.Tasks - j.Done - j.Failed - j.Cancelled }

// TimeLeftCell returns the cell for a job's estimated remaining time, or for the reason why it is not progressing.
func TimeLeftCell(j *control.Job) Cell {
	switch {
	case j.Ended != nil:
	case isScheduled(j):
		return Cell{stateScheduled, math.Inf(1)}
	case j.State != control.JobRunning:
		return Cell{StateCell(j.State).Text, math.Inf(1)}
	case j.Waits != "":
		return Cell{Yellow.Apply("waits"), math.Inf(1)}
	case j.LeftRange != nil:
		least, most := formatRoughDuration(j.LeftRange[0]), formatRoughDuration(j.LeftRange[1])
		if least == most {
			return Cell{"~" + most, j.LeftRange[1]}
		}
		return Cell{least + "-" + most, j.LeftRange[1]}
	}
	return NoValue
}

// UploadNotice returns a line about the installed files that a job's snapshot still lacks, or "" if it lacks none.
func UploadNotice(job string, u *control.Upload) string {
	if u == nil || u.Missing == 0 {
		return ""
	}
	line := fmt.Sprintf("%s: %.1f MB of installed files have not arrived from the submitting machine", job, max(0.1, float64(u.Missing)/1e6))
	if u.Problem != "" {
		line += ": " + Sanitize(u.Problem)
	}
	return line + "\n"
}

// These columns appear in several tables.
var (
	nameColumn    = Column{Head: "NAME", Shorten: CutMiddle}
	userColumn    = Column{Head: "USER", Shorten: CutMiddle, DropOrder: 4, OmitIfEmpty: true}
	tenantColumn  = Column{Head: "TENANT", Shorten: CutMiddle, DropOrder: 4, OmitIfEmpty: true}
	commandColumn = Column{Head: "RUNS", Shorten: CutEnd, DropOrder: 9}
)

// ListedJobRef returns the reference under which a node lists a job: START.NUMBER for one of its own jobs, and
// NODE/START.NUMBER for a job that it has sent to another node.
func ListedJobRef(j *control.Job) string {
	if j.Home == "" {
		return ShortJob(j.ID)
	}
	return Sanitize(j.Home) + "/" + ShortJob(j.ID)
}

// stateCell is like StateCell, but spares a long table without colours the work of adding and removing them.
func (p Page) stateCell(state string) Cell {
	if !p.Colour {
		return TextCell(state)
	}
	return StateCell(state)
}

// isIdle reports whether a job has the state "running", although none of its tasks is running.
func isIdle(j *control.Job) bool {
	return j.State == control.JobRunning && j.Running == 0 && j.Waits != ""
}

// stateScheduled is shown in place of the state "paused" if a job merely waits for its start time.
const stateScheduled = "scheduled"

func isScheduled(j *control.Job) bool { return j.State == control.JobPaused && j.Begins != nil }

// shownState returns the state of a job for a table. Scripts get the state that the API reports.
func (p Page) shownState(j *control.Job) string {
	switch isTerminal := p.Width > 0 || p.Colour; {
	case isTerminal && isIdle(j):
		return control.TaskWaiting
	case isTerminal && isScheduled(j):
		return stateScheduled
	}
	return j.State
}

// JobTable draws the jobs that one node lists.
func (p Page) JobTable(jobs []control.Job) string {
	rows, now := make([][]Cell, 0, len(jobs)), time.Now()
	for i := range jobs {
		j := &jobs[i]
		runs := j.Runs
		if j.Next != "" {
			runs += ", continued as " + j.Next
		}
		rows = append(rows, []Cell{
			TextCell(ListedJobRef(j)), TextCell(JobName(j)), p.stateCell(p.shownState(j)), CountCell(j.Tasks), CountCell(j.Done), FailedCell(j.Failed), CountCell(j.Cancelled),
			AgeCell(j.Submitted, now), {Text: formatElapsed(j.Submitted, j.Ended)}, TimeLeftCell(j), TextCell(j.User), TextCell(j.Tenant), TextCell(runs),
		})
	}
	return p.Table([]Column{
		{Head: "JOB"}, nameColumn, {Head: "STATE"}, {Head: "TASKS"}, {Head: "DONE"}, {Head: "FAILED"}, {Head: "CANCELLED", DropOrder: 6}, {Head: "AGE", DropOrder: 1}, {Head: "TURNAROUND", DropOrder: 5},
		{Head: "LEFT", DropOrder: 2, OmitIfEmpty: true}, userColumn, tenantColumn, commandColumn,
	}, rows)
}

// TaskTable draws the tasks of a job below a summary line. job is the job's short reference, as JobRef returns it.
func (p Page) TaskTable(d *control.JobDetail, job string) string {
	rows := make([][]Cell, len(d.Page))
	for i := range d.Page {
		rows[i] = TaskCells(d, &d.Page[i], job)
	}
	id, name := d.ID, Sanitize(JobName(&d.Job))
	counts := fmt.Sprintf("%s: %s, %d done, %d failed, %d cancelled", p.shownState(&d.Job), plural.Count(d.Tasks, "task"), d.Done, d.Failed, d.Cancelled)
	if isIdle(&d.Job) && p.shownState(&d.Job) == d.State {
		counts += ", none running"
	}
	if p.Width > 0 {
		id, name = job, ShortenMiddle(name, max(PreferredNameWidth, p.Width-len(job+counts)-2*columnGap))
	}
	return fmt.Sprintf("%s  %s  %s\n", id, name, counts) + p.Table(TaskColumns(d), rows)
}

// TaskColumns returns the columns for the cells of TaskCells.
func TaskColumns(d *control.JobDetail) []Column {
	all := []Column{{Head: "TASK"}, {Head: "STATE"}, {Head: "EXIT"}, {Head: "HOST", Shorten: CutMiddle}, {Head: "TIME"}}
	if d.CoresRequest != "" {
		all = append(all, Column{Head: "CORES", DropOrder: 1})
	}
	if d.MemoryBytes > 0 {
		all = append(all, Column{Head: "MEMORY", DropOrder: 1})
	}
	return append(all, Column{Head: "COMMAND", Shorten: CutMiddle}, Column{Head: "REASON", Shorten: CutEnd, OmitIfEmpty: true})
}

// TaskCells returns the row of one task. job is the reference to the task's job that the row shows.
func TaskCells(d *control.JobDetail, t *control.Task, job string) []Cell {
	ran, state, reason := NoValue, t.State, firstLine(t.Reason)
	if t.Ended != nil && t.Host != "" || t.State == control.TaskRunning && t.RanSeconds > 0 {
		ran = Cell{formatSeconds(t.RanSeconds), t.RanSeconds}
	}
	if t.FrozenFor != "" {
		state, reason = "frozen", t.FrozenFor+" is using its core"
	}
	if t.OutputLost > 0 {
		reason = strings.TrimPrefix(fmt.Sprintf("%s; %d bytes of output are not stored", reason, t.OutputLost), "; ")
	}
	if t.Tries > 1 {
		reason = strings.TrimSuffix(fmt.Sprintf("%d tries; %s", t.Tries, reason), "; ")
	}
	row := []Cell{{fmt.Sprintf("%s/%d", Sanitize(job), t.Index), -float64(t.Index)}, StateCell(state), exitCodeCell(t), NodeCell(t.Host), ran}
	if d.CoresRequest != "" {
		row = append(row, coresCell(t, d.CoresRequest))
	}
	if d.MemoryBytes > 0 {
		row = append(row, Cell{formatMemoryUse(t.PeakBytes, d.MemoryBytes), float64(t.PeakBytes)})
	}
	return append(row, commandCell(t.Runs), Cell{Text: Sanitize(reason)})
}

func commandCell(command string) Cell { return TextCell(OneLine(command)) }

// coresCell returns the cores that a task has used on average, beside the job's request.
func coresCell(t *control.Task, request string) Cell {
	if t.CPUSeconds <= 0 || t.RanSeconds <= 0 {
		return Cell{"-/" + Sanitize(request), NoValue.Rank}
	}
	used := t.CPUSeconds / t.RanSeconds
	return Cell{fmt.Sprintf("%.2f/%s", used, Sanitize(request)), used}
}

func exitCodeCell(t *control.Task) Cell {
	if t.Exit == nil {
		return NoValue
	}
	return CountCell(*t.Exit)
}

// RunTable draws a row for each run.
func (p Page) RunTable(runs []control.Run) string {
	var rows [][]Cell
	for _, r := range runs {
		state := control.JobRunning
		if r.Ended != nil {
			state = "ended"
		}
		rows = append(rows, []Cell{
			TextCell(r.ID[:min(len(r.ID), shortRunIDLength)]), TextCell(r.Name), StateCell(state), AgeCell(r.Started, time.Now()), {Text: formatElapsed(r.Started, r.Ended)},
			TextCell(r.User), TextCell(r.Tenant), commandCell(r.Runs),
		})
	}
	return p.Table([]Column{{Head: "RUN"}, nameColumn, {Head: "STATE"}, {Head: "AGE"}, {Head: "TIME"}, userColumn, tenantColumn, {Head: "RUNS", Shorten: CutEnd}}, rows)
}

// An OpenJob is an unfinished job or run.
type OpenJob struct {
	control.Job
	Home     string
	Run      string // the run's ID, or "" for a submitted job
	HomeLost bool   // the home node is lost, so the counts are the last that it announced
}

// RunAsJob converts a run to a job, keeping the fields that both have.
func RunAsJob(r *control.Run) control.Job {
	return control.Job{
		ID: r.Job, Name: r.Name, Runs: r.Runs, State: control.JobRunning, Tasks: r.Tasks, Done: r.Done, Failed: r.Failed, Cancelled: r.Cancelled, Running: r.Running,
		LeftRange: r.LeftRange, Submitted: r.Started, Ended: r.Ended, User: r.User, Tenant: r.Tenant, Share: r.Share, PassedOver: r.PassedOver, Waits: r.SilentNodes,
		SilentNodes: r.SilentNodes,
	}
}

// OpenJobs lists the unfinished jobs and runs of all nodes. If several nodes have one name, their IDs take its place.
func OpenJobs(work control.AllWork) (all []OpenJob) {
	nodesByName := make(map[string]int)
	for _, n := range work.Nodes {
		nodesByName[n.Node]++
	}
	for _, n := range work.Nodes {
		if nodesByName[n.Node] > 1 {
			n.Node = n.NodeID
		}
		for _, j := range n.Jobs {
			all = append(all, OpenJob{Job: j, Home: n.Node})
		}
		for _, r := range n.Runs {
			all = append(all, OpenJob{Job: RunAsJob(&r), Home: n.Node, Run: r.ID})
		}
	}
	return all
}

// ClusterJobTable draws a row for each job and run in the cluster, followed by notes on missing data.
func (p Page) ClusterJobTable(all control.AllWork) string {
	var rows [][]Cell
	for _, j := range OpenJobs(all) {
		rows = append(rows, []Cell{
			NodeCell(j.Home), TextCell(cmp.Or(j.Run[:min(len(j.Run), shortRunIDLength)], ShortJob(j.ID))), TextCell(JobName(&j.Job)), StateCell(p.shownState(&j.Job)), CountCell(j.Tasks),
			CountCell(OpenTasks(&j.Job)), FailedCell(j.Failed), AgeCell(j.Submitted, time.Now()), TimeLeftCell(&j.Job), TextCell(j.User), TextCell(j.Tenant), commandCell(j.Runs),
		})
	}
	text := p.Table([]Column{
		{Head: "NODE", Shorten: CutMiddle}, {Head: "JOB"}, nameColumn, {Head: "STATE"}, {Head: "TASKS"}, {Head: "OPEN"}, {Head: "FAILED"}, {Head: "AGE", DropOrder: 5},
		{Head: "LEFT", DropOrder: 1, OmitIfEmpty: true}, userColumn, tenantColumn, commandColumn,
	}, rows)
	for _, n := range all.Nodes {
		if n.More > 0 {
			text += fmt.Sprintf("%s has %s that %s not listed\n", Sanitize(n.Node), plural.Count(n.More, "more job"), plural.Choose(n.More, "is", "are"))
		}
	}
	text += UnresponsiveNodesText(all.Silent, "cannot list this node's jobs")
	if all.Unasked > 0 {
		text += fmt.Sprintf("%d more %s not queried\n", all.Unasked, plural.Choose(all.Unasked, "node has jobs but was", "nodes have jobs but were"))
	}
	return text
}

// JobRef returns the shortest reference to a job that a user can type on the node that listed members: START.NUMBER for
// that node's own jobs, and NODE/START.NUMBER for other jobs. It returns id unchanged if the home node is unknown or
// its name is ambiguous.
func JobRef(members []control.Member, id string) string {
	home, job, _ := strings.Cut(id, "/")
	k := slices.IndexFunc(members, func(m control.Member) bool { return m.ID == home })
	if k < 0 {
		return id
	}
	if members[k].Self {
		return job
	}
	name := members[k].Name
	if ids, err := fit.Named([]string{name}, members); name != "" && err == nil && len(ids) == 1 && string(ids[0]) == home {
		return Sanitize(name) + "/" + job
	}
	return id
}

// JobProgress describes in words how many tasks of a job have succeeded, failed or been cancelled.
func JobProgress(j control.Job) string {
	return fmt.Sprintf("of %s, %d succeeded, %d failed and %d %s cancelled",
		plural.Count(j.Tasks, "task"), j.Done, j.Failed, j.Cancelled, plural.Choose(j.Cancelled, "was", "were"))
}
