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

// A Log is the log of a job at its home. It has the methods that package home needs of a journal.
type Log struct {
	c *Copies
	f *file

	key     uint64     // see Config.Until
	writing sync.Mutex // held by Append

	mu      sync.Mutex
	state   *quorum.Home // guarded by mu, like what follows
	recent  [][]byte     // the last records
	silent  []error      // why members do not answer, by member
	changed chan struct{}
	found   uint64        // records that an earlier process has written
	kept    bool          // they may be told
	begins  time.Duration // it does not run before
	until   time.Duration // as Config.Until has been told
	resting bool          // the job has ended: nothing depends on the members
	warned  bool          // of damage
	over    bool          // the log is closed: the job is forgotten, or goes on elsewhere
}

const (
	// maxRecent bounds the records that are kept in memory for members that are behind, in bytes. Older ones are read from the disk.
	maxRecent = 4 << 20
	// acceptWithin is how long the records of a new job may take to reach its members.
	acceptWithin = 15 * time.Second
	// endEarly is how much earlier than it has to a home ends the commands of a job, since that takes a moment.
	endEarly = time.Second
	// restPause is how often the home of an ended job tries members that are behind.
	restPause = 30 * time.Second
	// regainPause is how often a damaged home tries to take its job.
	regainPause = 5 * time.Second
	// takerPatience is how long a home waits for the successor of a log that a take has ended. Then it takes the job itself: that node has failed, or was refused.
	takerPatience = 10 * time.Second
)

// undecided is when a job begins that other nodes may still vote against.
const undecided = time.Duration(math.MaxInt64)

// errOver is the error for records of a log that is closed.
var errOver = errors.New("the job's records are not written here any more")

// Create makes the log of a new job of this node.
func (c *Copies) Create(head Head) (*Log, error) {
	f, err := c.create(&head)
	if err != nil {
		return nil, err
	}
	l := c.follow(f)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.found = math.MaxUint64 // until Keep
	return l, nil
}

// follow begins to write a log.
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
	case f.begun: // not long ago, perhaps
		l.begins = c.Clock() + quorum.Wait
	default:
		l.begins = undecided
		if l.found > 0 {
			c.wait.Go(l.conclude)
		}
	}
	return l
}

// Key is the log's name in calls of Config.Until; 0: there are none, since the log has no members.
func (l *Log) Key() uint64 { return l.key }

// Head returns what all copies know.
func (l *Log) Head() Head { return l.f.head }

// wake lets all look at the state again. l.mu is held.
func (l *Log) wake() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Append returns when a record may be told, and apply, if not nil, has been called. An error means that it may not be, now or ever; the record may be in the log all
// the same.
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
	kept := l.kept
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

// await returns when ready is true, which is called with l.mu held. The error says why that has taken too long.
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
			return fmt.Errorf("fewer than half of its copies can be written: %s", l.Missing())
		}
	}
}

// Missing names the members that do not answer, and why.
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

// Lacks returns why a job of this node cannot go on: without the members that it names, no more than half of the nodes that have the job write its records.
// Empty: it can.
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

// Waiting says which jobs of this node cannot go on, and why; empty: there is none.
func (c *Copies) Waiting() string {
	c.mu.Lock()
	jobs := slices.Collect(maps.Keys(c.logs))
	c.mu.Unlock()
	var all []string
	for _, job := range jobs {
		if why := c.Lacks(job); why != "" {
			_, name, _ := strings.Cut(job, "/")
			all = append(all, fmt.Sprintf("job %s waits for %s", name, why))
		}
	}
	slices.Sort(all)
	return strings.Join(all[:min(len(all), mostWaiting)], "; ")
}

// mostWaiting bounds the jobs that Waiting names.
const mostWaiting = 5

// Keep says that the job has its name: from now on records wait for as long as it takes.
func (l *Log) Keep() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.found = 0
	l.wake()
}

// Read passes on all records that the log has. An error means that some are damaged, perhaps: the next process of the node finds out.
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

// AppendReserved is Append: on a full disk, the job waits until its home has room, or can be taken by another node.
func (l *Log) AppendReserved(record []byte, apply func()) error { return l.Append(record, apply) }

// Reserve returns nil.
func (l *Log) Reserve(int64) error { return nil }

// Snapshot does nothing: a job's log has little that is not needed.
func (l *Log) Snapshot(func() iter.Seq[[]byte]) error { return nil }

// Size returns 0, so that no snapshot is made.
func (l *Log) Size() (int64, error) { return 0, nil }

// trim drops old records from memory. l.mu is held.
func (l *Log) trim() {
	size := 0
	for i := len(l.recent) - 1; i >= 0; i-- {
		if size += len(l.recent[i]); size > maxRecent && i < len(l.recent)-1 {
			l.recent = append([][]byte(nil), l.recent[i+1:]...)
			return
		}
	}
}

// records returns some from number first on.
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
		return nil, errors.New("this node's disk has lost records that it needs")
	}
	return some, err
}

// feed brings a member what it lacks, and asks it once a second, until the log is over.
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

// bring asks one question. more: the member lacks more.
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
		l.c.Log.Warn("a node does not keep its copy of a job",
			"node", l.c.Name(l.f.head.Members[i]), "job", l.f.head.Job, "err", err)
	}
	l.silent[i] = err
	if err != nil && a.Head == nil {
		l.state.Silent(i)
	} else {
		l.state.Answered(i, a.Copy) // also of a full disk: the member is there, and nobody takes the job
	}
	if l.state.Damaged() && !l.warned {
		l.warned = true
		l.c.Log.Warn("this node's disk has lost records of a job: it goes on with what the other nodes have, when enough of them answer", "job", l.f.head.Job)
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

// may reports whether the home may run the job now. l.mu is held.
func (l *Log) may() bool {
	now := l.c.Clock()
	return l.ready() && now >= l.begins && now < l.state.Until()-endEarly
}

// ready reports whether all records that an earlier process has written may be told, and the job is the one that counts. l.mu is held.
func (l *Log) ready() bool {
	if !l.kept && !l.state.Damaged() && l.state.Heard() && l.state.Told() >= l.found && l.begins != undecided {
		l.kept = true
	}
	return l.kept && !l.over
}

// Rest says that the job has ended: its home does not depend on the members any more.
func (l *Log) Rest() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resting = true
	l.wake()
}

// Close has the log take no more records.
func (l *Log) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.over {
		l.over = true
		l.wake()
	}
}

// Forget deletes the log here, and at the members that answer.
func (l *Log) Forget() {
	l.Close()
	head := l.f.head
	l.c.wait.Go(func() {
		l.c.forget(head.Job)
		l.c.askAll(l.c.ctx, head.Members, question{Kind: asksForget, Job: head.Job, Head: &head}) // others delete it after a month
	})
}
