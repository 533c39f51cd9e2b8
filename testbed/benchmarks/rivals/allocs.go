package main

import (
	"context"
	"fmt"

	"github.com/filchsched/filch/exec"
)

// The allocations of filch's paths: each path runs allocTasks tasks on a new engine, so the count includes the
// filling of free lists, the job, the bag and all other allocations of the process.

const (
	allocTasks = 1_000_000

	// goalAllocs bounds the allocations per task.
	goalAllocs = 0.001
)

func allocsContest(set settings) contest {
	args := arguments(allocTasks)
	spawn := contender{
		name:   "Fn.Spawn, Child.Join",
		filch:  true,
		config: "a binary tree of spawns, each joined",
		run:    func(ctx context.Context, c *clock) error { return spawnTree(ctx, c, set) },
	}
	submit := filchSubmit(set)
	submit.name = "Bag.Submit"
	return contest{
		key:        "allocs",
		title:      fmt.Sprintf("what filch allocates over the first %d tasks of an engine, %d workers", allocTasks, set.Workers),
		unit:       "task",
		operations: allocTasks,
		contenders: []contender{
			spawn,
			submit.contenderFor(args),
		},
		goals: allocGoals,
	}
}

// allocGoals judges each path by its worst round.
func allocGoals(s standing) []goal {
	var goals []goal
	for _, sc := range s.scores {
		var worst float64
		for _, r := range sc.rounds {
			worst = max(worst, float64(r.Mallocs)/allocTasks)
		}
		if len(sc.rounds) > 0 {
			text := sc.contender.name + ", allocations per task in the worst round"
			goals = append(goals, goal{text: text, got: ratio{value: worst}, want: goalAllocs, under: true})
		}
	}
	return goals
}

// treeFn is set in init because its body refers to it.
var treeFn *exec.Fn[int, int]

func init() { treeFn = exec.Define(growTree) }

// growTree spawns exactly n tasks below itself and returns how many ran.
func growTree(c *exec.Ctx, n int) int {
	if n == 0 {
		return 0
	}
	left := treeFn.Spawn(c, (n-1)/2)
	right := growTree(c, n-1-(n-1)/2)
	return 1 + left.Join(c) + right
}

func spawnTree(ctx context.Context, c *clock, set settings) error {
	return onEngine(set, func(j *exec.Job) error {
		var got int
		var err error
		c.time(func() { got, err = treeFn.Call(ctx, j, allocTasks) })
		if err == nil && got != allocTasks {
			err = wrong("%d of %d spawned tasks ran", got, allocTasks)
		}
		return err
	})
}
