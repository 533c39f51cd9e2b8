package node

import (
	"slices"

	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/locations"
	"github.com/filchsched/filch/steal/core"
)

// This file sends calls to the nodes that have the Files in their arguments (see package locations). Nodes do not report
// which Files they have opened, so a node that has run a call is assumed to have its Files.

// location returns the table's name for the contents of a file, which is the same for each File with these contents. ok is
// false if the file is too small to affect where calls run.
func (r *fileRef) location() (file locations.File, ok bool) {
	if r.contents.Size < core.MinInputSize || r.contents.Size > locations.MaxFileSize {
		return file, false
	}
	first, last := r.contents.Pieces[0], r.contents.Pieces[len(r.contents.Pieces)-1]
	file = locations.FileOf(string(first[:])+string(last[:]), r.contents.Size, 0)
	file.IsUnreported = true
	return file, true
}

func locationsOf(refs []*fileRef) (files []locations.File) {
	for _, r := range refs {
		if file, ok := r.location(); ok && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files
}

// locateCalls returns the object that tells the scheduler where the Files of a job's calls are. It says nothing about Files
// that no peer has, because a call need not open them, and their size would keep it on this node.
func (k *fileTable) locateCalls(job core.JobID) *locations.Job {
	return k.transfers.Locations.NewJob(func(all []core.Files) {
		all = slices.DeleteFunc(all, func(f core.Files) bool { return len(f.At) == 0 })
		for i := range all {
			all[i].NeedsNoReports = true
		}
		if len(all) > 0 {
			_ = k.table.Reads(job, all) // fails only during shutdown
		}
	})
}

// recordCall records that the node which has run a call has the Files in its argument. calls may be nil.
func (k *fileTable) recordCall(calls *locations.Job, index uint64, r *home.Reply) {
	switch {
	case calls == nil:
	case r.Err == nil && string(r.Node) != k.self:
		calls.Ran(index, string(r.Node))
	default:
		calls.End(index)
	}
}

// recordResults records that a peer has the Files that it has returned.
func (k *fileTable) recordResults(peer string, refs []*fileRef) {
	var ids []locations.ID
	for _, file := range locationsOf(refs) {
		ids = append(ids, file.ID)
	}
	k.transfers.Locations.Record(peer, ids)
}

// A locatedCall is the entry of a single call in the table of locations.
type locatedCall struct {
	job   *locations.Job
	index uint64
}

// DeclareInputs implements home.InputDeclarer.
func (u *liveCall) DeclareInputs(job core.JobID, index uint64) {
	if len(u.inputFiles) == 0 {
		return
	}
	located := &locatedCall{u.node.files.locateCalls(job), index}
	located.job.Add(index, u.inputFiles)
	if earlier := u.located.Swap(located); earlier != nil { // the call has moved to another job
		earlier.job.Close()
	}
	if u.isDone() {
		located.job.Close()
	}
}

// DeclareInputs implements home.InputDeclarer.
func (s *sliceCalls) DeclareInputs(job core.JobID, _ uint64) {
	if s.def.argFiles == nil {
		return
	}
	s.located = s.node.files.locateCalls(job)
	for i := range s.values.len() {
		if files := locationsOf(refsIn(s.def.argFiles, s.values.argument(i))); len(files) > 0 {
			s.located.Add(uint64(i), files)
		}
	}
}
