package home

import (
	"context"
	"iter"
)

// This file is about files that the node keeps for a durable job, since arguments or results of its calls refer to them, or since its commands do and it has copies. The journal names them until the job is
// forgotten, so that the next process keeps them, too.

// A KeptFile is one of them.
type KeptFile struct {
	Record []byte // has what the next process needs to keep it
	Ref    any    // this process keeps the file for as long as Ref is reachable
}

// NameFiles has the journal of a durable job name files, before any outcome that is recorded after this call. It does not wait: done is closed when the journal has them.
func (j *Job) NameFiles(files ...KeptFile) (done <-chan struct{}) {
	named := make(chan struct{})
	j.store.enqueue(jobChange{job: j, files: files, onWritten: func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		for _, f := range files {
			j.journalBytes += int64(len(f.Record))
			j.store.liveBytes.Add(int64(len(f.Record)))
		}
		j.files = append(j.files, files...)
		close(named)
	}})
	return named
}

// KeepFiles has a durable job keep files, and returns when the journal names them. Outcomes that refer to them come later.
func (j *Job) KeepFiles(ctx context.Context, files []KeptFile) error {
	select {
	case <-j.NameFiles(files...):
		return nil
	case <-j.store.done:
		return ErrEnded
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Files returns the files of a restored job. Before Begin the caller sets the Ref of each.
func (j *Job) Files() []KeptFile {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.files
}

// fileRecords yields records that name files of a job.
func fileRecords(job uint64, files []KeptFile) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		some, size := tasksRecord{Job: job}, 0
		for i, f := range files {
			some.Files, size = append(some.Files, f.Record), size+len(f.Record)
			if size < targetRecordSize && i < len(files)-1 {
				continue
			}
			if !yield(encodeRecord(recordTasks, some)) {
				return
			}
			some.Files, size = nil, 0
		}
	}
}

// addFiles takes in files that a record names.
func (j *Job) addFiles(records [][]byte) {
	for _, b := range records {
		j.files = append(j.files, KeptFile{Record: b})
		j.size += int64(len(b))
	}
}
