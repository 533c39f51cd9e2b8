package main

import (
	"context"
	"fmt"
	"sync/atomic"
)

// Single submissions: one goroutine that is not a task submits one task after another, each with an argument of
// its own, and waits for all of them. The tasks are empty, so the time is that of the submission.

// goalSubmit is the wanted speed of a submission relative to the best Go pool.
const goalSubmit = 1.3

// A submission passes the tasks args[0], args[1], ... to a pool that it made outside the measured region, and
// returns when all have run. It must not look ahead in args.
type submission func(ctx context.Context, c *clock, args []int, do body) error

func submitContest(set settings) contest {
	args := arguments(set.Tasks)
	return contest{
		key:        "submit",
		title:      fmt.Sprintf("%d single submissions from one outside goroutine, %d workers", set.Tasks, set.Workers),
		unit:       "task",
		operations: set.Tasks,
		contenders: []contender{
			filchSubmit(set).contenderFor(args),
			channelPool(set).contenderFor(args),
			pondPool(set).contenderFor(args),
			antsPools(set).contenderFor(args),
			goroutinePerTask().contenderFor(args),
		},
		goals: submitGoals,
	}
}

// submitGoals compares filch with every rival that runs the same program.
func submitGoals(s standing) []goal {
	ours, ok := s.filchScore()
	best, found := s.fastest(func(c contender) bool { return !c.filch && !c.aside })
	if !ok || !found {
		return nil
	}
	text := fmt.Sprintf("%s against the best Go pool (%s), times faster", ours.contender.name, best.contender.name)
	return []goal{{text: text, got: timesFaster(best, ours), want: goalSubmit}}
}

// arguments returns 0..n-1, made once: every contender reads the same slice.
func arguments(n int) []int {
	args := make([]int, n)
	for i := range args {
		args[i] = i
	}
	return args
}

// A pool is a rival without its arguments.
type pool struct {
	contender
	submit submission
}

// contenderFor makes the pool a contender for those arguments: with counting tasks in the warm-up, with empty ones
// in measured rounds.
func (p pool) contenderFor(args []int) contender {
	c := p.contender
	c.run = func(ctx context.Context, clock *clock) error {
		for clock.more() {
			if !clock.verifying {
				if err := p.submit(ctx, clock, args, empty); err != nil {
					return err
				}
				continue
			}
			var t tally
			part := args[:max(1, len(args)/clock.share)]
			if err := p.submit(ctx, clock, part, t.add); err != nil {
				return err
			}
			if err := t.check(len(part)); err != nil {
				return err
			}
		}
		return nil
	}
	return c
}

// A body is the function of each task of a submission contest. All contenders call it through the same function value.
type body func(int)

// empty is the measured body.
//
//go:noinline
func empty(int) {}

// A tally is the body of the round that verifies: it counts the tasks and adds up a hash of their arguments, so
// that a lost argument and a repeated one do not cancel out.
type tally struct {
	count atomic.Int64
	sum   atomic.Uint64
}

func (t *tally) add(arg int) {
	t.count.Add(1)
	t.sum.Add(scramble(arg))
}

// check compares the counts with those of the tasks 0..n-1, each run once.
func (t *tally) check(n int) error {
	if got := t.count.Load(); got != int64(n) {
		return wrong("%d tasks ran, want %d", got, n)
	}
	var want uint64
	for i := range n {
		want += scramble(i)
	}
	if t.sum.Load() != want {
		return wrong("%d tasks ran, but not one with each argument", n)
	}
	return nil
}

// scramble is the finalizer of SplitMix64.
func scramble(arg int) uint64 {
	z := uint64(arg) + 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
