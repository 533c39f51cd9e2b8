package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/node/copies/quorum"
)

// A MissingError says why a job cannot be taken without force: too few of its group answer.
type MissingError struct {
	Head   Head
	Silent []string // its members and its home, by ID
}

// Error implements error.
func (e *MissingError) Error() string {
	return fmt.Sprintf("%d of the %d nodes that have job %s do not answer", len(e.Silent), len(e.Head.Members)+1, e.Head.Job)
}

// ErrHomeAnswers is the error for a job with a home that is not gone.
var ErrHomeAnswers = errors.New("the job's home answers")

// ErrUnknown is the error for a job of which no node that answers has a copy.
var ErrUnknown = errors.New("no node that answers has a copy of the job")

const (
	moreAsks = 2               // times that a group of which too few answer is asked again
	maxTries = 8               // of a take, while others take the same job
	maxPause = 2 * time.Second // between two of them
	maxAsked = 256             // members that are asked for a log
)

// Find returns what is known of a job's log. members are asked if this node has no copy.
func (c *Copies) Find(ctx context.Context, job string, members []string) (Head, error) {
	if f := c.file(job); f != nil {
		f.mu.Lock()
		head := f.head
		f.mu.Unlock()
		if len(head.Members) > 0 { // else the disk has lost them
			return head, nil
		}
	}
	members = members[:min(len(members), maxAsked)]
	for _, a := range c.askAll(ctx, members, question{Kind: asksState, Job: job}) {
		if a != nil && a.Head != nil && a.Head.Job == job && len(a.Head.Members) > 0 {
			return *a.Head, nil
		}
	}
	return Head{}, ErrUnknown
}

// Titled returns the job with copies that a home has had last under a title, as far as this node and members know; "": none.
func (c *Copies) Titled(ctx context.Context, home, title string, members []string) (job string) {
	asked := append([]string{c.Self}, members[:min(len(members), maxAsked)]...)
	var newest time.Time
	for _, a := range c.askAll(ctx, asked, question{Kind: asksState, Job: home, Title: title}) {
		if a != nil && a.Head != nil && HomeOf(a.Head.Job) == home && a.Head.Title == title && (job == "" || a.Head.Submitted.After(newest)) {
			job, newest = a.Head.Job, a.Head.Submitted
		}
	}
	return job
}

// titled is Titled for what this node has.
func (c *Copies) titled(home, title string) (newest *Head) {
	c.mu.Lock()
	files := slices.Collect(maps.Values(c.files))
	c.mu.Unlock()
	for _, f := range files {
		f.mu.Lock()
		head := f.head
		f.mu.Unlock()
		if HomeOf(head.Job) == home && head.Title == title && (newest == nil || head.Submitted.After(newest.Submitted)) {
			newest = &head
		}
	}
	return newest
}

// askAll asks several members at once. Those that do not answer, or refuse, have nil.
func (c *Copies) askAll(ctx context.Context, members []string, q question) []*answer {
	all := make([]*answer, len(members))
	var wait sync.WaitGroup
	for i, m := range members {
		wait.Go(func() {
			if a, err := c.ask(ctx, m, q); err == nil {
				all[i] = &a
			}
		})
	}
	wait.Wait()
	return all
}

// A Taking is a log that this node has ended, to go on with its job.
type Taking struct {
	Head    Head
	Records [][]byte // of the job
	Next    string   // the job goes on as this one already; then there is no more to do
	Silent  []string // the nodes of the group that did not answer

	c      *Copies
	take   *quorum.Take
	since  time.Duration
	forced bool
}

// Take ends the log of a job at its members and returns its records. The error may wrap ErrHomeAnswers, or be a *MissingError; forced goes on in both cases, if any member
// answers.
func (c *Copies) Take(ctx context.Context, head Head, forced bool) (*Taking, error) {
	t := &Taking{Head: head, c: c, forced: forced}
	home := HomeOf(head.Job)
	if home == c.Self && head.Of != "" && c.doubtful(head.Job) {
		return nil, fmt.Errorf("it is not known yet whether job %s goes on as job %s", head.Of, head.Job)
	}
	group := append(slices.Clone(head.Members), home)
	ask := question{Kind: asksState, Job: head.Job} // nothing changes yet
	alive := c.askAll(ctx, group, ask)
	for range moreAsks { // a member that is there may be slow, or cannot be reached for a moment
		if forced || 2*answered(alive) > len(group) || pauseFor(ctx) != nil {
			break
		}
		for i, a := range c.askAll(ctx, group, ask) {
			if a != nil {
				alive[i] = a
			}
		}
	}
	for i, a := range alive {
		switch {
		case a == nil:
			t.Silent = append(t.Silent, group[i])
		case a.Copy.Decided:
			t.Next = a.Copy.Next
			return t, nil
		}
	}
	if at := alive[len(group)-1]; at != nil && !at.Stuck && !forced {
		return nil, ErrHomeAnswers
	}
	if have := len(group) - len(t.Silent); 2*have <= len(group) && !forced || have == 0 {
		return nil, &MissingError{head, t.Silent}
	}
	return t, t.again(ctx)
}

func answered(all []*answer) (n int) {
	for _, a := range all {
		if a != nil {
			n++
		}
	}
	return n
}

// doubtful reports whether the disk has lost records of a successor, perhaps the one that says that it counts.
func (c *Copies) doubtful(job string) bool {
	f := c.file(job)
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.copy.Damaged && !f.begun
}

// again asks for promises until it has enough, and reads the records of the longest copy, or the successor that others have voted for.
func (t *Taking) again(ctx context.Context) error {
	above := uint64(0)
	for range maxTries {
		t.take = quorum.NewTake(len(t.Head.Members), t.c.nextBallot(above), t.forced)
		answers := t.c.askAll(ctx, t.Head.Members, question{Kind: asksPromise, Job: t.Head.Job, Head: &t.Head, Ballot: t.take.Ballot})
		for i, a := range answers {
			if a != nil {
				t.take.Promised(i, a.Copy)
			}
		}
		longest, next, ok := t.take.Won()
		t.since = t.c.Clock()
		switch {
		case ok && next != "":
			t.Next = next
			return nil
		case ok && t.Records != nil:
			return nil
		case ok:
			records, err := t.c.readAll(ctx, t.Head.Members[longest], t.Head.Job)
			if err == nil && len(records) > 0 && (t.forced || whole(records, &answers[longest].Copy)) {
				t.Records = records
				return nil
			}
		}
		above = t.take.Again().N
		if err := pauseFor(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf("job %s could not be taken: nodes that have it stopped answering or have lost records of it, or others take it, too", t.Head.Job)
}

// whole reports whether these are the records that a copy had when it promised. Its disk may have lost some since.
func whole(records [][]byte, of *quorum.Copy) bool {
	var c quorum.Copy
	for _, r := range records {
		c = c.Wrote(r)
	}
	return c.Sum == of.Sum || of.Sum == 0
}

func pauseFor(ctx context.Context) error {
	select {
	case <-time.After(rand.N(maxPause)):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// readAll returns the records of a copy that takes no more.
func (c *Copies) readAll(ctx context.Context, member, job string) (all [][]byte, err error) {
	for {
		a, err := c.ask(ctx, member, question{Kind: asksRead, Job: job, First: uint64(len(all))})
		if err != nil {
			return nil, err
		}
		if len(a.Records) == 0 {
			return all, nil
		}
		all = append(all, a.Records...)
	}
}

// Propose has the group vote for a successor, and returns the one that counts: l, or another one. l has all of the job. It may be nil if there is another successor
// already. After an error it is not known whether l counts: see Conclude.
func (t *Taking) Propose(ctx context.Context, l *Log) (next string, err error) {
	if t.take == nil {
		return t.Next, nil // it is decided already
	}
	if l != nil {
		l.f.mu.Lock()
		err = l.f.write(recordWhole, struct{}{})
		l.f.mu.Unlock()
		if err != nil {
			return "", err
		}
	}
	for {
		next = t.Next
		if next == "" {
			next = l.f.head.Job
		}
		for i, a := range t.c.askAll(ctx, t.Head.Members, question{Kind: asksAccept, Job: t.Head.Job, Head: &t.Head, Ballot: t.take.Ballot, Next: next}) {
			if a != nil {
				t.take.Voted(i, a.Copy, next)
			}
		}
		if t.take.Decided() {
			break
		}
		if err := pauseFor(ctx); err != nil {
			return "", err
		}
		if err := t.again(ctx); err != nil {
			return "", err
		}
	}
	group := append(slices.Clone(t.Head.Members), HomeOf(t.Head.Job))
	t.c.askAll(ctx, group, question{Kind: asksDecide, Job: t.Head.Job, Head: &t.Head, Next: next}) // the others learn it when they ask
	if l != nil && l.f.head.Job == next {
		return next, l.begin(t.since + quorum.Wait)
	}
	return next, nil
}

// conclude finds out whether a successor that this node has made counts. An earlier process, or a request, has ended before it knew.
func (l *Log) conclude() {
	of := l.f.head
	t := &Taking{Head: Head{Job: of.Of, Members: of.OfMembers}, Records: [][]byte{}, c: l.c}
	for l.c.ctx.Err() == nil {
		if t.again(l.c.ctx) != nil {
			continue
		}
		l.mu.Lock()
		damaged := l.state.Damaged()
		l.mu.Unlock()
		if damaged && t.Next == "" { // no member has voted for it, and it is not whole any more
			l.Forget()
			return
		}
		next, err := t.Propose(l.c.ctx, l)
		if err != nil {
			continue
		}
		if next != of.Job {
			l.Forget()
		}
		return
	}
}

// Conclude is for a successor of which Propose could not say whether it counts: the log finds out by itself.
func (l *Log) Conclude() { l.c.wait.Go(l.conclude) }

// begin says that the job is the successor that counts.
func (l *Log) begin(at time.Duration) error {
	l.f.mu.Lock()
	err := l.f.write(recordBegun, struct{}{})
	l.f.begun = err == nil
	l.f.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begins = at
	l.wake()
	return err
}

// Successor returns the job that goes on with a job, as far as this node and members know; "": none. group are the nodes that have the job; nil: none has answered.
func (c *Copies) Successor(ctx context.Context, job string, members []string) (next string, group []string) {
	asked := append([]string{c.Self}, members[:min(len(members), maxAsked)]...)
	for _, a := range c.askAll(ctx, asked, question{Kind: asksState, Job: job}) {
		if a != nil && a.Head != nil && a.Head.Job == job {
			if group = append(slices.Clone(a.Head.Members), HomeOf(job)); a.Copy.Decided {
				return a.Copy.Next, group
			}
		}
	}
	return "", group
}
