package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/control"
)

// This file writes the notes below the tables of "filch jobs". Workflow tools submit thousands of jobs that wait for the
// same few reasons, so equal notes are combined.

const (
	maxEqualNotes     = 3  // if more jobs have the same note, only the first job's note is printed
	maxWaitingReasons = 20 // the most different reasons that are printed for jobs that merely wait for their turn
)

// JobNotes returns lines that explain why jobs are delayed, paused or waiting, and which jobs have results to
// fetch. node is the name of the jobs' home node, or "" for the local node.
func JobNotes(jobs []control.Job, node string) string {
	keys, counts := make([]string, len(jobs)), make(map[string]int) // a key is a note without the job's ID
	for k := range jobs {
		keys[k] = jobStateNote(&jobs[k], "", node)
		counts[keys[k]]++
	}
	var text strings.Builder
	printed, waitingReasons, omitted := make(map[string]bool), 0, 0
	for k, key := range keys {
		j := &jobs[k]
		ref := ListedJobRef(j)
		isNewReason := !printed[key] && j.State == control.JobRunning && j.Begins == nil
		switch {
		case key == "" || printed[key] && counts[key] > maxEqualNotes:
		case isNewReason && waitingReasons == maxWaitingReasons:
			omitted++
		default:
			if printed[key] = true; isNewReason {
				waitingReasons++
			}
			text.WriteString(jobStateNote(j, ref, node))
			if counts[key] > maxEqualNotes {
				fmt.Fprintf(&text, "  the same applies to %d more jobs\n", counts[key]-1)
			}
		}
		if j.Recovered > 0 {
			fmt.Fprintf(&text, "%s: %d of %s succeeded in a retry\n", ref, j.Recovered, plural.Count(j.Failed, "failed task"))
		}
		if j.Notice != "" {
			fmt.Fprintf(&text, "%s: %s\n", ref, Sanitize(j.Notice))
		}
		text.WriteString(jobFileNotes(j, ref, node))
		if j.Takeover != "" {
			fmt.Fprintf(&text, "%s: %s\n", ref, Sanitize(j.Takeover))
		}
	}
	if omitted > 0 {
		fmt.Fprintf(&text, "%d of the waiting jobs have no note in this list: \"filch jobs JOB\" shows why a job is waiting\n", omitted)
	}
	return text.String()
}

// SubmissionNotes returns lines with the directory, the flags and the retries of a job.
func SubmissionNotes(d *control.JobDetail) (text string) {
	add := func(label string, words ...string) {
		if len(words) == 0 || words[0] == "" {
			return
		}
		text += label + ":"
		for _, word := range words {
			text += " " + Sanitize(wire.ShellWord(word))
		}
		text += "\n"
	}
	add("directory", d.Dir)
	if d.Tasks == 1 {
		add("flags", slices.Concat(d.Flags, d.FirstTaskFlags)...)
	} else {
		add("flags", d.Flags...)
		add("further flags of task 0", d.FirstTaskFlags...)
	}
	add("retry of", ShortJob(d.RetryOf))
	add("retried as", shortJobs(d.Retries)...)
	return text
}

func shortJobs(ids []string) (short []string) {
	for _, id := range ids {
		short = append(short, ShortJob(id))
	}
	return short
}

// QueueNote returns a line that names the jobs which will start before a waiting job, or "" if there are none.
func QueueNote(d *control.JobDetail) string {
	if d.AheadCount == 0 {
		return ""
	}
	ahead := shortJobs(d.Ahead)
	text := strings.Join(ahead, ", ")
	if more := d.AheadCount - len(ahead); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("%s has %s ahead of it in the queue: %s\n", ListedJobRef(&d.Job), plural.Count(d.AheadCount, "job"), Sanitize(text))
}

// OpenJobNotes returns a line for each of the first few jobs and runs that wait for a silent node or pass over an idle one.
func OpenJobNotes(jobs []OpenJob) (text string) {
	lines := 0
	for k := range jobs {
		j := &jobs[k]
		if note := cmp.Or(j.SilentNodes, j.PassedOver); note != "" && lines < maxWaitingReasons {
			text += fmt.Sprintf("%s: %s\n", Sanitize(cmp.Or(j.Run[:min(len(j.Run), shortRunIDLength)], WithNodePrefix(j.Home, ShortJob(j.ID)))), Sanitize(note))
			lines++
		}
	}
	return text
}

// WithNodePrefix returns the selector for a job on the named node. An empty name means the local node.
func WithNodePrefix(node, job string) string {
	if node == "" {
		return job
	}
	return node + "/" + job
}

// jobStateNote returns a line that explains why a job is delayed, paused or waiting, or "". ref names the job.
func jobStateNote(j *control.Job, ref, node string) string {
	selector := WithNodePrefix(node, ref)
	switch {
	case j.Begins != nil:
		return fmt.Sprintf("%s starts at %s, and its node reserves resources for that time; to start it now: filch jobs %s --continue\n",
			ref, j.Begins.Local().Format("2006-01-02 15:04:05 MST"), selector)
	case j.Resumes:
		return fmt.Sprintf("%s is not starting tasks: %s; it resumes when there is enough space\n", ref, Sanitize(j.Paused))
	case j.Paused != "":
		return fmt.Sprintf("%s is paused: %s; to resume it: filch jobs %s --continue\n", ref, Sanitize(j.Paused), selector)
	case j.Waits == "" && j.PassedOver != "":
		return fmt.Sprintf("%s: %s\n", ref, Sanitize(j.PassedOver))
	case j.Waits == "":
		return ""
	case j.Home != "" && (j.Ended != nil || j.Stale || j.State == control.JobLost):
		return fmt.Sprintf("%s: %s\n", ref, Sanitize(j.Waits))
	}
	return fmt.Sprintf("%s is waiting: %s\n", ref, Sanitize(j.Waits))
}

// jobFileNotes returns lines about a job's stored output, its upload and the results that have yet to be fetched.
func jobFileNotes(j *control.Job, ref, node string) (text string) {
	if j.OutputsCut > 0 {
		text += fmt.Sprintf("%s: the stored output of %s is incomplete\n", ref, plural.Count(j.OutputsCut, "task"))
	}
	if text += UploadNotice(ref, j.Upload); j.Results > 0 && j.Home != "" {
		text += fmt.Sprintf("%s: the results of %s are ready to fetch\n", ref, plural.Count(j.Results, "task"))
	} else if j.Results > 0 {
		text += fmt.Sprintf("%s: the results of %s are stored on %s until %s fetches them\n", ref, plural.Count(j.Results, "task"), cmp.Or(node, "this node"), Sanitize(j.Sender))
	}
	if j.ResultsHeld > 0 {
		text += fmt.Sprintf("%s: %s\n", ref, HeldResultsNotice(j.ResultsHeld, ref))
	}
	return text
}

// HeldResultsNotice tells the user how to get the results of the given number of tasks of a cancelled job.
func HeldResultsNotice(tasks int, job string) string {
	return fmt.Sprintf(`the results of %s are kept for up to a week, or without a limit under --node-dir: to get them, run "filch fetch %s" on the machine that submitted the job`, plural.Count(tasks, "task"), job)
}

// JobWarnings returns the warnings of the jobs as lines for standard error.
func JobWarnings(jobs ...control.Job) string {
	var text strings.Builder
	for i := range jobs {
		for warning := range strings.Lines(jobs[i].Warning) {
			fmt.Fprintf(&text, "filch: %s: %s\n", ListedJobRef(&jobs[i]), Sanitize(strings.TrimSpace(warning)))
		}
	}
	return text.String()
}
