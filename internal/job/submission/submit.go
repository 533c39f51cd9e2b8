// Package submission creates the jobs of commands on their home node. It compiles a job with package jobspec, prepares
// what other nodes need in order to run it, and hands it to the job table or to its replicas.
package submission

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/command/peaks"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/failover"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/internal/job/jobfiles"
	"github.com/filchsched/filch/internal/job/jobspec"
	"github.com/filchsched/filch/steal/core"
)

// A Submitter submits jobs to one node. Its fields must be set before its first use.
type Submitter struct {
	Name       string // the node's name
	HasDataDir bool
	HasNetwork bool
	Supplies   []task.Supply // the named resources that the node manages
	Users      *command.Users

	Table    *home.Table
	Files    *jobfiles.Files
	Failover *failover.Replicas
	Peaks    *peaks.Peaks

	Joined  func() bool
	Members func() []control.Member
	Roster  func(context.Context) []control.Member
	// AwaitNames returns when the nodes that the demands name are among the members, or an error if they do not appear.
	AwaitNames func(*control.Demands) error
	// CheckCeilings returns an error if a job's tasks need more than the ceiling of their tenant allows.
	CheckCeilings func(context.Context, *core.Terms) error
	Go            func(func()) // starts a goroutine that the node waits for when it closes
}

// A pendingJob is a compiled job on its way to the job table.
type pendingJob struct {
	spec     *jobspec.Spec
	plan     *jobspec.Plan
	entry    home.Submission    // lacks the terms and the header, which are in plan
	received *jobfiles.Received // nil unless another machine has sent the files
}

// SubmitRequest submits a job of the control API that depends on the jobs in after. If later is true, no task starts before
// home.Table.Start is called. received holds the job's files if those came from another machine.
func (s *Submitter) SubmitRequest(ctx context.Context, request control.Submission, after []home.Link, later bool, received *jobfiles.Received) (*home.Job, error) {
	// Templates are expanded when a task is needed, unless any command may name files that must be known in advance, or
	// the tasks have further properties.
	if request.Carry || len(request.Results)+len(request.TaskNodes) > 0 {
		if err := request.Expand(); err != nil {
			return nil, err
		}
	}
	spec, err := jobspec.New(request)
	if err != nil {
		return nil, err
	}
	spec.Durable, spec.HasSiblings = s.HasDataDir, later
	if received != nil {
		spec.Snapshot = &received.Away
	}
	return s.compileAndStart(ctx, &pendingJob{spec: spec, entry: home.Submission{After: after, Later: later}, received: received})
}

// Submit submits a job that stands by itself.
func (s *Submitter) Submit(ctx context.Context, spec *jobspec.Spec) (*home.Job, error) {
	return s.compileAndStart(ctx, &pendingJob{spec: spec})
}

func (s *Submitter) compileAndStart(ctx context.Context, job *pendingJob) (*home.Job, error) {
	spec := job.spec
	members, err := s.membersFor(ctx, spec)
	if err != nil {
		return nil, err
	}
	facts := jobspec.Observe(spec, members, "")
	facts.EstimateMemory, facts.OutputLimit = s.Peaks.Give, s.Table.Outputs.StreamLimit()
	if job.plan, err = jobspec.Compile(spec, facts); err != nil {
		return nil, err
	}
	if err := s.CheckSupplies(&job.plan.Terms); err != nil {
		return nil, err
	}
	if job.plan.Mode == jobspec.Machine {
		if err := s.Files.ShareNamedPaths(ctx, job.plan.Header.Carry, spec.Commands); err != nil {
			return nil, fmt.Errorf("carry: %w", err)
		}
	}
	onceKey := ""
	if len(spec.TaskNodes) > 0 && !spec.Idempotent {
		onceKey = command.NewOnceKey()
	}
	if job.entry.Bodies, job.entry.Series, err = spec.EncodeTasks(onceKey); err != nil {
		return nil, err
	}
	job.entry.Title, job.entry.Source = spec.Title, sourceOf(ctx)
	if spec.List != nil {
		if err := job.attachList(); err != nil {
			return nil, err
		}
	}
	if spec.At != nil {
		job.entry.At = *spec.At
	}
	return s.start(ctx, job)
}

// membersFor returns the members among which the names in a job are resolved. A job that waits for the nodes that it names
// may name those that only the roster knows.
func (s *Submitter) membersFor(ctx context.Context, spec *jobspec.Spec) ([]control.Member, error) {
	if spec.WaitsForNodes() {
		roster := s.Roster(ctx)
		if _, err := fit.TermsAmong(&spec.Demands, roster); err == nil || len(spec.TaskNodes) > 0 {
			return roster, err
		}
	}
	if err := s.AwaitNames(&spec.Demands); err != nil {
		return nil, err
	}
	return s.Members(), nil
}

// CheckSupplies returns an error if a job needs a cluster-wide resource that this node does not manage.
func (s *Submitter) CheckSupplies(t *core.Terms) error {
	needs := t.Needs.ClusterWide()
	if len(needs) == 0 || task.HasAll(s.Supplies, needs) {
		return nil
	}
	return fmt.Errorf("this node does not have %s=%v: submit the job to the node that has this cluster-wide resource (filch submit finds "+
		"it), or declare the resource with filch up --has", needs[0].Name, needs[0].Amount)
}

// start submits a job, after preparing what other nodes need to run its commands: either the job's files, or a secret file
// (a proof) that they read to show that they share the job's directory.
func (s *Submitter) start(ctx context.Context, job *pendingJob) (j *home.Job, err error) {
	header := &job.plan.Header
	if header.Carry != nil {
		return s.startWithFiles(ctx, job)
	}
	if job.plan.NeedsProof() && s.HasNetwork && job.spec.Len() > 0 {
		s.notePlaces(job)
	}
	if job.entry.Header, err = header.Append(nil); err != nil { // this validates the directory
		return nil, err
	}
	if !job.plan.NeedsProof() || !s.HasNetwork {
		return s.enter(ctx, job)
	}
	proof, err := s.createProof(header.By, job.entry.Source == home.SourceLocal, header.Dir)
	if err != nil {
		warning := jobspec.GiveUpProof(&job.plan.Terms.Where, err)
		if j, err = s.enter(ctx, job); err == nil {
			s.Files.Warn(j, warning)
		}
		return j, err
	}
	job.plan.Terms.Where.Dir = &proof.Dir
	if j, err = s.enter(ctx, job); err != nil {
		proof.Remove()
		return nil, err
	}
	s.Go(func() { <-j.Done(); proof.Remove() })
	return j, nil
}

// startWithFiles opens the files of a job with --carry, and submits the job.
func (s *Submitter) startWithFiles(ctx context.Context, job *pendingJob) (j *home.Job, err error) {
	header, files := &job.plan.Header, job.plan.Header.Carry
	if files.Away == nil && job.entry.Source != home.SourceLocal {
		if err := s.checkMayCarry(header.By); err != nil {
			return nil, err
		}
	}
	rand.Read(files.Key[:]) // never fails
	files.Folder = s.Files.FolderID(ctx, header)
	if err := s.Files.Open(files, time.Now()); err != nil {
		return nil, fmt.Errorf("carry: %w", err)
	}
	defer func() {
		if err != nil {
			s.Files.Close(files)
		}
	}()
	var commands []control.Command
	if job.spec.Array == nil {
		commands = job.spec.Commands
	}
	job.entry.Inputs = s.Files.InputsOf(files.Key, commands)
	if job.entry.Header, err = header.Append(nil); err != nil {
		return nil, err
	}
	if err := s.Files.CheckCheckpoints(files, job.spec.Checkpoints); err != nil {
		return nil, err
	}
	if j, err = s.enter(ctx, job); err == nil {
		s.Files.Attach(j, files)
	}
	return j, err
}

// enter puts a job into the job table, with replicas if it asks for any, unless no member could run it.
func (s *Submitter) enter(ctx context.Context, job *pendingJob) (*home.Job, error) {
	if s.Joined() { // before joining, a capable member may still appear
		if err := job.plan.Admit(s.Members, func() []control.Member { return s.Roster(ctx) }); err != nil {
			return nil, err
		}
	}
	if err := s.CheckCeilings(ctx, &job.plan.Terms); err != nil {
		return nil, err
	}
	job.entry.Terms, job.entry.Show, job.entry.Open = job.plan.Terms, command.Show, decodeResult
	spec, dir := job.spec, job.spec.Dir
	if spec.Copies == 0 {
		return s.Table.Submit(ctx, job.entry)
	}
	if spec.Anywhere {
		dir = ""
	}
	return s.Failover.Submit(ctx, job.entry, dir, spec.Copies, spec.TakeoverAfter(), job.received)
}

// SetHooks completes a job that was read from a journal with the functions that interpret its tasks and results.
func SetHooks(s *home.Submission) {
	if s.Series != nil {
		jobspec.RestoreArray(s.Series)
	}
	if s.Terms.Kind == task.KindProc {
		s.Show, s.Open = command.Show, decodeResult
	}
}

// decodeResult decodes a command's result.
func decodeResult(value []byte) (home.Printed, error) {
	r, err := command.DecodeResult(value)
	var notices strings.Builder
	for line := range strings.Lines(r.Notice) {
		notices.WriteString("on " + r.Host + ", " + line)
	}
	return home.Printed{Notices: notices.String(), Stdout: r.Stdout, Stderr: r.Stderr, Signal: r.Signal, Reason: r.Reason.String(), Peak: r.Usage.MaxMemory, CPU: r.Usage.User + r.Usage.System, Length: [2]int64{r.OutLen, r.ErrLen}, Omitted: r.Omitted}, err
}
