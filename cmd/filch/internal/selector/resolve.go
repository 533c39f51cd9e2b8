package selector

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/copies"
	"github.com/filchsched/filch/internal/job/fit"
)

// A Job is a job that a command-line argument has selected.
type Job struct {
	ID                    string // in a form that the control API accepts
	Name                  string // the form to show in messages
	homeName              string // the name of the home node, if the job was found among those sent to other nodes
	Tasks                 string // the selected task numbers; "" means all tasks
	HasTaskSuffix         bool
	IsOneOfSeveralMatches bool // the selector matched several jobs

	ListEntry *control.Job // the job's entry in the node's list; nil unless IsOneOfSeveralMatches is set
}

// WithHomeName returns err with the ID of the job's home node replaced by its name, which the user knows.
func (j *Job) WithHomeName(err error) error {
	if refusal := new(control.Error); j.homeName != "" && errors.As(err, &refusal) {
		home, _, _ := strings.Cut(j.ID, "/")
		refusal.Message = strings.ReplaceAll(refusal.Message, home, render.Sanitize(j.homeName))
	}
	return err
}

// ErrNoSuchJob is the error for a selector that matches no job.
var ErrNoSuchJob = errors.New("there is no such job: list the jobs with \"filch jobs\"")

// A Resolver finds the jobs that selectors match. It requests a list of jobs only when necessary, and each list only
// once, because a command line may have thousands of selectors.
type Resolver struct {
	client   *control.Client
	fromHere []control.Job            // the result of cli.JobsFromHere, or nil before the first request
	caller   caller                   // valid once fromHere is set
	atNode   map[string][]control.Job // the jobs of each node that has been asked
}

// NewResolver returns a Resolver that asks the given node. It is meant for the selectors of one command line.
func NewResolver(client *control.Client) *Resolver {
	return &Resolver{client: client, atNode: make(map[string][]control.Job)}
}

// jobsFromHere returns the local node's jobs, together with those that were submitted from this machine to other nodes.
func (r *Resolver) jobsFromHere(ctx context.Context) ([]control.Job, error) {
	if r.fromHere == nil {
		all, err := r.client.JobsAndSent(ctx)
		if err != nil {
			return nil, err
		}
		r.fromHere = cli.MergeSent(ctx, r.client, all)
		r.caller = newCaller(all.Caller, r.fromHere)
	}
	return r.fromHere, nil
}

// jobsAt returns the jobs of the named node, or of the local node if the name is empty.
func (r *Resolver) jobsAt(ctx context.Context, node string) (jobs []control.Job, err error) {
	jobs, ok := r.atNode[node]
	if !ok {
		if jobs, err = r.client.JobsAt(ctx, node); err == nil {
			r.atNode[node] = jobs
		}
	}
	return jobs, err
}

// Resolve returns the jobs that the selectors in words match, restricted to the given states.
func Resolve(ctx context.Context, client *control.Client, words []string, states States) (all []Job, err error) {
	r := NewResolver(client)
	for _, word := range words {
		some, err := r.Resolve(ctx, word, states)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// Resolve returns the jobs that one selector matches, restricted to the given states.
func (r *Resolver) Resolve(ctx context.Context, word string, states States) ([]Job, error) {
	all, err := r.match(ctx, word, states)
	node, _, hasSlash := strings.Cut(word, "/")
	isElsewhere := func(j Job) bool { return !strings.HasPrefix(j.ID, node+"/") }
	if err != nil || !hasSlash || !slices.ContainsFunc(all, isElsewhere) {
		return all, err
	}
	members, err := r.client.Members(ctx)
	if err != nil {
		return nil, err
	}
	return all, checkOwnJobs(all, node, members)
}

// checkOwnJobs returns an error if the named node is restricted, and has listed the job of another node as its own. The user
// would cancel or retry that job on its behalf.
func checkOwnJobs(listed []Job, node string, members []control.Member) error {
	ids, _ := fit.Named([]string{node}, members) // the word may name a job instead
	for _, id := range ids {
		m := control.MemberNamed(members, string(id))
		if m.Restricted && !m.Self && slices.ContainsFunc(listed, func(j Job) bool { return copies.HomeOf(j.ID) != m.ID }) {
			return fmt.Errorf("%s is restricted, and lists the job of another node: give the full ID of the job that you mean", render.Sanitize(node))
		}
	}
	return nil
}

func (r *Resolver) match(ctx context.Context, word string, states States) (all []Job, err error) {
	s := Parse(word)
	j, name, err := r.findByName(ctx, &s)
	if err != nil {
		return nil, err
	}
	if name != "" {
		if err := r.checkReleases(ctx, word, &j); err != nil {
			return nil, err
		}
		if j.State == "" && len(states) > 0 {
			return nil, fmt.Errorf("%s: the job's state is unknown, because its home node does not answer: omit --state", name)
		}
		if states.Matches(j.State) {
			all = append(all, Job{ID: j.ID, Name: name, homeName: j.Home, Tasks: strings.TrimPrefix(word[len(name):], "/"), HasTaskSuffix: name != word})
		}
		return all, nil
	}
	if s.IsName() && s.Node == "" {
		return nil, unknownNameError(s.JobSpec, r.fromHere)
	}
	if job := s.SingleJobRef(); job != "" && len(states) == 0 {
		return []Job{{ID: job, Name: job, Tasks: s.tasks, HasTaskSuffix: s.HasTaskSuffix}}, nil
	}
	some, err := r.fetchJobs(ctx, &s)
	if err != nil {
		return nil, err
	}
	if len(some) == 0 {
		return nil, fmt.Errorf("%s: %w", word, ErrNoSuchJob)
	}
	for _, j := range some {
		if states.Matches(j.State) {
			one := Job{ID: j.ID, Name: render.WithNodePrefix(s.Node, render.ListedJobRef(&j)), homeName: j.Home, Tasks: s.tasks, HasTaskSuffix: s.HasTaskSuffix, IsOneOfSeveralMatches: len(some) > 1}
			if one.IsOneOfSeveralMatches {
				one.ListEntry = &j
			}
			all = append(all, one)
		}
	}
	return all, nil
}

// ErrUnknownName is wrapped by the error for a name that no job has.
var ErrUnknownName = errors.New("no job has this name")

// unknownNameError returns the error for a name that none of the jobs has. It lists their names, newest first.
func unknownNameError(name string, jobs []control.Job) error {
	const maxNames = 10
	var names []string
	for _, j := range slices.Backward(jobs) {
		if known := render.Sanitize(control.NameOrProgram(j.Name, j.Runs)); len(names) < maxNames && known != "" && !slices.Contains(names, known) {
			names = append(names, known)
		}
	}
	advice := `"filch jobs" lists the jobs`
	if len(names) > 0 {
		advice = "the latest names are " + strings.Join(names, ", ") + ", and " + advice
	}
	return fmt.Errorf("%q: %w: %s", name, ErrUnknownName, advice)
}

// findByName interprets the selector as a job's name, optionally followed by tasks. It returns the caller's newest job with that
// name and the part of the selector that names it, or an empty name if there is none. NAME/7 means task 7 only if no
// node is called NAME. If the selector can only be a name and the lookup fails, findByName returns an error.
func (r *Resolver) findByName(ctx context.Context, s *Selector) (j control.Job, name string, err error) {
	if isJobIDOrKeyword(s.JobSpec) && (s.Node == "" || s.HasTaskSuffix || !looksLikeTaskRange(s.JobSpec)) {
		return j, "", nil
	}
	own, err := r.jobsFromHere(ctx)
	if err != nil {
		return j, "", err
	}
	var others []control.Job
	node, _, slash := strings.Cut(s.text, "/")
	if slash && node != "" {
		others, err = r.jobsAt(ctx, node)
	}
	if isJobIDOrKeyword(s.JobSpec) && node == s.Node && err == nil {
		return j, "", nil
	}
	names := []string{s.text, s.text[:max(0, strings.LastIndexByte(s.text, '/'))]}
	for _, name := range names {
		if j, ok := r.caller.newestNamed(own, name); ok {
			return j, name, nil
		}
		if j, ok := r.caller.newestNamed(others, strings.TrimPrefix(name, node+"/")); ok && name != node {
			return j, name, nil
		}
	}
	var anyone caller
	for _, name := range names {
		if j, ok := anyone.newestNamed(own, name); ok {
			return j, "", othersJobError(name, "", &j)
		}
		if j, ok := anyone.newestNamed(others, strings.TrimPrefix(name, node+"/")); ok && name != node {
			return j, "", othersJobError(name, node, &j)
		}
		if j, ok := r.findMoved(ctx, name); ok && !r.caller.owns(&j) {
			return j, "", othersJobError(name, copies.HomeOf(j.ID), &j)
		} else if ok {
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

// findMoved looks up a name of the form NODE/NAME, if another node has taken that job over from NODE. If the
// takeover is still to come, only the job's ID and home node are known.
func (r *Resolver) findMoved(ctx context.Context, name string) (j control.Job, ok bool) {
	node, title, _ := strings.Cut(name, "/")
	if title == "" || isJobIDOrKeyword(title) {
		return j, false
	}
	const timeout = 5 * time.Second // if the job has not moved, the request goes to a node that may be silent
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	d, err := r.client.Job(ctx, name, 0, 0)
	if refusal := new(control.Error); errors.As(err, &refusal) && refusal.Job != "" {
		return control.Job{ID: refusal.Job, Home: node}, true
	}
	return d.Job, err == nil && d.ID != ""
}

// fetchJobs asks the node for the jobs that the selector matches.
func (r *Resolver) fetchJobs(ctx context.Context, s *Selector) ([]control.Job, error) {
	if job := s.SingleJobRef(); job != "" {
		d, err := r.client.Job(ctx, job, 0, 0)
		return []control.Job{d.Job}, err
	}
	if s.JobSpec == "last" {
		return r.findLast(ctx, s)
	}
	if s.JobSpec == "all" && s.Node == "" {
		jobs, err := r.jobsFromHere(ctx)
		if err != nil {
			return nil, err
		}
		return r.caller.all(jobs), r.checkReleases(ctx, s.text, nil)
	}
	jobs, err := r.jobsAt(ctx, s.Node)
	if err != nil {
		return nil, err
	}
	return s.filterJobs(jobs)
}

// findLast returns the caller's newest job on the selector's node, or nothing if that node has no jobs.
func (r *Resolver) findLast(ctx context.Context, s *Selector) ([]control.Job, error) {
	jobs, err := r.jobsFromHere(ctx)
	if err == nil && s.Node != "" {
		jobs, err = r.jobsAt(ctx, s.Node)
	}
	if err != nil {
		return nil, err
	}
	if j, ok := r.caller.newest(jobs, anyJob); ok {
		return []control.Job{j}, r.checkReleases(ctx, s.text, &j)
	}
	var anyone caller
	if j, ok := anyone.newest(jobs, anyJob); ok {
		return nil, othersJobError(s.text, s.Node, &j)
	}
	return nil, nil
}

// ResolveOne is like Resolve, but returns an error if the selector matches more than one job.
func ResolveOne(ctx context.Context, client *control.Client, word string) (Job, error) {
	all, err := Resolve(ctx, client, []string{word}, nil)
	if err != nil {
		return Job{}, err
	}
	if len(all) > 1 {
		return Job{}, fmt.Errorf("%s matches %d jobs: give exactly one", word, len(all))
	}
	return all[0], nil
}

// ResolveSent returns the ID of the job that word selects, if word is "last" or the name of a job that was submitted
// from this machine to another node. Otherwise it returns word, for the node to interpret. Unlike ResolveOne, it
// works while the job's home node is down.
func ResolveSent(ctx context.Context, client *control.Client, word string) (string, error) {
	if word == "last" {
		j, err := ResolveOne(ctx, client, word)
		return j.ID, err
	}
	if s := Parse(word); !s.IsName() {
		return word, nil
	}
	r := NewResolver(client)
	jobs, err := r.jobsFromHere(ctx)
	if err == nil {
		err = r.checkReleases(ctx, word, nil)
	}
	if j, ok := r.caller.newestNamed(slices.DeleteFunc(jobs, func(j control.Job) bool { return j.Home == "" }), word); ok {
		word = j.ID
	}
	return word, err
}
