package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/copies/quorum"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/steal/core"
)

// This file has the node's part in jobs that outlive their home: other members keep copies of their records (package copies), and one of them, or any other
// node, goes on with the job.

// dirCopies is the directory of their logs in the data directory.
const dirCopies = "copies"

// maxCopies bounds the copies of a job. More survive more nodes at once, and each costs the home a message a second.
const maxCopies = 6

// openCopies opens the logs. Without a data directory or a network there are none.
func (w *work) openCopies(n *Node, self core.PeerID) (err error) {
	if n.self.dir == "" || n.network == nil {
		return nil
	}
	w.copies, err = copies.Open(copies.Config{
		Self: string(self), Dir: filepath.Join(n.self.dir, dirCopies), Network: peerStreams{n.network.wire}, Clock: proc.Clock, Log: n.log,
		Accepts: slices.Contains(n.config.Accept, KindExec), Name: n.nameOf, Until: w.commands.Leash,
	})
	if err == nil {
		w.files.UseReplicas(w.copies)
	}
	return err
}

// followCopies goes on with the jobs that earlier processes have left.
func (w *work) followCopies(n *Node) {
	for _, l := range w.copies.Own() {
		w.followCopied(n, l, nil)
	}
}

// submitCopied submits a job, with copies if it is to have some.
func (n *Node) submitCopied(ctx context.Context, c *CommandJob, s home.Submission) (j *Job, err error) {
	if c.Copies == 0 {
		return n.work.table.Submit(ctx, s)
	}
	if c.Keep {
		return nil, errors.New("copies: --copies cannot be combined with --keep, because a command could then run twice if another node takes over the job")
	}
	head := copies.Head{Title: c.Title, Runs: s.Terms.Name, Tasks: s.Len(), Submitted: time.Now()}
	if !c.Anywhere {
		head.Dir = c.Dir
	}
	if c.away != nil {
		head.Members, head.Files, s.Files = c.away.Keepers, c.away.Snapshot, c.away.Parts
		head.Dir = command.NoDir // so a node of an earlier release does not take the job
	} else if head.Members, err = n.keepers(&s.Terms, c.Copies, ""); err != nil {
		return nil, err
	}
	journal, log := n.apart(head)
	s.Apart = journal
	s.Terms.Idempotent = false // else other nodes would run its commands to their end although another home has taken the job
	if j, err = n.work.table.Submit(ctx, s); err != nil {
		return nil, err
	}
	(*log).Keep()
	n.work.files.SetReplicatedJob(head.Files, j.ID.String())
	n.work.followCopied(n, *log, j)
	return j, nil
}

// keepers chooses the members that keep the copies of a job. sender is the node that has sent the job's files, and is to be switched off; "": none.
func (n *Node) keepers(t *core.Terms, k int, sender string) ([]string, error) {
	switch {
	case k < 0 || k > maxCopies:
		return nil, fmt.Errorf("copies: %d is not between 0 and %d", k, maxCopies)
	case n.work.copies == nil:
		return nil, errors.New("copies: replicas require a node that has a data directory and belongs to a cluster")
	}
	group, err := fit.Keepers(t, slices.DeleteFunc(slices.Clone(n.Members()), func(m Member) bool { return m.ID == sender }), k)
	if err != nil && sender != "" {
		err = fmt.Errorf("%w, not counting %s and the machine that has the files", err, n.config.Name)
	}
	return group, err
}

// apart returns the journal of a new job with copies, and where its log will be.
func (n *Node) apart(head copies.Head) (journal func(core.JobID) home.Journal, log **copies.Log) {
	log = new(*copies.Log)
	return func(id core.JobID) home.Journal {
		head.Job = id.String()
		return n.journalOf(log, func(func([]byte), func(error)) (err error) {
			*log, err = n.work.copies.Create(head)
			return err
		})
	}, log
}

// journalOf is the journal of a job with copies. open passes its records on, and sets the log.
func (n *Node) journalOf(log **copies.Log, open func(record func([]byte), lost func(error)) error) home.Journal {
	return home.Journal{
		Home: core.PeerID(n.self.identity.ID().String()), Describe: describeCommands,
		Open: func(record func([]byte), lost func(error)) (home.Log, error) {
			err := open(record, lost)
			if *log != nil && (*log).Head().Files != "" {
				return n.work.files.WrapLog(*log), err
			}
			return *log, err
		},
		Leash: func() uint64 { return (*log).Key() },
		Warn: func(_ string, err error) {
			if err != nil {
				n.log.Warn("a job with replicas (--copies) is held up by an error", "job", (*log).Head().Job, "err", err)
			}
		},
		Forget: func() {
			if *log != nil {
				(*log).Forget()
			}
		},
	}
}

// followCopied runs a job for as long as its log allows. j is nil if the log has the job.
func (w *work) followCopied(n *Node, l *copies.Log, j *Job) (there chan struct{}) {
	there = make(chan struct{})
	w.watch(func() {
		l.Watch(copies.Hooks{
			Running: j != nil,
			Ready: func() {
				if j == nil {
					j = w.readCopied(n, l)
				}
				if j != nil {
					w.watch(func() { <-j.Done(); l.Rest() })
				}
				close(there)
			},
			Run: func(on bool) {
				if j == nil {
					return
				}
				if !on {
					n.log.Warn("a job is suspended until a majority of its replicas can be reached", "job", j.ID, "silent", l.Missing())
				}
				j.Halt(!on)
			},
			Moved: func(next string) {
				n.log.Info("another node has taken over a job", "job", l.Head().Job, "as", next)
				if j != nil {
					w.table.Part(j)
				}
			},
			Lost: func(ctx context.Context) error {
				_, err := api{n}.take(ctx, l.Head().Job, false)
				return err
			},
		})
	})
	return there
}

// readCopied takes up the job that a log has; nil: there is none.
func (w *work) readCopied(n *Node, l *copies.Log) *Job {
	j, err := w.table.RestoreApart(n.journalOf(&l, l.Read))
	if err == nil {
		terms := j.Terms()
		if j.Ended().IsZero() {
			if proof := proveAgain(n, j, &terms.Where); proof != nil {
				w.watch(func() { <-j.Done(); proof.Remove() })
			}
		}
		if c := apiview.CarriedBy(j); c != nil && c.Away != nil {
			terms.Carries, terms.Origin = true, true
			w.files.RestoreReplicated(j, c, l.Head().Members)
		}
		err = w.table.Enlist(j, terms)
	}
	switch {
	case err == nil:
		return j
	case errors.Is(err, home.ErrNoJob):
		n.log.Warn("discarding a replicated job whose records are incomplete", "job", l.Head().Job, "err", err)
		l.Forget()
	case !errors.Is(err, home.ErrEnded):
		n.log.Error("cannot read a replicated job: the node will try again when it restarts", "job", l.Head().Job, "err", err)
	}
	return nil
}

// Take implements control.Backend.
func (a api) Take(ctx context.Context, name string, force bool) (t control.Taken, err error) {
	return a.take(context.WithoutCancel(ctx), name, force)
}

func (a api) take(ctx context.Context, name string, force bool) (t control.Taken, err error) {
	n := a.node
	if err := a.up(); err != nil {
		return t, err
	}
	if n.work.copies == nil {
		return t, apierr.Refused("this node holds no replicas of jobs, because it has no data directory or runs standalone", "run the command on another node")
	}
	ctx, cancel := context.WithTimeout(ctx, copies.TakeTimeout)
	defer cancel()
	var members []string
	for _, m := range n.Members() {
		if !m.Self && m.State == control.StateAlive {
			members = append(members, m.ID)
		}
	}
	head, err := n.findCopied(ctx, name, members)
	if err != nil {
		return t, err
	}
	t.Was = head.Job
	for range copies.MaxMoves {
		if _, err := os.Stat(head.Dir); head.Dir != "" && head.Files == "" && err != nil {
			return t, apierr.Refused(fmt.Sprintf("the directory of job %s is not on this machine: %v", head.Job, err), `run "filch take" on a machine that has the directory`)
		}
		from, err := n.work.copies.Take(ctx, head, force && t.Job == "")
		if errors.As(err, new(*copies.MissingError)) && force {
			from, err = n.work.copies.Take(ctx, head, true)
		}
		if t.Job != "" && errors.Is(err, copies.ErrHomeAnswers) {
			return t, nil // another node was first
		} else if err != nil {
			return t, n.cannotTake(head, err)
		}
		t.Silent = nil
		for _, m := range from.Silent {
			t.Silent = append(t.Silent, n.nameOf(m))
		}
		if from.Next == "" {
			return t, n.succeed(ctx, &t, from, head)
		}
		if t.Job, err = from.Propose(ctx, nil); err != nil {
			return t, apierr.Refused(err.Error(), "try again")
		}
		if head, err = n.work.copies.Find(ctx, t.Job, members); err != nil { // its node may be gone as well: then its name is all that is known
			return t, nil
		}
	}
	return t, nil
}

// findCopied returns what is known of a job with copies, by its ID or as NODE/NAME.
func (n *Node) findCopied(ctx context.Context, name string, members []string) (head copies.Head, err error) {
	id, _, err := n.parseJob(name, false)
	job := id.String()
	if err != nil {
		node, title, slash := strings.Cut(name, "/")
		if !slash {
			return head, apierr.From(fmt.Errorf("%q does not name the job's home node: use NODE/NAME or NODE/START.NUMBER", clip(name)))
		}
		at, err := n.peerCalled(node)
		if err != nil {
			return head, apierr.From(err)
		}
		if job = n.work.copies.Titled(ctx, string(at), title, members); job == "" {
			return head, noCopy(clip(name))
		}
	}
	if head, err = n.work.copies.Find(ctx, job, members); err != nil {
		return head, noCopy(job)
	}
	return head, nil
}

func noCopy(job string) error {
	return &control.Error{
		Status: http.StatusNotFound, Message: "no reachable node has a replica of job " + job, Reason: control.ReasonNotFound,
		Hint: "only jobs that were submitted with --copies can be taken over",
	}
}

// cannotTake says why a job is not taken.
func (n *Node) cannotTake(head copies.Head, err error) error {
	var missing *copies.MissingError
	switch {
	case errors.Is(err, copies.ErrHomeAnswers):
		return apierr.Refused("job "+head.Job+" still has a working home node, "+n.nameOf(copies.HomeOf(head.Job))+", so there is no need to take it over", "\"filch wait\", \"jobs\" and \"cancel\" work from any node; use --force to take the job over anyway")
	case errors.As(err, &missing):
		var names []string
		for _, m := range missing.Silent {
			names = append(names, n.nameOf(m))
		}
		return apierr.Refused(fmt.Sprintf("%v: %s", missing, strings.Join(names, ", ")), "start more of the nodes that hold the job's replicas, or use --force to continue without them, at the risk of running the job twice")
	}
	return apierr.Refused(err.Error(), "try again")
}

// succeed makes a job of this node's of one that it has ended.
func (n *Node) succeed(ctx context.Context, t *control.Taken, from *copies.Taking, of copies.Head) error {
	source := n.journalOf(new(*copies.Log), func(record func([]byte), _ func(error)) error {
		for _, r := range from.Records {
			record(r)
		}
		return nil
	})
	was, err := n.work.table.RestoreApart(source) // it says which nodes may have copies
	if err != nil {
		return apierr.Refused(fmt.Sprintf("cannot read the replica of job %s: %v", of.Job, err), "try again")
	}
	terms, head, sender := was.Terms(), of, ""
	c := apiview.CarriedBy(was)
	if c != nil && c.Away != nil {
		sender = c.Away.Node
	}
	head.Members, head.Of, head.OfMembers = n.successors(&terms, of, sender), of.Job, of.Members
	if sender != "" {
		done, err := n.work.files.Inherit(context.WithoutCancel(ctx), was, c, from, head.Members)
		if err != nil {
			return apierr.Refused(fmt.Sprintf("cannot get the files of job %s: %v", of.Job, err), `try again when this node can fetch the job's files, or run "filch take" on another node`)
		}
		defer done()
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), copies.TakeTimeout) // the files have taken as long as they had to
		defer cancel()
	}
	journal, log := n.apart(head)
	j, err := n.work.table.Succeed(ctx, source, journal)
	if err != nil {
		return apierr.Refused(fmt.Sprintf("cannot save job %s on this node and its replicas: %v", of.Job, err), "try again")
	}
	l := *log
	l.Keep()
	n.work.files.SetReplicatedJob(head.Files, j.ID.String())
	there := n.work.followCopied(n, l, nil)
	if t.Job, err = from.Propose(ctx, l); err != nil {
		l.Conclude()
		return apierr.Refused(fmt.Sprintf("it is not known yet whether this node has taken over job %s: %v", of.Job, err), "if the takeover has succeeded, the job will appear in \"filch jobs\"")
	}
	if t.Job != j.ID.String() { // another node was first
		l.Forget()
		return nil
	}
	t.WaitSeconds = quorum.Wait.Seconds()
	select {
	case <-there:
	case <-ctx.Done():
	}
	return nil
}

// successors chooses the members that keep copies of a job that this node takes: as many as before. If fewer are there, former ones that do not answer
// make up for them, as long as more than half of the group are there.
func (n *Node) successors(t *core.Terms, of copies.Head, sender string) (group []string) {
	for k := len(of.Members); k > 0 && group == nil; k-- {
		group, _ = n.keepers(t, k, sender)
	}
	most := min(len(of.Members), 2*len(group))
	for _, m := range append(slices.Clone(of.Members), copies.HomeOf(of.Job)) {
		if len(group) < most && !slices.Contains(group, m) && m != n.self.identity.ID().String() {
			group = append(group, m)
		}
	}
	return group
}

// Follow implements control.Backend.
func (a api) Follow(name string) string {
	if a.up() != nil || a.node.work.copies == nil {
		return ""
	}
	id, _, err := a.node.parseJob(name, false)
	if err != nil {
		return ""
	}
	return cmp.Or(a.node.work.files.Remote.Successor(id.String()), a.node.work.copies.Next(id.String()))
}

// elsewhere returns the jobs with copies that had their home here and go on elsewhere, and those that wait for other nodes since this one has started.
func (a api) elsewhere() (all []control.Job) {
	w := a.node.work
	if w.copies == nil {
		return nil
	}
	heads, next := w.copies.Heads()
	for i, h := range heads {
		id, _, err := a.node.parseJob(h.Job, false)
		if err != nil || w.table.Job(id) != nil {
			continue
		}
		v := control.Job{ID: h.Job, Name: h.Title, Runs: h.Runs, Kind: string(task.KindProc), State: control.JobCutOff, Tasks: h.Tasks, Submitted: h.Submitted, Durable: true}
		if next[i] != "" {
			v.State, v.Next = control.JobMoved, next[i]
		}
		all = append(all, v)
	}
	return all
}
