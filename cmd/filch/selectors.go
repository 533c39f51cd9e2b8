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

// This file parses the job selectors that users type, which have the form [NODE/]JOBS[/TASKS]. JOBS is a short ID as
// shown by "filch jobs" (START.NUMBER, where START counts the starts of the node), a NUMBER alone if it is unambiguous,
// a range of either, "last", "all", or a job's name.

const selectorHelp = `JOB is an ID as shown by "filch jobs" (3.7), a job number (7), a range of numbers (7-9),
"last", "all", or a name, which selects the newest job with that name. "last" and names also find the jobs that you
submitted from this machine with --home; numbers and "all" do not.`

// A jobSelector is a parsed command-line argument that selects one or more jobs.
type jobSelector struct {
	text          string // the whole argument
	node          string // the NODE part; "" means the local node
	jobSpec       string
	tasks         string // the TASKS part, in the syntax of control.ParseTasks
	hasTaskSuffix bool   // a slash follows the job, even if tasks is empty
}

// parseSelector splits an argument into the parts NODE, JOBS and TASKS. It does not validate them.
func parseSelector(word string) jobSelector {
	s := jobSelector{text: word, jobSpec: word}
	parts := strings.Split(word, "/")
	if last := len(parts) - 1; last > 0 && (!isJobIDOrKeyword(parts[last]) || isJobIDOrKeyword(parts[last-1]) && looksLikeTaskRange(parts[last])) {
		s.tasks, s.hasTaskSuffix, parts = parts[last], true, parts[:last]
	}
	s.jobSpec = parts[len(parts)-1]
	s.node = strings.Join(parts[:len(parts)-1], "/")
	return s
}

// looksLikeTaskRange reports whether word has only digits and dashes, so that it could select tasks as well as jobs.
func looksLikeTaskRange(word string) bool { return strings.Trim(word, "0123456789-") == "" }

// isJobIDOrKeyword reports whether word selects jobs by ID, by number, or as "last" or "all", rather than by name.
func isJobIDOrKeyword(word string) bool {
	_, _, _, ok := parseJobRange(word)
	return ok || word == "last" || word == "all"
}

// parseJobRange parses START.NUMBER, NUMBER, or a range such as 3.7-9 or 7-9. start is "" if word has no START.
func parseJobRange(word string) (start string, first, last uint64, ok bool) {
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

// singleJobRef returns the selected job in a form that the control API accepts. It returns "" if the selector can be
// resolved only against a list of jobs.
func (s *jobSelector) singleJobRef() string {
	if start, first, last, ok := parseJobRange(s.jobSpec); s.jobSpec == "all" || s.jobSpec == "last" || ok && (start == "" || first != last || strings.Contains(s.jobSpec, "-")) {
		return ""
	}
	return s.withNodePrefix(s.jobSpec)
}

// withNodePrefix prefixes job with the selector's node, if it has one.
func (s *jobSelector) withNodePrefix(job string) string {
	if s.node == "" {
		return job
	}
	return s.node + "/" + job
}

// filterJobs returns those of a node's jobs that the selector matches, oldest first.
func (s *jobSelector) filterJobs(all []control.Job) (found []control.Job, err error) {
	start, first, last, ok := parseJobRange(s.jobSpec)
	switch {
	case s.jobSpec == "all":
		return all, nil
	case len(all) == 0:
		return nil, nil
	case s.jobSpec == "last":
		newest := slices.MaxFunc(all, func(a, b control.Job) int { return a.Submitted.Compare(b.Submitted) })
		return []control.Job{newest}, nil
	case !ok || first > last:
		return nil, fmt.Errorf("%s: %q does not select any job: give an ID or name from \"filch jobs\", a number, a range such as 3-5, \"last\" or \"all\"", s.text, s.jobSpec)
	}
	names := make(map[uint64]string)
	for _, j := range all {
		of, number, _ := strings.Cut(render.ShortJob(j.ID), ".")
		n, err := strconv.ParseUint(number, 10, 32)
		if err != nil || start != "" && of != start || n < first || n > last {
			continue
		}
		if names[n] != "" {
			return nil, fmt.Errorf("%s: both %s and %s have the number %d: give the full job ID", s.text, names[n], render.ShortJob(j.ID), n)
		}
		names[n] = render.ShortJob(j.ID)
		found = append(found, j)
	}
	return found, nil
}

// A selectedJob is a job that a command-line argument has selected.
type selectedJob struct {
	id                    string // in a form that the control API accepts
	name                  string // the form to show in messages
	homeName              string // the name of the home node, if the job was found among those sent to other nodes
	tasks                 string // the selected task numbers; "" means all tasks
	hasTaskSuffix         bool
	isOneOfSeveralMatches bool // the selector matched several jobs

	listEntry *control.Job // the job's entry in the node's list; nil unless isOneOfSeveralMatches is set
}

// withHomeName returns err with the ID of the job's home node replaced by its name, which the user knows.
func (j *selectedJob) withHomeName(err error) error {
	if refusal := new(control.Error); j.homeName != "" && errors.As(err, &refusal) {
		home, _, _ := strings.Cut(j.id, "/")
		refusal.Message = strings.ReplaceAll(refusal.Message, home, render.Sanitize(j.homeName))
	}
	return err
}

var errNoSuchJob = errors.New("there is no such job: list the jobs with \"filch jobs\"")

// resolveJobs returns the jobs that the selectors in words match, restricted to the given states. It requests lists of
// jobs from the node only when necessary.
func resolveJobs(ctx context.Context, client *control.Client, words []string, states stateFilter) (all []selectedJob, err error) {
	for _, word := range words {
		s := parseSelector(word)
		j, name, err := s.findByName(ctx, client)
		if err != nil {
			return nil, err
		}
		if name != "" {
			if states.matches(j.State) {
				all = append(all, selectedJob{id: j.ID, name: name, homeName: j.Home, tasks: strings.TrimPrefix(word[len(name):], "/"), hasTaskSuffix: name != word})
			}
			continue
		}
		if job := s.singleJobRef(); job != "" && len(states) == 0 {
			all = append(all, selectedJob{id: job, name: job, tasks: s.tasks, hasTaskSuffix: s.hasTaskSuffix})
			continue
		}
		some, err := s.fetchJobs(ctx, client)
		if err != nil {
			return nil, err
		}
		if len(some) == 0 {
			return nil, fmt.Errorf("%s: %w", word, errNoSuchJob)
		}
		for _, j := range some {
			if states.matches(j.State) {
				one := selectedJob{id: j.ID, name: s.withNodePrefix(render.ListedJobRef(&j)), homeName: j.Home, tasks: s.tasks, hasTaskSuffix: s.hasTaskSuffix, isOneOfSeveralMatches: len(some) > 1}
				if one.isOneOfSeveralMatches {
					one.listEntry = &j
				}
				all = append(all, one)
			}
		}
	}
	return all, nil
}

// findByName interprets the selector as a job's name, optionally followed by tasks. It returns the newest job with that
// name and the part of the selector that names it, or an empty name if there is none. NAME/7 means task 7 only if no
// node is called NAME. If the selector can only be a name and the lookup fails, findByName returns an error.
func (s *jobSelector) findByName(ctx context.Context, client *control.Client) (j control.Job, name string, err error) {
	if isJobIDOrKeyword(s.jobSpec) && (s.node == "" || s.hasTaskSuffix || !looksLikeTaskRange(s.jobSpec)) {
		return j, "", nil
	}
	own, _, err := cli.JobsFromHere(ctx, client)
	if err != nil {
		return j, "", err
	}
	var others []control.Job
	node, _, slash := strings.Cut(s.text, "/")
	if slash && node != "" {
		others, err = client.JobsAt(ctx, node)
	}
	if isJobIDOrKeyword(s.jobSpec) && node == s.node && err == nil {
		return j, "", nil
	}
	for _, name := range []string{s.text, s.text[:max(0, strings.LastIndexByte(s.text, '/'))]} {
		if j, ok := newestJobNamed(own, name); ok {
			return j, name, nil
		}
		if j, ok := newestJobNamed(others, strings.TrimPrefix(name, node+"/")); ok && name != node {
			return j, name, nil
		}
	}
	_, noTasks := control.ParseTasks(s.tasks)
	refusal := new(control.Error)
	switch {
	case noTasks == nil && errors.As(err, &refusal) && refusal.Reason == control.ReasonNotFound:
		return j, "", nil // no such node, so the selector may still be JOB/TASKS
	case noTasks != nil && err == nil:
		err = fmt.Errorf("%s: %s has no job of that name: list its jobs with \"filch jobs --home %[2]s\"", s.text, node)
	}
	return j, "", err
}

// newestJobNamed returns the most recently submitted job with the given name. If no job has that name, it matches
// unnamed jobs by their program, as tables show them.
func newestJobNamed(jobs []control.Job, name string) (newest control.Job, ok bool) {
	given := slices.ContainsFunc(jobs, func(j control.Job) bool { return j.Name == name })
	for _, j := range jobs {
		if name != "" && (j.Name == name || !given && control.NameOrProgram(j.Name, j.Runs) == name) && (!ok || j.Submitted.After(newest.Submitted)) {
			newest, ok = j, true
		}
	}
	return newest, ok
}

// fetchJobs asks the node for the jobs that the selector matches.
func (s *jobSelector) fetchJobs(ctx context.Context, client *control.Client) ([]control.Job, error) {
	if job := s.singleJobRef(); job != "" {
		d, err := client.Job(ctx, job, 0, 0)
		return []control.Job{d.Job}, err
	}
	var jobs []control.Job
	var err error
	if s.node == "" && s.jobSpec == "last" {
		jobs, _, err = cli.JobsFromHere(ctx, client)
	} else {
		jobs, err = client.JobsAt(ctx, s.node)
	}
	if err != nil {
		return nil, err
	}
	return s.filterJobs(jobs)
}

// resolveOneJob is like resolveJobs, but returns an error if the selector matches more than one job.
func resolveOneJob(ctx context.Context, client *control.Client, word string) (selectedJob, error) {
	all, err := resolveJobs(ctx, client, []string{word}, nil)
	if err != nil {
		return selectedJob{}, err
	}
	if len(all) > 1 {
		return selectedJob{}, fmt.Errorf("%s matches %d jobs: give exactly one", word, len(all))
	}
	return all[0], nil
}

// resolveSentJob returns the ID of the job that word selects, if word is "last" or the name of a job that was submitted
// from this machine to another node. Otherwise it returns word, for the node to interpret. Unlike resolveOneJob, it
// works while the job's home node is down.
func resolveSentJob(ctx context.Context, client *control.Client, word string) (string, error) {
	if word == "last" {
		j, err := resolveOneJob(ctx, client, word)
		return j.id, err
	}
	if isJobIDOrKeyword(parseSelector(word).jobSpec) {
		return word, nil
	}
	jobs, _, err := cli.JobsFromHere(ctx, client)
	if j, ok := newestJobNamed(slices.DeleteFunc(jobs, func(j control.Job) bool { return j.Home == "" }), word); ok {
		word = j.ID
	}
	return word, err
}

// A stateFilter is the value of --state, a list of job or task states. An empty filter matches every state.
type stateFilter []string

// taskStates and jobStates list the valid values of --state.
var (
	taskStates = []string{control.TaskWaiting, control.TaskRunning, control.TaskDone, control.TaskFailed, control.TaskCancelled}
	jobStates  = []string{control.JobRunning, control.JobPaused, control.JobDone, control.JobFailed, control.JobCancelled, control.JobCutOff, control.JobStuck, control.JobMoved, control.JobLost}
)

func (l *stateFilter) register(c *cobra.Command, usage string) {
	c.Flags().Var(l, "state", usage)
	cli.CompleteWords(c, map[string][]string{"state": append(slices.Clone(taskStates), control.JobPaused, control.JobStuck)})
}

// String implements pflag.Value.
func (l *stateFilter) String() string { return strings.Join(*l, ",") }

// Set implements pflag.Value. It adds comma-separated states to the filter.
func (l *stateFilter) Set(text string) error {
	for _, one := range strings.Split(text, ",") {
		one = strings.TrimSpace(one)
		if !slices.Contains(jobStates, one) && !slices.Contains(taskStates, one) {
			return fmt.Errorf("%q is not a state: the task states are %s; the job states are %s", one, strings.Join(taskStates, ", "), strings.Join(jobStates, ", "))
		}
		*l = append(*l, one)
	}
	return nil
}

// Type implements pflag.Value.
func (l *stateFilter) Type() string { return "states" }

func (l stateFilter) matches(state string) bool { return len(l) == 0 || slices.Contains(l, state) }

// reportNoMatchingJobs tells the user that the selectors in words match no unfinished job. This is not a failure, so it
// returns an error only if the write fails.
func reportNoMatchingJobs(w io.Writer, verb string, words []string) error {
	_, err := fmt.Fprintf(w, "filch: %s: %s: no matching job is in progress\n", verb, strings.Join(words, " "))
	return err
}
