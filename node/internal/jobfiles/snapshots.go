package jobfiles

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/copies"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/parts"
	"github.com/filchsched/filch/node/store"
	"github.com/filchsched/filch/steal/core"
)

// snapshotStore are the files of jobs that other machines have left here, and what their commands have made: see node/snapshot. All of it stays until the machine that has submitted the
// job has the results, or the job is cancelled.
type snapshotStore struct {
	node            *Config
	dir             string // in the data directory; "": there is none
	configuredLimit int64  // bytes that all may take; 0: a part of the disk
	nodeName        string // of this node
	sandboxes       *carry.Sandboxes
	log             *slog.Logger
	waitsChanged    func()         // is called when full may say something else
	replicaLogs     *copies.Copies // of jobs with copies; nil: this node keeps none
	parts           *parts.Store   // of jobs with copies, of this node and others; nil: it has no such jobs

	mu             sync.Mutex // guards the rest
	byID           map[string]*storedSnapshot
	deletedResults map[string]int // how many results a cancel has deleted, by snapshot: their machine is to learn that
}

// A kept snapshot is on the disk.
type storedSnapshot struct {
	placeMu sync.Mutex // held while a result is laid over it, so that they wait in the order in which they were

	jobs          []*home.Job // that have it; each is remembered for as long
	folder        *carry.Folder
	refs          int                // of folder
	unplacedCount int                // results that could not be laid over it yet
	size          int64              // bytes, with the results
	resultFiles   []string           // names in the order of their numbers: see resultFileName
	nextResult    uint64             // number of the next one
	cancelled     map[*home.Job]bool // jobs that were cancelled

	replicaState
}

const (
	dirSnapshots       = "snapshots"
	dirSnapshotResults = "results" // in a snapshot's folder

	// diskLimitDivisor is the part of its disk that they may take, one in so many, unless Config.Snapshots says something else; diskReserveDivisor is what has to stay free.
	diskLimitDivisor, diskReserveDivisor = 4, 20
)

func newSnapshotStore(n *Config) *snapshotStore {
	s := &snapshotStore{node: n, configuredLimit: n.Limit, nodeName: n.Name, sandboxes: n.Sandboxes, log: n.Log, waitsChanged: n.Table.Steer, byID: make(map[string]*storedSnapshot), deletedResults: make(map[string]int)}
	if n.Dir != "" {
		s.dir = filepath.Join(n.Dir, dirSnapshots)
	}
	return s
}

// diskUsage returns how much all may take by the settings, how much of that the disk has room for, and how much they do take, bytes.
func (s *snapshotStore) diskUsage() (limit, usable, used int64, err error) {
	total, free, err := store.DiskOf(filepath.Dir(s.dir))
	if err != nil {
		return 0, 0, 0, err
	}
	used = s.parts.Size()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.byID {
		used += k.size
	}
	limit = cmp.Or(s.configuredLimit, total/diskLimitDivisor)
	return limit, min(limit, used+max(0, free-total/diskReserveDivisor)), used, nil
}

// isEmpty reports whether there are none.
func (s *snapshotStore) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.byID) == 0
}

// noSpaceReason returns why no more comes here; "": there is room for so many bytes.
func (s *snapshotStore) noSpaceReason(need int64) string {
	limit, usable, used, err := s.diskUsage()
	switch {
	case err != nil:
		return err.Error()
	case used+need < usable:
	case usable < limit:
		return fmt.Sprintf("the disk of %s is nearly full: free up space there%s", s.nodeName, s.fetchAdvice())
	default:
		return fmt.Sprintf("%s stores at most %d MB of files and results for other machines (filch up --snapshots), but needs %d MB: raise the limit, or cancel a job%s", s.nodeName, usable/1e6, (used+need)/1e6, s.fetchAdvice())
	}
	return ""
}

// fetchAdvice returns the advice to fetch results, if that makes room here.
func (s *snapshotStore) fetchAdvice() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.byID {
		if len(k.resultFiles) > 0 {
			return `; running "filch fetch" on the machines that submitted jobs also frees space`
		}
	}
	return ""
}

// FreeSpace returns how many more bytes of files this node can store for other machines.
func (f *Files) FreeSpace() int64 {
	if f.resultsDir == "" {
		return 0
	}
	_, usable, used, err := f.snapshots.diskUsage()
	if err != nil {
		return 0
	}
	return max(0, usable-used)
}

// create makes a snapshot of the machine that sends jobs, and returns its name. With copied there has to be room for it twice. The caller calls stock (see
// carry.Sandboxes.Snapshot), and then shut.
func (s *snapshotStore) create(ctx context.Context, jobs []control.Submission, from carry.Place, replicated bool, report func(carry.Copying)) (id string, stock func(), err error) {
	id = rand.Text()
	var programs []string
	for _, j := range jobs {
		for _, c := range j.Commands[:min(len(j.Commands), maxScannedCommands)] {
			for _, p := range carry.Programs(c.Argv, c.Line) {
				if !slices.Contains(programs, p) {
					programs = append(programs, p)
				}
			}
		}
	}
	k := &storedSnapshot{refs: 1} // so that it stays until the job has it
	s.mu.Lock()
	s.byID[id] = k
	s.mu.Unlock()
	stock, err = s.sandboxes.Snapshot(ctx, from, programs, filepath.Join(s.dir, id), func(c carry.Copying) error {
		s.mu.Lock()
		known, more := k.size > 0, int64(0)
		if k.size = c.Size; replicated {
			more = c.Size
		}
		s.mu.Unlock()
		if why := s.noSpaceReason(more); !known && why != "" {
			return noSpaceError(why)
		}
		report(c)
		return nil
	})
	if err != nil {
		s.drop(id)
		return id, nil, err
	}
	return id, stock, nil
}

func noSpaceError(why string) error {
	return &control.Error{Status: http.StatusInsufficientStorage, Message: why, Reason: control.ReasonBusy}
}

// maxScannedCommands is in how many commands of a job programs are looked for: most start the same.
const maxScannedCommands = 1000

// drop deletes a snapshot, with all results that wait in it.
func (s *snapshotStore) drop(id string) {
	s.mu.Lock()
	k := s.byID[id]
	delete(s.byID, id)
	if k != nil && k.folder != nil { // its job goes on elsewhere, or was not accepted
		k.folder.Close()
	}
	s.mu.Unlock()
	if k == nil {
		return
	}
	if s.parts.Sweep(); k.feed != nil {
		k.feed.Close()
	}
	dir := filepath.Join(s.dir, id)
	gone := dir + ".gone" // at once, also if this process is killed meanwhile
	if os.Rename(dir, gone) == nil {
		dir = gone
	}
	if err := os.RemoveAll(dir); err != nil {
		s.log.Warn("cannot delete job files that are no longer needed", "dir", dir, "err", err)
	}
	for _, j := range k.jobs {
		j.Hold(-1)
	}
	s.waitsChanged()
}

var errSnapshotDropped = errors.New("this node no longer has the job's files: submit the job again")

// openFolder returns the folder of a job in its snapshot. The caller closes it with shut.
func (s *snapshotStore) openFolder(c *command.Carry, at time.Time) (*carry.Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.byID[c.Away.Snapshot]
	if k == nil {
		return nil, fmt.Errorf("%s: %w", c.Root, errSnapshotDropped)
	}
	if k.folder == nil {
		from := carry.Place{Home: c.Away.Node, Key: c.Away.Key}
		folder, err := s.sandboxes.OpenSnapshot(filepath.Join(s.dir, c.Away.Snapshot), filepath.Join(c.Root, c.Dir), at, from)
		if err != nil {
			return nil, err
		}
		k.folder = folder
	}
	k.refs++
	return k.folder, nil
}

// update calls f with a snapshot and the lock, if the snapshot is there. Then it drops the snapshot if no job or machine needs it.
func (s *snapshotStore) update(id string, f func(*storedSnapshot)) {
	s.mu.Lock()
	k := s.byID[id]
	if k != nil {
		f(k)
	}
	over := k != nil && k.isUnneeded()
	s.mu.Unlock()
	if over {
		s.drop(id)
	}
}

// isUnneeded reports whether a snapshot can go. The lock of snapshots is held.
func (k *storedSnapshot) isUnneeded() bool {
	unread := k.replicatedJob != "" && len(k.jobs) == 0
	return !unread && k.refs == 0 && k.unplacedCount == 0 && len(k.resultFiles) == 0 && !k.hasUnfinishedJob()
}

// hasUnfinishedJob reports whether a job that has a snapshot has not ended. The lock of snapshots is held.
func (k *storedSnapshot) hasUnfinishedJob() bool {
	return slices.ContainsFunc(k.jobs, func(j *home.Job) bool { return j.Ended().IsZero() })
}

// release ends the use of a folder.
func (s *snapshotStore) release(id string) {
	s.update(id, func(k *storedSnapshot) {
		if k.refs--; k.refs == 0 && k.folder != nil {
			k.folder.Close()
			k.folder = nil
		}
	})
}

// addUnplaced counts results that are not in their snapshot yet.
func (s *snapshotStore) addUnplaced(c *command.Carry, n int) {
	if c.Away != nil {
		s.update(c.Away.Snapshot, func(k *storedSnapshot) { k.unplacedCount += n })
	}
}

// attachJob notes that a job has a snapshot.
func (s *snapshotStore) attachJob(id string, j *home.Job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.byID[id]; k != nil {
		j.Hold(1)
		k.jobs = append(k.jobs, j)
	}
}

// placeLock returns what is locked while a result is laid over a snapshot.
func (s *snapshotStore) placeLock(id string) sync.Locker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.byID[id]; k != nil {
		return &k.placeMu
	}
	return new(sync.Mutex)
}

// restore takes up what earlier processes have left. logs are those of jobs with copies, by their snapshots. Of a snapshot without a job only results stay. None goes before
// done is called: results of its job may be on their way into it.
func (s *snapshotStore) restore(jobs []*home.Job, logs map[string]string) (done func()) {
	of := make(map[string][]*home.Job)
	for _, j := range jobs {
		if c := apiview.CarriedBy(j); c != nil && c.Away != nil {
			of[c.Away.Snapshot] = append(of[c.Away.Snapshot], j)
		}
	}
	s.restoreDeletedCounts(func(id string) bool { return len(of[id]) > 0 || logs[id] != "" })
	found, _ := os.ReadDir(s.dir)
	for _, d := range found {
		dir := filepath.Join(s.dir, d.Name())
		k := &storedSnapshot{jobs: of[d.Name()], replicaState: replicaState{replicatedJob: logs[d.Name()]}, refs: 1}
		waiting, _ := os.ReadDir(filepath.Join(dir, dirSnapshotResults))
		for _, r := range waiting {
			if is, ok := parseResultFileName(r.Name()); ok {
				k.resultFiles, k.nextResult = append(k.resultFiles, r.Name()), is.Number+1
			}
		}
		lost := len(k.jobs) == 0 && k.replicatedJob == ""
		if strings.HasSuffix(d.Name(), ".gone") || lost && (len(k.resultFiles) == 0 || isInherited(dir)) {
			_ = os.RemoveAll(dir)
			continue
		}
		if lost {
			s.log.Warn("found result files of a job that this node no longer has a record of: they were never fetched, so they are kept in this directory", "dir", dir)
		}
		k.size = dirSize(dir)
		s.byID[d.Name()] = k
		for _, j := range k.jobs {
			j.Hold(1)
		}
	}
	all := slices.Collect(maps.Keys(s.byID))
	return func() {
		for _, id := range all {
			s.release(id)
		}
	}
}

// dirSize returns how many bytes the files in a folder have.
func dirSize(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if info, err := d.Info(); err == nil {
				size += info.Size() - store.Holes(info)
			}
		}
		return nil
	})
	return size
}

// maintain has tasks start again that need what is not in their snapshot, while the machine is there that has it, until ctx is done. It also drops the snapshots of
// jobs that have another home.
func (s *snapshotStore) maintain(ctx context.Context) {
	for {
		select {
		case <-time.After(maintainInterval):
		case <-ctx.Done():
			return
		}
		if s.isEmpty() {
			continue
		}
		s.dropMoved(s.replicaLogs)
		alive := make(map[string]bool)
		for _, m := range s.node.Members() {
			alive[m.ID] = m.State == control.StateAlive
		}
		s.mu.Lock()
		var events []core.Event
		for _, k := range s.byID {
			for _, j := range k.jobs {
				if c := apiview.CarriedBy(j); c != nil && j.Ended().IsZero() && alive[c.Away.Node] {
					events = append(events, core.Supply{Job: j.ID}) // which does nothing if no task waits so
				}
			}
		}
		s.mu.Unlock()
		if len(events) > 0 && s.node.Tell(events...) != nil {
			return // it has ended
		}
	}
}

// maintainInterval is how often a node looks whether such a machine is there. It is longer than carry waits before it asks that again.
const maintainInterval = 3 * time.Second

// problem returns what filch doctor reports of results that wait for other machines; "": nothing.
func (s *snapshotStore) problem() string {
	if s.dir == "" {
		return ""
	}
	s.mu.Lock()
	jobs := len(s.byID)
	s.mu.Unlock()
	if jobs == 0 {
		return ""
	}
	if why := s.noSpaceReason(0); why != "" {
		return "jobs from other machines (" + strconv.Itoa(jobs) + "): no tasks can start: " + why
	}
	return ""
}
