package main

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/node/control"
)

// This file makes the tables of "filch top" from a view.

// panelsOf returns the tables of a place, for a screen of that width; 0: there is no screen.
func (v *topView) panelsOf(p *topPlace, width int) []panel {
	switch p.kind {
	case placeTasks:
		return []panel{p.taskPanel()}
	case placeCommands:
		return []panel{v.commandPanel(p)}
	case placeOutput:
		return nil
	}
	meter := min(max(cmp.Or(width, 150)/15, 5), 12)
	return []panel{v.troublePanel(), v.jobPanel(meter), v.nodePanel(meter), v.commandPanel(p)}
}

// tasksOfJob is the place with a job's tasks in a state.
func tasksOfJob(j *control.Job, state string) *topPlace {
	return &topPlace{topQuery: topQuery{kind: placeTasks, job: j.ID, state: state}, title: jobName(j)}
}

var troubleColumns = []column{{head: "TROUBLE", yield: itsMiddle}, {head: "AGO"}, {head: "WHAT"}, {head: "WHY", yield: itsEnd}}

// troublePanel lists nodes that need care, and then the failures of the last day, the latest first.
func (v *topView) troublePanel() panel {
	p := panel{columns: troubleColumns}
	ofNode := func(id, name string, at *time.Time, what, why string) {
		ago := noValue
		if at != nil {
			ago = ageCell(*at, v.now)
		}
		p.rows = append(p.rows, topRow{id: fmt.Sprint("trouble ", id, what, at), cells: []cell{nodeCell(name), ago, {text: what}, textCell(why)}})
	}
	failures := &v.failures.is
	for _, l := range failures.Lost {
		if l.Back == nil {
			ofNode(l.NodeID, l.Node, &l.At, red.on("node lost"), lostWith(&l))
		}
	}
	for _, m := range v.members.is {
		name, g := cmp.Or(m.Name, m.ID), m.Gauges
		switch {
		case m.State == control.StateFailed && !slices.ContainsFunc(failures.Lost, func(l control.LostNode) bool { return l.NodeID == m.ID && l.Back == nil }):
			ofNode(m.ID, name, m.Gone, red.on("node lost"), "")
		case m.State == control.StateSuspect:
			ofNode(m.ID, name, nil, red.on("no answer"), "the node may be down")
		case m.State == control.StateAlive && g != nil:
			if g.DiskFilling {
				ofNode(m.ID, name, nil, red.on("disk filling"), diskOutlook(g))
			}
			if g.Slow && g.Speed != nil {
				ofNode(m.ID, name, nil, yellow.on("slow"), fmt.Sprintf("tasks take %.1f times as long as elsewhere", 1 / *g.Speed))
			}
		}
	}
	named := make(map[string]bool)
	for _, s := range slices.Concat(v.work.is.Silent, failures.Silent) {
		if !named[s.Node] {
			named[s.Node] = true
			ofNode(s.Node, s.Node, nil, yellow.on("jobs unknown"), s.Why)
		}
	}
	if n := max(v.work.is.Unasked, failures.Unasked); n > 0 {
		ofNode("", fmt.Sprint(n, " nodes"), nil, yellow.on("jobs unknown"), "too many nodes have jobs to query them all")
	}
	if err := v.failures.err; err != nil && v.members.err == nil {
		ofNode("", "failures", nil, yellow.on("unknown"), err.Error())
	}
	for i := range failures.Jobs {
		p.rows = append(p.rows, v.failureRow(&failures.Jobs[i]))
	}
	for _, l := range failures.Lost {
		if l.Back != nil {
			ofNode(l.NodeID, l.Node, &l.At, yellow.on("was lost"), "back after "+roughly(l.Back.Sub(l.At).Seconds()))
		}
	}
	return p
}

func (v *topView) failureRow(f *control.FailedJob) topRow {
	why := v.failures.is.why(f)
	if len(f.First) > 0 && f.First[0].Exit != nil {
		why = strings.TrimSuffix(fmt.Sprintf("exit %d on %s: %s", *f.First[0].Exit, cmp.Or(shortNode(f.First[0].Host), "no node"), why), ": ")
	}
	if wentOnAlone(f) {
		why = "the run continued without its node, later tasks not counted; " + why
	}
	what := cell{red.on(fmt.Sprintf("%d/%d failed", f.Failed, f.Tasks)), float64(f.Failed)}
	r := topRow{id: "failure " + f.ID, cells: []cell{textCell(jobName(&f.Job)), ageCell(f.Last, v.now), what, textCell(why)}}
	if f.Outputs {
		r.opens, r.job, r.home = tasksOfJob(&f.Job, control.TaskFailed), &f.Job, f.Home
	}
	return r
}

// jobs returns the jobs and runs that are under way, and those that lost homes had.
func (v *topView) jobs() []openJob {
	all := openJobs(v.work.is)
	for _, l := range v.failures.is.Lost {
		for _, j := range l.Jobs {
			if j.State == control.JobRunning && !slices.ContainsFunc(all, func(o openJob) bool { return o.ID == j.ID }) {
				all = append(all, openJob{Job: j, home: l.Node, homeLost: true})
			}
		}
	}
	return all
}

var topJobColumns = []column{
	{head: "JOB", yield: itsMiddle}, {head: "HOME", yield: itsMiddle, spare: 3}, {head: "USER", yield: itsMiddle, spare: 6, ifAny: true},
	{head: "TENANT", yield: itsMiddle, spare: 5, ifAny: true}, {head: "ENDED"}, {head: "RUN", spare: 1}, {head: "FAILED"}, {head: "PROGRESS", spare: 2}, {head: "LEFT"},
	{head: "WHY", yield: itsEnd, spare: 4, ifAny: true}, {head: "CORES/FAIR", spare: 3, ifAny: true},
}

func (v *topView) jobPanel(meter int) panel {
	p := panel{columns: topJobColumns}
	for _, j := range v.jobs() {
		ended := j.Tasks - openTasks(&j.Job)
		share := float64(ended) / float64(max(1, j.Tasks))
		r := topRow{id: "job " + cmp.Or(j.ID, j.run), cells: []cell{
			textCell(jobName(&j.Job)), nodeCell(j.home), textCell(j.User), textCell(j.Tenant), {fmt.Sprintf("%d/%d", ended, j.Tasks), float64(ended)},
			countCell(j.Running), failedCell(j.Failed), {gauge(share, 2*meter, green), share}, leftCell(&j.Job),
			textCell(cmp.Or(j.Paused, j.Waits, j.Share.Waits())), shareCell(j.Share),
		}}
		switch {
		case j.homeLost:
			r.cells[5], r.cells[8], r.cells[10] = noValue, cell{red.on("home lost"), math.Inf(1)}, noValue
		case j.run != "":
			r.opens = &topPlace{topQuery: topQuery{kind: placeCommands}, title: jobName(&j.Job), run: cmp.Or(j.ID, j.run)}
		default:
			r.opens, r.job, r.home = tasksOfJob(&j.Job, ""), &j.Job, j.home
		}
		p.rows = append(p.rows, r)
	}
	return p
}

var topNodeColumns = []column{
	{head: "NODE", yield: itsMiddle}, {head: "CORES", spare: 2}, {head: "CPU"}, {head: "MEMORY"}, {head: "DISK", spare: 1}, {head: "SPEED", spare: 3, ifAny: true},
	{head: "QUEUED", spare: 6}, {head: "GPUS", yield: itsEnd, spare: 4, ifAny: true}, {head: "NOW", yield: itsEnd, spare: 5},
}

func (v *topView) nodePanel(meter int) panel {
	p := panel{columns: topNodeColumns}
	for i := range v.members.is {
		m := &v.members.is[i]
		name, g := cmp.Or(m.Name, m.ID), presentGauges(m)
		if u := v.activity.is[m.ID].Use; u != nil && u.CPUPercent != nil && m.State == control.StateAlive { // newer than what the node has announced
			percent := int(*u.CPUPercent)
			g.CPUPercent, g.MemoryBytes, g.MemoryFreeBytes = &percent, u.MemoryBytes, u.MemoryFreeBytes
		}
		memory := noValue
		if share, known := memoryShare(&g); known {
			memory = percentCell(share, meter, fullnessTint(share))
		}
		p.rows = append(p.rows, topRow{id: "node " + m.ID, node: m, opens: &topPlace{topQuery: topQuery{kind: placeCommands}, title: name, node: m.ID}, cells: []cell{
			nodeCell(name), v.coresOfNode(m, 3*meter), cpuCell(&g, meter), memory, diskCell(&g), speedCell(&g), loadCell(m), holdersCell(&g), textCell(v.runsNow(m)),
		}})
	}
	return p
}

// coreLetters are for tasks, by how far away their home is.
var coreLetters = map[string]byte{"self": 'o', levelHost: 'r', levelRack: 'r', levelZone: 'z'}

// coresOfNode draws a letter for each core. The letters of a node with more than most cores are counted.
func (v *topView) coresOfNode(m *control.Member, most int) cell {
	if m.State == control.StateFailed {
		return cell{red.on("lost"), -1}
	}
	letters := make([]byte, 0, min(m.Cores, most))
	add := func(letter byte, n int) {
		letters = append(letters, bytes.Repeat([]byte{letter}, max(0, min(n, m.Cores-len(letters))))...)
	}
	silent := m.State != control.StateAlive || m.FreeCores == nil || m.Load == nil
	if a, told := v.activity.is[m.ID]; told && !silent && a.More == 0 {
		for _, r := range a.Running {
			letter := cmp.Or(coreLetters[jobOfTask(&a, &r).Level], 'f')
			for _, cores := range r.Cores {
				if r.FrozenFor == "" { // else another task has them
					add(letter, cores[1])
				}
			}
		}
		slices.Sort(letters)
	} else if !silent {
		add('*', busyCores(m))
	}
	busy, colour := float64(len(letters)), cyan
	switch {
	case silent:
		add('?', m.Cores)
		colour = yellow
	case m.Cordoned:
		add('-', m.Cores)
		colour = yellow
	}
	add('.', m.Cores)
	if m.Cores <= most {
		return cell{colour.on(dash(string(letters))), busy}
	}
	var parts []string
	for len(letters) > 0 {
		n := bytes.LastIndexByte(letters, letters[0]) + 1
		parts, letters = append(parts, fmt.Sprintf("%d%c", n, letters[0])), letters[n:]
	}
	return cell{colour.on(strings.Join(parts, " ")), busy}
}

// jobOfTask returns the job of a task that runs; the zero job if the node has not named it.
func jobOfTask(a *control.Activity, t *control.ActiveTask) control.ActiveJob {
	if t.Job < 0 || t.Job >= len(a.Jobs) {
		return control.ActiveJob{}
	}
	return a.Jobs[t.Job]
}

// runsNow names the jobs that a node works at, with how many tasks of each run.
func (v *topView) runsNow(m *control.Member) string {
	a := v.activity.is[m.ID]
	var order []string
	counts := make(map[string]int) // by the name, and whether the tasks are frozen
	for _, r := range a.Running {
		j := jobOfTask(&a, &r)
		name := shortened(control.NameOrProgram(j.Name, j.Runs), 2*goodName)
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

var commandColumns = []column{
	{head: "COMMAND", yield: itsEnd}, {head: "MEMORY"}, {head: "NODE", yield: itsMiddle}, {head: "JOB", yield: itsMiddle, spare: 1}, {head: "TASK", spare: 4},
	{head: "USER", yield: itsMiddle, spare: 6, ifAny: true}, {head: "TENANT", yield: itsMiddle, spare: 5, ifAny: true}, {head: "TIME", spare: 3},
	{head: "GPUS", yield: itsEnd, spare: 2, ifAny: true},
}

// commandPanel lists what runs now, at the place's node or of its run if it has one, the most memory first.
func (v *topView) commandPanel(at *topPlace) panel {
	p := panel{columns: commandColumns, most: 2}
	for _, m := range v.members.is {
		a := v.activity.is[m.ID]
		for k, t := range a.Running {
			j := jobOfTask(&a, &t)
			if at.node != "" && at.node != m.ID || at.run != "" && at.run != j.ID {
				continue
			}
			name := control.NameOrProgram(j.Name, j.Runs)
			r := topRow{id: fmt.Sprint("command ", m.ID, " ", j.ID, "/", t.Task), cells: []cell{
				textCell(t.Runs), bytesCell(t.MemoryBytes), nodeCell(a.Node), textCell(name), {fmt.Sprint(t.Task), -float64(t.Task)}, textCell(j.User), textCell(j.Tenant),
				{roughly(t.RanSeconds), t.RanSeconds}, textCell(strings.Join(t.Devices, " ")),
			}}
			if t.Runs == control.Private {
				r.id, r.cells[4] = fmt.Sprint(r.id, " ", k), noValue
			} else if slices.ContainsFunc(v.work.is.Nodes, func(w control.Work) bool {
				return slices.ContainsFunc(w.Runs, func(r control.Run) bool { return r.Job == j.ID })
			}) {
				r.cells[4].text = fmt.Sprint(t.Task + 1) // as a run counts; its output goes to its terminal
			} else if j.ID != "" {
				r.opens = &topPlace{topQuery: topQuery{kind: placeOutput, job: j.ID, from: int(t.Task)}, title: name}
			}
			p.rows = append(p.rows, r)
		}
	}
	p.arrange("", sorting{by: "MEMORY"})
	return p
}
