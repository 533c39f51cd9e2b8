package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/copies"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/internal/job/jobfiles"
	"github.com/filchsched/filch/internal/job/jobspec"
	"github.com/filchsched/filch/steal/core"
)

// This file has the handlers of the control API for jobs that move to another node together with their files. Package
// jobfiles does the work.

// jobsIn returns the jobs of a submission: those in s.Together, or else s itself.
func jobsIn(s *control.Submission) []control.Submission {
	if len(s.Together) > 0 {
		return s.Together
	}
	return []control.Submission{*s}
}

// Send implements control.Backend.
func (a *Backend) Send(ctx context.Context, home string, s control.Submission, tell func(control.Sent)) (j control.Submitted, err error) {
	if err := a.CheckReady(); err != nil {
		return j, err
	}
	if s.Resend != nil && s.From == "" {
		s.Resend.Job = a.fullJobID(s.Resend.Job)
		return a.parts.Files.Remote.Resend(ctx, s.Resend, s.Env, tell)
	}
	if s.Resend != nil {
		j.Job, err = a.retryWithCurrentFiles(ctx, &s, tell)
		return j, err
	}
	if err := s.Expand(); err != nil { // any command may name files
		return j, apierr.From(err)
	}
	all := jobsIn(&s)
	for _, one := range all {
		switch {
		case one.Dir == "" || len(one.Commands) == 0 || one.Anywhere || one.Array != nil && len(one.Commands) != 1:
			return j, apierr.From(errors.New("a job submitted with --carry and --home needs at least one command and a working directory"))
		case one.Dir != all[0].Dir:
			return j, apierr.From(fmt.Errorf("jobs that are submitted together with --carry and --home must use the same directory, but these use %s and %s: use cd in the commands instead", apierr.Clip(all[0].Dir), apierr.Clip(one.Dir)))
		case one.Copies != 0 && len(all) > 1:
			return j, apierr.From(jobspec.ErrDependentReplicas)
		}
	}
	if s.From != "" {
		return a.receiveSubmission(ctx, &s, all, tell)
	}
	return a.parts.Files.Remote.Send(ctx, home, all, tell)
}

// receiveSubmission accepts the jobs of a submission, and their files, from another member.
func (a *Backend) receiveSubmission(ctx context.Context, s *control.Submission, all []control.Submission, tell func(control.Sent)) (j control.Submitted, err error) {
	files, err := a.parts.Files.Expect(s)
	if err == nil {
		files.ChooseKeepers = func(failed []string) ([]string, error) { return a.chooseFileReplicas(ctx, all, s.From, failed) }
		files.Keepers, err = files.ChooseKeepers(nil)
	}
	if err != nil {
		return j, apierr.From(err)
	}
	for i := range all {
		all[i].Carry, all[i].By = true, s.By
	}
	err = a.parts.Files.Receive(ctx, files, all, tell, func() (err error) {
		// If ctx is done, the sender has just been interrupted and will not learn the job IDs.
		if j, err = a.submitReceived(ctx, all, files); err == nil && ctx.Err() != nil {
			for _, one := range append([]control.Job{j.Job}, j.Together...) {
				_, _ = a.Cancel(ctx, one.ID) // if this fails, the job runs until a user cancels it
			}
		}
		return err
	})
	return j, err
}

// chooseFileReplicas checks that this node may store the files of jobs from sender. It returns the members that get
// replicas of the files, or nil if the jobs ask for none. It passes over the members in failed.
func (a *Backend) chooseFileReplicas(ctx context.Context, all []control.Submission, sender string, failed []string) (keepers []string, err error) {
	for i := range all {
		t, err := a.node.Terms(&all[i].Demands)
		if err == nil {
			t.Carries = true
			err = cmp.Or(mayKeepFiles(t, len(all[i].TaskNodes) > 0, a.members.Members()), fit.CheckPassedOver(&t, a.members.Members()))
		}
		if err == nil && all[i].Copies != 0 {
			for _, id := range failed {
				t.Where.Avoid = append(t.Where.Avoid, core.PeerID(id))
			}
			keepers, err = a.parts.Failover.ChooseKeepers(ctx, &t, all[i].Copies, sender)
		}
		if err != nil {
			return nil, err
		}
	}
	return keepers, nil
}

// submitReceived submits jobs after their files have arrived.
func (a *Backend) submitReceived(ctx context.Context, all []control.Submission, files *jobfiles.Received) (j control.Submitted, err error) {
	if len(all) > 1 {
		if j.Together, err = a.submitAll(ctx, all, files); err == nil {
			j.Job = j.Together[len(all)-1]
		}
		return j, err
	}
	job, err := a.submit(ctx, all[0], nil, false, files)
	if err != nil {
		return j, apierr.From(err)
	}
	j.Job = a.ViewJob(job)
	return j, nil
}

// Room implements control.Backend.
func (a *Backend) Room() int64 {
	if a.CheckReady() != nil || !a.node.AcceptsCommands {
		return 0
	}
	return a.parts.Files.FreeSpace()
}

// Results implements control.Backend.
func (a *Backend) Results(ctx context.Context, name string, to control.Sender, send func(control.Result, io.Reader) error) error {
	j, err := a.findJob(name)
	if err != nil {
		return err
	}
	return a.parts.Files.SendResults(ctx, j, to, send)
}

// Taken implements control.Backend.
func (a *Backend) Taken(_ context.Context, name string, by control.Sender, r control.Receipt) error {
	j, err := a.findJob(name)
	if err != nil {
		return err
	}
	return a.parts.Files.DeleteResults(j, by, r)
}

// Fetch implements control.Backend.
func (a *Backend) Fetch(ctx context.Context, name string, options control.FetchOptions) (control.Fetched, error) {
	if err := a.CheckReady(); err != nil {
		return control.Fetched{}, err
	}
	// A full job ID is used as it is, because its home node may no longer be a member.
	if copies.HomeOf(name) == "" || len(name) < len(a.parts.ID) {
		if job, _, err := a.members.ParseJob(name, false); err == nil {
			name = job.String()
		} else if name = a.Follow(name); name == "" { // the job may have outlived the memory of its first home's name
			return control.Fetched{}, apierr.From(err)
		}
	}
	return a.parts.Files.Remote.Fetch(ctx, name, options)
}

// Left implements control.Backend.
func (a *Backend) Left() []control.Job {
	if a.CheckReady() != nil {
		return nil
	}
	return a.parts.Files.Remote.List()
}

// RecordSent implements control.SenderBackend.
func (a *Backend) RecordSent(jobs []control.Job) { a.parts.Files.Remote.Sent.Add(jobs) }

// RecordEnd records the end of a job that was submitted through this node, and ignores other jobs.
func (a *Backend) RecordEnd(j control.Job) { a.parts.Files.Remote.Sent.RecordEnd(j) }

// SentJobs implements control.SenderBackend.
func (a *Backend) SentJobs(ctx context.Context) (jobs []control.Job, unreported []string) {
	a.members.AwaitRejoin(ctx)
	jobs = a.parts.Files.Remote.Sent.Jobs(ctx)
	numSent := len(jobs)
	jobs = a.parts.Failover.WithOrphans(jobs)
	for i := range jobs {
		jobs[i].FromOtherMachine = i >= numSent
	}
	return jobs, a.parts.Files.Remote.Unreported()
}

// RetryNeedsFiles implements control.SenderBackend.
func (a *Backend) RetryNeedsFiles(name string) bool {
	return a.CheckReady() == nil && a.parts.Files.Remote.CanResend(a.fullJobID(name))
}

// Allow implements control.SenderBackend.
func (a *Backend) Allow(name string, c control.Consent) error {
	if err := a.CheckReady(); err != nil {
		return err
	}
	return a.parts.Files.Remote.Allow(a.fullJobID(name), c)
}

// fullJobID returns the full ID of a job, or name itself if ParseJob does not accept it.
func (a *Backend) fullJobID(name string) string {
	if id, _, err := a.members.ParseJob(name, false); err == nil {
		return id.String()
	}
	return name
}

// mayKeepFiles is like fit.MayKeepFiles. In a job for each node, --require selects the devices, and the home node that the
// user has chosen need not be one of them.
func mayKeepFiles(t core.Terms, isForEachNode bool, members []control.Member) error {
	if isForEachNode {
		self := control.MemberNamed(members, "")
		t.Where.Require = slices.DeleteFunc(slices.Clone(t.Where.Require), func(label string) bool {
			key, value, _ := strings.Cut(label, "=")
			return self.Labels["!"+key] != value // the label that opens a reserved node stays
		})
	}
	return fit.MayKeepFiles(&t, members)
}
