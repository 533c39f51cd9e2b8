package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
)

// This file draws the failures of the last day, for "filch jobs --all --state failed" and "filch top".

// ExplainedFailures are failures with the last line that the first failed task of each job has printed.
type ExplainedFailures struct {
	control.Failures
	// LastOutputLines maps the ID of a task to its last line of output. The line is "" if the task printed nothing, or if the
	// node refused to return the output.
	LastOutputLines map[string]string
}

// Reason returns why the first failed task of a job failed. That is the reason that filch recorded, or else the task's
// last line of output, or else its command.
func (e *ExplainedFailures) Reason(f *control.FailedJob) string {
	if len(f.First) == 0 {
		return f.Runs
	}
	t := &f.First[0]
	const maxRunes = 200
	why := []rune(cmp.Or(firstLine(t.Reason), e.LastOutputLines[t.ID], t.Runs))
	return string(why[:min(len(why), maxRunes)])
}

// OutlivedItsNode reports whether a run outlived its node, which therefore did not count its later tasks.
func OutlivedItsNode(f *control.FailedJob) bool { return f.Run != "" && f.State == control.JobLost }

var failureColumns = []Column{
	{Head: "TASK"}, {Head: "NAME", Shorten: CutMiddle}, {Head: "STATE", DropOrder: 3}, {Head: "FAILED"}, {Head: "AGO"}, {Head: "EXIT", DropOrder: 1}, {Head: "HOST", Shorten: CutMiddle, DropOrder: 2},
	{Head: "USER", Shorten: CutMiddle, DropOrder: 5, OmitIfEmpty: true}, {Head: "TENANT", Shorten: CutMiddle, DropOrder: 4, OmitIfEmpty: true}, {Head: "WHY", Shorten: CutEnd},
}

// FailuresText draws a row for each job with its first failed task, followed by the lost nodes and notes on missing
// data.
func (p Page) FailuresText(e *ExplainedFailures, members []control.Member, now time.Time) string {
	var rows [][]Cell
	hint, alone := "", ""
	for i := range e.Jobs {
		f := &e.Jobs[i]
		job := QualifiedJobRef(members, f.ID)
		if f.Run != "" {
			job = strings.TrimSuffix(job, ShortJob(f.ID)) + f.Run[:min(len(f.Run), shortRunIDLength)]
		}
		word, exit, host := job, NoValue, NoValue
		if len(f.First) > 0 {
			t := &f.First[0]
			word, exit, host = fmt.Sprint(job, "/", t.Index), exitCodeCell(t), NodeCell(t.Host)
		}
		if f.Outputs && len(f.First) > 0 && hint == "" {
			hint = fmt.Sprintf("to see a task's output: filch logs %s\nto see the output of all failed tasks in its job: filch logs --state failed %s\n", word, job)
		}
		state := StateCell(f.State)
		if OutlivedItsNode(f) {
			state = TextCell("alone")
			alone += job + ": the node stopped during this run; if the run continued, its later tasks are not counted\n"
		}
		failed := Cell{Text: fmt.Sprintf("%s/%d", FailedCell(f.Failed-f.Recovered).Text, f.Tasks)}
		rows = append(rows, []Cell{
			TextCell(word), TextCell(JobName(&f.Job)), state, failed, AgeCell(f.Last, now), exit, host, TextCell(f.User), TextCell(f.Tenant), TextCell(e.Reason(f)),
		})
	}
	text := p.Table(failureColumns, rows) + alone
	for _, l := range e.Lost {
		if l.Crashed {
			text += fmt.Sprintf("%s crashed or was killed, and started again %s ago\n", NodeCell(l.Node).Text, AgeCell(l.At, now).Text)
			continue
		}
		text += fmt.Sprintf("%s was lost %s ago", NodeCell(l.Node).Text, AgeCell(l.At, now).Text)
		if l.Back != nil {
			text += ", and came back after " + RoughDuration(l.Back.Sub(l.At).Seconds())
		} else if with := JobsOfLostNode(&l); with != "" {
			text += ": " + Sanitize(with)
		}
		text += "\n"
	}
	if e.More > 0 {
		text += fmt.Sprintf("%s failed: list a node's failed jobs with \"filch jobs --home NODE --state failed\"\n", plural.Count(e.More, "more job"))
	}
	text += UnresponsiveNodesText(e.Silent, "cannot list this node's failures")
	if e.Unasked > 0 {
		text += fmt.Sprintf("%s %s not queried and may also have failures\n", plural.Count(e.Unasked, "more node"), plural.Choose(e.Unasked, "was", "were"))
	}
	return text + hint
}

// QualifiedJobRef is like JobRef, but always includes the node's name. It suits tables with jobs of several home
// nodes.
func QualifiedJobRef(members []control.Member, id string) string {
	others := slices.Clone(members)
	for i := range others {
		others[i].Self = false
	}
	if word := JobRef(others, id); word != id {
		return word
	}
	return JobRef(members, id)
}

// JobsOfLostNode describes the jobs whose home node was lost. It returns "" if there are none.
func JobsOfLostNode(l *control.LostNode) string {
	var jobs []string
	for _, j := range l.Jobs {
		about := fmt.Sprintf("%s (%d/%d done", ShortJob(j.ID), j.Done, j.Tasks)
		if j.Failed > 0 {
			about += fmt.Sprintf(", %d failed", j.Failed)
		}
		jobs = append(jobs, about+") "+JobName(&j))
	}
	if l.MoreJobs > 0 {
		jobs = append(jobs, fmt.Sprint(l.MoreJobs, " more"))
	}
	if len(jobs) == 0 {
		return ""
	}
	return "home node of " + strings.Join(jobs, ", ")
}

// UnresponsiveNodesText returns a line for each of the first few nodes that did not answer. Each line includes consequence,
// which tells the user what information is missing.
func UnresponsiveNodesText(all []control.Silent, consequence string) (text string) {
	for i, s := range all {
		if i == maxNodesListed {
			return text + fmt.Sprintf("%s did not answer\n", plural.Count(len(all)-i, "more node"))
		}
		text += fmt.Sprintf("%s: %s: %s\n", NodeCell(s.Node).Text, consequence, Sanitize(s.Why))
	}
	return text
}
