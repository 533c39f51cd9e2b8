package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/node/control"
)

// This file reads how users name jobs: [NODE/]JOBS[/TASKS]. JOBS is START.NUMBER as "filch jobs" shows it, NUMBER alone where that is clear, a range of
// either, "last", "all", or the name that a job was given.

const selectorHelp = `JOB is an ID as shown by "filch jobs" (3.7), a job number (7), a range of numbers (7-9),
"last", "all", or a name, which selects the newest job with that name.`

// A selector is one word that names jobs.
type selector struct {
	word  string // all of it
	node  string // "": the one that is asked
	jobs  string
	tasks string // as control.ParseTasks reads them
	slash bool   // something follows the job, so that there should be tasks
}

func parseSelector(word string) selector {
	s := selector{word: word, jobs: word}
	parts := strings.Split(word, "/")
	if last := len(parts) - 1; last > 0 && (!namesJobs(parts[last]) || namesJobs(parts[last-1]) && isTasks(parts[last])) {
		s.tasks, s.slash, parts = parts[last], true, parts[:last]
	}
	s.jobs = parts[len(parts)-1]
	s.node = strings.Join(parts[:len(parts)-1], "/")
	return s
}

// isTasks reports whether a word that names jobs could name tasks as well.
func isTasks(word string) bool { return strings.Trim(word, "0123456789-") == "" }

func namesJobs(word string) bool {
	_, _, _, ok := jobNumbers(word)
	return ok || word == "last" || word == "all"
}

// jobNumbers reads START.NUMBER, NUMBER, or a range of either. start is "" if any will do.
func jobNumbers(word string) (start string, first, last uint64, ok bool) {
	start, numbers, dot := strings.Cut(word, ".")
	if !dot {
		start, numbers = "", word
	}
	from, to, several := strings.Cut(numbers, "-")
	if !several {
		to = from
	}
	first, err1 := strconv.ParseUint(from, 10, 32)
	last, err2 := strconv.ParseUint(to, 10, 32)
	_, err3 := strconv.ParseUint(start, 10, 32)
	return start, first, last, err1 == nil && err2 == nil && (err3 == nil || !dot)
}

// job is the name of the one job that a selector has, as a node takes it; "": only a list of jobs tells.
func (s *selector) job() string {
	if start, first, last, ok := jobNumbers(s.jobs); s.jobs == "all" || s.jobs == "last" || ok && (start == "" || first != last || strings.Contains(s.jobs, "-")) {
		return ""
	}
	return s.beside(s.jobs)
}

// beside puts the node of the selector before a job.
func (s *selector) beside(job string) string {
	if s.node == "" {
		return job
	}
	return s.node + "/" + job
}

// among returns the jobs of a node that a selector names, the oldest first.
func (s *selector) among(all []control.Job) (found []control.Job, err error) {
	start, first, last, ok := jobNumbers(s.jobs)
	switch {
	case s.jobs == "all":
		return all, nil
	case len(all) == 0:
		return nil, nil
	case s.jobs == "last":
		newest := slices.MaxFunc(all, func(a, b control.Job) int { return a.Submitted.Compare(b.Submitted) })
		return []control.Job{newest}, nil
	case !ok || first > last:
		return nil, fmt.Errorf("%s: %q does not select any job: give an ID or name from \"filch jobs\", a number, a range such as 3-5, \"last\" or \"all\"", s.word, s.jobs)
	}
	names := make(map[uint64]string)
	for _, j := range all {
		of, number, _ := strings.Cut(render.ShortJob(j.ID), ".")
		n, err := strconv.ParseUint(number, 10, 32)
		if err != nil || start != "" && of != start || n < first || n > last {
			continue
		}
		if names[n] != "" {
			return nil, fmt.Errorf("%s: both %s and %s have the number %d: give the full job ID", s.word, names[n], render.ShortJob(j.ID), n)
		}
		names[n] = render.ShortJob(j.ID)
		found = append(found, j)
	}
	return found, nil
}

// A picked job is one that the words of a command line name.
type picked struct {
	id    string // as a node takes it
	name  string // for messages
	tasks string // "": all
	slash bool
	found bool // in a list: it was not named alone

	listed *control.Job // the job as that list has shown it; nil unless found
}

// pickJobs returns the jobs that words name and that are in one of some states, if any are given. It asks for lists of jobs only where it has to.
func pickJobs(ctx context.Context, client *control.Client, words []string, states stateList) (all []picked, err error) {
	for _, word := range words {
		s := parseSelector(word)
		j, name, err := s.named(ctx, client)
		if err != nil {
			return nil, err
		}
		if name != "" {
			if states.has(j.State) {
				all = append(all, picked{id: j.ID, name: name, tasks: strings.TrimPrefix(word[len(name):], "/"), slash: name != word})
			}
			continue
		}
		if job := s.job(); job != "" && len(states) == 0 {
			all = append(all, picked{id: job, name: job, tasks: s.tasks, slash: s.slash})
			continue
		}
		some, err := s.list(ctx, client)
		if err != nil {
			return nil, err
		}
		if len(some) == 0 {
			return nil, fmt.Errorf("%s: there is no such job: list the jobs with \"filch jobs\"", word)
		}
		for _, j := range some {
			if states.has(j.State) {
				one := picked{id: j.ID, name: s.beside(render.ShortJob(j.ID)), tasks: s.tasks, slash: s.slash, found: len(some) > 1}
				if one.found {
					one.listed = &j
				}
				all = append(all, one)
			}
		}
	}
	return all, nil
}

// named returns the last job with a name, and this name: tasks may stand behind it. NAME/7 is such a task only if no node has the name. The error says
// why there is no such name, if the word can mean nothing else.
func (s *selector) named(ctx context.Context, client *control.Client) (j control.Job, name string, err error) {
	if namesJobs(s.jobs) && (s.node == "" || s.slash || !isTasks(s.jobs)) {
		return j, "", nil
	}
	own, err := client.JobsAt(ctx, "")
	if err != nil {
		return j, "", err
	}
	var others []control.Job
	node, _, slash := strings.Cut(s.word, "/")
	if slash && node != "" {
		others, err = client.JobsAt(ctx, node)
	}
	if namesJobs(s.jobs) && node == s.node && err == nil {
		return j, "", nil
	}
	for _, name := range []string{s.word, s.word[:max(0, strings.LastIndexByte(s.word, '/'))]} {
		if j, ok := lastNamed(own, name); ok {
			return j, name, nil
		}
		if j, ok := lastNamed(others, strings.TrimPrefix(name, node+"/")); ok && name != node {
			return j, name, nil
		}
	}
	_, noTasks := control.ParseTasks(s.tasks)
	refusal := new(control.Error)
	switch {
	case noTasks == nil && errors.As(err, &refusal) && refusal.Reason == control.ReasonNotFound:
		return j, "", nil // it may be a job and its tasks
	case noTasks != nil && err == nil:
		err = fmt.Errorf("%s: %s has no job of that name: list its jobs with \"filch jobs --home %[2]s\"", s.word, node)
	}
	return j, "", err
}

// lastNamed returns the job with a name that was submitted last. Without any it is the last job that tables call so, after its program.
func lastNamed(jobs []control.Job, name string) (newest control.Job, ok bool) {
	given := slices.ContainsFunc(jobs, func(j control.Job) bool { return j.Name == name })
	for _, j := range jobs {
		if name != "" && (j.Name == name || !given && control.NameOrProgram(j.Name, j.Runs) == name) && (!ok || j.Submitted.After(newest.Submitted)) {
			newest, ok = j, true
		}
	}
	return newest, ok
}

// list returns the jobs that a selector names.
func (s *selector) list(ctx context.Context, client *control.Client) ([]control.Job, error) {
	if job := s.job(); job != "" {
		d, err := client.Job(ctx, job, 0, 0)
		return []control.Job{d.Job}, err
	}
	jobs, err := client.JobsAt(ctx, s.node)
	if err != nil {
		return nil, err
	}
	return s.among(jobs)
}

// pickOne is pickJobs for a verb that takes one.
func pickOne(ctx context.Context, client *control.Client, word string) (picked, error) {
	all, err := pickJobs(ctx, client, []string{word}, nil)
	if err != nil {
		return picked{}, err
	}
	if len(all) > 1 {
		return picked{}, fmt.Errorf("%s matches %d jobs: give exactly one", word, len(all))
	}
	return all[0], nil
}

// A stateList is the value of --state: states of jobs or tasks; none: any.
type stateList []string

// jobStates and taskStates are those that there are.
var (
	taskStates = []string{control.TaskWaiting, control.TaskRunning, control.TaskDone, control.TaskFailed, control.TaskCancelled}
	jobStates  = []string{control.JobRunning, control.JobPaused, control.JobDone, control.JobFailed, control.JobCancelled, control.JobCutOff, control.JobStuck, control.JobMoved, control.JobLost}
)

func (l *stateList) register(c *cobra.Command, usage string) {
	c.Flags().Var(l, "state", usage)
	cli.CompleteWords(c, map[string][]string{"state": append(slices.Clone(taskStates), control.JobPaused, control.JobStuck)})
}

// String, Set and Type make it a flag's value.
func (l *stateList) String() string { return strings.Join(*l, ",") }

// Set adds states, with commas between them.
func (l *stateList) Set(text string) error {
	for _, one := range strings.Split(text, ",") {
		one = strings.TrimSpace(one)
		if !slices.Contains(jobStates, one) && !slices.Contains(taskStates, one) {
			return fmt.Errorf("%q is not a state: the task states are %s; the job states are %s", one, strings.Join(taskStates, ", "), strings.Join(jobStates, ", "))
		}
		*l = append(*l, one)
	}
	return nil
}

// Type is shown in the help.
func (l *stateList) Type() string { return "states" }

func (l stateList) has(state string) bool { return len(l) == 0 || slices.Contains(l, state) }

// nothingToDo says that the words of a verb name no job for it, which is no failure.
func nothingToDo(w io.Writer, verb string, words []string) error {
	_, err := fmt.Fprintf(w, "filch: %s: %s: no matching job is in progress\n", verb, strings.Join(words, " "))
	return err
}
