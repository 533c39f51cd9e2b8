package selector

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/copies"
)

// A caller is the user whose jobs "last" and names select.
type caller struct {
	user   string          // "" if the node does not say; every job then counts as the caller's
	isSent map[string]bool // the IDs of the jobs that were submitted through the caller's node to other nodes
}

// newCaller returns the caller with the given name. fromHere is the result of cli.JobsFromHere.
func newCaller(user string, fromHere []control.Job) caller {
	c := caller{user: user, isSent: make(map[string]bool)}
	for i := range fromHere {
		if j := &fromHere[i]; j.Home != "" && !j.FromOtherMachine {
			c.isSent[j.ID] = true
		}
	}
	return c
}

// owns reports whether the caller may have submitted a job. A private job names its user only to that user. Other jobs without
// a user, such as those of Go programs, belong to everyone.
func (c caller) owns(j *control.Job) bool {
	if c.user == "" || c.isSent[j.ID] {
		return true
	}
	if j.User == "" {
		return j.Runs != control.Private || j.State == control.JobLost
	}
	return j.User == c.user
}

// newest returns the caller's newest job among those that match, or false if there is none. People on different machines can
// have the same user name, so a job that a third machine has sent counts only if the caller has no other.
func (c caller) newest(jobs []control.Job, matches func(*control.Job) bool) (control.Job, bool) {
	var certain, doubtful *control.Job
	for i := range jobs {
		j := &jobs[i]
		if !matches(j) || !c.owns(j) {
			continue
		}
		best := &certain
		if c.user != "" && j.FromOtherMachine && !c.isSent[j.ID] {
			best = &doubtful
		}
		if *best == nil || j.Submitted.After((*best).Submitted) {
			*best = j
		}
	}
	if j := cmp.Or(certain, doubtful); j != nil {
		return *j, true
	}
	return control.Job{}, false
}

func anyJob(*control.Job) bool { return true }

// newestNamed returns the caller's newest job with the given name. If none has that name, it matches unnamed jobs by their
// program, as tables show them.
func (c caller) newestNamed(jobs []control.Job, name string) (control.Job, bool) {
	if name == "" {
		return control.Job{}, false
	}
	if j, ok := c.newest(jobs, func(j *control.Job) bool { return j.Name == name }); ok {
		return j, true
	}
	return c.newest(jobs, func(j *control.Job) bool { return control.NameOrProgram(j.Name, j.Runs) == name })
}

// all returns the jobs in fromHere that "all" selects: those of the caller's node, and those that were sent through it,
// unless they have ended on a node that does not answer.
func (c caller) all(fromHere []control.Job) []control.Job {
	return slices.DeleteFunc(slices.Clone(fromHere), func(j control.Job) bool {
		isOutOfReach := j.Stale && j.Ended != nil
		return j.Home != "" && (!c.isSent[j.ID] || isOutOfReach)
	})
}

// othersJobError returns the error for a selector that matches only the job j of another user. node is the selector's NODE part.
func othersJobError(word, node string, j *control.Job) error {
	return fmt.Errorf("%s: you have no such job, and job %s belongs to %s, not to you: give that ID to select it",
		word, render.WithNodePrefix(node, render.ListedJobRef(j)), render.Sanitize(cmp.Or(j.User, "another user")))
}

// ErrOwnerUnknown is wrapped by the error for a selector that an outdated node would answer with another meaning.
var ErrOwnerUnknown = errors.New("could select another user's job")

// checkReleases returns an error if word depends on who has submitted which job, and a node with another protocol number has
// provided that information. match is the job that word seems to select, or nil. Call it after jobsFromHere.
func (r *Resolver) checkReleases(ctx context.Context, word string, match *control.Job) error {
	isLocalMatch := func(j control.Job) bool { return j.ID == match.ID && j.Home == "" }
	isListedByPeer := match != nil && !r.caller.isSent[match.ID] && !slices.ContainsFunc(r.fromHere, isLocalMatch)
	if r.caller.user != "" && !isListedByPeer {
		return nil // a large cluster's list of members is long
	}
	members, err := r.client.Members(ctx)
	if err != nil {
		return err
	}
	self := control.MemberNamed(members, "")
	list, err := "filch jobs", self.Release().OwnNodeErr()
	if err == nil && isListedByPeer {
		home := control.MemberNamed(members, copies.HomeOf(match.ID))
		name := render.Sanitize(home.Name)
		list, err = "filch jobs --home "+name, home.Release().Err(name)
	}
	if err != nil {
		return fmt.Errorf("%q %w, because %w; until then, give an ID that %q lists", word, ErrOwnerUnknown, err, list)
	}
	return nil
}
