package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/base/cause"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/sandbox"
	"github.com/filchsched/filch/internal/command/proc"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/internal/job/jobfiles"
	"github.com/filchsched/filch/internal/job/jobspec"
	"github.com/filchsched/filch/node/internal/liveoutput"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// Submit implements control.Backend.
func (a *Backend) Submit(ctx context.Context, s control.Submission) (control.Job, error) {
	j, err := a.submit(ctx, s, nil, false, nil)
	if err != nil {
		return control.Job{}, apierr.From(err)
	}
	return a.ViewJob(j), nil
}

// SubmitTogether implements control.Backend.
func (a *Backend) SubmitTogether(ctx context.Context, all []control.Submission) ([]control.Job, error) {
	return a.submitAll(ctx, all, nil)
}

// submitAll submits either all of the jobs or none. away holds their files if those came from another machine.
func (a *Backend) submitAll(ctx context.Context, all []control.Submission, away *jobfiles.Received) (views []control.Job, err error) {
	if err := a.CheckReady(); err != nil {
		return nil, err
	}
	ctx = machine.WithScopeCache(ctx)
	if err := a.parts.Table.CheckRoom(len(all)); err != nil {
		return nil, apierr.From(err)
	}
	var jobs []*home.Job
	for i, s := range all {
		links := func(to []int, along bool) (links []home.Link) {
			for _, k := range to {
				if k < 0 || k >= i {
					err = apierr.From(fmt.Errorf("job %d of this submission depends on job %d, but a job can depend only on jobs listed before it", i, k))
					return nil
				}
				links = append(links, home.Link{Job: jobs[k].ID, Along: along})
			}
			return links
		}
		after := append(links(s.After, false), links(s.Along, true)...)
		var j *home.Job
		if err == nil {
			j, err = a.submit(ctx, s, after, true, away)
		}
		if err != nil {
			for _, j := range jobs {
				a.parts.Table.Withdraw(j)
			}
			return nil, apierr.From(home.WithSiblings(err, jobs))
		}
		jobs = append(jobs, j)
	}
	for _, j := range jobs {
		if err := a.parts.Table.Start(j); err != nil {
			return nil, apierr.From(err)
		}
		views = append(views, a.ViewJob(j))
	}
	return views, nil
}

// submit submits a job that depends on the jobs in after. If later is true, no task starts before home.Table.Start is
// called. away holds the job's files if those came from another machine.
func (a *Backend) submit(ctx context.Context, s control.Submission, after []home.Link, later bool, away *jobfiles.Received) (*home.Job, error) {
	if err := a.CheckReady(); err != nil {
		return nil, err
	}
	if s.Guest {
		if err := a.checkOtherUserJob(&s); err != nil {
			return nil, err
		}
	}
	if err := a.checkDir(&s); err != nil {
		return nil, err
	}
	return a.parts.Submitter.SubmitRequest(ctx, s, after, later, away)
}

// checkDir refuses a job from another machine if this node lacks the job's directory.
func (a *Backend) checkDir(s *control.Submission) error {
	if s.Proof == nil {
		return nil
	}
	d := core.Dir{Path: s.Dir, File: s.Proof.File}
	copy(d.Nonce[:], s.Proof.Content)
	if err := steal.CheckDir(&d); err != nil {
		return &control.Error{
			Status: http.StatusConflict, Message: fmt.Sprintf("%s does not have the job's directory %s: %v", a.node.Name, apierr.Clip(s.Dir), err),
			Reason: control.ReasonNobodyFits, Code: control.CodeUnsharedDir, Hint: "use --carry to send the files, or share the directory",
		}
	}
	return nil
}

// Jobs implements control.Backend.
func (a *Backend) Jobs(ctx context.Context) ([]control.Job, error) {
	return a.listJobs(ctx, (*home.Table).Jobs)
}

// UnfinishedJobs is like Jobs, but omits the finished jobs of the job table.
func (a *Backend) UnfinishedJobs(ctx context.Context) ([]control.Job, error) {
	return a.listJobs(ctx, (*home.Table).UnfinishedJobs)
}

// SelectedJobs is like Jobs, but omits the jobs of the job table whose START.NUMBER is not wanted.
func (a *Backend) SelectedJobs(ctx context.Context, isWanted map[string]bool) ([]control.Job, error) {
	isWantedSeq := make(map[uint64]bool)
	for id := range isWanted {
		if seq, ok := apiview.ParseSeq(id); ok {
			isWantedSeq[seq] = true
		}
	}
	return a.listJobs(ctx, func(t *home.Table) []*home.Job {
		return slices.DeleteFunc(t.Jobs(), func(j *home.Job) bool { return !isWantedSeq[j.ID.Seq] })
	})
}

// StreamJobs is like Jobs, but describes each job only when the sequence reaches it.
func (a *Backend) StreamJobs(ctx context.Context) (count int, jobs iter.Seq[control.Job], err error) {
	return a.describeJobs(ctx, (*home.Table).Jobs)
}

func (a *Backend) listJobs(ctx context.Context, jobsOf func(*home.Table) []*home.Job) ([]control.Job, error) {
	count, jobs, err := a.describeJobs(ctx, jobsOf)
	all := make([]control.Job, 0, count) // never nil, which JSON prints as null
	if err != nil {
		return all, err
	}
	return slices.AppendSeq(all, jobs), nil
}

// describeJobs returns the views of the jobs that jobsOf selects, followed by the jobs that are no longer in the job table.
func (a *Backend) describeJobs(ctx context.Context, jobsOf func(*home.Table) []*home.Job) (count int, views iter.Seq[control.Job], err error) {
	if err := a.CheckReady(); err != nil {
		return 0, nil, err
	}
	jobs := jobsOf(a.parts.Table)
	var members []control.Member // only unfinished jobs need them
	if slices.ContainsFunc(jobs, func(j *home.Job) bool { return j.Ended().IsZero() }) {
		members = a.members.Members()
	}
	cores, shares := memberCoresFunc(members), a.jobShares(ctx, members)
	a.parts.Failover.FindFormerOutput(ctx, jobs...)
	others := slices.Concat(a.parts.Failover.MovedOrCutOffJobs(), a.lostJobs())
	return len(jobs) + len(others), func(yield func(control.Job) bool) {
		var view control.Job // it escapes to the heap, so one variable serves all jobs
		for _, j := range jobs {
			view = a.ViewJob(j)
			view.Share, view.FromOtherMachine = shares[j.ID], a.isFromOtherMachine(j)
			a.addProgress(ctx, j, &view, members, cores)
			if !yield(apiview.Redact(ctx, j, view)) {
				return
			}
		}
		slices.Values(others)(yield)
	}, nil
}

// findJob returns the job of this node with the given ID, in any form that ParseJob accepts.
func (a *Backend) findJob(name string) (*home.Job, error) {
	if err := a.CheckReady(); err != nil {
		return nil, err
	}
	id, _, err := a.members.ParseJob(name, false)
	if err != nil {
		return nil, apierr.From(err)
	}
	if j := a.parts.Table.Job(id); j != nil {
		return j, nil
	}
	if a.parts.Replicas != nil && a.parts.Replicas.Waits(id.String()) {
		return nil, &control.Error{
			Status: http.StatusServiceUnavailable, Message: "job " + id.String() + " is unavailable until a majority of its replicas can be reached", Reason: control.ReasonBusy, Hint: "try again in a moment",
		}
	}
	e := &control.Error{Status: http.StatusNotFound, Message: "there is no job " + id.String() + " on this node", Reason: control.ReasonNotFound, Code: control.CodeUnknownJob, Hint: "\"filch jobs\" lists the known jobs"}
	if slices.ContainsFunc(a.lostJobs(), func(j control.Job) bool { return j.ID == id.String() }) {
		e.Message, e.Hint = "the records of job "+id.String()+" have disappeared from its home node's disk", "submit it again"
		e.Code = control.CodeLostJob
	}
	if id.Home != core.PeerID(a.parts.ID) {
		e.Message, e.Hint = "job "+id.String()+" belongs to another node", "run the command on "+a.members.NameOf(string(id.Home))+", its home node; \"filch explain\" works from any node"
	}
	return nil, e
}

// Job implements control.Backend.
func (a *Backend) Job(ctx context.Context, name string, from, most int) (control.JobDetail, error) {
	j, err := a.findJob(name)
	if err != nil {
		return control.JobDetail{}, err
	}
	a.parts.Failover.FindFormerOutput(ctx, j)
	d := control.JobDetail{Job: a.ViewJob(j), Page: []control.Task{}, Retries: j.Retries()}
	var members []control.Member
	if d.Ended == nil {
		members = a.members.Members()
		d.Share = a.JobShare(ctx, members, j.ID)
	}
	a.addProgress(ctx, j, &d.Job, members, memberCoresFunc(members))
	if apiview.HidesJob(ctx, j) {
		d.Job, d.Retries = apiview.Redact(ctx, j, d.Job), nil
		if most > 0 {
			return control.JobDetail{}, apierr.Private("job "+j.ID.String(), a.node.Name)
		}
	}
	if most > 0 {
		apiview.DescribeSubmission(j, &d, a.members.NameOf)
		if terms := j.Terms(); terms.IsUpdated() {
			d.Updated = jobspec.CurrentValues(&terms)
		}
		a.addJobsAhead(ctx, j, &d)
	}
	for _, o := range j.Outcomes(from, most) {
		d.Page = append(d.Page, a.ViewTask(j, o))
	}
	a.parts.Explainer.MarkRunning(ctx, j.ID, d.Page)
	if next := from + len(d.Page); next < j.Len() && len(d.Page) > 0 {
		d.Next = next
	}
	return d, nil
}

// Wait implements control.Backend.
func (a *Backend) Wait(ctx context.Context, name string, stuck bool) (control.Job, error) {
	j, err := a.findJob(name)
	if err != nil {
		return control.Job{}, err
	}
	wait := j.Wait
	if stuck {
		wait = j.Await
	}
	if err := wait(ctx); errors.Is(err, home.ErrEnded) && a.Follow(name) == "" { // if the job has moved, the client asks again and is redirected
		return control.Job{}, apierr.From(err)
	}
	return apiview.Redact(ctx, j, a.ViewJob(j)), nil
}

// Continue implements control.Backend.
func (a *Backend) Continue(ctx context.Context, name string) (control.Job, error) {
	j, err := a.findJob(name)
	if err != nil {
		return control.Job{}, err
	}
	if err := j.Continue(ctx); err != nil {
		return control.Job{}, apierr.From(err)
	}
	return apiview.Redact(ctx, j, a.ViewJob(j)), nil
}

// Output implements control.Backend.
func (a *Backend) Output(ctx context.Context, name string, index int) (control.Output, error) {
	j, err := a.findVisibleJob(ctx, name)
	if err != nil {
		return control.Output{}, err
	}
	o, err := j.Outcome(index)
	if err != nil {
		return control.Output{}, &control.Error{Status: http.StatusNotFound, Message: err.Error(), Reason: control.ReasonNotFound}
	}
	v := liveoutput.View(j, o, a.ViewTask(j, o), nil)
	if o.State == 0 {
		for _, running := range a.parts.LiveOutput.Read(ctx, j, control.Tasks{{First: index, Last: index}}, new(control.Seen)) {
			return running, nil
		}
	}
	task := []control.Task{v.Task}
	a.parts.Explainer.MarkRunning(ctx, j.ID, task)
	v.Task = task[0]
	return v, nil
}

// reductionNotice returns the notice that tasks of a finished job got fewer cores than they asked for, or "".
func (a *Backend) reductionNotice(ctx context.Context, j *home.Job) string {
	var notice string
	if j.Needs().Cores <= task.One || a.parts.Driver.Ask(ctx, func(c *core.Core) { notice = c.Notice(j.ID) }) != nil {
		return ""
	}
	return notice
}

// addProgress adds to the view of an unfinished job the number of running tasks, the estimated remaining time, and the
// reasons why tasks are waiting. A finished job keeps only its notice.
func (a *Backend) addProgress(ctx context.Context, j *home.Job, v *control.Job, members []control.Member, cores func(core.PeerID) int) {
	if v.Ended != nil {
		v.Notice = a.reductionNotice(ctx, j)
		return
	}
	a.parts.Failover.DescribeReplicas(v, members)
	var why, next []string
	var running uint64
	var passedOver, notice, silent string
	var terms core.Terms
	if a.parts.Driver.Ask(ctx, func(c *core.Core) {
		running, why, passedOver = c.Running(j.ID, cores), c.WaitsFor(j.ID), c.PassedOver(j.ID)
		notice, silent = c.Notice(j.ID), c.WaitsForSilentNodes(j.ID)
		if terms, _ = c.Terms(j.ID); len(why) == 0 {
			next = lastTaskWaitReasons(c, j.ID)
		}
	}) != nil {
		return
	}
	why, next = apiview.WithCompetitor(v.Share, why), apiview.WithCompetitor(v.Share, next)
	waiting, busy := a.parts.Commands.Waiting(j.ID)
	if v.Running = max(0, int(running)-waiting); v.Running == 0 && busy != "" {
		why = append(why, busy)
	}
	why, next = blameCordons(why, &terms, members), blameCordons(next, &terms, members)
	v.NextWaits, v.PassedOver, v.Notice = a.FormatReasons(next...), passedOver, notice
	if upgrades := fit.AwaitedUpgrades(&terms, members); len(why) > 0 && len(upgrades) > 0 {
		why = upgrades
	} else if len(why) > 0 && j.Kind == task.KindProc && len(terms.Each) == 0 {
		if err := fit.Check(&terms, members).Err(); err != nil && len(terms.Where.On) > 0 && terms.LostAfter > 0 {
			why = []string{fmt.Sprintf("%s is away, and the job waits for up to %v", a.members.NameAmong(members, string(terms.Where.On[0])), terms.LostAfter)}
		} else if err != nil {
			why = []string{err.Error()} // no member can run the job, so the other reasons do not matter
		}
	}
	if silent != "" {
		why, v.SilentNodes = append(why, silent), silent
	}
	if v.State == control.JobRunning {
		v.Waits = cmp.Or(v.Waits, a.FormatReasons(why...))
		v.LeftSeconds, v.LeftRange = apiview.TimeLeft(j.Left(v.Running))
	}
}

// blameCordons returns the reasons why tasks wait. If every node that could run them is cordoned, that replaces the reasons of
// the scheduler, which knows only that no other node has taken the tasks.
func blameCordons(why []string, terms *core.Terms, members []control.Member) []string {
	if len(why) == 0 || len(terms.Each) > 0 { // the reasons of such a job name its nodes already
		return why
	}
	names := fit.Cordoned(terms, members)
	if len(names) == 0 {
		return why
	}
	return []string{fmt.Sprintf(`%s %s cordoned, and no other node can run the job: see "filch uncordon"`, apiview.JoinTruncated(names), plural.Choose(len(names), "is", "are"))}
}

// lastTaskWaitReasons returns the reasons why the last task of a job is queued, or nil if it is not.
func lastTaskWaitReasons(c *core.Core, id core.JobID) []string {
	if tasks := c.Tasks(id); tasks > 0 {
		if s := c.ExplainTask(id, tasks-1); s.State == "queued" {
			return s.Waits
		}
	}
	return nil
}

// FormatReasons joins reasons into one text. In job IDs, it replaces this node's peer ID with its name, so that the IDs
// are readable and still work on any node.
func (a *Backend) FormatReasons(why ...string) string {
	text, self := strings.Join(why, "; "), a.parts.ID
	if !strings.Contains(text, self) {
		return text
	}
	return strings.ReplaceAll(text, self+"/", a.members.NameOf(self)+"/")
}

// memberCoresFunc returns a function that knows how many cores a member has announced.
func memberCoresFunc(members []control.Member) func(core.PeerID) int {
	all := make(map[core.PeerID]int)
	for _, m := range members {
		all[core.PeerID(m.ID)] = m.Cores
	}
	return func(id core.PeerID) int { return all[id] }
}

// ViewJob converts a job to the control API's type.
func (a *Backend) ViewJob(j *home.Job) control.Job {
	ended := j.Ended() // before the counts, so that an ended job has its final counts
	recovered, c, terms := j.Recovered(), j.Counts(), j.Terms()
	v := control.Job{
		ID: j.ID.String(), Name: j.Title, Runs: j.Name, Kind: string(j.Kind), State: control.JobRunning, Nice: int(terms.Nice),
		Tasks: j.Len(), Done: c.Done, Failed: c.Failed, Recovered: recovered, Cancelled: c.Cancelled, Submitted: apiview.ToCurrentClock(j.Submitted), Durable: j.Durable(), MemoryBytes: j.Needs().Memory,
	}
	if j.IsRetry() {
		v.RetryOf = j.RetryOf().String()
	}
	if needs := j.Needs(); !needs.HasDefaultCores() {
		v.CoresRequest = needs.CoresText()
	}
	v.Tenant, v.OutputsCut, v.EachNode = terms.As, j.OutputsCut(), len(terms.Each) > 0
	if !ended.IsZero() {
		at := apiview.ToCurrentClock(ended)
		v.Ended, v.State, v.NoOutput, v.OutputRead = &at, control.JobDone, !j.HasOutput(), j.OutputRead.Load()
	}
	summary := apiview.SummaryOf(j)
	v.User, v.Warning = summary.User, a.parts.Files.WarningsOf(j)
	if summary.IsCarried {
		a.parts.Files.Describe(j, &command.Carry{Key: summary.Key, Away: summary.Away}, &v)
		v.NodeDirs = terms.HasLastingEffects()
	}
	if v.Ended == nil {
		if v.Paused = j.Paused(); v.Paused == "" {
			v.Paused = j.Waits()
			v.Resumes = v.Paused != ""
			if at := j.Begins(); !at.IsZero() {
				v.Begins = &at
			}
		}
		if v.Paused != "" {
			v.State = control.JobPaused
		}
	}
	stuck, pausedFor := false, v.Waits
	if v.Ended == nil {
		v.Waits, stuck = j.Links()
		v.Waits = a.FormatReasons(cmp.Or(v.Waits, pausedFor))
		if v.Waits == "" && a.parts.Replicas != nil {
			v.Waits = a.parts.Replicas.WaitReason(v.ID)
		}
	}
	isCancelled := j.WasCancelled() || j.Cancellation().Accepted && v.Ended == nil
	v.CancelledAlone = c.Cancelled > 0 && !isCancelled
	switch {
	case isCancelled:
		v.State = control.JobCancelled
	case v.Ended != nil && c.Failed > 0:
		v.State = control.JobFailed
	case v.Ended != nil && c.Cancelled > 0:
		v.State = control.JobCancelled
	case v.Ended == nil && j.Halted():
		v.State = control.JobCutOff
	case stuck:
		v.State = control.JobStuck
	}
	return v
}

func (a *Backend) ViewTask(j *home.Job, o home.Outcome) control.Task {
	v := control.Task{
		ID: fmt.Sprintf("%v/%d", j.ID, o.Index), Index: o.Index, Runs: j.Show(o.Index), State: control.TaskWaiting,
		Reason: sandbox.RewordAdvice(cause.Reword(o.Reason)), HostID: o.Host, Attempt: o.Attempt, Tries: o.Tries, RanSeconds: o.Ran.Seconds(), PeakBytes: o.Peak, CPUSeconds: o.CPU.Seconds(), OutputLost: o.OutputLost,
	}
	if v.Runs == "" {
		v.Runs = j.Name
	}
	if t := j.Terms(); uint64(o.Index) < t.EachEnd() {
		own := t.Each[t.PositionInEach(uint64(o.Index))]
		v.EachNode, v.HostID, v.Host = true, string(own.Node), own.Name
	}
	if o.State == 0 {
		return v
	}
	if v.EachNode && o.State == task.Failed && o.Exit == 0 && o.Ran == 0 { // the node never came
		o.Exit = proc.ExitFilchFailed
	}
	v.State = apiview.TaskState(o.State)
	v.Ended = &o.Ended
	if o.State != task.Cancelled {
		v.Exit = &o.Exit
	}
	if o.Host != "" && !v.EachNode {
		v.Host = a.members.NameOf(o.Host)
	}
	switch missing := o.Exit == proc.ExitNotFound || o.Exit == proc.ExitNotExecutable; {
	case !missing || o.Reason == "" || a.parts.Network == nil:
	case o.Host == a.parts.ID:
		v.Reason = v.Host + ": " + o.Reason
	default:
		v.Reason = command.NotStartedAt(v.Host, o.Exit, o.Reason, "on "+a.node.Name)
		if v.Reason == strings.TrimPrefix(o.Reason, "filch: ") { // the message does not name the node yet
			v.Reason = v.Host + ": " + v.Reason
		}
	}
	return v
}

// findVisibleJob is like findJob, but fails if the client may see only the job's name and counts.
func (a *Backend) findVisibleJob(ctx context.Context, name string) (*home.Job, error) {
	j, err := a.findJob(name)
	if err != nil {
		return nil, err
	}
	if apiview.HidesJob(ctx, j) {
		return nil, apierr.Private("job "+j.ID.String(), a.node.Name)
	}
	a.parts.Failover.FindFormerOutput(ctx, j)
	return j, nil
}

// Explain implements control.Backend.
func (a *Backend) Explain(ctx context.Context, which string) (control.Explanation, error) {
	if err := a.CheckReady(); err != nil {
		return control.Explanation{}, err
	}
	if id, index, err := a.members.ParseJob(which, true); err == nil {
		if next := a.parts.Failover.Follow(id.String()); next != "" {
			which = fmt.Sprint(next, "/", index)
		}
	}
	return a.parts.Explainer.Explain(ctx, which)
}
