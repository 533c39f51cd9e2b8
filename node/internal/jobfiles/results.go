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

// This file keeps what commands have made in snapshots, and gives it out to the machines that have submitted them.

// resultName is the file of a result: its number, its task, 1 if the command has succeeded, and its ID.
func resultName(number uint64, u *unplaced) string {
	done := 0
	if u.done {
		done = 1
	}
	sum := sha256.Sum256(append(u.of.Key[:], u.name...)) // the key stays when the job gets another home, and with it another name
	return fmt.Sprintf("%016d-%s-%d-%d", number, u.name, done, binary.LittleEndian.Uint64(sum[:]))
}

func readResultName(name string) (r control.Result, ok bool) {
	var done int
	n, _ := fmt.Sscanf(name, "%d-%d-%d-%d", &r.Number, &r.Task, &done, &r.ID)
	r.Done = done == 1
	return r, n >= 3 // it may have no ID
}

// keep has a result wait that was laid over its snapshot. The caller holds placing of the snapshot.
func (s *snapshots) keep(u *unplaced) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.by[u.of.Away.Snapshot]
	if k == nil { // the job was cancelled
		return os.Remove(u.file)
	}
	info, err := os.Stat(u.file)
	if err != nil {
		return err
	}
	dir, name := filepath.Join(s.dir, u.of.Away.Snapshot, dirKept), resultName(k.next, u)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Rename(u.file, filepath.Join(dir, name)); err != nil {
		return err
	}
	k.next++
	k.results = append(k.results, name)
	k.size += 2 * info.Size() // once more in the snapshot
	return nil
}

// complete has a result need no files of its folder, which may be others when it is fetched.
func complete(folder *carry.Folder, file string) error {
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

// results returns how many results wait in a snapshot, how many a cancel has deleted, and whether the snapshot is still here.
func (s *snapshots) results(id string) (waiting, deleted int, here bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.by[id]; k != nil {
		waiting, here = len(k.results), true
	}
	return waiting, s.deleted[id], here
}

// BeginCancel notes that a job is being cancelled. Its records no longer wait for members to take its files.
func (f *Files) BeginCancel(j *home.Job) {
	s, c := f.snapshots, apiview.CarriedBy(j)
	if c == nil || c.Away == nil {
		return
	}
	s.change(c.Away.Snapshot, func(k *kept) {
		if k.givenUp == nil {
			k.givenUp = make(map[*home.Job]bool)
		}
		k.givenUp[j] = true
	})
	if feed := s.feedOf(c.Away.Snapshot); feed != nil {
		feed.Close()
	}
}

// FinishCancel deletes what waits in the snapshot of a job, when all jobs that have it were cancelled and nothing of them runs any more.
func (f *Files) FinishCancel(j *home.Job) {
	s, c := f.snapshots, apiview.CarriedBy(j)
	if c == nil || c.Away == nil {
		return
	}
	s.change(c.Away.Snapshot, func(k *kept) {
		if len(k.results) > 0 && !k.runs() && !slices.ContainsFunc(k.jobs, func(j *home.Job) bool { return !k.givenUp[j] && j.Counts().Cancelled == 0 }) {
			id, dir := c.Away.Snapshot, filepath.Join(filepath.Dir(s.dir), dirDeleted)
			s.deleted[id], k.results = len(k.results), nil
			if os.MkdirAll(dir, 0o700) == nil {
				_ = os.WriteFile(filepath.Join(dir, fmt.Sprint(id, "-", s.deleted[id])), nil, 0o600) // else only this process says so
			}
		}
	})
}

// dirDeleted is in the data directory. It has an empty file SNAPSHOT-COUNT for each entry of snapshots.deleted.
const dirDeleted = "deleted"

// resumeDeleted reads these, of the snapshots that a job remembers.
func (s *snapshots) resumeDeleted(remembered func(id string) bool) {
	dir := filepath.Join(filepath.Dir(s.dir), dirDeleted)
	found, _ := os.ReadDir(dir)
	for _, d := range found {
		id, count, _ := strings.Cut(d.Name(), "-")
		if n, err := strconv.Atoi(count); err == nil && remembered(id) {
			s.deleted[id] = n
		} else {
			_ = os.Remove(filepath.Join(dir, d.Name())) // it takes no room
		}
	}
}

// snapshotOf returns the snapshot of a job if the sender has submitted that.
func snapshotOf(j *home.Job, to control.Sender) (id string, err error) {
	h, err := command.DecodeHeader(j.Header())
	if err != nil || h.Carry == nil || h.Carry.Away == nil {
		return "", &control.Error{Status: http.StatusConflict, Message: "job " + j.ID.String() + " does not use files from another machine", Reason: control.ReasonRefused}
	}
	if h.Carry.Away.Node != to.Node || h.By != to.User {
		return "", &control.Error{Status: http.StatusForbidden, Message: "job " + j.ID.String() + " was submitted by another user or from another machine", Reason: control.ReasonForbidden, Hint: "its results can be fetched only on " + h.Carry.Away.Name}
	}
	return h.Carry.Away.Snapshot, nil
}

// SendResults passes the results that wait in the snapshot of a job to send, the oldest first. Only the submitter gets them.
func (f *Files) SendResults(ctx context.Context, j *home.Job, to control.Sender, send func(control.Result, io.Reader) error) error {
	id, err := snapshotOf(j, to)
	if err != nil {
		return err
	}
	s := f.snapshots
	s.mu.Lock()
	var all []string
	if k := s.by[id]; k != nil {
		all = slices.Clone(k.results)
	}
	s.mu.Unlock()
	for _, name := range all {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.sendOne(id, name, send); err != nil {
			return err
		}
	}
	return nil
}

func (s *snapshots) sendOne(id, name string, send func(control.Result, io.Reader) error) error {
	f, err := os.Open(filepath.Join(s.dir, id, dirKept, name))
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	r, _ := readResultName(name)
	r.Bytes = info.Size()
	return send(r, f)
}

// DeleteResults deletes the results of a job up to the given number, because its submitter has fetched them.
func (f *Files) DeleteResults(j *home.Job, by control.Sender, upTo uint64) error {
	id, err := snapshotOf(j, by)
	if err != nil {
		return err
	}
	s := f.snapshots
	s.change(id, func(k *kept) {
		for len(k.results) > 0 {
			file := filepath.Join(s.dir, id, dirKept, k.results[0])
			if r, _ := readResultName(k.results[0]); r.Number > upTo {
				break
			}
			if info, bad := os.Stat(file); bad == nil {
				k.size -= info.Size()
			}
			if err = os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
				break
			}
			k.results, err = k.results[1:], nil
		}
	})
	s.steer()
	return err
}
