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

// snapshots are the files of jobs that other machines have left here, and what their commands have made: see node/snapshot. All of it stays until the machine that has submitted the
// job has the results, or the job is cancelled.
type snapshots struct {
	node  *Config
	dir   string // in the data directory; "": there is none
	most  int64  // bytes that all may take; 0: a part of the disk
	name  string // of this node
	boxes *carry.Sandboxes
	log   *slog.Logger
	steer func()         // is called when full may say something else
	logs  *copies.Copies // of jobs with copies; nil: this node keeps none
	parts *parts.Store   // of jobs with copies, of this node and others; nil: it has no such jobs

	mu      sync.Mutex // guards the rest
	by      map[string]*kept
	deleted map[string]int // how many results a cancel has deleted, by snapshot: their machine is to learn that
}

// A kept snapshot is on the disk.
type kept struct {
	placing sync.Mutex // held while a result is laid over it, so that they wait in the order in which they were

	jobs    []*home.Job // that have it; each is remembered for as long
	folder  *carry.Folder
	users   int                // of folder
	pending int                // results that could not be laid over it yet
	size    int64              // bytes, with the results
	results []string           // names in the order of their numbers: see resultName
	next    uint64             // number of the next one
	givenUp map[*home.Job]bool // jobs that were cancelled

	withCopies
}

const (
	dirSnapshots = "snapshots"
	dirKept      = "results" // in a snapshot's folder

	// snapshotShare is the part of its disk that they may take, one in so many, unless Config.Snapshots says something else; spareShare is what has to stay free.
	snapshotShare, spareShare = 4, 20
)

func newSnapshots(n *Config) *snapshots {
	s := &snapshots{node: n, most: n.Limit, name: n.Name, boxes: n.Sandboxes, log: n.Log, steer: n.Table.Steer, by: make(map[string]*kept), deleted: make(map[string]int)}
	if n.Dir != "" {
		s.dir = filepath.Join(n.Dir, dirSnapshots)
	}
	return s
}

// room returns how much all may take by the settings, how much of that the disk has room for, and how much they do take, bytes.
func (s *snapshots) room() (limit, most, taken int64, err error) {
	total, free, err := store.DiskOf(filepath.Dir(s.dir))
	if err != nil {
		return 0, 0, 0, err
	}
	taken = s.parts.Size()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.by {
		taken += k.size
	}
	limit = cmp.Or(s.most, total/snapshotShare)
	return limit, min(limit, taken+max(0, free-total/spareShare)), taken, nil
}

// isUnused reports whether there are none.
func (s *snapshots) isUnused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.by) == 0
}

// full returns why no more comes here; "": there is room for so many bytes.
func (s *snapshots) full(need int64) string {
	limit, most, taken, err := s.room()
	switch {
	case err != nil:
		return err.Error()
	case taken+need < most:
	case most < limit:
		return fmt.Sprintf("the disk of %s is nearly full: free up space there%s", s.name, s.fetchAdvice())
	default:
		return fmt.Sprintf("%s stores at most %d MB of files and results for other machines (filch up --snapshots), but needs %d MB: raise the limit, or cancel a job%s", s.name, most/1e6, (taken+need)/1e6, s.fetchAdvice())
	}
	return ""
}

// fetchAdvice returns the advice to fetch results, if that makes room here.
func (s *snapshots) fetchAdvice() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.by {
		if len(k.results) > 0 {
			return `; running "filch fetch" on the machines that submitted jobs also frees space`
		}
	}
	return ""
}

// FreeSpace returns how many more bytes of files this node can store for other machines.
func (f *Files) FreeSpace() int64 {
	if f.dir == "" {
		return 0
	}
	_, most, taken, err := f.snapshots.room()
	if err != nil {
		return 0
	}
	return max(0, most-taken)
}

// take makes a snapshot of the machine that sends jobs, and returns its name. With copied there has to be room for it twice. The caller calls stock (see
// carry.Sandboxes.Snapshot), and then shut.
func (s *snapshots) take(ctx context.Context, jobs []control.Submission, from carry.Place, copied bool, tell func(carry.Copying)) (id string, stock func(), err error) {
	id = rand.Text()
	var programs []string
	for _, j := range jobs {
		for _, c := range j.Commands[:min(len(j.Commands), maxPrograms)] {
			for _, p := range carry.Programs(c.Argv, c.Line) {
				if !slices.Contains(programs, p) {
					programs = append(programs, p)
				}
			}
		}
	}
	k := &kept{users: 1} // so that it stays until the job has it
	s.mu.Lock()
	s.by[id] = k
	s.mu.Unlock()
	stock, err = s.boxes.Snapshot(ctx, from, programs, filepath.Join(s.dir, id), func(c carry.Copying) error {
		s.mu.Lock()
		known, more := k.size > 0, int64(0)
		if k.size = c.Size; copied {
			more = c.Size
		}
		s.mu.Unlock()
		if why := s.full(more); !known && why != "" {
			return noRoom(why)
		}
		tell(c)
		return nil
	})
	if err != nil {
		s.drop(id)
		return id, nil, err
	}
	return id, stock, nil
}

func noRoom(why string) error {
	return &control.Error{Status: http.StatusInsufficientStorage, Message: why, Reason: control.ReasonBusy}
}

// maxPrograms is in how many commands of a job programs are looked for: most start the same.
const maxPrograms = 1000

// drop deletes a snapshot, with all results that wait in it.
func (s *snapshots) drop(id string) {
	s.mu.Lock()
	k := s.by[id]
	delete(s.by, id)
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
	s.steer()
}

var errDropped = errors.New("this node no longer has the job's files: submit the job again")

// open returns the folder of a job in its snapshot. The caller closes it with shut.
func (s *snapshots) open(c *command.Carry, at time.Time) (*carry.Folder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.by[c.Away.Snapshot]
	if k == nil {
		return nil, fmt.Errorf("%s: %w", c.Root, errDropped)
	}
	if k.folder == nil {
		from := carry.Place{Home: c.Away.Node, Key: c.Away.Key}
		folder, err := s.boxes.OpenSnapshot(filepath.Join(s.dir, c.Away.Snapshot), filepath.Join(c.Root, c.Dir), at, from)
		if err != nil {
			return nil, err
		}
		k.folder = folder
	}
	k.users++
	return k.folder, nil
}

// change calls f with a snapshot and the lock, if the snapshot is there. Then it drops the snapshot if no job or machine needs it.
func (s *snapshots) change(id string, f func(*kept)) {
	s.mu.Lock()
	k := s.by[id]
	if k != nil {
		f(k)
	}
	over := k != nil && k.isOver()
	s.mu.Unlock()
	if over {
		s.drop(id)
	}
}

// isOver reports whether a snapshot can go. The lock of snapshots is held.
func (k *kept) isOver() bool {
	unread := k.log != "" && len(k.jobs) == 0
	return !unread && k.users == 0 && k.pending == 0 && len(k.results) == 0 && !k.runs()
}

// runs reports whether a job that has a snapshot has not ended. The lock of snapshots is held.
func (k *kept) runs() bool {
	return slices.ContainsFunc(k.jobs, func(j *home.Job) bool { return j.Ended().IsZero() })
}

// shut ends the use of a folder.
func (s *snapshots) shut(id string) {
	s.change(id, func(k *kept) {
		if k.users--; k.users == 0 && k.folder != nil {
			k.folder.Close()
			k.folder = nil
		}
	})
}

// pend counts results that are not in their snapshot yet.
func (s *snapshots) pend(c *command.Carry, n int) {
	if c.Away != nil {
		s.change(c.Away.Snapshot, func(k *kept) { k.pending += n })
	}
}

// belongs notes that a job has a snapshot.
func (s *snapshots) belongs(id string, j *home.Job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.by[id]; k != nil {
		j.Hold(1)
		k.jobs = append(k.jobs, j)
	}
}

// placing returns what is locked while a result is laid over a snapshot.
func (s *snapshots) placing(id string) sync.Locker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.by[id]; k != nil {
		return &k.placing
	}
	return new(sync.Mutex)
}

// resume takes up what earlier processes have left. logs are those of jobs with copies, by their snapshots. Of a snapshot without a job only results stay. None goes before
// done is called: results of its job may be on their way into it.
func (s *snapshots) resume(jobs []*home.Job, logs map[string]string) (done func()) {
	of := make(map[string][]*home.Job)
	for _, j := range jobs {
		if c := apiview.CarriedBy(j); c != nil && c.Away != nil {
			of[c.Away.Snapshot] = append(of[c.Away.Snapshot], j)
		}
	}
	s.resumeDeleted(func(id string) bool { return len(of[id]) > 0 || logs[id] != "" })
	found, _ := os.ReadDir(s.dir)
	for _, d := range found {
		dir := filepath.Join(s.dir, d.Name())
		k := &kept{jobs: of[d.Name()], withCopies: withCopies{log: logs[d.Name()]}, users: 1}
		waiting, _ := os.ReadDir(filepath.Join(dir, dirKept))
		for _, r := range waiting {
			if is, ok := readResultName(r.Name()); ok {
				k.results, k.next = append(k.results, r.Name()), is.Number+1
			}
		}
		lost := len(k.jobs) == 0 && k.log == ""
		if strings.HasSuffix(d.Name(), ".gone") || lost && (len(k.results) == 0 || isInherited(dir)) {
			_ = os.RemoveAll(dir)
			continue
		}
		if lost {
			s.log.Warn("found result files of a job that this node no longer has a record of: they were never fetched, so they are kept in this directory", "dir", dir)
		}
		k.size = sizeOf(dir)
		s.by[d.Name()] = k
		for _, j := range k.jobs {
			j.Hold(1)
		}
	}
	all := slices.Collect(maps.Keys(s.by))
	return func() {
		for _, id := range all {
			s.shut(id)
		}
	}
}

// sizeOf returns how many bytes the files in a folder have.
func sizeOf(dir string) (size int64) {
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

// supply has tasks start again that need what is not in their snapshot, while the machine is there that has it, until ctx is done. It also drops the snapshots of
// jobs that have another home.
func (s *snapshots) supply(ctx context.Context) {
	for {
		select {
		case <-time.After(supplyEvery):
		case <-ctx.Done():
			return
		}
		if s.isUnused() {
			continue
		}
		s.dropMoved(s.logs)
		there := make(map[string]bool)
		for _, m := range s.node.Members() {
			there[m.ID] = m.State == control.StateAlive
		}
		s.mu.Lock()
		var back []core.Event
		for _, k := range s.by {
			for _, j := range k.jobs {
				if c := apiview.CarriedBy(j); c != nil && j.Ended().IsZero() && there[c.Away.Node] {
					back = append(back, core.Supply{Job: j.ID}) // which does nothing if no task waits so
				}
			}
		}
		s.mu.Unlock()
		if len(back) > 0 && s.node.Tell(back...) != nil {
			return // it has ended
		}
	}
}

// supplyEvery is how often a node looks whether such a machine is there. It is longer than carry waits before it asks that again.
const supplyEvery = 3 * time.Second

// problem returns what filch doctor reports of results that wait for other machines; "": nothing.
func (s *snapshots) problem() string {
	if s.dir == "" {
		return ""
	}
	s.mu.Lock()
	jobs := len(s.by)
	s.mu.Unlock()
	if jobs == 0 {
		return ""
	}
	if why := s.full(0); why != "" {
		return "jobs from other machines (" + strconv.Itoa(jobs) + "): no tasks can start: " + why
	}
	return ""
}
