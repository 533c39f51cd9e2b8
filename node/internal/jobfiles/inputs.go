package jobfiles

import (
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/steal/core"
)

// This file tells the scheduler which files the commands of a job name, so that it can run them near these files.

const (
	// maxLocatedTasks limits the tasks of a job whose files are looked up. Further tasks are placed regardless of their files.
	maxLocatedTasks = 100_000
	// maxAwaitedTasks is for how many tasks a submission waits until their files have been looked up.
	maxAwaitedTasks = 256
)

// A jobInputs holds what is needed to look up the files of an unfinished job's tasks.
type jobInputs struct {
	commands []Command
	locator  *carry.Locator // nil until the job has its ID; guarded by Files.mu
}

func (in *jobInputs) words(task uint64) []string {
	return append([]string{in.commands[task].Line}, in.commands[task].Argv...)
}

// InputDeclarer returns the home.Submission.DeclareInputs for a job whose files Open has opened under key.
func (f *Files) InputDeclarer(key carry.Key, commands []Command) func(core.JobID, core.Span, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inputs[key] = &jobInputs{commands: commands[:min(len(commands), maxLocatedTasks)]}
	return func(id core.JobID, tasks core.Span, mayBlock bool) {
		if mayBlock {
			first := core.Span{Lo: tasks.Lo, Hi: min(tasks.Hi, tasks.Lo+maxAwaitedTasks)}
			f.declareInputs(key, id, first)
			tasks.Lo = first.Hi
		}
		if tasks.Len() > 0 {
			f.config.Go(func() { f.declareInputs(key, id, tasks) })
		}
	}
}

// declareInputs looks up the files of some tasks, unless their job has ended.
func (f *Files) declareInputs(key carry.Key, id core.JobID, tasks core.Span) {
	f.mu.Lock()
	in, folder := f.inputs[key], f.folders[key]
	if in == nil || folder == nil {
		f.mu.Unlock()
		return
	}
	numTasks := uint64(len(in.commands))
	if in.locator == nil {
		in.locator = folder.Locate(func(all []core.Files) { _ = f.config.Table.Reads(id, all) }) // fails only during shutdown
		if numTasks > 1 {
			in.locator.SetCommon(in.words(0), in.words(numTasks-1))
		}
	}
	f.mu.Unlock()
	for task := tasks.Lo; task < min(tasks.Hi, numTasks); task++ {
		in.locator.Add(task, in.words(task))
	}
}
