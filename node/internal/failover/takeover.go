package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/copies/quorum"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal/core"
)

// Take makes this node the home of a job whose home node is gone. With force it also does so if the home node still
// answers, or without a majority of the replicas. A refusal is a *control.Error.
func (f *Replicas) Take(ctx context.Context, name string, force bool) (t control.Taken, err error) {
	if f.Logs == nil {
		return t, apierr.Refused("this node holds no replicas of jobs, because it has no data directory or runs standalone", "run the command on another node")
	}
	ctx, cancel := context.WithTimeout(ctx, copies.TakeTimeout)
	defer cancel()
	var members []string
	for _, m := range f.Members() {
		if !m.Self && m.State == control.StateAlive {
			members = append(members, m.ID)
		}
	}
	head, err := f.findLogMetadata(ctx, name, members)
	if err != nil {
		return t, err
	}
	t.Was = head.Job
	done, err := f.awaitOtherTakeover(ctx, cmp.Or(head.Files, head.Job))
	if err != nil {
		return t, err
	}
	defer done()
	for range copies.MaxMoves {
		if _, err := os.Stat(head.Dir); head.Dir != "" && head.Files == "" && err != nil {
			return t, apierr.Refused(fmt.Sprintf("the directory of job %s is not on this machine: %v", head.Job, err), `run "filch take" on a machine that has the directory`)
		}
		from, err := f.Logs.Take(ctx, head, force && t.Job == "")
		if errors.As(err, new(*copies.MissingError)) && force {
			from, err = f.Logs.Take(ctx, head, true)
		}
		if t.Job != "" && errors.Is(err, copies.ErrHomeAnswers) {
			return t, nil // another node has already taken the job over
		} else if err != nil {
			return t, f.takeoverError(head, err)
		}
		t.Silent = nil
		for _, m := range from.Silent {
			t.Silent = append(t.Silent, f.NameOf(m))
		}
		if from.Next == "" {
			return t, f.becomeSuccessor(ctx, &t, from, head)
		}
		if t.Job, err = from.Propose(ctx, nil); err != nil {
			return t, apierr.Refused(err.Error(), "try again")
		}
		// Another node has taken the job over, so continue with the job that it created (the successor). If no member
		// has the successor's log, report just its ID.
		if head, err = f.Logs.Find(ctx, t.Job, members); err != nil {
			return t, nil
		}
	}
	return t, nil
}

// awaitOtherTakeover waits until this node makes no other attempt to take over the job with the given key, and keeps
// further attempts waiting until done is called. Two attempts would rebuild the same snapshot, and the one that loses
// the vote would delete the results of the winner.
func (f *Replicas) awaitOtherTakeover(ctx context.Context, key string) (done func(), err error) {
	for mine := make(chan struct{}); ; {
		other, busy := f.takeovers.LoadOrStore(key, mine)
		if !busy {
			return func() { f.takeovers.Delete(key); close(mine) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, apierr.Refused("this node is already taking the job over", "if that succeeds, the job will appear in \"filch jobs\"")
		}
	}
}

// findLogMetadata returns the metadata (the head) of a replicated job's log, given the job's ID or NODE/NAME.
func (f *Replicas) findLogMetadata(ctx context.Context, name string, members []string) (head copies.Head, err error) {
	id, parseErr := f.ParseJob(name)
	if parseErr == nil {
		if head, err = f.Logs.Find(ctx, id.String(), members); err == nil {
			return head, nil
		}
	}
	node, title, slash := strings.Cut(name, "/")
	if !slash && parseErr == nil {
		return head, noReplicaError(id.String())
	} else if !slash {
		return head, apierr.From(fmt.Errorf("%q does not name the job's home node: use NODE/NAME or NODE/START.NUMBER", apierr.Clip(name)))
	}
	// The lost node may no longer be a member, or a new node may have its name. The replicas still know the name.
	at, _ := f.FindNode(node)
	if job := f.Logs.Titled(ctx, string(at), node, title, members); job != "" {
		if head, err = f.Logs.Find(ctx, job, members); err == nil {
			return head, nil
		}
	}
	return head, noReplicaError(apierr.Clip(name))
}

func noReplicaError(job string) error {
	return &control.Error{
		Status: http.StatusNotFound, Message: "no reachable node has a replica of job " + job, Reason: control.ReasonNotFound,
		Hint: "only jobs that were submitted with --copies can be taken over",
	}
}

// takeoverError turns the error of a failed takeover into a refusal with a hint for the user.
func (f *Replicas) takeoverError(head copies.Head, err error) error {
	var missing *copies.MissingError
	switch {
	case errors.Is(err, copies.ErrHomeAnswers):
		return apierr.Refused("job "+head.Job+" still has a working home node, "+f.NameOf(copies.HomeOf(head.Job))+", so there is no need to take it over", "\"filch wait\", \"jobs\" and \"cancel\" work from any node; use --force to take the job over anyway")
	case errors.As(err, &missing):
		var names []string
		for _, m := range missing.Silent {
			names = append(names, f.NameOf(m))
		}
		return apierr.Refused(fmt.Sprintf("%v: %s", missing, strings.Join(names, ", ")), "start more of the nodes that hold the job's replicas, or use --force to continue without them, at the risk of running the job twice")
	}
	return apierr.Refused(err.Error(), "try again")
}

// becomeSuccessor creates a job on this node from the records of a log that this node has ended, and proposes to the
// replicas that the new job replace the old job.
func (f *Replicas) becomeSuccessor(ctx context.Context, t *control.Taken, from *copies.Taking, of copies.Head) error {
	ctx = context.WithoutCancel(ctx) // transfers of records and files may take arbitrarily long, and fail if they stall
	source := f.journalForLog(new(*copies.Log), func(record func([]byte), _ func(error)) error {
		for _, r := range from.Records {
			record(r)
		}
		return nil
	})
	oldJob, err := f.Table.RestoreApart(source) // its terms determine which nodes may store replicas
	if err != nil {
		return apierr.Refused(fmt.Sprintf("cannot read the replica of job %s: %v", of.Job, err), "try again")
	}
	terms, head, sender := oldJob.Terms(), of, ""
	c := apiview.CarriedBy(oldJob)
	if c != nil && c.Away != nil {
		sender = c.Away.Node
	}
	head.Members, head.Of, head.OfMembers = f.chooseNewReplicaNodes(&terms, of, sender), of.Job, of.Members
	if sender != "" {
		done, err := f.Files.Inherit(ctx, oldJob, c, from, head.Members)
		if err != nil {
			return apierr.Refused(fmt.Sprintf("cannot get the files of job %s: %v", of.Job, err), `try again when this node can fetch the job's files, or run "filch take" on another node`)
		}
		defer done()
	}
	journal, log := f.newJournal(head)
	j, err := f.Table.Succeed(ctx, source, journal)
	if err != nil {
		return apierr.Refused(fmt.Sprintf("cannot save job %s on this node and its replicas: %v", of.Job, err), "try again")
	}
	ctx, cancel := context.WithTimeout(ctx, copies.TakeTimeout)
	defer cancel()
	l := *log
	l.Keep()
	f.Files.SetReplicatedJob(head.Files, j.ID.String())
	ready := f.superviseJob(l, nil)
	if t.Job, err = from.Propose(ctx, l); err != nil {
		l.Conclude()
		return apierr.Refused(fmt.Sprintf("it is not known yet whether this node has taken over job %s: %v", of.Job, err), "if the takeover has succeeded, the job will appear in \"filch jobs\"")
	}
	if t.Job != j.ID.String() { // another node's proposal has won
		l.Forget()
		return nil
	}
	t.WaitSeconds = quorum.Wait.Seconds()
	select {
	case <-ready:
	case <-ctx.Done():
	}
	return nil
}

// chooseNewReplicaNodes chooses the members that store the replicas of a job that this node takes over. It aims for as
// many as before. If too few are available, it adds the nodes that stored the job before, even if they are unreachable,
// as long as a majority of the new group remains reachable.
func (f *Replicas) chooseNewReplicaNodes(t *core.Terms, of copies.Head, sender string) (group []string) {
	for k := len(of.Members); k > 0 && group == nil; k-- {
		group, _ = f.ChooseKeepers(t, k, sender)
	}
	size := min(len(of.Members), 2*len(group))
	for _, m := range append(slices.Clone(of.Members), copies.HomeOf(of.Job)) {
		if len(group) < size && !slices.Contains(group, m) && m != f.ID {
			group = append(group, m)
		}
	}
	return group
}
