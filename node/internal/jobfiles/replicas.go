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

// withCopies is what a kept snapshot has if its job has copies. It is guarded by snapshots.mu.
type withCopies struct {
	log        string      // the job's name; the snapshot goes when that job has another home
	feed       *parts.Feed // nil: the job has not been read yet
	grown      int64       // how much of what came later is in parts: see snapshot.Grown
	inheriting bool        // this node takes the job
}

// A namedPart is what the log of a job says of a part.
type namedPart struct {
	Part  parts.Part `msgpack:"p"`
	Grown int64      `msgpack:"g,omitempty"` // of files: withCopies.grown with this part

	// A result has an Attempt. It counts if its task has an outcome of this attempt that took as long: numbers of attempts repeat at another home.
	Task    int           `msgpack:"t,omitempty"`
	Attempt uint32        `msgpack:"a,omitempty"`
	Ran     time.Duration `msgpack:"r,omitempty"`
	Done    bool          `msgpack:"d,omitempty"`
}

func (p *namedPart) record() home.KeptFile {
	b, _ := msgpack.Marshal(p) // never fails
	return home.KeptFile{Record: b}
}

// partsOf returns the parts of a job that count, in order.
func partsOf(j *home.Job) (named []namedPart, all []parts.Part, grown int64, err error) {
	for _, f := range j.Files() {
		var p namedPart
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
	s.logs = logs
	s.parts = parts.Open(parts.Config{
		Dir: filepath.Join(n.Dir, dirParts), Network: logs.Network, Log: n.Log, Accepts: logs.Accepts, Name: n.NameOf, Full: s.full, Changed: s.steer,
		Needs: func(id string) bool {
			_, _, here := s.results(id)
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
			return logged || time.Since(offered) > unloggedFor
		},
	})
}

// unloggedFor is how long parts are kept without a log, for a home that does not answer: it was lost while it submitted the job, or the log has expired.
const unloggedFor = 24 * time.Hour

// copyAll brings a new snapshot to all members that keep the copies of its job, and returns what the job's log has to name. tell learns how many bytes have gone.
func (s *snapshots) copyAll(ctx context.Context, id string, keepers []string, tell func(bytes int64)) ([]home.KeptFile, error) {
	dir := filepath.Join(s.dir, id)
	p, err := s.parts.Add(id, func(w io.Writer) error { return carry.PackSnapshot(dir, w) })
	if err == nil {
		err = snapshot.Track(dir, 0)
	}
	if err != nil {
		return nil, err
	}
	feed := s.feed(id, keepers, []parts.Part{p}, 0)
	reached := make(chan error, 1)
	go func() { reached <- feed.Reach(ctx, len(keepers)) }()
	for {
		select {
		case err := <-reached:
			return []home.KeptFile{(&namedPart{Part: p}).record()}, err
		case <-time.After(100 * time.Millisecond):
			tell(feed.Sent())
		}
	}
}

// feed has members get the parts of a snapshot from now on.
func (s *snapshots) feed(id string, members []string, all []parts.Part, grown int64) *parts.Feed {
	feed := s.parts.Feed(id, members, all)
	s.change(id, func(k *kept) { k.feed, k.grown = feed, grown })
	return feed
}

// feedOf returns the feed of a snapshot; nil: it has none.
func (s *snapshots) feedOf(id string) *parts.Feed {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.by[id]; k != nil {
		return k.feed
	}
	return nil
}

// SetReplicatedJob notes which job with copies has a snapshot.
func (f *Files) SetReplicatedJob(snapshot, job string) {
	f.snapshots.change(snapshot, func(k *kept) { k.log = job })
}

// uncopied returns why outcomes of a snapshot's job cannot be recorded; "": they can.
func (s *snapshots) uncopied(id string) string {
	if feed := s.feedOf(id); feed != nil {
		if why := feed.Lacks(); why != "" {
			return "too few nodes hold replicas of the job's files: " + why
		}
	}
	return ""
}

// namePart has members get a part, and then the log of its job name it.
func (s *snapshots) namePart(j *home.Job, id string, p namedPart) {
	if feed := s.feedOf(id); feed != nil {
		feed.Add(p.Part)
	}
	j.NameFiles(p.record())
}

// copyGrown makes a part of what a snapshot has got from its machine since the last call. It comes before a result may change these files.
func (s *snapshots) copyGrown(j *home.Job, id string, folder *carry.Folder) error {
	var from int64
	s.change(id, func(k *kept) { from = k.grown })
	var p namedPart
	to, err := folder.PackGrown(filepath.Join(s.dir, id), from, func(pack func(io.Writer) error) (err error) {
		p.Part, err = s.parts.Add(id, pack)
		return err
	})
	if err != nil {
		return err
	}
	s.change(id, func(k *kept) { k.grown = to })
	if p.Grown = to; p.Part.Size > 0 {
		s.namePart(j, id, p)
	}
	return nil
}

// copyResult makes a part of what a task has changed, which gets a second name in file.
func (s *snapshots) copyResult(j *home.Job, id string, o home.Outcome, changes steal.Blob, file string) error {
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
		s.namePart(j, id, namedPart{Part: p, Task: o.Index, Attempt: o.Attempt, Ran: o.Ran, Done: o.State == task.Done})
	}
	return err
}

// partsFirst is the log of a job with a snapshot: a record is written when more than half of the job's nodes have all parts that it may name.
type partsFirst struct {
	*copies.Log
	snapshots *snapshots
}

// WrapLog returns a log that writes a record only when the files that it may name are replicated.
func (f *Files) WrapLog(l *copies.Log) home.Log { return partsFirst{l, f.snapshots} }

// Append implements home.Log.
func (l partsFirst) Append(record []byte, apply func()) error {
	if feed := l.snapshots.feedOf(l.Head().Files); feed != nil {
		if err := feed.Await(); err != nil {
			return err
		}
	}
	return l.Log.Append(record, apply)
}

// AppendReserved implements home.Log.
func (l partsFirst) AppendReserved(record []byte, apply func()) error { return l.Append(record, apply) }

// copiedSnapshots returns the jobs with copies that have, or had, their home here: their names by their snapshots, and core.JobID.Seq of those that are read when their members answer.
func (s *snapshots) copiedSnapshots() (logs map[string]string, later []uint64) {
	if s.logs == nil {
		return nil, nil
	}
	logs = make(map[string]string)
	for _, h := range s.logs.HeadsOf(s.logs.Self) {
		waits := s.logs.Waits(h.Job)
		if h.Files != "" && (waits || logs[h.Files] == "") {
			logs[h.Files] = h.Job
		}
		if seq, ok := apiview.ParseSeq(strings.TrimPrefix(h.Job, s.logs.Self+"/")); ok && waits {
			later = append(later, seq)
		}
	}
	return logs, later
}

// RestoreReplicated joins a job that was read from its log with its snapshot, and has members keep the parts.
func (f *Files) RestoreReplicated(j *home.Job, c *command.Carry, members []string) {
	s, id := f.snapshots, c.Away.Snapshot
	here := false
	s.change(id, func(k *kept) { k.users, here = k.users+1, true })
	if !here { // its results were fetched
		return
	}
	defer s.shut(id)
	s.belongs(id, j)
	_ = os.Remove(filepath.Join(s.dir, id, fileInherited)) // which counts without a log only
	if _, all, grown, err := partsOf(j); err != nil {
		s.log.Warn("cannot keep the replicas of a job's files up to date", "job", j.ID, "err", err)
	} else if s.feedOf(id) == nil {
		s.feed(id, members, all, grown)
	}
	if f.resumeJob(j, f.staged()[j.ID.Seq]); j.Ended().IsZero() {
		f.closeAtEnd(j, c)
	}
}

// dropMoved drops the snapshots of jobs that go on at another node, or that this node has tried to take in vain.
func (s *snapshots) dropMoved(logs *copies.Copies) {
	var moved []string
	s.mu.Lock()
	for id, k := range s.by {
		if k.log != "" && !k.inheriting && !logs.Waits(k.log) {
			moved = append(moved, id)
		}
	}
	s.mu.Unlock()
	for _, id := range moved {
		s.drop(id)
	}
}

// vacate ends the use of a snapshot by an earlier life of its job on this node, and has k take its place. The job has no outcomes here any more: its log has ended.
func (s *snapshots) vacate(ctx context.Context, id string, k *kept) error {
	var former []*home.Job
	var feed *parts.Feed
	s.change(id, func(old *kept) {
		former, feed = old.jobs, old.feed
		old.jobs, old.log, old.inheriting = nil, k.log, true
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
		old := s.by[id]
		if old != nil && old.users+old.pending > 0 {
			return false, nil
		}
		s.by[id] = k
		return true, nil
	})
	if err != nil {
		s.change(id, func(old *kept) { old.inheriting = false })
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
func (f *Files) Inherit(ctx context.Context, was *home.Job, c *command.Carry, from *copies.Taking, keepers []string) (done func(), err error) {
	n, s, id, terms := f.node, f.snapshots, c.Away.Snapshot, was.Terms()
	if err := fit.MayKeepFiles(&terms, n.Members()); err != nil && c.Away.Node != n.ID {
		return nil, err
	}
	named, all, grown, err := partsOf(was)
	if err != nil {
		return nil, err
	}
	if err := s.vacate(ctx, id, &kept{users: 1, withCopies: withCopies{log: from.Head.Job, inheriting: true}}); err != nil {
		return nil, err
	}
	done = func() {
		s.change(id, func(k *kept) { k.inheriting = false })
		s.shut(id)
	}
	group := append(slices.Clone(from.Head.Members), copies.HomeOf(from.Head.Job))
	most := 2*len(from.Silent) < len(group)
	err = s.parts.Gather(ctx, id, all, slices.DeleteFunc(group, func(m string) bool { return m == n.ID || slices.Contains(from.Silent, m) }))
	if errors.Is(err, parts.ErrNone) && most && was.Counts().Ended() == was.N { // its results were fetched, or deleted: the job goes on for its outcomes
		s.drop(id)
		return func() {}, nil
	}
	if err == nil {
		err = f.rebuild(was, c, named, grown)
	}
	if err == nil {
		feed := s.feed(id, keepers, all, grown)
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

// rebuild makes a snapshot of its parts, which are here.
func (f *Files) rebuild(was *home.Job, c *command.Carry, named []namedPart, grown int64) error {
	s, id := f.snapshots, c.Away.Snapshot
	dir, size := filepath.Join(s.dir, id), int64(0)
	for _, p := range named {
		size += p.Part.Size
	}
	if why := s.full(size); why != "" {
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
		s.change(id, func(k *kept) { k.size += p.Part.Size })
	}
	if err := snapshot.Track(dir, grown); err != nil {
		return err
	}
	folder, err := f.folderOf(c, was.Submitted)
	if err != nil {
		return err
	}
	defer f.shut(c, folder)
	for _, p := range named {
		if p.Attempt == 0 {
			continue
		}
		u := unplaced{file: filepath.Join(dir, "result"), of: c, job: was, done: p.Done, name: fmt.Sprint(p.Task)}
		if err = os.Link(s.parts.Path(id, p.Part), u.file); err == nil {
			err = f.tryPlace(folder, u)
		}
		if err != nil {
			return fmt.Errorf("cannot restore the result files of task %d: %w", p.Task, err)
		}
	}
	return snapshot.Track(dir, grown) // once more, for the names of the results to be on the disk
}
