package top

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// This file builds the panels of "filch top" from a clusterState.

// panelsFor returns the panels of a screen for a terminal of the given width. width is 0 if there is no terminal.
func (v *clusterState) panelsFor(p *screenState, width int) []panel {
	switch p.kind {
	case screenTasks:
		return []panel{p.taskPanel()}
	case screenCommands:
		return []panel{v.commandPanel(p)}
	case screenOutput:
		return nil
	}
	gaugeWidth := min(max(cmp.Or(width, 150)/15, 5), 12)
	return []panel{v.troublePanel(), v.jobPanel(gaugeWidth), v.nodePanel(gaugeWidth), v.commandPanel(p)}
}

// newTasksScreen returns a screen that lists a job's tasks in the given state, or all its tasks if state is "".
func newTasksScreen(j *control.Job, state string) *screenState {
	return &screenState{detailQuery: detailQuery{kind: screenTasks, jobID: j.ID, taskState: state}, title: render.JobName(j)}
}

var troubleColumns = []render.Column{{Head: "TROUBLE", Shorten: render.CutMiddle}, {Head: "AGO"}, {Head: "WHAT"}, {Head: "WHY", Shorten: render.CutEnd}}

// troublePanel lists the nodes that need attention, followed by the failures of the last day, latest first.
func (v *clusterState) troublePanel() panel {
	p := panel{columns: troubleColumns}
	ofNode := func(id, name string, at *time.Time, what, why string) {
		ago := render.NoValue
		if at != nil {
			ago = render.AgeCell(*at, v.now)
		}
		p.rows = append(p.rows, panelRow{id: fmt.Sprint("trouble ", id, what, at), cells: []render.Cell{render.NodeCell(name), ago, {Text: what}, render.TextCell(why)}})
	}
	failures := &v.failures.value
	for _, l := range failures.Lost {
		if l.Back == nil {
			ofNode(l.NodeID, l.Node, &l.At, render.Red.Apply("node lost"), render.JobsOfLostNode(&l))
		}
	}
	for _, m := range v.members.value {
		name, g := cmp.Or(m.Name, m.ID), m.Gauges
		switch {
		case m.State == control.StateFailed && !slices.ContainsFunc(failures.Lost, func(l control.LostNode) bool { return l.NodeID == m.ID && l.Back == nil }):
			ofNode(m.ID, name, m.Gone, render.Red.Apply("node lost"), "")
		case m.State == control.StateSuspect:
			ofNode(m.ID, name, nil, render.Red.Apply("no answer"), "the node may be down")
		case m.State == control.StateAlive && g != nil:
			if g.DiskFilling {
				ofNode(m.ID, name, nil, render.Red.Apply("disk filling"), render.DescribeDiskSpace(g))
			}
			if g.Slow && g.Speed != nil {
				ofNode(m.ID, name, nil, render.Yellow.Apply("slow"), fmt.Sprintf("tasks take %.1f times as long as elsewhere", 1 / *g.Speed))
			}
		}
	}
	named := make(map[string]bool)
	for _, s := range slices.Concat(v.work.value.Silent, failures.Silent) {
		if !named[s.Node] {
			named[s.Node] = true
			ofNode(s.Node, s.Node, nil, render.Yellow.Apply("jobs unknown"), s.Why)
		}
	}
	if n := max(v.work.value.Unasked, failures.Unasked); n > 0 {
		ofNode("", plural.Count(n, "node"), nil, render.Yellow.Apply("jobs unknown"), "too many nodes have jobs to query them all")
	}
	if err := v.failures.err; err != nil && v.members.err == nil {
		ofNode("", "failures", nil, render.Yellow.Apply("unknown"), err.Error())
	}
	for i := range failures.Jobs {
		p.rows = append(p.rows, v.failureRow(&failures.Jobs[i]))
	}
	for _, l := range failures.Lost {
		if l.Crashed {
			ofNode(l.NodeID, l.Node, &l.At, render.Yellow.Apply("crashed"), "it stopped without shutting down, and has started again")
		} else if l.Back != nil {
			ofNode(l.NodeID, l.Node, &l.At, render.Yellow.Apply("was lost"), "back after "+render.RoughDuration(l.Back.Sub(l.At).Seconds()))
		}
	}
	return p
}

func (v *clusterState) failureRow(f *control.FailedJob) panelRow {
	why := v.failures.value.Reason(f)
	if len(f.First) > 0 && f.First[0].Exit != nil {
		why = strings.TrimPrefix(why, f.First[0].Host+": ")
		why = strings.TrimSuffix(fmt.Sprintf("exit %d on %s: %s", *f.First[0].Exit, cmp.Or(render.ShortNode(f.First[0].Host), "no node"), why), ": ")
	}
	if render.OutlivedItsNode(f) {
		why = "the run continued without its node, later tasks not counted; " + why
	}
	what := render.Cell{Text: render.Red.Apply(fmt.Sprintf("%d/%d failed", f.Failed-f.Recovered, f.Tasks)), Rank: float64(f.Failed - f.Recovered)}
	r := panelRow{id: "failure " + f.ID, cells: []render.Cell{render.TextCell(render.JobName(&f.Job)), render.AgeCell(f.Last, v.now), what, render.TextCell(why)}}
	if f.Outputs {
		r.detailScreen, r.job, r.homeNode = newTasksScreen(&f.Job, control.TaskFailed), &f.Job, f.Home
	}
	return r
}

// unfinishedJobs returns the cluster's unfinished jobs and runs, including the jobs that were running when their home
// node was lost.
func (v *clusterState) unfinishedJobs() []render.OpenJob {
	all := render.OpenJobs(v.work.value)
	for _, l := range v.failures.value.Lost {
		for _, j := range l.Jobs {
			if j.State == control.JobRunning && !slices.ContainsFunc(all, func(o render.OpenJob) bool { return o.ID == j.ID }) {
				all = append(all, render.OpenJob{Job: j, Home: l.Node, HomeLost: true})
			}
		}
	}
	return all
}

var topJobColumns = []render.Column{
	{Head: "JOB", Shorten: render.CutMiddle}, {Head: "HOME", Shorten: render.CutMiddle, DropOrder: 3}, {Head: "USER", Shorten: render.CutMiddle, DropOrder: 6, OmitIfEmpty: true},
	{Head: "TENANT", Shorten: render.CutMiddle, DropOrder: 5, OmitIfEmpty: true}, {Head: "ENDED"}, {Head: "RUN", DropOrder: 1}, {Head: "FAILED"}, {Head: "PROGRESS", DropOrder: 2}, {Head: "LEFT"},
	{Head: "WHY", Shorten: render.CutEnd, DropOrder: 4, OmitIfEmpty: true}, {Head: "CORES/FAIR", DropOrder: 3, OmitIfEmpty: true},
}

func (v *clusterState) jobPanel(gaugeWidth int) panel {
	p := panel{columns: topJobColumns}
	for _, j := range v.unfinishedJobs() {
		ended := j.Tasks - render.OpenTasks(&j.Job)
		share := float64(ended) / float64(max(1, j.Tasks))
		r := panelRow{id: "job " + cmp.Or(j.ID, j.Run), cells: []render.Cell{
			render.TextCell(render.JobName(&j.Job)), render.NodeCell(j.Home), render.TextCell(j.User), render.TextCell(j.Tenant), {Text: fmt.Sprintf("%d/%d", ended, j.Tasks), Rank: float64(ended)},
			render.CountCell(j.Running), render.FailedCell(j.Failed), {Text: render.Gauge(share, 2*gaugeWidth, render.Green), Rank: share}, render.TimeLeftCell(&j.Job),
			render.TextCell(cmp.Or(j.Paused, j.Waits, j.Share.Waits())), fairShareCell(j.Share),
		}}
		switch {
		case j.HomeLost:
			r.cells[5], r.cells[8], r.cells[10] = render.NoValue, render.Cell{Text: render.Red.Apply("home lost"), Rank: math.Inf(1)}, render.NoValue
		case j.Run != "":
			r.detailScreen = &screenState{detailQuery: detailQuery{kind: screenCommands}, title: render.JobName(&j.Job), runJobID: cmp.Or(j.ID, j.Run)}
		default:
			r.detailScreen, r.job, r.homeNode = newTasksScreen(&j.Job, ""), &j.Job, j.Home
		}
		p.rows = append(p.rows, r)
	}
	return p
}

var topNodeColumns = []render.Column{
	{Head: "NODE", Shorten: render.CutMiddle}, {Head: "CORES", DropOrder: 2}, {Head: "CPU"}, {Head: "MEMORY"}, {Head: "DISK", DropOrder: 1}, {Head: "SPEED", DropOrder: 3, OmitIfEmpty: true},
	{Head: "QUEUED", DropOrder: 6}, {Head: "GPUS", Shorten: render.CutEnd, DropOrder: 4, OmitIfEmpty: true}, {Head: "NOW", Shorten: render.CutEnd, DropOrder: 5},
}

func (v *clusterState) nodePanel(gaugeWidth int) panel {
	p := panel{columns: topNodeColumns}
	for i := range v.members.value {
		m := &v.members.value[i]
		if m.State == control.StateLeft {
			continue
		}
		name, g := cmp.Or(m.Name, m.ID), render.CurrentGauges(m)
		// Prefer the figures from the activity poll, which are newer than the node's gossip.
		if u := v.activity.value[m.ID].Use; u != nil && u.CPUPercent != nil && m.State == control.StateAlive {
			percent := int(*u.CPUPercent)
			g.CPUPercent, g.MemoryBytes, g.MemoryFreeBytes = &percent, u.MemoryBytes, u.MemoryFreeBytes
		}
		memory := render.NoValue
		if share, known := render.MemoryShare(&g); known {
			memory = render.PercentCell(share, gaugeWidth, render.FullnessTint(share))
		}
		p.rows = append(p.rows, panelRow{id: "node " + m.ID, node: m, detailScreen: &screenState{detailQuery: detailQuery{kind: screenCommands}, title: name, nodeID: m.ID}, cells: []render.Cell{
			render.NodeCell(name), v.coresCell(m, 3*gaugeWidth), render.CPUCell(&g, gaugeWidth), memory, render.DiskCell(&g), render.SpeedCell(&g), render.LoadCell(m), render.DeviceJobsCell(&g), render.TextCell(v.describeRunningJobs(m)),
		}})
	}
	return p
}

// coreLetterByLevel maps the distance to a task's home node to the letter that marks the task's cores.
var coreLetterByLevel = map[string]byte{"self": 'o', "host": 'r', "rack": 'r', "zone": 'z'}

// coresCell returns a cell with one letter for each core of a node. If the node has more than maxLetters cores, the
// cell shows a count for each letter instead, as in "12o 4.".
func (v *clusterState) coresCell(m *control.Member, maxLetters int) render.Cell {
	if m.State == control.StateFailed {
		return render.Cell{Text: render.Red.Apply("lost"), Rank: -1}
	}
	letters := make([]byte, 0, min(m.Cores, maxLetters))
	add := func(letter byte, n int) {
		letters = append(letters, bytes.Repeat([]byte{letter}, max(0, min(n, m.Cores-len(letters))))...)
	}
	silent := m.State != control.StateAlive || m.FreeCores == nil || m.Load == nil
	if a, hasActivity := v.activity.value[m.ID]; hasActivity && !silent && a.More == 0 {
		for _, r := range a.Running {
			letter := cmp.Or(coreLetterByLevel[jobOfTask(&a, &r).Level], 'f')
			for _, cores := range r.Cores {
				if r.FrozenFor == "" { // the cores of a frozen task are in use by another task
					add(letter, cores[1])
				}
			}
		}
		slices.Sort(letters)
	} else if !silent {
		add('*', busyCores(m))
	}
	busy, colour := float64(len(letters)), render.Cyan
	switch {
	case silent:
		add('?', m.Cores)
		colour = render.Yellow
	case m.Cordoned || m.NotLending != "":
		add('-', m.Cores)
		colour = render.Yellow
	}
	add('.', m.Cores)
	if m.Cores <= maxLetters {
		return render.Cell{Text: colour.Apply(render.DashIfBlank(string(letters))), Rank: busy}
	}
	var parts []string
	for len(letters) > 0 {
		n := bytes.LastIndexByte(letters, letters[0]) + 1
		parts, letters = append(parts, fmt.Sprintf("%d%c", n, letters[0])), letters[n:]
	}
	return render.Cell{Text: colour.Apply(strings.Join(parts, " ")), Rank: busy}
}

// jobOfTask returns the job of a running task, or the zero value if the node did not report the job.
func jobOfTask(a *control.Activity, t *control.ActiveTask) control.ActiveJob {
	if t.Job < 0 || t.Job >= len(a.Jobs) {
		return control.ActiveJob{}
	}
	return a.Jobs[t.Job]
}

// describeRunningJobs lists the jobs that have tasks on a node, each with its number of running tasks.
func (v *clusterState) describeRunningJobs(m *control.Member) string {
	a := v.activity.value[m.ID]
	var order []string
	counts := make(map[string]int) // by job name; frozen tasks are counted separately
	for _, r := range a.Running {
		j := jobOfTask(&a, &r)
		name := render.ShortenMiddle(control.NameOrProgram(j.Name, j.Runs), 2*render.PreferredNameWidth)
		if r.FrozenFor != "" {
			name = "frozen " + name
		}
		if counts[name]++; counts[name] == 1 {
			order = append(order, name)
		}
	}
	slices.Sort(order)
	for i, name := range order {
		order[i] = fmt.Sprint(name, " ", counts[name])
	}
	return strings.Join(order, ", ")
}

var commandColumns = []render.Column{
	{Head: "COMMAND", Shorten: render.CutEnd}, {Head: "MEMORY"}, {Head: "NODE", Shorten: render.CutMiddle}, {Head: "JOB", Shorten: render.CutMiddle, DropOrder: 1}, {Head: "TASK", DropOrder: 4},
	{Head: "USER", Shorten: render.CutMiddle, DropOrder: 6, OmitIfEmpty: true}, {Head: "TENANT", Shorten: render.CutMiddle, DropOrder: 5, OmitIfEmpty: true}, {Head: "TIME", DropOrder: 3},
	{Head: "GPUS", Shorten: render.CutEnd, DropOrder: 2, OmitIfEmpty: true},
}

// commandPanel lists the running commands by descending memory use. If the screen belongs to a node or a run, the panel
// has only the commands of that node or run.
func (v *clusterState) commandPanel(at *screenState) panel {
	p := panel{columns: commandColumns, softRowLimit: 2}
	for _, m := range v.members.value {
		a := v.activity.value[m.ID]
		for k, t := range a.Running {
			j := jobOfTask(&a, &t)
			if at.nodeID != "" && at.nodeID != m.ID || at.runJobID != "" && at.runJobID != j.ID {
				continue
			}
			name := control.NameOrProgram(j.Name, j.Runs)
			r := panelRow{id: fmt.Sprint("command ", m.ID, " ", j.ID, "/", t.Task), cells: []render.Cell{
				render.TextCell(render.OneLine(t.Runs)), render.BytesCell(t.MemoryBytes), render.NodeCell(a.Node), render.TextCell(name), {Text: fmt.Sprint(t.Task), Rank: -float64(t.Task)}, render.TextCell(j.User), render.TextCell(j.Tenant),
				{Text: render.RoughDuration(t.RanSeconds), Rank: t.RanSeconds}, render.TextCell(strings.Join(t.Devices, " ")),
			}}
			if t.Runs == control.Private {
				r.id, r.cells[4] = fmt.Sprint(r.id, " ", k), render.NoValue
			} else if slices.ContainsFunc(v.work.value.Nodes, func(w control.Work) bool {
				return slices.ContainsFunc(w.Runs, func(r control.Run) bool { return r.Job == j.ID })
			}) {
				// A run numbers its tasks from 1. Its output goes to its own terminal, so the row has no screen to
				// open.
				r.cells[4].Text = fmt.Sprint(t.Task + 1)
			} else if j.ID != "" {
				r.detailScreen = &screenState{detailQuery: detailQuery{kind: screenOutput, jobID: j.ID, taskIndex: int(t.Task)}, title: name}
			}
			p.rows = append(p.rows, r)
		}
	}
	p.filterAndSort("", sortOrder{column: "MEMORY"})
	return p
}

// fairShareCell shows the number of cores that a job is using and its fair share, as in "7.6/8". The cell sorts by
// their ratio.
func fairShareCell(s *control.Share) render.Cell {
	if s == nil {
		return render.NoValue
	}
	return render.Cell{Text: control.FormatCores(s.Cores) + "/" + control.FormatCores(s.FairCores), Rank: s.Cores / max(s.FairCores, 0.01)}
}
