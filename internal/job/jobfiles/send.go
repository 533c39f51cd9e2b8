package jobfiles

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/filchsched/filch/internal/carry/sandbox"
	"github.com/filchsched/filch/internal/carry/wire"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apierr"
	"github.com/filchsched/filch/internal/job/command"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/internal/job/jobspec"
)

// This file implements both sides of sending jobs to another node together with their files.

// Received describes the files of jobs that another machine has sent to this node.
type Received struct {
	command.Away
	Keepers []string        // the members that store replicas of the files; nil without replicas
	Parts   []home.KeptFile // the records of the snapshot's replicated parts, for the job's log

	// ChooseKeepers chooses Keepers again, without the members that have failed to store the files.
	ChooseKeepers func(failed []string) ([]string, error)
}

// Send submits jobs to the node home together with their files, and passes its progress to report. Nothing is submitted
// if ctx is done before that node has the project. The installed files follow afterwards (upload.go).
func (l *RemoteJobs) Send(ctx context.Context, home string, all []control.Submission, report func(control.Sent)) (control.Submitted, error) {
	return l.send(ctx, home, all, "", report)
}

// send implements Send. rerunOf is the value of remoteRecord.RerunOf.
func (l *RemoteJobs) send(ctx context.Context, home string, all []control.Submission, rerunOf string, report func(control.Sent)) (j control.Submitted, err error) {
	way, err := l.config.Homes.Way(home)
	if err == nil && way == nil {
		err = apierr.From(errors.New("--home names the node that you are submitting from, so there is no need to send the files: remove --home"))
	}
	if err == nil && l.dir == "" {
		err = apierr.From(errors.New("this node has no data directory in which to record the job: restart it with one"))
	}
	if err != nil {
		return j, err
	}
	h, err := l.shareFiles(ctx, all)
	if err != nil {
		return j, apierr.From(err)
	}
	inputs, listErr := l.files.Folder(h.Carry.Key).Versions()
	s := all[0]
	if len(all) > 1 {
		s = control.Submission{Together: all}
	}
	s = s.WithoutSecrets()
	s.Files = &control.SentFiles{Key: h.Carry.Key[:]}
	var predicting sync.WaitGroup
	var needs []control.Withheld
	predicting.Go(func() { needs = l.likelyNeeds(h.Carry.Key, all) })
	j, err = control.SendOver(ctx, way, s, report)
	predicting.Wait()
	if err == nil {
		err = l.add(h, all, j, rerunOf)
	}
	if err == nil && listErr == nil {
		l.saveInputs(j.ID, inputs)
	}
	if err != nil {
		l.files.Close(h.Carry)
	}
	return withNeeds(j, needs), err
}

// shareFiles makes the files of the jobs available to other members, and restricts the jobs to machines with this
// operating system and architecture. The caller must close the files with Files.Close.
func (l *RemoteJobs) shareFiles(ctx context.Context, all []control.Submission) (*command.Header, error) {
	dir := all[0].Dir
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real // symbolic links in the path are not part of the snapshot
	}
	h := &command.Header{Dir: command.NoDir, Umask: -1, Job: all[len(all)-1].Title, By: command.Submitter(), Carry: &command.Carry{Root: dir}}
	var commands []control.Command
	for i := range all {
		s := &all[i]
		if _, err := sandbox.RestartWithin(s.Env); err != nil {
			return nil, err
		}
		s.Dir = dir
		if err := jobspec.PrepareToSend(s); err != nil {
			return nil, err
		}
		commands, h.Carry.Show = append(commands, s.Commands...), append(h.Carry.Show, s.Show...)
	}
	h.Carry.Env, h.MinRlimits = all[0].Env, jobspec.MinRlimits(all[0].MinLimits)
	if err := l.files.ShareNamedPaths(ctx, h.Carry, commands); err != nil {
		return nil, fmt.Errorf("carry: %w", err)
	}
	rand.Read(h.Carry.Key[:]) // never fails
	h.Carry.Folder = h.Carry.Key
	l.files.setConsent(h.Carry.Key, wire.Consent{})
	if err := l.files.Open(h.Carry, time.Now()); err != nil {
		l.files.Close(h.Carry)
		return nil, fmt.Errorf("carry: %w", err)
	}
	return h, nil
}

// Expect validates a submission from another member and returns the source of its files. It returns an error if this
// node cannot store them.
func (f *Files) Expect(s *control.Submission) (*Received, error) {
	files := &Received{Away: command.Away{Node: s.From, Name: f.config.NameOf(s.From)}}
	switch {
	case s.Files == nil || len(s.Files.Key) != len(files.Key):
		return nil, errors.New("another machine sent a malformed job submission: the ID of the job's files is missing or invalid")
	case f.resultsDir == "":
		return nil, errors.New("this node has no data directory, so it cannot store files for other nodes")
	}
	copy(files.Key[:], s.Files.Key)
	if why := f.snapshots.noSpaceReason(0); why != "" {
		return nil, noSpaceError(why)
	}
	return files, nil
}

// Receive copies the project that Expect has described into a new snapshot, replicates it to files.Keepers, and then
// calls submit. It passes its progress to report. If any step fails, the snapshot is deleted.
func (f *Files) Receive(ctx context.Context, files *Received, all []control.Submission, report func(control.Sent), submit func() error) (err error) {
	f.changeUse(func() { f.receiving++ })
	defer f.changeUse(func() { f.receiving-- })
	var progress control.Sent
	for _, m := range files.Keepers {
		progress.Keepers = append(progress.Keepers, f.config.NameOf(m))
	}
	id, stock, err := f.snapshots.create(ctx, all, sandbox.Place{Home: files.Node, Key: files.Key}, len(files.Keepers), func(p control.Sent) {
		progress.Size, progress.Done, p.Keepers = p.Size, p.Done, progress.Keepers
		report(p)
	})
	if errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("the home node has run out of disk space or inodes: free some there, or choose another --home: %w", err)
	}
	if err != nil {
		return apierr.From(err)
	}
	files.Snapshot = id
	defer func() {
		if err != nil {
			f.snapshots.drop(id)
			return
		}
		f.config.Go(func() { stock(); f.snapshots.release(id) })
	}()
	if files.Keepers != nil {
		files.Parts, err = f.snapshots.replicateNew(ctx, files, func(bytes int64) {
			progress.Done, progress.Copied = progress.Size, bytes
			report(progress)
		})
		if err != nil {
			return apierr.From(fmt.Errorf("copies: %w", err))
		}
	}
	if ctx.Err() != nil {
		return apierr.From(ctx.Err())
	}
	return submit()
}
