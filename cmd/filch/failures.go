package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/node/control"
)

// This file reads and draws the failures of the last day, for "filch jobs --all --state failed" and "filch top".

// readFailures returns the failures since a time; the zero time stands for the last day.
func readFailures(ctx context.Context, c *control.Client, since time.Time) (control.Failures, error) {
	all, err := c.Failures(ctx, since)
	return all, needsUpgrade(err, "record failures")
}

// needsUpgrade explains the refusal of a node that lacks a route, and returns other errors as they are.
func needsUpgrade(err error, lacks string) error {
	if refusal := new(control.Error); errors.As(err, &refusal) && refusal.Reason == control.ReasonNotFound && strings.Contains(refusal.Message, "/"+control.Version+"/") {
		return fmt.Errorf("the node runs an earlier release of filch, which does not %s: upgrade it, or run this command on another machine", lacks)
	}
	return err
}

// explainedFailures are failures with the last line that the first failed task of each job has printed.
type explainedFailures struct {
	control.Failures
	lastWords map[string]string // by the task's ID; "": it printed nothing, or its output is refused
}

// Limits of explainFailures: each output has up to 128 KiB, and a frozen home holds no list up.
const (
	mostExplained   = 20
	explainPatience = time.Second
)

// explainFailures asks the homes of the latest failures for outputs, but for those that known has.
func explainFailures(ctx context.Context, c *control.Client, all control.Failures, known map[string]string) explainedFailures {
	ctx, cancel := context.WithTimeout(ctx, explainPatience)
	defer cancel()
	jobs := slices.DeleteFunc(slices.Clone(all.Jobs), func(f control.FailedJob) bool { return !f.Outputs || len(f.First) == 0 })
	jobs = jobs[:min(len(jobs), mostExplained)]
	words, answered := make([]string, len(jobs)), make([]bool, len(jobs))
	control.AtOnce(len(jobs), mostExplained, func(i int) {
		first := &jobs[i].First[0]
		if words[i], answered[i] = known[first.ID]; !answered[i] {
			o, err := c.Output(ctx, jobs[i].ID, first.Index)
			words[i], answered[i] = cmp.Or(lastPrinted(o.Stderr), lastPrinted(o.Stdout)), err == nil || !isAway(err)
		}
	})
	e := explainedFailures{all, make(map[string]string)}
	for i, f := range jobs {
		if answered[i] {
			e.lastWords[f.First[0].ID] = words[i]
		}
	}
	return e
}

// lastPrinted returns the last line of an output that is not blank.
func lastPrinted(output []byte) string {
	text := strings.TrimSpace(string(output))
	const whole = 0
	return strings.TrimSpace(strings.Join(wrapped(text[strings.LastIndexByte(text, '\n')+1:], whole), ""))
}

// why returns the reason that filch has recorded for a job's first failure, or else what the task printed last, or else its command.
func (e *explainedFailures) why(f *control.FailedJob) string {
	if len(f.First) == 0 {
		return f.Runs
	}
	t := &f.First[0]
	const most = 200 // letters
	why := []rune(cmp.Or(firstLine(t.Reason), e.lastWords[t.ID], t.Runs))
	return string(why[:min(len(why), most)])
}

// wentOnAlone reports whether a run outlived the process of its node, which then counted no more tasks.
func wentOnAlone(f *control.FailedJob) bool { return f.Run != "" && f.State == control.JobLost }

var failureColumns = []column{
	{head: "TASK"}, {head: "NAME", yield: itsMiddle}, {head: "STATE", spare: 3}, {head: "FAILED"}, {head: "AGO"}, {head: "EXIT", spare: 1}, {head: "HOST", yield: itsMiddle, spare: 2},
	{head: "USER", yield: itsMiddle, spare: 5, ifAny: true}, {head: "TENANT", yield: itsMiddle, spare: 4, ifAny: true}, {head: "WHY", yield: itsEnd},
}

// failuresText draws a row for each job with its first failed task, and then the lost nodes and what is not listed.
func (p paper) failuresText(e *explainedFailures, members []control.Member, now time.Time) string {
	var rows [][]cell
	hint, alone := "", ""
	for i := range e.Jobs {
		f := &e.Jobs[i]
		job := jobInCluster(members, f.ID)
		if f.Run != "" {
			job = strings.TrimSuffix(job, shortJob(f.ID)) + f.Run[:min(len(f.Run), shortRun)]
		}
		word, exit, host := job, noValue, noValue
		if len(f.First) > 0 {
			t := &f.First[0]
			word, exit, host = fmt.Sprint(job, "/", t.Index), exitCell(t), nodeCell(t.Host)
		}
		if f.Outputs && len(f.First) > 0 && hint == "" {
			hint = fmt.Sprintf("to see a task's output: filch logs %s\nto see the output of all failed tasks in its job: filch logs --state failed %s\n", word, job)
		}
		state := stateCell(f.State)
		if wentOnAlone(f) {
			state = textCell("alone")
			alone += job + ": the node stopped during this run; if the run continued, its later tasks are not counted\n"
		}
		failed := cell{text: fmt.Sprintf("%s/%d", failedCell(f.Failed).text, f.Tasks)}
		rows = append(rows, []cell{
			textCell(word), textCell(jobName(&f.Job)), state, failed, ageCell(f.Last, now), exit, host, textCell(f.User), textCell(f.Tenant), textCell(e.why(f)),
		})
	}
	text := p.table(failureColumns, rows) + alone
	for _, l := range e.Lost {
		text += fmt.Sprintf("%s was lost %s ago", nodeCell(l.Node).text, ageCell(l.At, now).text)
		if l.Back != nil {
			text += ", and came back after " + roughly(l.Back.Sub(l.At).Seconds())
		} else if with := lostWith(&l); with != "" {
			text += ": " + plain(with)
		}
		text += "\n"
	}
	if e.More > 0 {
		text += fmt.Sprintf("%d more jobs failed: list a node's failed jobs with \"filch jobs --home NODE --state failed\"\n", e.More)
	}
	text += silentText(e.Silent, "cannot list this node's failures")
	if e.Unasked > 0 {
		text += fmt.Sprintf("%d more nodes were not queried and may also have failures\n", e.Unasked)
	}
	return text + hint
}

// jobInCluster is jobAmong for a table of several homes: the jobs of the asked node have its name, too.
func jobInCluster(members []control.Member, id string) string {
	others := slices.Clone(members)
	for i := range others {
		others[i].Self = false
	}
	if word := jobAmong(others, id); word != id {
		return word
	}
	return jobAmong(members, id)
}

// lostWith names the jobs that a lost node was the home of; "": none.
func lostWith(l *control.LostNode) string {
	var jobs []string
	for _, j := range l.Jobs {
		about := fmt.Sprintf("%s (%d/%d done", shortJob(j.ID), j.Done, j.Tasks)
		if j.Failed > 0 {
			about += fmt.Sprintf(", %d failed", j.Failed)
		}
		jobs = append(jobs, about+") "+jobName(&j))
	}
	if l.MoreJobs > 0 {
		jobs = append(jobs, fmt.Sprint(l.MoreJobs, " more"))
	}
	if len(jobs) == 0 {
		return ""
	}
	return "home node of " + strings.Join(jobs, ", ")
}

// silentText has a line for each of the first nodes that did not answer, with what follows from that.
func silentText(all []control.Silent, follows string) (text string) {
	for i, s := range all {
		if i == maxNodesNamed {
			return text + fmt.Sprintf("%d more nodes did not answer\n", len(all)-i)
		}
		text += fmt.Sprintf("%s: %s: %s\n", nodeCell(s.Node).text, follows, plain(s.Why))
	}
	return text
}
