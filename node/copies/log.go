package copies

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/filchsched/filch/node/copies/quorum"
	"github.com/filchsched/filch/node/journal"
)

// A Log is a job's replicated log on its home node. It has the methods that package home requires of a journal.
type Log struct {
	c *Copies
	f *file

	key     uint64     // see Config.Until
	writing sync.Mutex // held by Append

	mu      sync.Mutex
	state   *quorum.Home // mu guards this and the fields below
	recent  [][]byte     // the latest records
	silent  []error      // for each member, the error of its last request
	changed chan struct{}
	found   uint64        // records that an earlier process wrote
	kept    bool          // the found records are committed; see ready
	begins  time.Duration // the job must not run before this time
	until   time.Duration // the last time passed to Config.Until
	resting bool          // the job has ended, so it no longer depends on the members
	warned  bool          // damage has been logged
	over    bool          // the log is closed, because the job was forgotten or has moved
}

const (
	// maxRecent is how many bytes of records are kept in memory for members that lag. Older records are read from disk.
	maxRecent = 4 << 20
	// acceptWithin is the timeout for replicating the records of a new job.
	acceptWithin = 15 * time.Second
	// endEarly is how long before its deadline a home starts to stop a job's commands, since that takes a moment.
	endEarly = time.Second
	// restPause is the interval at which the home of a finished job retries members that lag.
	restPause = 30 * time.Second
	// regainPause is the interval at which a damaged home retries taking over its own job.
	regainPause = 5 * time.Second
	// takerPatience is how long a home waits for a successor after a takeover has sealed its log. It then assumes that
	// the taker has failed or was refused, and takes over the job itself.
	takerPatience = 10 * time.Second
)

// undecided is the value of Log.begins for a successor that has not yet won the vote.
const undecided = time.Duration(math.MaxInt64)

// errOver is the error for operations on a closed log.
var errOver = errors.New("cannot record changes to the job, because this node has stopped managing it")

// Create creates the log for a new job with this node as its home.
func (c *Copies) Create(head Head) (*Log, error) {
	f, err := c.create(&head)
	if err != nil {
		return nil, err
	}
	l := c.follow(f)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.found = math.MaxUint64 // keeps the log from being ready until Keep is called
	return l, nil
}

// follow returns the Log for f and starts replicating it to its members.
func (c *Copies) follow(f *file) *Log {
	l := &Log{c: c, f: f, found: f.copy.Records, state: quorum.NewHome(len(f.head.Members), f.sums, f.copy.Damaged), silent: make([]error, len(f.head.Members)), changed: make(chan struct{})}
	f.sums = nil
	c.mu.Lock()
	c.logs[f.head.Job] = l
	if len(f.head.Members) > 0 {
		c.keys++
		l.key = c.keys | 1<<63
	}
	c.mu.Unlock()
	for i := range f.head.Members {
		c.wait.Go(func() { l.feed(c.ctx, i) })
	}
	switch {
	case f.head.Of == "":
	case f.begun: // the takeover may have been recent, so wait again
		l.begins = c.Clock() + quorum.Wait
	default:
		l.begins = undecided
		if l.found > 0 {
			c.wait.Go(l.conclude)
		}
	}
	return l
}

// Key returns the key that identifies the log in calls to Config.Until. It returns 0 if the log has no members, in
// which case there are no such calls.
func (l *Log) Key() uint64 { return l.key }

// Head returns the log's head, which every replica stores.
func (l *Log) Head() Head { return l.f.head }

// wake wakes all goroutines that wait for the state to change. l.mu must be held.
func (l *Log) wake() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Append appends a record, and returns once it is committed and apply, if not nil, has been called. After an error the
// caller must not treat the record as committed, although it may still be in the log.
func (l *Log) Append(record []byte, apply func()) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	over := l.over || l.c.ctx.Err() != nil
	l.mu.Unlock()
	if over {
		return errOver
	}
	l.f.mu.Lock()
	err := l.f.write(recordOfJob, record)
	if err == nil {
		l.f.copy = l.f.copy.Wrote(record)
	}
	number, sum := l.f.copy.Records, l.f.copy.Sum
	l.f.mu.Unlock()
	if err != nil {
		return err
	}
	l.mu.Lock()
	l.state.Wrote(sum)
	l.recent = append(l.recent, bytes.Clone(record))
	l.trim()
	l.wake()
	kept := l.ready()
	l.mu.Unlock()
	ctx := l.c.ctx
	if !kept {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, acceptWithin)
		defer cancel()
	}
	if err := l.await(ctx, func() bool { return l.state.Told() >= number }); err != nil {
		return err
	}
	if apply != nil {
		apply()
	}
	return nil
}

// await waits until ready, which is called with l.mu held, returns true. It returns an error if the log is closed or
// ctx is done first.
func (l *Log) await(ctx context.Context, ready func() bool) error {
	for {
		l.mu.Lock()
		ok, over, changed := ready(), l.over, l.changed
		l.mu.Unlock()
		switch {
		case ok:
			return nil
		case over:
			return errOver
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("cannot write to a majority of the job's replicas: %s", l.Missing())
		}
	}
}

// Missing describes the members that failed their last request, with the reasons.
func (l *Log) Missing() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []string
	for i, err := range l.silent {
		if err != nil {
			all = append(all, fmt.Sprintf("%s: %v", l.c.Name(l.f.head.Members[i]), err))
		}
	}
	return strings.Join(all, "; ")
}

// Lacks names the unreachable members if one of this node's jobs is blocked because it cannot write to a majority of
// its group. It returns "" if the job is not blocked.
func (c *Copies) Lacks(job string) string {
	c.mu.Lock()
	l := c.logs[job]
	c.mu.Unlock()
	if l == nil {
		return ""
	}
	l.mu.Lock()
	lost := len(l.silent) - len(slices.DeleteFunc(slices.Clone(l.silent), func(err error) bool { return err != nil }))
	waits := !l.over && !l.resting && 2*lost > len(l.silent)
	l.mu.Unlock()
	if !waits {
		return ""
	}
	return l.Missing()
}

// Waiting describes which of this node's jobs are blocked by unreachable members, and why. It returns "" if there are
// none.
func (c *Copies) Waiting() string {
	c.mu.Lock()
	jobs := slices.Collect(maps.Keys(c.logs))
	c.mu.Unlock()
	var all []string
	for _, job := range jobs {
		if why := c.Lacks(job); why != "" {
			_, name, _ := strings.Cut(job, "/")
			all = append(all, fmt.Sprintf("job %s is waiting for %s", name, why))
		}
	}
	slices.Sort(all)
	return strings.Join(all[:min(len(all), mostWaiting)], "; ")
}

// mostWaiting is the maximum number of jobs that Waiting lists.
const mostWaiting = 5

// Keep notes that the new job has been accepted under its ID. From then on, Append waits without a timeout.
func (l *Log) Keep() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.found = 0
	l.wake()
}

// Read calls record for each of the job's records in the log. An error means that some records may be damaged, which
// the node determines on its next start.
func (l *Log) Read(record func([]byte), _ func(error)) (damaged error) {
	l.f.mu.Lock()
	defer l.f.mu.Unlock()
	if l.f.log == nil {
		return errForgotten
	}
	for b, err := range journal.Read(l.f.dir, func(err error) { damaged = err }) {
		if err != nil {
			return err
		}
		if len(b) > 0 && b[0] == recordOfJob {
			record(b[1:])
		}
	}
	return damaged
}

// AppendReserved is equivalent to Append, because a replicated log has no reserve. On a full disk, the job waits until
// its home has space, or another node takes it over.
func (l *Log) AppendReserved(record []byte, apply func()) error { return l.Append(record, apply) }

// Reserve does nothing and returns nil.
func (l *Log) Reserve(int64) error { return nil }

// Snapshot does nothing, because a job's log contains few obsolete records.
func (l *Log) Snapshot(func() iter.Seq[[]byte]) error { return nil }

// Size returns 0, so that no snapshot is made.
func (l *Log) Size() (int64, error) { return 0, nil }

// trim drops old records from memory. l.mu must be held.
func (l *Log) trim() {
	size := 0
	for i := len(l.recent) - 1; i >= 0; i-- {
		if size += len(l.recent[i]); size > maxRecent && i < len(l.recent)-1 {
			l.recent = append([][]byte(nil), l.recent[i+1:]...)
			return
		}
	}
}

// records returns records in [first, end), up to about batch bytes, from memory if possible.
func (l *Log) records(member string, first, end uint64) (some [][]byte, err error) {
	l.mu.Lock()
	recent, total := l.recent, l.state.Records()
	l.mu.Unlock()
	if from := total - uint64(len(recent)); first >= from {
		size := 0
		for _, r := range recent[first-from : end-from] {
			if size >= batch {
				break
			}
			some = append(some, r)
			size += len(r)
		}
		return some, nil
	}
	l.f.mu.Lock()
	defer l.f.mu.Unlock()
	some, err = l.f.read(member, first, end, l.c.Log.Warn)
	if l.f.copy.Damaged {
		return nil, errors.New("part of the job's saved state is damaged or missing on this node's disk")
	}
	return some, err
}

// feed sends member i the records that it lacks, and a heartbeat once a second, until the log is closed.
func (l *Log) feed(ctx context.Context, i int) {
	for ctx.Err() == nil {
		l.mu.Lock()
		behind, pause := l.state.Behind(i), quorum.Beat
		var first, end uint64
		ask, asks := false, behind || !l.resting
		if asks {
			first, end, ask = l.state.Ask(i, l.c.Clock())
		}
		if l.resting {
			pause = restPause
		}
		changed, over := l.changed, l.over
		l.mu.Unlock()
		if over || ask && l.bring(ctx, i, first, end) {
			if over {
				return
			}
			continue
		}
		var later <-chan time.Time
		if asks {
			later = time.After(pause)
		}
		select {
		case <-later:
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// bring sends one append request to member i, and reports whether the member still lacks records.
func (l *Log) bring(ctx context.Context, i int, first, end uint64) (more bool) {
	some, err := l.records(l.f.head.Members[i], first, end)
	var a answer
	if err == nil {
		head := l.f.head
		q := question{Kind: asksAppend, Job: head.Job, Head: &head, First: first, Records: some, All: end}
		a, err = l.c.ask(ctx, head.Members[i], q)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	told, may := l.state.Told(), l.may()
	if a.Refused != "" && (l.silent[i] == nil || l.silent[i].Error() != err.Error()) {
		l.c.Log.Warn("another node is failing to store its replica of a job",
			"node", l.c.Name(l.f.head.Members[i]), "job", l.f.head.Job, "err", err)
	}
	l.silent[i] = err
	if err != nil && a.Head == nil {
		l.state.Silent(i)
	} else {
		l.state.Answered(i, a.Copy) // even if its disk is full: it is reachable, and reveals any takeover
	}
	if l.state.Damaged() && !l.warned {
		l.warned = true
		l.c.Log.Warn("this node's disk has lost records of a job: the job resumes from its replicas when enough of them can be reached", "job", l.f.head.Job)
	}
	if until := l.state.Until(); until > l.until {
		l.until = until
		l.c.Until(l.key, until)
	}
	if _, ended := l.state.Ended(); ended || l.state.Told() != told || l.may() != may {
		l.wake()
	}
	return err == nil && l.state.Behind(i)
}

// may reports whether the home may run the job now. l.mu must be held.
func (l *Log) may() bool {
	now := l.c.Clock()
	return l.ready() && now >= l.begins && now < l.state.Until()-endEarly
}

// ready reports whether all records from earlier processes are committed and, if the job is a successor, whether it has
// won the vote. l.mu must be held.
func (l *Log) ready() bool {
	if !l.kept && !l.state.Damaged() && l.state.Heard() && l.state.Told() >= l.found && l.begins != undecided {
		l.kept = true
	}
	return l.kept && !l.over
}

// Rest notes that the job has ended, so that its home no longer depends on the members.
func (l *Log) Rest() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resting = true
	l.wake()
}

// Close makes the log reject further records.
func (l *Log) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.over {
		l.over = true
		l.wake()
	}
}

// Forget deletes the log on this node and on the reachable members.
func (l *Log) Forget() {
	l.Close()
	head := l.f.head
	l.c.wait.Go(func() {
		l.c.forget(head.Job)
		// Members that miss this request delete their replicas after keepFor.
		l.c.askAll(l.c.ctx, head.Members, question{Kind: asksForget, Job: head.Job, Head: &head})
	})
}
