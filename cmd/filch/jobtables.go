package main

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/filchsched/filch/node/control"
)

// This file draws the tables of jobs, runs and tasks.

// jobName is what tables call a job.
func jobName(j *control.Job) string {
	return cmp.Or(control.NameOrProgram(j.Name, j.Runs), shortJob(j.ID))
}

func openTasks(j *control.Job) int { return j.Tasks - j.Done - j.Failed - j.Cancelled }

// leftCell is for how long a job may still take, or why it does not go on.
func leftCell(j *control.Job) cell {
	switch {
	case j.Ended != nil:
	case j.State != control.JobRunning:
		return cell{stateCell(j.State).text, math.Inf(1)}
	case j.Waits != "":
		return cell{yellow.on("waits"), math.Inf(1)}
	case j.LeftRange != nil:
		least, most := roundly(j.LeftRange[0]), roundly(j.LeftRange[1])
		if least == most {
			return cell{"~" + most, j.LeftRange[1]}
		}
		return cell{least + "-" + most, j.LeftRange[1]}
	}
	return noValue
}

// shareCell shows the cores that a job holds beside its fair share, such as "7.6/8". It sorts by their ratio.
func shareCell(s *control.Share) cell {
	if s == nil {
		return noValue
	}
	return cell{control.FormatCores(s.Cores) + "/" + control.FormatCores(s.FairCores), s.Cores / max(s.FairCores, 0.01)}
}

// Columns that several tables have.
var (
	nameColumn   = column{head: "NAME", yield: itsMiddle}
	userColumn   = column{head: "USER", yield: itsMiddle, spare: 4, ifAny: true}
	tenantColumn = column{head: "TENANT", yield: itsMiddle, spare: 4, ifAny: true}
	runsColumn   = column{head: "RUNS", yield: itsEnd, spare: 9}
)

// jobTable draws jobs. The ID is short: it is good at their home.
func (p paper) jobTable(jobs []control.Job) string {
	var rows [][]cell
	for _, j := range jobs {
		runs := j.Runs
		if j.Next != "" {
			runs += ", continued as " + j.Next
		}
		rows = append(rows, []cell{
			textCell(shortJob(j.ID)), textCell(jobName(&j)), stateCell(j.State), countCell(j.Tasks), countCell(j.Done), failedCell(j.Failed), countCell(j.Cancelled),
			ageCell(j.Submitted, time.Now()), {text: took(j.Submitted, j.Ended)}, leftCell(&j), textCell(j.User), textCell(j.Tenant), textCell(runs),
		})
	}
	return p.table([]column{
		{head: "JOB"}, nameColumn, {head: "STATE"}, {head: "TASKS"}, {head: "DONE"}, {head: "FAILED"}, {head: "CANCELLED", spare: 6}, {head: "AGE", spare: 1}, {head: "TIME", spare: 5},
		{head: "LEFT", spare: 2, ifAny: true}, userColumn, tenantColumn, runsColumn,
	}, rows)
}

// taskTable draws the tasks of a job, under a line about the job. job is the word that names the job at the asked node.
func (p paper) taskTable(d *control.JobDetail, job string) string {
	rows := make([][]cell, len(d.Page))
	for i := range d.Page {
		rows[i] = taskCells(d, &d.Page[i], job)
	}
	id, name := d.ID, plain(jobName(&d.Job))
	counts := fmt.Sprintf("%s: %s, %d done, %d failed, %d cancelled", d.State, tasks(d.Tasks), d.Done, d.Failed, d.Cancelled)
	if p.width > 0 {
		id, name = job, shortened(name, max(goodName, p.width-len(job+counts)-2*columnGap))
	}
	return fmt.Sprintf("%s  %s  %s\n", id, name, counts) + p.table(taskColumns(d), rows)
}

// taskColumns are those of taskCells.
func taskColumns(d *control.JobDetail) []column {
	all := []column{{head: "TASK"}, {head: "STATE"}, {head: "EXIT"}, {head: "HOST", yield: itsMiddle}, {head: "TIME"}}
	if d.MemoryBytes > 0 {
		all = append(all, column{head: "MEMORY", spare: 1})
	}
	return append(all, column{head: "COMMAND", yield: itsEnd}, column{head: "REASON", yield: itsEnd, ifAny: true})
}

func taskCells(d *control.JobDetail, t *control.Task, job string) []cell {
	ran, state, reason := noValue, t.State, firstLine(t.Reason)
	if t.Ended != nil && t.Host != "" || t.State == control.TaskRunning && t.RanSeconds > 0 {
		ran = cell{duration(t.RanSeconds), t.RanSeconds}
	}
	if t.FrozenFor != "" {
		state, reason = "frozen", t.FrozenFor+" is using its core"
	}
	if t.Tries > 1 {
		reason = strings.TrimSuffix(fmt.Sprintf("%d tries; %s", t.Tries, reason), "; ")
	}
	row := []cell{{fmt.Sprintf("%s/%d", plain(job), t.Index), -float64(t.Index)}, stateCell(state), exitCell(t), nodeCell(t.Host), ran}
	if d.MemoryBytes > 0 {
		row = append(row, cell{usedOf(t.PeakBytes, d.MemoryBytes), float64(t.PeakBytes)})
	}
	return append(row, textCell(clipped(t.Runs)), cell{text: plain(clipped(reason))})
}

func exitCell(t *control.Task) cell {
	if t.Exit == nil || t.State == control.TaskCancelled {
		return noValue
	}
	return countCell(*t.Exit)
}

// runTable draws runs.
func (p paper) runTable(runs []control.Run) string {
	var rows [][]cell
	for _, r := range runs {
		state := control.JobRunning
		if r.Ended != nil {
			state = "ended"
		}
		rows = append(rows, []cell{
			textCell(r.ID[:min(len(r.ID), shortRun)]), textCell(r.Name), stateCell(state), ageCell(r.Started, time.Now()), {text: took(r.Started, r.Ended)},
			textCell(r.User), textCell(r.Tenant), textCell(clipped(r.Runs)),
		})
	}
	return p.table([]column{{head: "RUN"}, nameColumn, {head: "STATE"}, {head: "AGE"}, {head: "TIME"}, userColumn, tenantColumn, {head: "RUNS", yield: itsEnd}}, rows)
}

// An openJob is a job or a run that is under way.
type openJob struct {
	control.Job
	home     string
	run      string // its ID; "": it is a job
	homeLost bool   // the counts are the last ones that the home has announced
}

// runAsJob returns what a run has in common with a job.
func runAsJob(r *control.Run) control.Job {
	return control.Job{
		ID: r.Job, Name: r.Name, Runs: r.Runs, State: control.JobRunning, Tasks: r.Tasks, Done: r.Done, Failed: r.Failed, Cancelled: r.Cancelled, Running: r.Running,
		LeftRange: r.LeftRange, Submitted: r.Started, Ended: r.Ended, User: r.User, Tenant: r.Tenant, Share: r.Share,
	}
}

func openJobs(work control.AllWork) (all []openJob) {
	for _, n := range work.Nodes {
		for _, j := range n.Jobs {
			all = append(all, openJob{Job: j, home: n.Node})
		}
		for _, r := range n.Runs {
			all = append(all, openJob{Job: runAsJob(&r), home: n.Node, run: r.ID})
		}
	}
	return all
}

// workTable draws a line for each job and run of the cluster, and says what is not in it.
func (p paper) workTable(all control.AllWork) string {
	var rows [][]cell
	for _, j := range openJobs(all) {
		rows = append(rows, []cell{
			nodeCell(j.home), textCell(cmp.Or(j.run[:min(len(j.run), shortRun)], shortJob(j.ID))), textCell(jobName(&j.Job)), stateCell(j.State), countCell(j.Tasks),
			countCell(openTasks(&j.Job)), failedCell(j.Failed), ageCell(j.Submitted, time.Now()), leftCell(&j.Job), textCell(j.User), textCell(j.Tenant), textCell(clipped(j.Runs)),
		})
	}
	text := p.table([]column{
		{head: "NODE", yield: itsMiddle}, {head: "JOB"}, nameColumn, {head: "STATE"}, {head: "TASKS"}, {head: "OPEN"}, {head: "FAILED"}, {head: "AGE", spare: 5},
		{head: "LEFT", spare: 1, ifAny: true}, userColumn, tenantColumn, runsColumn,
	}, rows)
	for _, n := range all.Nodes {
		if n.More > 0 {
			text += fmt.Sprintf("%s has %d more jobs that are not listed\n", plain(n.Node), n.More)
		}
	}
	text += silentText(all.Silent, "cannot list this node's jobs")
	if all.Unasked > 0 {
		text += fmt.Sprintf("%d more nodes have jobs but were not queried\n", all.Unasked)
	}
	return text
}
