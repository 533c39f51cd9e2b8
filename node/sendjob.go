package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/home"
)

// This file leaves jobs with another node together with their files: both ends of that.

// sentFiles are the files of jobs that another machine has sent here.
type sentFiles struct {
	command.Away
	keepers []string        // members that have a copy of them; nil: the job has no copies
	parts   []home.KeptFile // of that copy
}

// jobsIn returns the jobs of a submission: those that are submitted together, or itself.
func jobsIn(s *control.Submission) []control.Submission {
	if len(s.Together) > 0 {
		return s.Together
	}
	return []control.Submission{*s}
}

// Send implements control.Backend.
func (a api) Send(ctx context.Context, home string, s control.Submission, tell func(control.Sent)) (j control.Submitted, err error) {
	if err := a.up(); err != nil {
		return j, err
	}
	if err := s.Expand(); err != nil { // any command may name files
		return j, wrong(err)
	}
	all := jobsIn(&s)
	for _, one := range all {
		switch {
		case one.Dir == "" || len(one.Commands) == 0 || one.Anywhere || one.Array != nil && len(one.Commands) != 1:
			return j, wrong(errors.New("a job submitted with --carry and --home needs at least one command and a working directory"))
		case one.Dir != all[0].Dir:
			return j, wrong(fmt.Errorf("jobs that are submitted together with --carry and --home must use the same directory, but these use %s and %s: use cd in the commands instead", clip(all[0].Dir), clip(one.Dir)))
		case one.Copies != 0 && len(all) > 1:
			return j, wrong(errLinkedCopies)
		}
	}
	if s.From != "" {
		return a.receive(ctx, &s, all, tell)
	}
	return a.node.work.left.send(ctx, home, all, tell)
}

var errLinkedCopies = errors.New("copies: jobs with dependencies cannot have replicas, because a node that takes over a job would not have the jobs that it depends on")

// send leaves jobs with another node. Nothing is submitted if ctx ends before that has all files.
func (l *leftJobs) send(ctx context.Context, home string, all []control.Submission, tell func(control.Sent)) (j control.Submitted, err error) {
	way, err := api{l.node}.Way(home)
	if err == nil && way == nil {
		err = wrong(errors.New("--home names the node that you are submitting from, so there is no need to send the files: remove --home"))
	}
	if err == nil && l.dir == "" {
		err = wrong(errors.New("this node has no data directory in which to record the job: restart it with one"))
	}
	if err != nil {
		return j, err
	}
	h, err := l.offer(all)
	if err != nil {
		return j, wrong(err)
	}
	s := all[0]
	if len(all) > 1 {
		s = control.Submission{Together: all}
	}
	s.Files = &control.SentFiles{Key: h.Carry.Key[:]}
	j, err = control.SendOver(ctx, way, s, tell)
	if refusal := new(control.Error); errors.As(err, &refusal) && strings.HasPrefix(refusal.Message, control.OtherPath) {
		err = &control.Error{Status: http.StatusConflict, Message: home + " runs an older release of filch, which cannot store files for other nodes", Reason: control.ReasonRefused, Hint: "upgrade it, or choose another node"}
	}
	if err == nil {
		err = l.add(h, all, j)
	}
	if err != nil {
		l.files.close(h.Carry)
	}
	return j, err
}

// offer has members get the files of jobs, and changes these so that they run on machines like this one. The caller closes the files.
func (l *leftJobs) offer(all []control.Submission) (*command.Header, error) {
	dir := all[0].Dir
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real // links on the way to it do not travel
	}
	h := &command.Header{Dir: command.NoDir, Umask: -1, Job: all[len(all)-1].Title, By: command.Submitter(), Carry: &command.Carry{Root: dir}}
	var commands []Command
	var show []string
	for i := range all {
		s := &all[i]
		if one := s.Commands[0]; len(one.Argv) > 0 && shellLine(one.Argv, one.Line) == "" && slices.Contains(fit.Program(dir, one.Argv[0]), task.WebAssembly) {
			return nil, errors.New("a WebAssembly program cannot be submitted with --carry to another home node: remove --home")
		}
		for _, c := range s.Commands {
			commands = append(commands, Command{Argv: c.Argv, Line: c.Line})
		}
		choice := &h.Carry.Choice
		show, choice.Send, choice.Fetch = append(show, s.Show...), append(choice.Send, s.Send...), append(choice.Fetch, s.Fetch...)
		s.Dir, s.Require = dir, append(s.Require, "arch="+runtime.GOARCH, "os="+runtime.GOOS)
		s.Env = slices.DeleteFunc(slices.Clone(s.Env), func(kv string) bool {
			return strings.HasPrefix(kv, "PWD=") || strings.HasPrefix(kv, "OLDPWD=") || strings.HasPrefix(kv, "=") // shells look whether the former is there
		})
	}
	if err := l.files.see(h, all[0].Env, commands, show); err != nil {
		return nil, fmt.Errorf("carry: %w", err)
	}
	if h.Carry.Env == nil {
		return nil, errors.New("--carry with --home works only on Linux, and only if filch chooses which files to send: remove --send, --fetch and the environment variable " + carry.ViewVariable)
	}
	rand.Read(h.Carry.Key[:]) // never fails
	h.Carry.Folder = h.Carry.Key
	if err := l.files.open(h.Carry, time.Now()); err != nil {
		return nil, fmt.Errorf("carry: %w", err)
	}
	return h, nil
}

// receive takes the jobs of a submission with their files from another member.
func (a api) receive(ctx context.Context, s *control.Submission, all []control.Submission, tell func(control.Sent)) (j control.Submitted, err error) {
	n, snapshots := a.node, a.node.work.snapshots
	files, err := n.expect(s, all)
	if err != nil {
		return j, wrong(err)
	}
	var progress control.Sent
	for _, m := range files.keepers {
		progress.Keepers = append(progress.Keepers, n.nameOf(m))
	}
	id, stock, err := snapshots.take(ctx, all, carry.Place{Home: s.From, Key: files.Key}, files.keepers != nil, func(c carry.Copying) {
		progress.Size, progress.Done = c.Size, c.Done
		tell(progress)
	})
	if err != nil {
		return j, wrong(err)
	}
	files.Snapshot = id
	defer func() {
		if err != nil {
			snapshots.drop(id)
			return
		}
		if ctx.Err() != nil { // the sender was interrupted just now, and does not learn the names
			for _, one := range append([]control.Job{j.Job}, j.Together...) {
				_, _ = a.Cancel(ctx, one.ID) // else the job runs, and a user cancels it
			}
		}
		n.work.watch(func() { stock(); snapshots.shut(id) })
	}()
	if files.keepers != nil {
		files.parts, err = snapshots.copyAll(ctx, files.Snapshot, files.keepers, func(bytes int64) {
			progress.Done, progress.Copied = progress.Size, bytes
			tell(progress)
		})
		if err != nil {
			return j, wrong(fmt.Errorf("copies: %w", err))
		}
	}
	if ctx.Err() != nil {
		return j, wrong(ctx.Err())
	}
	for i := range all {
		all[i].Carry, all[i].By = true, s.By
	}
	if len(all) > 1 {
		if j.Together, err = a.together(ctx, all, files); err == nil {
			j.Job = j.Together[len(all)-1]
		}
		return j, err
	}
	job, err := a.submit(ctx, all[0], nil, false, files)
	if err == nil {
		j.Job = n.viewJob(job)
	}
	return j, err
}

// expect returns where the files of a submission come from, and which members get copies. The error says why they may not come here.
func (n *Node) expect(s *control.Submission, all []control.Submission) (*sentFiles, error) {
	files := &sentFiles{Away: command.Away{Node: s.From, Name: n.nameOf(s.From)}}
	switch {
	case s.Files == nil || len(s.Files.Key) != len(files.Key):
		return nil, errors.New("another machine sent a malformed job submission: the ID of the job's files is missing or invalid")
	case n.self.dir == "":
		return nil, errors.New("this node has no data directory, so it cannot store files for other nodes")
	}
	copy(files.Key[:], s.Files.Key)
	if why := n.work.snapshots.full(0); why != "" {
		return nil, noRoom(why)
	}
	for i := range all {
		t, err := n.terms(&all[i].Demands)
		if err == nil {
			err = fit.MayKeepFiles(&t, n.Members())
		}
		if err == nil && all[i].Copies != 0 {
			files.keepers, err = n.keepers(&t, all[i].Copies, s.From)
		}
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}
