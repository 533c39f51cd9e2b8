package jobfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/exec/durable"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/fit"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/parts"
	"github.com/filchsched/filch/node/snapshot"
	"github.com/filchsched/filch/steal"
)

// This file has snapshots of jobs with copies. Members keep what a snapshot is made of, as parts that never change (package parts): the files that were sent, those that came
// later, and each result. The job's log names the parts. A node that takes the job unpacks the files, and lays the results of recorded outcomes over them, in their order.

// replicaState is what a kept snapshot has if its job has copies. It is guarded by snapshots.mu.
type replicaState struct {
	replicatedJob string      // the job's name; the snapshot goes when that job has another home
	feed          *parts.Feed // nil: the job has not been read yet
	packedOffset  int64       // how much of what came later is in parts: see snapshot.Grown
	inheriting    bool        // this node takes the job
}

// A partRecord is what the log of a job says of a part.
type partRecord struct {
	Part  parts.Part `msgpack:"p"`
	Grown int64      `msgpack:"g,omitempty"` // of files: replicaState.grown with this part

	// A result has an Attempt. It counts if its task has an outcome of this attempt that took as long: numbers of attempts repeat at another home.
	Task    int           `msgpack:"t,omitempty"`
	Attempt uint32        `msgpack:"a,omitempty"`
	Ran     time.Duration `msgpack:"r,omitempty"`
	Done    bool          `msgpack:"d,omitempty"`
}

func (p *partRecord) encode() home.KeptFile {
	b, _ := msgpack.Marshal(p) // never fails
	return home.KeptFile{Record: b}
}

// validParts returns the parts of a job that count, in order.
func validParts(j *home.Job) (named []partRecord, all []parts.Part, grown int64, err error) {
	for _, f := range j.Files() {
		var p partRecord
		if err := msgpack.Unmarshal(f.Record, &p); err != nil {
			return nil, nil, 0, fmt.Errorf("cannot read the record of a job's replicated files: %w", err)
		}
		if p.Attempt > 0 {
			if o, err := j.Outcome(p.Task); err != nil || o.State != task.Done && o.State != task.Failed || o.Attempt != p.Attempt || o.Ran != p.Ran {
				continue
			}
		}
		named, all, grown = append(named, p), append(all, p.Part), max(grown, p.Grown)
	}
	return named, all, grown, nil
}

// dirParts is a directory in the data directory.
const dirParts = "parts"

// UseReplicas opens the parts that this node has, of its own jobs and of others. A node that keeps the logs of jobs with
// replicas calls it before Restore.
func (f *Files) UseReplicas(logs *copies.Copies) {
	n, s := f.node, f.snapshots
	s.replicaLogs = logs
	s.parts = parts.Open(parts.Config{
		Dir: filepath.Join(n.Dir, dirParts), Network: logs.Network, Log: n.Log, Accepts: logs.Accepts, Name: n.NameOf, Full: s.noSpaceReason, Changed: s.waitsChanged,
		Needs: func(id string) bool {
			_, _, here := s.resultCounts(id)
			return here
		},
		Replaced: func(ctx context.Context, id, home string, offered time.Time) bool {
			logged := false
			for _, h := range logs.HeadsOf(home) {
				if h.Files != id {
					continue
				}
				if next, _ := logs.Successor(ctx, h.Job, h.Members); next == "" {
					return false
				}
				logged = true
			}
			return logged || time.Since(offered) > orphanPartsTTL
		},
	})
}

// orphanPartsTTL is how long parts are kept without a log, for a home that does not answer: it was lost while it submitted the job, or the log has expired.
const orphanPartsTTL = 24 * time.Hour

// replicateNew brings a new snapshot to all members that keep the copies of its job, and returns what the job's log has to name. tell learns how many bytes have gone.
func (s *snapshotStore) replicateNew(ctx context.Context, id string, keepers []string, report func(bytes int64)) ([]home.KeptFile, error) {
	dir := filepath.Join(s.dir, id)
	p, err := s.parts.Add(id, func(w io.Writer) error { return carry.PackSnapshot(dir, w) })
	if err == nil {
		err = snapshot.Track(dir, 0)
	}
	if err != nil {
		return nil, err
	}
	feed := s.startFeed(id, keepers, []parts.Part{p}, 0)
	reached := make(chan error, 1)
	go func() { reached <- feed.Reach(ctx, len(keepers)) }()
	for {
		select {
		case err := <-reached:
			return []home.KeptFile{(&partRecord{Part: p}).encode()}, err
		case <-time.After(100 * time.Millisecond):
			report(feed.Sent())
		}
	}
}

// startFeed has members get the parts of a snapshot from now on.
func (s *snapshotStore) startFeed(id string, members []string, all []parts.Part, grown int64) *parts.Feed {
	feed := s.parts.Feed(id, members, all)
	s.update(id, func(k *storedSnapshot) { k.feed, k.packedOffset = feed, grown })
	return feed
}

// feedOf returns the feed of a snapshot; nil: it has none.
func (s *snapshotStore) feedOf(id string) *parts.Feed {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.byID[id]; k != nil {
		return k.feed
	}
	return nil
}

// SetReplicatedJob notes which job with copies has a snapshot.
func (f *Files) SetReplicatedJob(snapshot, job string) {
	f.snapshots.update(snapshot, func(k *storedSnapshot) { k.replicatedJob = job })
}

// underReplicatedReason returns why outcomes of a snapshot's job cannot be recorded; "": they can.
func (s *snapshotStore) underReplicatedReason(id string) string {
	if feed := s.feedOf(id); feed != nil {
		if why := feed.Lacks(); why != "" {
			return "too few nodes hold replicas of the job's files: " + why
		}
	}
	return ""
}

// publishPart has members get a part, and then the log of its job name it.
func (s *snapshotStore) publishPart(j *home.Job, id string, p partRecord) {
	if feed := s.feedOf(id); feed != nil {
		feed.Add(p.Part)
	}
	j.NameFiles(p.encode())
}

// replicateAddedFiles makes a part of what a snapshot has got from its machine since the last call. It comes before a result may change these files.
func (s *snapshotStore) replicateAddedFiles(j *home.Job, id string, folder *carry.Folder) error {
	var from int64
	s.update(id, func(k *storedSnapshot) { from = k.packedOffset })
	var p partRecord
	to, err := folder.PackGrown(filepath.Join(s.dir, id), from, func(pack func(io.Writer) error) (err error) {
		p.Part, err = s.parts.Add(id, pack)
		return err
	})
	if err != nil {
		return err
	}
	s.update(id, func(k *storedSnapshot) { k.packedOffset = to })
	if p.Grown = to; p.Part.Size > 0 {
		s.publishPart(j, id, p)
	}
	return nil
}

// replicateResult makes a part of what a task has changed, which gets a second name in file.
func (s *snapshotStore) replicateResult(j *home.Job, id string, o home.Outcome, changes steal.Blob, file string) error {
	p, err := s.parts.Add(id, func(w io.Writer) error {
		_, err := io.Copy(w, changes.Reader())
		return err
	})
	if err == nil {
		err = os.Link(s.parts.Path(id, p), file)
	}
	if err == nil {
		err = durable.SyncFolder(filepath.Dir(file))
	}
	if err == nil {
		s.publishPart(j, id, partRecord{Part: p, Task: o.Index, Attempt: o.Attempt, Ran: o.Ran, Done: o.State == task.Done})
	}
	return err
}

// partsFirstLog is the log of a job with a snapshot: a record is written when more than half of the job's nodes have all parts that it may name.
type partsFirstLog struct {
	*copies.Log
	snapshots *snapshotStore
}

// WrapLog returns a log that writes a record only when the files that it may name are replicated.
func (f *Files) WrapLog(l *copies.Log) home.Log { return partsFirstLog{l, f.snapshots} }

// Append implements home.Log.
func (l partsFirstLog) Append(record []byte, apply func()) error {
	if feed := l.snapshots.feedOf(l.Head().Files); feed != nil {
		if err := feed.Await(); err != nil {
			return err
		}
	}
	return l.Log.Append(record, apply)
}

// AppendReserved implements home.Log.
func (l partsFirstLog) AppendReserved(record []byte, apply func()) error {
	return l.Append(record, apply)
}

// replicatedJobs returns the jobs with copies that have, or had, their home here: their names by their snapshots, and core.JobID.Seq of those that are read when their members answer.
func (s *snapshotStore) replicatedJobs() (logs map[string]string, later []uint64) {
	if s.replicaLogs == nil {
		return nil, nil
	}
	logs = make(map[string]string)
	for _, h := range s.replicaLogs.HeadsOf(s.replicaLogs.Self) {
		waits := s.replicaLogs.Waits(h.Job)
		if h.Files != "" && (waits || logs[h.Files] == "") {
			logs[h.Files] = h.Job
		}
		if seq, ok := apiview.ParseSeq(strings.TrimPrefix(h.Job, s.replicaLogs.Self+"/")); ok && waits {
			later = append(later, seq)
		}
	}
	return logs, later
}

// RestoreReplicated joins a job that was read from its log with its snapshot, and has members keep the parts.
func (f *Files) RestoreReplicated(j *home.Job, c *command.Carry, members []string) {
	s, id := f.snapshots, c.Away.Snapshot
	exists := false
	s.update(id, func(k *storedSnapshot) { k.refs, exists = k.refs+1, true })
	if !exists { // its results were fetched
		return
	}
	defer s.release(id)
	s.attachJob(id, j)
	_ = os.Remove(filepath.Join(s.dir, id, fileInherited)) // which counts without a log only
	if _, all, grown, err := validParts(j); err != nil {
		s.log.Warn("cannot keep the replicas of a job's files up to date", "job", j.ID, "err", err)
	} else if s.feedOf(id) == nil {
		s.startFeed(id, members, all, grown)
	}
	if f.restoreJob(j, f.listStaged()[j.ID.Seq]); j.Ended().IsZero() {
		f.closeWhenDone(j, c)
	}
}

// dropMoved drops the snapshots of jobs that go on at another node, or that this node has tried to take in vain.
func (s *snapshotStore) dropMoved(logs *copies.Copies) {
	var moved []string
	s.mu.Lock()
	for id, k := range s.byID {
		if k.replicatedJob != "" && !k.inheriting && !logs.Waits(k.replicatedJob) {
			moved = append(moved, id)
		}
	}
	s.mu.Unlock()
	for _, id := range moved {
		s.drop(id)
	}
}

// replaceForTakeover ends the use of a snapshot by an earlier life of its job on this node, and has k take its place. The job has no outcomes here any more: its log has ended.
func (s *snapshotStore) replaceForTakeover(ctx context.Context, id string, k *storedSnapshot) error {
	var former []*home.Job
	var feed *parts.Feed
	s.update(id, func(old *storedSnapshot) {
		former, feed = old.jobs, old.feed
		old.jobs, old.replicatedJob, old.inheriting = nil, k.replicatedJob, true
	})
	for _, j := range former {
		s.node.Table.Part(j)
	}
	if feed != nil {
		feed.Close()
	}
	ctx, cancel := context.WithTimeout(ctx, copies.TakeTimeout)
	defer cancel()
	err := again.Until(ctx, time.Millisecond, time.Second, func() (bool, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		old := s.byID[id]
		if old != nil && old.refs+old.unplacedCount > 0 {
			return false, nil
		}
		s.byID[id] = k
		return true, nil
	})
	if err != nil {
		s.update(id, func(old *storedSnapshot) { old.inheriting = false })
		return errors.New("this node is still using an older copy of the job's files, which must be replaced first")
	}
	return nil
}

// fileInherited is in the folder of a snapshot that was made of parts, until its job has begun. Other nodes have the results in it.
const fileInherited = "inherited"

func isInherited(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, fileInherited))
	return err == nil
}

// Inherit makes the snapshot of a job that this node takes, from the parts that other nodes have, and brings these to more than half of its new keepers. The caller calls done
// when it has made the job's log, or has failed to.
func (f *Files) Inherit(ctx context.Context, oldJob *home.Job, c *command.Carry, from *copies.Taking, keepers []string) (done func(), err error) {
	n, s, id, terms := f.node, f.snapshots, c.Away.Snapshot, oldJob.Terms()
	if err := fit.MayKeepFiles(&terms, n.Members()); err != nil && c.Away.Node != n.ID {
		return nil, err
	}
	named, all, grown, err := validParts(oldJob)
	if err != nil {
		return nil, err
	}
	if err := s.replaceForTakeover(ctx, id, &storedSnapshot{refs: 1, replicaState: replicaState{replicatedJob: from.Head.Job, inheriting: true}}); err != nil {
		return nil, err
	}
	done = func() {
		s.update(id, func(k *storedSnapshot) { k.inheriting = false })
		s.release(id)
	}
	group := append(slices.Clone(from.Head.Members), copies.HomeOf(from.Head.Job))
	majorityAnswered := 2*len(from.Silent) < len(group)
	err = s.parts.Gather(ctx, id, all, slices.DeleteFunc(group, func(m string) bool { return m == n.ID || slices.Contains(from.Silent, m) }))
	if errors.Is(err, parts.ErrNone) && majorityAnswered && oldJob.Counts().Ended() == oldJob.N { // its results were fetched, or deleted: the job goes on for its outcomes
		s.drop(id)
		return func() {}, nil
	}
	if err == nil {
		err = f.rebuildSnapshot(oldJob, c, named, grown)
	}
	if err == nil {
		feed := s.startFeed(id, keepers, all, grown)
		if err = feed.Reach(ctx, feed.Majority()); err != nil {
			feed.Close()
			err = fmt.Errorf("too few nodes hold replicas of the job's files: %w", err)
		}
	}
	if err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// rebuildSnapshot makes a snapshot of its parts, which are here.
func (f *Files) rebuildSnapshot(oldJob *home.Job, c *command.Carry, named []partRecord, grown int64) error {
	s, id := f.snapshots, c.Away.Snapshot
	dir, size := filepath.Join(s.dir, id), int64(0)
	for _, p := range named {
		size += p.Part.Size
	}
	if why := s.noSpaceReason(size); why != "" {
		return errors.New(why)
	}
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, fileInherited), nil, 0o600)); err != nil {
		return err
	}
	for _, p := range named {
		if p.Attempt > 0 {
			continue
		}
		packed, err := os.Open(s.parts.Path(id, p.Part))
		if err == nil {
			err = errors.Join(carry.UnpackSnapshot(dir, packed), packed.Close())
		}
		if err != nil {
			return err
		}
		s.update(id, func(k *storedSnapshot) { k.size += p.Part.Size })
	}
	if err := snapshot.Track(dir, grown); err != nil {
		return err
	}
	folder, err := f.openFolder(c, oldJob.Submitted)
	if err != nil {
		return err
	}
	defer f.releaseFolder(c, folder)
	for _, p := range named {
		if p.Attempt == 0 {
			continue
		}
		u := unplacedResult{file: filepath.Join(dir, "result"), carry: c, job: oldJob, succeeded: p.Done, taskName: fmt.Sprint(p.Task)}
		if err = os.Link(s.parts.Path(id, p.Part), u.file); err == nil {
			err = f.tryPlace(folder, u)
		}
		if err != nil {
			return fmt.Errorf("cannot restore the result files of task %d: %w", p.Task, err)
		}
	}
	return snapshot.Track(dir, grown) // once more, for the names of the results to be on the disk
}
