// Package copies keeps the records of a job at several members of the cluster, so that the job can go on at another node when its home is gone. Package
// quorum decides what may be told, which node may run the job and which successor counts; this package has the disk, the network and the clock.
//
// # On disk
//
// Each log has a directory of its own with a journal, at the home as at the members: so a log that is not needed any more is deleted without a
// snapshot, and nothing of it has to be in memory. It costs two open files, and an fsync for each job.
//
// # Questions
//
// Members ask each other on streams, one question and one answer each. A home asks each member of its log once a second as long as the job has not ended:
// the answers are what allows it to run the job. A member takes records from the log's home only, and everything else from any member: members may run
// commands here anyway.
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

// Config is what Copies need of their node.
type Config struct {
	Self    string // the node's peer ID
	Dir     string // for the logs; it is made
	Network steal.Network
	Clock   func() time.Duration // counts suspends, too
	Log     *slog.Logger
	Accepts bool                   // the node keeps copies for others
	Name    func(id string) string // of a node, for people
	// Until is told when the commands of a job have to have ended, unless it is told a later time before. The key is that of Log.Key; keys of others have the highest bit 0. It
	// must not block.
	Until func(key uint64, until time.Duration)
}

const (
	// maxLogs bounds the logs that a node has, of its own jobs and of others'.
	maxLogs = 2048
	// keepFor is how long a copy is kept that no node asks for. Its home is gone, and no node has taken the job. So long does a home know which job goes on
	// with one of its own.
	keepFor = 30 * 24 * time.Hour
	// touchEvery is how often the time of the last question is written down.
	touchEvery = 24 * time.Hour
)

// Copies are the logs on a node: those of its own jobs with copies, and the copies that it keeps for others. Its methods may be called concurrently.
type Copies struct {
	Config
	ctx     context.Context // of the goroutines of logs, for which Run waits
	stop    context.CancelFunc
	wait    sync.WaitGroup
	mu      sync.Mutex
	files   map[string]*file // by job; guarded by mu, like what follows
	logs    map[string]*Log  // of them, those that this node is writing
	touched map[string]time.Time
	ballot  uint64
	keys    uint64
}

// Open reads the logs that earlier processes have left.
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
			c.Log.Warn("the copy of a job cannot be read", "dir", dir, "err", err)
			continue
		}
		if f.copy.Damaged && f.head.Job == "" { // what else it had, the other members know
			f.head.Job, f.head.Submitted = strings.Replace(e.Name(), "_", "/", 1), info.ModTime()
		}
		mine := HomeOf(f.head.Job) == c.Self
		if s.path(f.head.Job) != dir || (!mine || f.copy.Decided) && time.Since(info.ModTime()) > keepFor { // it was never answered for, or not for long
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

// Run answers other members until ctx is done. Then it ends all logs. It is called once.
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

// Own returns the logs of this node's jobs that earlier processes have left, and follows them from now on. It is called once, when the network is there.
func (c *Copies) Own() (all []*Log) {
	for _, job := range slices.Collect(maps.Keys(c.files)) {
		f := c.files[job]
		switch {
		case HomeOf(job) != c.Self || f.copy.Decided:
		case f.head.Of != "" && !f.whole && !f.copy.Damaged: // its process was killed while it took a job: no member has voted for this one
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

// create makes a log, unless it is there.
func (c *Copies) create(head *Head) (*file, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.files[head.Job]; f != nil {
		return f, nil
	}
	if len(c.files) >= maxLogs {
		return nil, fmt.Errorf("it keeps the records of %d jobs already", len(c.files))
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

// answer answers a question of a member, or of this node.
func (c *Copies) answer(from string, q *question) (a answer) {
	if q.Title != "" {
		return answer{Head: c.titled(q.Job, q.Title)}
	}
	refuse := func(err error) answer { a.Refused = err.Error(); return a }
	home := HomeOf(q.Job)
	f := c.file(q.Job)
	switch {
	case home == "":
		return refuse(errors.New("that is no job"))
	case f == nil && home == c.Self:
		a.Home = true
		return a
	case f == nil && (q.Head == nil || q.Head.Job != q.Job || q.Kind == asksState || q.Kind == asksRead):
		return a
	case f == nil && !c.Accepts:
		return refuse(errors.New("it accepts no commands, and so keeps no jobs for others"))
	case q.Kind == asksAppend && from != home, q.Kind == asksForget && from != home, home == c.Self && q.Kind > asksAppend && q.Kind != asksRead && q.Kind != asksDecide:
		return refuse(errors.New("that is for the job's home"))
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

// change carries a question out. f.mu is held.
func (c *Copies) change(f *file, from string, q *question, a *answer) (err error) {
	switch q.Kind {
	case asksAppend:
		next, skip, ok := f.copy.Append(q.First, uint64(len(q.Records)), q.All)
		if !ok {
			return nil
		}
		if next != f.copy {
			if q.Head == nil || q.Head.Job != q.Job {
				return errors.New("that is another job")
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

// stuck reports whether the home can write nothing more, and no other job goes on.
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

// moved has the home of a log look at it.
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

// touch writes down that a log is in use.
func (c *Copies) touch(job string, f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.touched[job]) > touchEvery {
		c.touched[job] = now
		_ = os.Chtimes(f.dir, now, now) // then the copy may be deleted early, after a month
	}
}

// Next returns the job that a job goes on as, as far as this node knows; "": none.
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

// Heads returns what is known of the jobs that have their home here, the oldest first, and of each the job that goes on with it elsewhere, or "".
func (c *Copies) Heads() (all []Head, next []string) {
	all = c.HeadsOf(c.Self)
	for _, h := range all {
		next = append(next, c.Next(h.Job))
	}
	return all, next
}

// HeadsOf returns what is known of the logs on this node that have a home, the oldest first.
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

// Waits reports whether a job has its home here and does not go on elsewhere.
func (c *Copies) Waits(job string) bool {
	return HomeOf(job) == c.Self && c.file(job) != nil && c.Next(job) == ""
}

// nextBallot returns a ballot that this node has not used for a log. Its members remember the highest, so it only has to differ from those of other processes of
// this node.
func (c *Copies) nextBallot(above uint64) quorum.Ballot {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ballot = max(c.ballot+1, above, uint64(time.Now().UnixMicro()))
	return quorum.Ballot{N: c.ballot, By: c.Self}
}
