package jobfiles

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
)

// This file stores the results of jobs that run from a snapshot, and serves them to the submitting machine.

// resultFileName returns the name NUMBER-TASK-DONE-ID of the file that stores one command's file changes until they are
// fetched. DONE is 1 if the command succeeded.
func resultFileName(number uint64, u *unappliedResult) string {
	done := 0
	if u.succeeded {
		done = 1
	}
	sum := sha256.Sum256(append(u.carry.Key[:], u.taskName...)) // unlike the job's ID, the key survives a takeover
	return fmt.Sprintf("%016d-%s-%d-%d", number, u.taskName, done, binary.LittleEndian.Uint64(sum[:]))
}

func parseResultFileName(name string) (r control.Result, ok bool) {
	var done int
	n, _ := fmt.Sscanf(name, "%d-%d-%d-%d", &r.Number, &r.Task, &done, &r.ID)
	r.Done = done == 1
	return r, n >= 3 // the ID is optional
}

// storeResult moves a command's file changes, which were applied to its snapshot, into the queue of results for the
// submitting machine to fetch. The caller must hold the snapshot's applyChangesLock.
func (s *snapshotStore) storeResult(u *unappliedResult) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.byID[u.carry.Away.Snapshot]
	if k == nil { // the job was cancelled
		return os.Remove(u.file)
	}
	info, err := os.Stat(u.file)
	if err != nil {
		return err
	}
	dir, name := filepath.Join(s.dir, u.carry.Away.Snapshot, dirSnapshotResults), resultFileName(k.nextResult, u)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Rename(u.file, filepath.Join(dir, name)); err != nil {
		return err
	}
	k.nextResult++
	k.resultFiles = append(k.resultFiles, name)
	k.size += 2 * info.Size() // the data is in both the result file and the snapshot
	return nil
}

// makeSelfContained rewrites a result file so that it includes any contents that it refers to in folder. Those contents
// may have changed by the time the result is fetched.
func makeSelfContained(folder *carry.Folder, file string) error {
	r, err := os.Open(file)
	if err != nil {
		return err
	}
	defer r.Close()
	needs, err := folder.NeedsFiles(r)
	if err != nil || !needs {
		return err
	}
	if _, err := r.Seek(0, io.SeekStart); err != nil {
		return err
	}
	from, to := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { to.CloseWithError(folder.Complete(r, to)) })
	err = durable.Replace(file, from)
	from.Close()
	writing.Wait()
	return err
}

// resultCounts returns how many results of a snapshot await fetching, how many a cancellation has deleted, and whether
// the snapshot still exists.
func (s *snapshotStore) resultCounts(id string) (waiting, deleted int, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.byID[id]; k != nil {
		waiting, exists = len(k.resultFiles), true
	}
	return waiting, s.deletedResults[id], exists
}

// BeginCancel records that a job is being cancelled. From then on, its log records no longer wait for its files to be
// replicated.
func (f *Files) BeginCancel(j *home.Job) {
	s, c := f.snapshots, apiview.CarriedBy(j)
	if c == nil || c.Away == nil {
		return
	}
	s.update(c.Away.Snapshot, func(k *storedSnapshot) {
		if k.cancelled == nil {
			k.cancelled = make(map[*home.Job]bool)
		}
		k.cancelled[j] = true
	})
	if feed := s.feedOf(c.Away.Snapshot); feed != nil {
		feed.Close()
	}
}

// FinishCancel deletes the unfetched results in a job's snapshot, provided that all jobs that share the snapshot were
// cancelled and have ended.
func (f *Files) FinishCancel(j *home.Job) {
	s, c := f.snapshots, apiview.CarriedBy(j)
	if c == nil || c.Away == nil {
		return
	}
	s.update(c.Away.Snapshot, func(k *storedSnapshot) {
		if len(k.resultFiles) > 0 && !k.hasUnfinishedJob() && !slices.ContainsFunc(k.jobs, func(j *home.Job) bool { return !k.cancelled[j] && j.Counts().Cancelled == 0 }) {
			id, dir := c.Away.Snapshot, filepath.Join(filepath.Dir(s.dir), dirDeletedResultCounts)
			s.deletedResults[id], k.resultFiles = len(k.resultFiles), nil
			if os.MkdirAll(dir, 0o700) == nil {
				// If this write fails, the count is merely lost on restart.
				_ = os.WriteFile(filepath.Join(dir, fmt.Sprint(id, "-", s.deletedResults[id])), nil, 0o600)
			}
		}
	})
}

// dirDeletedResultCounts is a subdirectory of the data directory. It has an empty file named SNAPSHOT-COUNT for each entry of
// snapshotStore.deletedResults.
const dirDeletedResultCounts = "deleted"

// restoreDeletedCounts loads s.deletedResults from dirDeletedResultCounts, and removes the files of snapshots for which remembered
// returns false.
func (s *snapshotStore) restoreDeletedCounts(remembered func(id string) bool) {
	dir := filepath.Join(filepath.Dir(s.dir), dirDeletedResultCounts)
	found, _ := os.ReadDir(dir)
	for _, d := range found {
		id, count, _ := strings.Cut(d.Name(), "-")
		if n, err := strconv.Atoi(count); err == nil && remembered(id) {
			s.deletedResults[id] = n
		} else {
			_ = os.Remove(filepath.Join(dir, d.Name())) // a leftover empty file does no harm
		}
	}
}

// authorizedSnapshot returns the ID of a job's snapshot. It returns an error if the job has none, or if sender did not
// submit the job.
func authorizedSnapshot(j *home.Job, sender control.Sender) (id string, err error) {
	h, err := command.DecodeHeader(j.Header())
	if err != nil || h.Carry == nil || h.Carry.Away == nil {
		return "", &control.Error{Status: http.StatusConflict, Message: "job " + j.ID.String() + " does not use files from another machine", Reason: control.ReasonRefused}
	}
	if h.Carry.Away.Node != sender.Node || h.By != sender.User {
		return "", &control.Error{Status: http.StatusForbidden, Message: "job " + j.ID.String() + " was submitted by another user or from another machine", Reason: control.ReasonForbidden, Hint: "its results can be fetched only on " + h.Carry.Away.Name}
	}
	return h.Carry.Away.Snapshot, nil
}

// SendResults calls send for each unfetched result of a job, oldest first. It returns an error unless to is the job's
// submitter.
func (f *Files) SendResults(ctx context.Context, j *home.Job, to control.Sender, send func(control.Result, io.Reader) error) error {
	id, err := authorizedSnapshot(j, to)
	if err != nil {
		return err
	}
	s := f.snapshots
	s.mu.Lock()
	var all []string
	if k := s.byID[id]; k != nil {
		all = slices.Clone(k.resultFiles)
	}
	s.mu.Unlock()
	for _, name := range all {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.sendResult(id, name, send); err != nil {
			return err
		}
	}
	return nil
}

func (s *snapshotStore) sendResult(id, name string, send func(control.Result, io.Reader) error) error {
	f, err := os.Open(filepath.Join(s.dir, id, dirSnapshotResults, name))
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	r, _ := parseResultFileName(name)
	r.Bytes = info.Size()
	return send(r, f)
}

// DeleteResults deletes the results of a job up to the given number, because its submitter has fetched them.
func (f *Files) DeleteResults(j *home.Job, by control.Sender, upTo uint64) error {
	id, err := authorizedSnapshot(j, by)
	if err != nil {
		return err
	}
	s := f.snapshots
	s.update(id, func(k *storedSnapshot) {
		for len(k.resultFiles) > 0 {
			file := filepath.Join(s.dir, id, dirSnapshotResults, k.resultFiles[0])
			if r, _ := parseResultFileName(k.resultFiles[0]); r.Number > upTo {
				break
			}
			if info, bad := os.Stat(file); bad == nil {
				k.size -= info.Size()
			}
			if err = os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
				break
			}
			k.resultFiles, err = k.resultFiles[1:], nil
		}
	})
	s.onWaitReasonChange()
	return err
}
