package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/story"
	"github.com/filchsched/filch/steal/core"
)

// Bounds of one answer with outputs.
const (
	maxOutputs     = 1000
	maxOutputBytes = 1 << 20 // after which no further task is added
)

const (
	// firstLook is how long the lines of running commands gather between two answers to the same reader.
	firstLook = 200 * time.Millisecond
	// lastLook is the pause between two looks at commands that print nothing: it grows up to that.
	lastLook = time.Second
	// askedTogether is how many holders are asked at a time: each may answer with maxOutputBytes.
	askedTogether = 8
)

// Outputs implements control.Backend.
func (a api) Outputs(ctx context.Context, name string, after int, wanted control.Tasks, seen *control.Seen) (control.Outputs, error) {
	j, err := a.findOpen(ctx, name)
	if err != nil {
		if id, _, unnamed := a.node.parseJob(name, false); seen != nil && unnamed == nil && a.node.isReady() && id.Home != core.PeerID(a.node.self.identity.ID().String()) {
			return a.node.printedHere(id, seen), nil
		}
		return control.Outputs{}, err
	}
	if seen == nil || j.Kind != task.KindProc {
		return a.ended(ctx, j, after, wanted, nil, nil)
	}
	pause := firstLook
	if len(seen.Tasks) == 0 || seen.More {
		pause = 0
	}
	for ; ; pause = min(lastLook, max(firstLook, 2*pause)) {
		waiting, over := context.WithTimeout(ctx, pause)
		all, err := a.ended(waiting, j, after, wanted, seen, nil)
		over()
		if err != nil {
			return all, err
		}
		if len(all.Outputs) == 0 && !all.Over && !errors.Is(ctx.Err(), context.Canceled) {
			if running := a.node.printed(ctx, j, wanted, seen); len(running) > 0 { // perhaps of tasks that began when others had ended
				at := all.After
				if all, err = a.ended(noTime, j, at, wanted, seen, running); err != nil {
					return all, err
				}
				all.Running = running
			}
		}
		if all.Seen = seen.String(); len(all.Outputs)+len(all.Running) > 0 || all.Over || ctx.Err() != nil {
			return all, nil
		}
		after = all.After
	}
}

// noTime is a context that has ended.
var noTime = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// ended returns tasks that have ended, with what they printed behind what was seen; none from the first on of which running has something.
func (a api) ended(ctx context.Context, j *Job, after int, wanted control.Tasks, seen *control.Seen, running []control.Output) (control.Outputs, error) {
	all := control.Outputs{Outputs: []control.Output{}, After: after}
	size := 0
	// With what there is the answer leaves.
	waiting, enough := context.WithCancel(ctx)
	var stuck sync.WaitGroup
	if j.Follows() { // nothing more comes while it is stuck
		stuck.Go(func() { _ = j.Await(waiting); enough() })
	}
	defer stuck.Wait()
	defer enough()
	for o := range j.ResultsAfter(waiting, after) {
		if slices.ContainsFunc(running, func(r control.Output) bool { return r.Index == o.Index }) {
			break
		}
		all.After++
		if !wanted.Has(o.Index) {
			continue
		}
		again := cutSeen(j, &o, seen)
		v := a.node.viewOutput(j, o)
		v.Again = again
		all.Outputs = append(all.Outputs, v)
		size += len(o.Stdout) + len(o.Stderr)
		if len(all.Outputs) == maxOutputs || size >= maxOutputBytes {
			break
		}
		enough()
	}
	select {
	case <-j.Done():
		if j.Ended().IsZero() && len(all.Outputs) == 0 {
			return all, apierr.From(home.ErrEnded)
		}
	default:
	}
	if all.Over = all.After >= j.N; !all.Over && j.Follows() {
		_, stuck := j.Links()
		all.Over = stuck && all.After >= j.Counts().Ended()
	}
	return all, nil
}

// cutSeen removes from the output of a task that ended what a reader has seen while it ran, and the task from seen. It reports whether the reader saw the output of
// another attempt.
func cutSeen(j *Job, o *TaskOutcome, seen *control.Seen) (again bool) {
	if seen == nil {
		return false
	}
	t := seen.Of(o.Index)
	if t == nil {
		return false
	}
	if j.Counted(o.Index, t.Start, t.Attempt) {
		o.Without(t.Stdout, t.Stderr)
		o.OutputDropped = o.OutputDropped && (t.Stdout < o.StdoutLength || t.Stderr < o.StderrLength)
	} else {
		again = t.Stdout+t.Stderr > 0 && o.State != task.Cancelled
	}
	seen.Tasks = slices.DeleteFunc(seen.Tasks, func(t control.SeenTask) bool { return t.Index == o.Index })
	return again
}

// printed asks the nodes that run tasks of a job what these have printed behind what was seen, and moves seen.
func (n *Node) printed(ctx context.Context, j *Job, wanted control.Tasks, seen *control.Seen) (all []control.Output) {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) { // of a reader that does not wait for more
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, story.Patience)
	defer cancel()
	asks, rest := n.holders(ctx, j, wanted, seen)
	seen.Tasks, seen.More = rest, false
	size := 0
	var served []control.SeenTask
	for len(asks) > 0 {
		some := asks[:min(len(asks), askedTogether)]
		if asks = asks[len(some):]; size >= maxOutputBytes {
			for _, a := range some {
				seen.Tasks = append(seen.Tasks, a.seen.Tasks...)
			}
			seen.More = true
			continue
		}
		control.AtOnce(len(some), askedTogether, func(i int) { some[i].ask(ctx, n, j.ID) })
		for _, a := range some {
			for _, o := range a.printed {
				if k := slices.IndexFunc(a.tasks, func(t control.Task) bool { return t.Index == o.Index }); k >= 0 {
					a.tasks[k].Attempt = o.Attempt
					o.Task = a.tasks[k]
					size += len(o.Stdout) + len(o.Stderr)
					all = append(all, o)
				}
			}
			served = append(served, a.seen.Tasks...)
			seen.More = seen.More || a.seen.More
		}
	}
	served = slices.DeleteFunc(served, func(t control.SeenTask) bool { return t.Attempt == 0 }) // it has not begun, or its node shows nothing
	seen.Tasks = append(seen.Tasks, served...)
	return all
}

// A holderAsk is a question for a node that runs tasks.
type holderAsk struct {
	node    string
	tasks   []control.Task
	seen    control.Seen // of these tasks
	printed []control.Output
}

// holders returns the questions for the nodes that run wanted tasks: all that are in seen, and others as long as there is room. rest is what runs nowhere now.
func (n *Node) holders(ctx context.Context, j *Job, wanted control.Tasks, seen *control.Seen) (asks []*holderAsk, rest []control.SeenTask) {
	first, last := 0, j.N-1
	if len(wanted) > 0 {
		first, last = wanted[0].First, min(last, wanted[len(wanted)-1].Last)
	}
	places := slices.DeleteFunc(n.findTasks(ctx, j.ID, uint64(first), uint64(last)+1), func(p control.Place) bool { return !p.Running })
	members := n.Members()
	add := func(t control.SeenTask, p control.Place) {
		k := slices.IndexFunc(asks, func(a *holderAsk) bool { return a.node == p.NodeID })
		if k < 0 {
			k = len(asks)
			asks = append(asks, &holderAsk{node: p.NodeID})
		}
		v := n.viewTask(j, TaskOutcome{Index: t.Index})
		v.State, v.HostID, v.Host, v.RanSeconds, v.FrozenFor = control.TaskRunning, p.NodeID, apiview.NameAmong(members, p.NodeID), p.RanSeconds, p.FrozenFor
		asks[k].tasks, asks[k].seen.Tasks = append(asks[k].tasks, v), append(asks[k].seen.Tasks, t)
	}
	for _, t := range seen.Tasks {
		i := slices.IndexFunc(places, func(p control.Place) bool { return p.From <= uint64(t.Index) && uint64(t.Index) < p.To })
		if i < 0 {
			rest = append(rest, t)
		} else {
			add(t, places[i])
		}
	}
	room := control.MaxSeen - len(seen.Tasks)
	for _, p := range places {
		for i := int(p.From); i < int(p.To) && room > 0; i++ {
			if wanted.Has(i) && seen.Of(i) == nil {
				add(control.SeenTask{Index: i}, p)
				room--
			}
		}
	}
	return asks, rest
}

// ask has the node answer. If it does not, a.seen stays as it is.
func (a *holderAsk) ask(ctx context.Context, n *Node, job core.JobID) {
	if a.node == n.self.identity.ID().String() {
		a.printed = n.printedHere(job, &a.seen).Running
		return
	}
	way, err := api{n}.Way(a.node)
	if err != nil || way == nil {
		return
	}
	answer, err := control.AskHolder(ctx, way, job.String(), &a.seen)
	if err != nil {
		n.log.Debug("cannot get live command output from a node", "node", a.node, "err", err)
		return
	}
	now, err := control.ParseSeen(answer.Seen)
	if err == nil && len(now.Tasks) == len(a.seen.Tasks) && !slices.ContainsFunc(now.Tasks, func(t control.SeenTask) bool { return a.seen.Of(t.Index) == nil }) {
		a.seen, a.printed = *now, answer.Running
	}
}

// printedHere returns what commands that run here have printed behind what was seen, and moves seen.
func (n *Node) printedHere(job core.JobID, seen *control.Seen) (all control.Outputs) {
	var served, waiting []control.SeenTask
	seen.More = false
	size := 0
	for _, t := range seen.Tasks {
		if size >= maxOutputBytes {
			waiting, seen.More = append(waiting, t), true
			continue
		}
		o, more := n.readOn(job, &t)
		if len(o.Stdout)+len(o.Stderr) > 0 || o.Again {
			all.Running = append(all.Running, o)
		}
		size += len(o.Stdout) + len(o.Stderr)
		served, seen.More = append(served, t), seen.More || more
	}
	seen.Tasks = append(waiting, served...)
	all.Seen = seen.String()
	return all
}

// readOn returns what the command of a task has printed behind what was seen, and moves t. more: it has printed more than that.
func (n *Node) readOn(job core.JobID, t *control.SeenTask) (o control.Output, more bool) {
	b := n.work.commands.Begun(job, uint64(t.Index))
	if b == nil {
		return o, false
	}
	stdout, stderr, ok := b.Printed.Streams()
	if !ok {
		return o, false
	}
	now, first := *t, t.Attempt == 0
	if start := home.Mark(job, b.Attempt.Incarnation); now.Start != start || now.Attempt != b.Attempt.N {
		o.Again = now.Stdout+now.Stderr > 0
		now = control.SeenTask{Index: t.Index, Start: start, Attempt: b.Attempt.N}
	}
	var err1, err2 error
	o.Stdout, now.Stdout, o.StdoutMissing, err1 = home.Next(stdout, now.Stdout, first)
	o.Stderr, now.Stderr, o.StderrMissing, err2 = home.Next(stderr, now.Stderr, first)
	if err1 != nil || err2 != nil { // it has ended meanwhile
		return control.Output{}, false
	}
	o.Index, o.Attempt, o.StdoutBytes, o.StderrBytes = t.Index, b.Attempt.N, stdout.Size(), stderr.Size()
	o.Stdout, o.Stderr, o.Dropped = apiview.NonNilBytes(o.Stdout), apiview.NonNilBytes(o.Stderr), o.StdoutMissing+o.StderrMissing > 0
	*t = now
	return o, now.Stdout < stdout.Size() || now.Stderr < stderr.Size()
}
