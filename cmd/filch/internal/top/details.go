package top

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// This file implements the screens that Enter opens in "filch top": the tasks of a job, the output of a task, and the
// running commands of a node or a run.

// A screenKind identifies what a screen shows. Its value is also the label of the Enter key in the footer. The empty
// value stands for the overview of the cluster.
type screenKind string

const (
	screenTasks    screenKind = "tasks"
	screenOutput   screenKind = "output"
	screenCommands screenKind = "commands"
)

// A detailQuery describes the data that a screen requests from a job's home node.
type detailQuery struct {
	kind      screenKind
	jobID     string // "" if the screen needs no request
	taskState string // list only tasks in this state; "" means all
	find      string // list only tasks that match these words
	taskIndex int    // the first task to list, or the task to show the output of
}

// A screenState is the state of one screen of "filch top", such as the overview or the task list of a job.
type screenState struct {
	detailQuery
	title            string
	nodeID, runJobID string // if set, list only the commands of this member or this run (control.Run.Job)

	selectedRowID string // "" if no row is selected
	filter        string
	scrollOffset  int // how many lines the output is scrolled up from its end

	detail    detailResult // the latest response to the query
	isLoading bool         // a request is in flight
}

// A detailResult is the response to a detailQuery.
type detailResult struct {
	query      detailQuery
	receivedAt time.Time
	job        control.JobDetail
	output     control.Output
	err        error
}

// refreshDetail returns a command that fetches the data of the current screen, or nil if no refresh is due.
func (m *topModel) refreshDetail() tea.Cmd {
	p, ctx, client := &m.screen, m.ctx, m.client
	if p.kind == screenTasks && p.find != p.filter { // the home node searches, because a page has only some of the tasks
		p.find, p.taskIndex, p.detail, p.isLoading = p.filter, 0, detailResult{}, false
	}
	q, ended := p.detailQuery, p.detail.job.Ended != nil || p.detail.output.Ended != nil
	if q.jobID == "" || p.isLoading || ended || !p.detail.receivedAt.IsZero() && m.cluster.now.Sub(p.detail.receivedAt) < refreshInterval/2 {
		return nil
	}
	p.isLoading = true
	return func() tea.Msg {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		d := detailResult{query: q}
		if q.kind == screenTasks {
			d.job, d.err = readTaskPage(ctx, client, q)
		} else {
			d.job, d.output, d.err = readOutput(ctx, client, q)
		}
		d.receivedAt = time.Now()
		return d
	}
}

// readTaskPage returns the next page of up to cli.TasksPerPage tasks in the requested state. It skips empty pages.
func readTaskPage(ctx context.Context, client *control.Client, q detailQuery) (d control.JobDetail, err error) {
	for from := q.taskIndex; ; from = d.Next {
		if d, err = client.TasksIn(ctx, q.jobID, from, cli.TasksPerPage, strings.Fields(q.taskState), q.find); err != nil || len(d.Page) > 0 || d.Next == 0 {
			return d, err
		}
	}
}

// readOutput returns a job and the output that one of its tasks has printed so far.
func readOutput(ctx context.Context, client *control.Client, q detailQuery) (d control.JobDetail, o control.Output, err error) {
	if d, err = client.Job(ctx, q.jobID, q.taskIndex, 1); err != nil || len(d.Page) == 0 {
		return d, o, err
	}
	switch o.Task = d.Page[0]; o.State {
	case control.TaskWaiting:
	case control.TaskRunning:
		var now control.Outputs
		now, err = client.Outputs(ctx, q.jobID, control.Tasks{{First: q.taskIndex, Last: q.taskIndex}}, 0, control.SeenNothing, time.Second)
		for _, printed := range append(now.Running, now.Outputs...) {
			o.Stdout, o.Stderr = printed.Stdout, printed.Stderr
		}
	default:
		o, err = client.Output(ctx, q.jobID, q.taskIndex)
	}
	return d, o, err
}

// storeDetail stores d if it answers the screen's current query. After an error, the previous data stays visible.
func (p *screenState) storeDetail(d detailResult) {
	switch {
	case d.query != p.detailQuery:
		return
	case d.err != nil:
		p.detail.err, p.detail.receivedAt = d.err, d.receivedAt
	default:
		p.detail = d
		if len(d.job.Page) > 0 && !slices.ContainsFunc(d.job.Page, func(t control.Task) bool { return taskRowID(t.Index) == p.selectedRowID }) {
			p.selectedRowID = taskRowID(d.job.Page[0].Index)
		}
	}
	p.isLoading = false
}

func taskRowID(index int) string { return fmt.Sprint("task ", index) }

// stateFilterCycle lists the task states through which the key f cycles. "" shows all tasks.
var stateFilterCycle = []string{"", control.TaskFailed, control.TaskRunning, control.TaskWaiting, control.TaskDone, control.TaskCancelled}

// nextStateFilterOrPage handles the keys f and n in a task list. f switches to the next state filter, and n to the next
// page, wrapping around after the last.
func (p *screenState) nextStateFilterOrPage(key string) {
	if p.kind != screenTasks {
		return
	}
	if key == "f" {
		p.taskState, p.taskIndex = stateFilterCycle[(slices.Index(stateFilterCycle, p.taskState)+1)%len(stateFilterCycle)], 0
	} else {
		p.taskIndex = p.detail.job.Next
	}
	p.detail, p.isLoading, p.selectedRowID = detailResult{}, false, ""
}

// heading returns the title lines of the screen, followed by the error of its latest request, if any.
func (p *screenState) heading(width int) (lines []string) {
	titled := func(rest string) string {
		return render.Bold.Apply(render.ShortenMiddle(render.Sanitize(p.title), max(width-ansi.StringWidth(rest), render.PreferredNameWidth))) + rest
	}
	d, o := &p.detail.job, &p.detail.output
	switch {
	case p.kind == "":
		return nil
	case p.kind == screenCommands:
		lines = []string{titled(": running commands")}
	case d.ID == "" && p.detail.err == nil:
		lines = []string{titled(": loading …")}
	case d.ID == "":
		lines = []string{titled("")}
	case p.kind == screenTasks:
		lines = []string{titled(fmt.Sprintf(": %s, %d done, %s failed; shown: %s", plural.Count(d.Tasks, "task"), d.Done, render.FailedCell(d.Failed).Text, cmp.Or(p.taskState, "all")))}
	default:
		about := fmt.Sprintf(", task %d: %s", p.taskIndex, render.StateCell(o.State).Text)
		if o.Host != "" {
			about += " on " + render.NodeCell(o.Host).Text
		}
		if o.Exit != nil {
			about += fmt.Sprint(", exit ", *o.Exit)
		}
		lines = []string{titled(about), render.Faint.Apply(ansi.Truncate("$ "+render.Sanitize(render.OneLine(o.Runs)), width, "…"))}
	}
	if err := p.detail.err; err != nil {
		for _, line := range render.WrapOutput(err.Error(), width) {
			lines = append(lines, render.Red.Apply(line))
		}
	}
	return lines
}

// outputLines returns the task's standard output, standard error and failure reason, wrapped to width.
func (p *screenState) outputLines(width int) (lines []string) {
	o := &p.detail.output
	for _, part := range []struct{ name, text string }{{"standard output", string(o.Stdout)}, {"standard error", string(o.Stderr)}, {"filch", render.TaskOutput(o, 0).Note}} {
		if part.text != "" {
			lines = append(append(lines, render.Cyan.Apply("── "+part.name)), render.WrapOutput(part.text, width)...)
		}
	}
	if len(lines) == 0 && o.State != "" {
		return []string{render.Faint.Apply("no output")}
	}
	return lines
}

// taskPanel returns the panel that lists the tasks of the screen's job.
func (p *screenState) taskPanel() panel {
	d := &p.detail.job
	all := panel{columns: render.TaskColumns(d)}
	for i := range d.Page {
		t := &d.Page[i]
		opens := &screenState{detailQuery: detailQuery{kind: screenOutput, jobID: p.jobID, taskIndex: t.Index}, title: p.title}
		all.rows = append(all.rows, panelRow{id: taskRowID(t.Index), cells: render.TaskCells(d, t, render.ShortJob(d.ID)), detailScreen: opens, task: t})
	}
	return all
}
