package explain

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/internal/peerapi"
	"github.com/filchsched/filch/node/internal/runlist"
	"github.com/filchsched/filch/node/session"
	"github.com/filchsched/filch/node/story"
	"github.com/filchsched/filch/steal/core"
)

// Limits of it. An account has at most some thousand lines.
const (
	maxConcurrentAnswers  = 8           // that this node answers; more are told to ask again
	maxExplainedPeers     = 32          // in an answer
	maxAccounts           = 16          // of others that had a task
	holderTimeout         = time.Second // for those: one that is gone is no reason to wait for long
	maxSearchedMembers    = 256         // members that are asked for a run
	maxConcurrentSearches = 16
)

// An Explainer answers questions about tasks. Its fields are set before its first use.
type Explainer struct {
	ID, Name string // of the node

	Table *home.Table
	Runs  *runlist.List
	Peers *peerapi.Peers // nil for a standalone node

	// Ask runs a function on the scheduler's state.
	Ask func(context.Context, func(*core.Core)) error
	// Begun returns the command of a task that has started on this node, or nil.
	Begun func(job core.JobID, index uint64) *command.Begun

	Members  func() []control.Member
	FindNode func(name string) (core.PeerID, error)
	// ParseTask parses JOB/INDEX.
	ParseTask func(name string) (job core.JobID, index uint64, err error)

	// ViewJob, ViewTask and Share describe a job as the control API does.
	ViewJob  func(*home.Job) control.Job
	ViewTask func(*home.Job, home.Outcome) control.Task
	Share    func(context.Context, []control.Member, core.JobID) *control.Share
}

// Explain returns what happened to a task, JOB/INDEX, and why, wherever it was submitted.
func (x *Explainer) Explain(ctx context.Context, which string) (control.Explanation, error) {
	t, err := x.parseTask(which)
	if err != nil {
		return control.Explanation{}, apierr.From(err)
	}
	self := core.PeerID(x.ID)
	switch {
	case t.run == "" && t.job.Home == self:
		return x.explainLocalJob(ctx, t.job, t.index)
	case t.run == "":
		return x.askHome(ctx, t.job.Home, fmt.Sprintf("%v/%d", t.job, t.index))
	case t.node != "" && t.node != self:
		return x.askHome(ctx, t.node, fmt.Sprintf("%s/%d", t.run, t.index))
	}
	if k, known := x.Runs.ByName(t.run); known {
		return x.explainRun(ctx, &k, t.index)
	}
	if t.node == self {
		return control.Explanation{}, noRunError(t.run, "here")
	}
	return x.searchRun(ctx, t)
}

// noRunPrefix begins the answer of a node that knows no run of a name.
const noRunPrefix = "no run is called"

func noRunError(name, where string) error {
	return &control.Error{
		Status: http.StatusNotFound, Message: fmt.Sprintf(noRunPrefix+" %q %s", apierr.Clip(name), where), Reason: control.ReasonNotFound,
		Hint: "\"filch jobs --runs\" lists a node's runs; a job ID has the form NODE/START.NUMBER",
	}
}

// explainLocalJob is the story of a task of this node's.
func (x *Explainer) explainLocalJob(ctx context.Context, id core.JobID, index uint64) (control.Explanation, error) {
	e := control.Explanation{Task: fmt.Sprintf("%v/%d", id, index), Home: x.Name, State: control.TaskWaiting}
	name, kind, ok := x.Table.Owns(id)
	if !ok {
		return e, &control.Error{Status: http.StatusNotFound, Message: "there is no job " + id.String() + " on its home node " + x.Name, Reason: control.ReasonNotFound, Hint: "a node forgets its oldest finished jobs, and may forget finished jobs when it restarts"}
	}
	e.Runs, e.Kind = name, string(kind)
	if j := x.Table.Job(id); j != nil {
		if apiview.HidesJob(ctx, j) {
			return e, apierr.Private("job "+id.String(), x.Name)
		}
		o, err := j.Outcome(int(min(index, 1<<31)))
		if err != nil {
			return e, &control.Error{Status: http.StatusNotFound, Message: err.Error(), Reason: control.ReasonNotFound}
		}
		v, t := x.ViewJob(j), x.ViewTask(j, o)
		e.Job, e.State, e.Runs = &v, t.State, t.Runs
		if o.State != 0 {
			e.Ended = &t
		} else if page := []control.Task{t}; j.Kind == task.KindProc {
			if x.MarkRunning(ctx, id, page); page[0].State == control.TaskRunning {
				e.Running = &page[0]
			}
		}
	}
	err := x.addAccounts(ctx, &e, id, index)
	if j := e.Job; j != nil && j.State == control.JobStuck && e.State == control.TaskWaiting {
		e.Hopeless = j.Waits
	}
	return e, err
}

// localAccount is what this node's state machine knows of a task, whosever it is.
func (x *Explainer) localAccount(ctx context.Context, id core.JobID, index uint64, fromOne bool) (
	a control.Account, state string, err error,
) {
	var s core.Story
	var c story.Clock
	var terms core.Terms
	if err := x.Ask(ctx, func(state *core.Core) {
		terms, _ = state.Terms(id)
		s, c = state.ExplainTask(id, index), story.Clock{Now: proc.Clock(), Wall: time.Now()}
	}); err != nil {
		return a, "", apierr.From(err)
	}
	if s.Home && len(s.Waits) > 0 && terms.Kind == task.KindProc {
		if err := fit.Check(&terms, x.Members()).Err(); err != nil {
			s.Waits = append(s.Waits, err.Error())
		}
	}
	if j := x.Table.Job(id); j != nil && s.Home && len(s.Waits) == 0 && s.State == "queued" {
		if why, _ := j.Links(); why != "" {
			s.Waits = append(s.Waits, why)
		}
	}
	self := core.PeerID(x.ID)
	if b := x.Begun(id, index); b != nil && b.Waits() != "" {
		s.Waits = append(s.Waits, b.Waits())
		for k := range s.Attempts {
			if s.Attempts[k].Peer == self {
				s.Attempts[k].State = "ready, and waits"
			}
		}
	}
	if fromOne || session.IsRun(id.Home) {
		story.FromOne(s.Lines)
	}
	return story.Of(self, &s, c), story.State(&s), nil
}

// addAccounts adds the accounts of this node and of those that had the task from it, and puts all into words
// for people: names of nodes, and what is known of these.
func (x *Explainer) addAccounts(ctx context.Context, e *control.Explanation, id core.JobID, index uint64) error {
	own, state, err := x.localAccount(ctx, id, index, e.Run != nil)
	if err != nil {
		return err
	}
	if e.Share = x.Share(ctx, x.Members(), id); own.State == "queued" {
		own.Waits = apiview.WithCompetitor(e.Share, own.Waits)
	}
	if !story.Empty(&own) {
		e.Accounts = append(e.Accounts, own)
	}
	x.askHolders(ctx, e, fmt.Sprintf("%v/%d", id, index))
	if e.Accounts == nil {
		e.Accounts = []control.Account{}
	}
	if e.State == control.TaskWaiting && slices.ContainsFunc(e.Accounts, reportsRunning) {
		e.State = control.TaskRunning
	}
	if e.State == control.TaskWaiting {
		e.State = state
	}
	if e.State == control.TaskWaiting {
		_ = x.Ask(ctx, func(c *core.Core) { e.NotBegun = c.WaitsToBegin(id) }) // the story is complete without it
	}
	all := x.Members()
	x.addUnableNodes(ctx, e, id, all)
	story.Name(e.Accounts, func(peer string) string {
		if e.Run != nil && peer == e.Run.ID {
			return "the run"
		}
		return apiview.NameAmong(all, peer)
	})
	e.Peers = []control.Peer{}
	for _, m := range all {
		if len(e.Peers) < maxExplainedPeers && slices.ContainsFunc(e.Accounts, func(a control.Account) bool { return mentionsNode(&a, m.ID) }) {
			e.Peers = append(e.Peers, control.Peer{
				Name: m.Name, ID: m.ID, State: m.State, Level: m.Level, LevelReason: m.LevelReason,
				RTTSeconds: m.RTTSeconds, FreeCores: m.FreeCores, AgeSeconds: m.AgeSeconds,
			})
		}
	}
	if e.Story = story.Lines(e.Accounts); e.Story == nil {
		e.Story = []string{}
	}
	return nil
}

// reportsRunning reports whether an account says that the task runs.
func reportsRunning(a control.Account) bool {
	return slices.ContainsFunc(a.Holders, func(h control.Holder) bool { return h.State == "running" || h.State == "started" })
}

func mentionsNode(a *control.Account, id string) bool {
	return a.ByID == id ||
		slices.ContainsFunc(a.Events, func(i control.Incident) bool { return i.NodeID == id }) ||
		slices.ContainsFunc(a.Holders, func(h control.Holder) bool { return h.NodeID == id }) ||
		slices.ContainsFunc(a.Refusals, func(r control.Refusal) bool { return r.NodeID == id })
}

// explainRun is the story of a task of a run that this node knows: of its input of that number.
func (x *Explainer) explainRun(ctx context.Context, k *runlist.Run, number uint64) (control.Explanation, error) {
	run := k.View(x.Name, x.ID)
	e := control.Explanation{
		Task: fmt.Sprintf("%s/%d", k.ID, number), Home: x.Name, Run: &run, Runs: k.Runs, Kind: string(task.KindProc), State: control.TaskWaiting,
	}
	if k.HiddenFrom(ctx) {
		return e, apierr.Private(k.ID, x.Name)
	}
	line, err := k.TaskLine(ctx, number, x.Ask)
	if err != nil {
		return e, err
	}
	e.Runs = line
	return e, x.addAccounts(ctx, &e, k.Stream.ID, number-1)
}

// addUnableNodes adds what keeps idle nodes from a task that waits.
func (x *Explainer) addUnableNodes(ctx context.Context, e *control.Explanation, id core.JobID, members []control.Member) {
	e.Unable = []control.Unable{}
	if e.State != control.TaskWaiting {
		return
	}
	var t core.Terms
	var lacks []core.Lack
	known := false
	err := x.Ask(ctx, func(c *core.Core) { t, lacks, known = c.Lacking(id) })
	if err != nil || !known || t.Kind != task.KindProc {
		return
	}
	e.Unable = fit.Idle(&t, members, lacks)
	if err := fit.Hopeless(&t, members, lacks); err != nil {
		e.Hopeless = err.Error()
	}
}
