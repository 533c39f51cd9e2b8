// Package copies replicates a job's records on several members of the cluster, so that another node can take over the
// job if its home is lost. Package quorum decides which records are committed, which node may run the job and which
// successor wins. This package supplies the disk, the network and the clock.
//
// # On disk
//
// On the home and on the members, each log is a journal in its own directory. An obsolete log can therefore be deleted
// without a snapshot, and no log has to be kept in memory. The cost is two open files and a separate fsync for each
// job.
//
// # Requests
//
// Members communicate over streams, each of which carries one request and one response. Until a job has ended, its home
// sends a request to each member of the group once a second, and the responses entitle it to keep running the job. A
// member accepts records and deletions only from the log's home. It accepts all other requests from any member, since
// members may run commands on this node anyway.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package copies

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/node/copies/quorum"
	"github.com/filchsched/filch/steal"
)

// Config holds the settings and services that Copies needs from its node.
type Config struct {
	Self    string // the node's peer ID
	Dir     string // directory for the logs; created if missing
	Network steal.Network
	Clock   func() time.Duration // includes time that the machine was suspended
	Log     *slog.Logger
	Accepts bool                   // the node stores replicas for other nodes
	Name    func(id string) string // returns a node's display name
	// Until is called with the time by which a job's commands must have stopped, unless a later call extends that time.
	// key is the job's Log.Key. Its highest bit is set, unlike that of keys from other sources. Until must not block.
	Until func(key uint64, until time.Duration)
}

const (
	// maxLogs is the maximum number of logs on a node, counting its own jobs and its replicas.
	maxLogs = 2048
	// keepFor is how long a replica is kept without any request for it, which means that its home is gone and no node
	// has taken over the job. It is also how long a home remembers the successor of one of its jobs.
	keepFor = 30 * 24 * time.Hour
	// touchEvery is how often the time of the last request is saved.
	touchEvery = 24 * time.Hour
)

// Copies manages the logs on a node: the logs of its own replicated jobs, and the replicas that it stores for other
// nodes. Its methods may be called concurrently.
type Copies struct {
	Config
	ctx     context.Context // for the logs' goroutines, which Run waits for
	stop    context.CancelFunc
	wait    sync.WaitGroup
	mu      sync.Mutex
	files   map[string]*file // keyed by job ID; mu guards this and the fields below
	logs    map[string]*Log  // the logs that this node writes as their home
	touched map[string]time.Time
	ballot  uint64
	keys    uint64
}

// Open loads the logs that earlier processes left in c.Dir.
func Open(c Config) (*Copies, error) {
	if err := os.Mkdir(c.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	all, err := os.ReadDir(c.Dir)
	if err != nil {
		return nil, err
	}
	s := &Copies{Config: c, files: make(map[string]*file), logs: make(map[string]*Log), touched: make(map[string]time.Time)}
	s.ctx, s.stop = context.WithCancel(context.Background())
	for _, e := range all {
		dir := filepath.Join(c.Dir, e.Name())
		info, err := e.Info()
		if err != nil || !e.IsDir() {
			continue
		}
		f, err := s.openFile(dir)
		if err != nil {
			c.Log.Warn("cannot read the replica of a job", "dir", dir, "err", err)
			continue
		}
		if f.copy.Damaged && f.head.Job == "" { // the other members know the rest of the lost head
			f.head.Job, f.head.Submitted = strings.Replace(e.Name(), "_", "/", 1), info.ModTime()
		}
		mine := HomeOf(f.head.Job) == c.Self
		// Delete a log whose head was never written, or that has been unused for too long.
		if s.path(f.head.Job) != dir || (!mine || f.copy.Decided) && time.Since(info.ModTime()) > keepFor {
			f.remove()
			continue
		}
		if !mine {
			f.sums = nil
		}
		s.files[f.head.Job] = f
	}
	return s, nil
}

// Run serves requests from other members until ctx is done, and then closes all logs. It must be called only once.
func (c *Copies) Run(ctx context.Context) error {
	c.serve(ctx)
	c.stop()
	c.wait.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.files {
		f.close()
	}
	return nil
}

// Own returns the logs that earlier processes left for this node's own jobs, and resumes replicating them. It must be
// called once, after the network is up.
func (c *Copies) Own() (all []*Log) {
	for _, job := range slices.Collect(maps.Keys(c.files)) {
		f := c.files[job]
		switch {
		case HomeOf(job) != c.Self || f.copy.Decided:
		// The process was killed during a takeover, before any member could vote for this successor.
		case f.head.Of != "" && !f.whole && !f.copy.Damaged:
			c.forget(job)
		default:
			all = append(all, c.follow(f))
		}
	}
	return all
}

func (c *Copies) file(job string) *file {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.files[job]
}

// create creates a log, or returns the existing log of the job.
func (c *Copies) create(head *Head) (*file, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.files[head.Job]; f != nil {
		return f, nil
	}
	if len(c.files) >= maxLogs {
		return nil, fmt.Errorf("the node already holds replicas of %d jobs, which is the limit", len(c.files))
	}
	f, err := c.openFile(c.path(head.Job))
	if err != nil {
		return nil, err
	}
	if err := f.write(recordHead, head); err != nil {
		f.remove()
		return nil, err
	}
	f.head = *head
	c.files[head.Job] = f
	return f, nil
}

// forget deletes a log on this node.
func (c *Copies) forget(job string) {
	c.mu.Lock()
	f := c.files[job]
	delete(c.files, job)
	delete(c.logs, job)
	c.mu.Unlock()
	if f != nil {
		f.remove()
	}
}

// answer handles a request from another member or from this node.
func (c *Copies) answer(from string, q *question) (a answer) {
	if q.Title != "" {
		return answer{Head: c.titled(q.Job, q.Title)}
	}
	refuse := func(err error) answer { a.Refused = err.Error(); return a }
	home := HomeOf(q.Job)
	f := c.file(q.Job)
	switch {
	case home == "":
		return refuse(errors.New("the job ID is invalid"))
	case f == nil && home == c.Self:
		a.Home = true
		return a
	case f == nil && (q.Head == nil || q.Head.Job != q.Job || q.Kind == asksState || q.Kind == asksRead):
		return a
	case f == nil && !c.Accepts:
		return refuse(errors.New("the node does not accept commands from other nodes, so it does not store replicas of their jobs"))
	case q.Kind == asksAppend && from != home, q.Kind == asksForget && from != home, home == c.Self && q.Kind > asksAppend && q.Kind != asksRead && q.Kind != asksDecide:
		return refuse(errors.New("only the job's home node may make this change to the job's replica"))
	case q.Kind == asksForget:
		c.forget(q.Job)
		return a
	case f == nil:
		var err error
		if f, err = c.create(q.Head); err != nil {
			return refuse(err)
		}
	}
	c.touch(q.Job, f)
	a.Stuck = home == c.Self && c.stuck(q.Job)
	f.mu.Lock()
	defer f.mu.Unlock()
	err := c.change(f, from, q, &a)
	head := f.head
	a.Head, a.Copy, a.Home = &head, f.copy, home == c.Self
	if err != nil {
		return refuse(err)
	}
	return a
}

// change applies a request to f. f.mu must be held.
func (c *Copies) change(f *file, from string, q *question, a *answer) (err error) {
	switch q.Kind {
	case asksAppend:
		next, skip, ok := f.copy.Append(q.First, uint64(len(q.Records)), q.All)
		if !ok {
			return nil
		}
		if next != f.copy {
			if q.Head == nil || q.Head.Job != q.Job {
				return errors.New("another node sent a malformed update for a job's replica: the job ID is missing or wrong")
			}
			if err := f.renew(q.Head, next); err != nil {
				return err
			}
		}
		for _, r := range q.Records[skip:] {
			if err := f.write(recordOfJob, r); err != nil {
				return err
			}
			f.copy = f.copy.Wrote(r)
		}
	case asksPromise:
		return f.set(f.copy.Promise(q.Ballot))
	case asksAccept:
		return f.set(f.copy.Accept(q.Ballot, q.Next))
	case asksDecide:
		if err = f.set(f.copy.Decide(q.Next)); err == nil {
			c.moved(f.head.Job)
		}
	case asksRead:
		a.Records, err = f.read(from, q.First, f.copy.Records, c.Log.Warn)
	}
	return err
}

// stuck reports whether this node, as the job's home, can commit no more records and knows of no successor.
func (c *Copies) stuck(job string) bool {
	c.mu.Lock()
	l := c.logs[job]
	c.mu.Unlock()
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	next, ended := l.state.Ended()
	return ended && next == ""
}

// moved wakes the goroutines of a job's Log, if this node is its home, so that they notice the successor.
func (c *Copies) moved(job string) {
	c.mu.Lock()
	l := c.logs[job]
	c.mu.Unlock()
	if l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.wake()
	}
}

// touch records that a log is in use by updating its directory's modification time.
func (c *Copies) touch(job string, f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.touched[job]) > touchEvery {
		c.touched[job] = now
		_ = os.Chtimes(f.dir, now, now) // on failure, the replica may expire while still in use
	}
}

// Next returns the latest successor of a job that this node knows of, or "" if there is none.
func (c *Copies) Next(job string) (next string) {
	for range maxLogs {
		f := c.file(job)
		if f == nil {
			return next
		}
		f.mu.Lock()
		decided, to := f.copy.Decided, f.copy.Next
		f.mu.Unlock()
		if !decided {
			return next
		}
		next, job = to, to
	}
	return next
}

// Heads returns the heads of this node's own jobs, oldest first. next[i] is the successor of all[i], or "".
func (c *Copies) Heads() (all []Head, next []string) {
	all = c.HeadsOf(c.Self)
	for _, h := range all {
		next = append(next, c.Next(h.Job))
	}
	return all, next
}

// HeadsOf returns the heads of the logs on this node that belong to the given home, oldest first.
func (c *Copies) HeadsOf(home string) (all []Head) {
	c.mu.Lock()
	files := maps.Clone(c.files)
	c.mu.Unlock()
	for job, f := range files {
		if HomeOf(job) == home {
			f.mu.Lock()
			all = append(all, f.head)
			f.mu.Unlock()
		}
	}
	slices.SortFunc(all, func(a, b Head) int { return a.Submitted.Compare(b.Submitted) })
	return all
}

// Waits reports whether this node is the home of a job that has a log and no successor.
func (c *Copies) Waits(job string) bool {
	return HomeOf(job) == c.Self && c.file(job) != nil && c.Next(job) == ""
}

// nextBallot returns a ballot, at least above, that this node has not used for any log. The members remember the
// highest ballot, so it only needs to differ from the ballots of this node's other processes.
func (c *Copies) nextBallot(above uint64) quorum.Ballot {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ballot = max(c.ballot+1, above, uint64(time.Now().UnixMicro()))
	return quorum.Ballot{N: c.ballot, By: c.Self}
}
