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
	"github.com/filchsched/filch/node/control"
)

// This file has the places that Enter leads to in "filch top": the tasks of a job, the output of a task, the commands of a node or a run.

// A placeKind is what a place shows, as the line of keys names it. "" is the whole cluster.
type placeKind string

const (
	placeTasks    placeKind = "tasks"
	placeOutput   placeKind = "output"
	placeCommands placeKind = "commands"
)

// A topQuery is what a place asks the home of a job for.
type topQuery struct {
	kind  placeKind
	job   string // ID
	state string // of the tasks; "": any
	from  int    // index of the first task, or of the one with the output
}

// A topPlace is one screen.
type topPlace struct {
	topQuery
	title     string
	node, run string // of the commands: a member's ID, or Run.Job

	chosen   string // ID of a row
	filter   string
	scrolled int // lines from the end of an output

	detail  topDetail // the last answer
	reading bool      // a request is under way
}

// A topDetail is the answer to a topQuery.
type topDetail struct {
	to     topQuery
	at     time.Time
	job    control.JobDetail
	output control.Output
	err    error
}

// refresh asks for what the place shows, if that is due; nil: it is not.
func (m *topModel) refresh() tea.Cmd {
	p, ctx, client := &m.place, m.ctx, m.client
	q, ended := p.topQuery, p.detail.job.Ended != nil || p.detail.output.Ended != nil
	if q.job == "" || p.reading || ended || !p.detail.at.IsZero() && m.view.now.Sub(p.detail.at) < refreshPeriod/2 {
		return nil
	}
	p.reading = true
	return func() tea.Msg {
		ctx, cancel := context.WithTimeout(ctx, topPatience)
		defer cancel()
		d := topDetail{to: q}
		if q.kind == placeTasks {
			d.job, d.err = readTaskPage(ctx, client, q)
		} else {
			d.job, d.output, d.err = readOutput(ctx, client, q)
		}
		d.at = time.Now()
		return d
	}
}

// readTaskPage returns at most TasksPerPage tasks, and at least one if the job has any in that state.
func readTaskPage(ctx context.Context, client *control.Client, q topQuery) (d control.JobDetail, err error) {
	for from := q.from; ; from = d.Next {
		if d, err = client.TasksIn(ctx, q.job, from, cli.TasksPerPage, strings.Fields(q.state)); err != nil || len(d.Page) > 0 || d.Next == 0 {
			return d, err
		}
	}
}

// readOutput returns what a task has printed, or has printed so far.
func readOutput(ctx context.Context, client *control.Client, q topQuery) (d control.JobDetail, o control.Output, err error) {
	if d, err = client.Job(ctx, q.job, q.from, 1); err != nil || len(d.Page) == 0 {
		return d, o, err
	}
	switch o.Task = d.Page[0]; o.State {
	case control.TaskWaiting:
	case control.TaskRunning:
		var now control.Outputs
		now, err = client.Outputs(ctx, q.job, control.Tasks{{First: q.from, Last: q.from}}, 0, control.SeenNothing, time.Second)
		for _, printed := range append(now.Running, now.Outputs...) {
			o.Stdout, o.Stderr = printed.Stdout, printed.Stderr
		}
	default:
		o, err = client.Output(ctx, q.job, q.from)
	}
	return d, o, err
}

// take stores an answer to the place's query. After an error the answer before stays on the screen.
func (p *topPlace) take(d topDetail) {
	switch {
	case d.to != p.topQuery:
		return
	case d.err != nil:
		p.detail.err, p.detail.at = d.err, d.at
	default:
		p.detail = d
		if len(d.job.Page) > 0 && !slices.ContainsFunc(d.job.Page, func(t control.Task) bool { return taskRowID(t.Index) == p.chosen }) {
			p.chosen = taskRowID(d.job.Page[0].Index)
		}
	}
	p.reading = false
}

func taskRowID(index int) string { return fmt.Sprint("task ", index) }

// statesInTurn are those that f shows, one after the other.
var statesInTurn = []string{"", control.TaskFailed, control.TaskRunning, control.TaskWaiting, control.TaskDone, control.TaskCancelled}

// turn shows the tasks in the next state (f), or the next page (n), and after the last page the first.
func (p *topPlace) turn(key string) {
	if p.kind != placeTasks {
		return
	}
	if key == "f" {
		p.state, p.from = statesInTurn[(slices.Index(statesInTurn, p.state)+1)%len(statesInTurn)], 0
	} else {
		p.from = p.detail.job.Next
	}
	p.detail, p.reading, p.chosen = topDetail{}, false, ""
}

// heading returns the lines that say what the place shows.
func (p *topPlace) heading(width int) (lines []string) {
	titled := func(rest string) string {
		return render.Bold.Apply(render.ShortenMiddle(render.Sanitize(p.title), max(width-ansi.StringWidth(rest), render.PreferredNameWidth))) + rest
	}
	d, o := &p.detail.job, &p.detail.output
	switch {
	case p.kind == "":
		return nil
	case p.kind == placeCommands:
		lines = []string{titled(": running commands")}
	case d.ID == "" && p.detail.err == nil:
		lines = []string{titled(": loading …")}
	case d.ID == "":
		lines = []string{titled("")}
	case p.kind == placeTasks:
		lines = []string{titled(fmt.Sprintf(": %s, %d done, %s failed; shown: %s", render.TaskCount(d.Tasks), d.Done, render.FailedCell(d.Failed).Text, cmp.Or(p.state, "all")))}
	default:
		about := fmt.Sprintf(", task %d: %s", p.from, render.StateCell(o.State).Text)
		if o.Host != "" {
			about += " on " + render.NodeCell(o.Host).Text
		}
		if o.Exit != nil {
			about += fmt.Sprint(", exit ", *o.Exit)
		}
		lines = []string{titled(about), render.Faint.Apply(ansi.Truncate("$ "+render.Sanitize(o.Runs), width, "…"))}
	}
	if err := p.detail.err; err != nil {
		for _, line := range render.WrapOutput(err.Error(), width) {
			lines = append(lines, render.Red.Apply(line))
		}
	}
	return lines
}

// outputLines returns standard output, standard error and the reason of a failure, wrapped.
func (p *topPlace) outputLines(width int) (lines []string) {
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

// taskPanel lists the tasks of the place's job.
func (p *topPlace) taskPanel() panel {
	d := &p.detail.job
	all := panel{columns: render.TaskColumns(d)}
	for i := range d.Page {
		t := &d.Page[i]
		opens := &topPlace{topQuery: topQuery{kind: placeOutput, job: p.job, from: t.Index}, title: p.title}
		all.rows = append(all.rows, topRow{id: taskRowID(t.Index), cells: render.TaskCells(d, t, render.ShortJob(d.ID)), opens: opens})
	}
	return all
}
