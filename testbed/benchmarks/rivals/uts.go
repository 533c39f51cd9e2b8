package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/filchsched/filch/testbed/uts"
)

// Tree search: an unbalanced tree on all workers. The limit of a perfect scheduler is not half of the
// sequential time but the speed of the machine with all its cores busy: shared caches, clock rates and other
// load take their part. So the ceiling is measured: as many sequential processes as there are workers run at
// once, each searching the whole tree. They search `workers` trees in the time of the slowest; a perfect
// scheduler would need time/workers for one.
//
//	efficiency = (time of the processes side by side / workers) / (time of filch)

// ceilingName is the contender that goals refer to.
const ceilingName = "sequential processes at once"

// goalUTS is the part of the ceiling to reach.
const goalUTS = 0.95

func utsContest(set settings) (contest, error) {
	tree, err := uts.Parse(set.Tree)
	if err != nil {
		return contest{}, err
	}
	want := set.Count
	return contest{
		key:        "uts",
		title:      fmt.Sprintf("UTS %s (%v): %d nodes, %d leaves, depth %d, %d workers", set.Tree, tree.Params(), want.Nodes, want.Leaves, want.Depth, set.Workers),
		unit:       "node",
		operations: int(want.Nodes),
		contenders: []contender{
			filchUTS(set, tree, want),
			sequentialUTS(tree, want),
			ceilingUTS(set, want),
		},
		goals: func(s standing) []goal { return utsGoals(s, set.Workers) },
	}, nil
}

// countTree returns the result that every search must have: the published count, or else that of a sequential search.
func countTree(flags string) (uts.Count, error) {
	if known, ok := uts.Published(flags); ok {
		return known.Count, nil
	}
	tree, err := uts.Parse(flags)
	if err != nil {
		return uts.Count{}, err
	}
	return tree.Search(), nil
}

func utsGoals(s standing, workers int) []goal {
	ours, ok := s.filchScore()
	ceiling, found := s.score(ceilingName)
	if !ok || !found {
		return nil
	}
	text := fmt.Sprintf("%s against the ceiling, (%d processes at once / %d) / filch", ours.contender.name, workers, workers)
	return []goal{{text: text, got: timesFaster(ceiling, ours).scaled(1 / float64(workers)), want: goalUTS}}
}

func checkCount(got, want uts.Count) error {
	if got != want {
		return wrong("the search found %+v, want %+v", got, want)
	}
	return nil
}

func sequentialUTS(tree *uts.Tree, want uts.Count) contender {
	return contender{
		name:   sequentialName,
		config: "depth first in one goroutine; the node code is the one that filch's tasks call",
		run: func(_ context.Context, c *clock) error {
			for c.more() {
				var got uts.Count
				c.time(func() { got = tree.Search() })
				if err := checkCount(got, want); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

func ceilingUTS(set settings, want uts.Count) contender {
	return contender{
		name:   ceilingName,
		config: fmt.Sprintf("%d processes, each searches the whole tree; the slowest counts", set.Workers),
		run: func(ctx context.Context, c *clock) error {
			return searchSideBySide(ctx, c, set, want)
		},
	}
}

// searchVerb as first argument makes this program a child that searches. It prints "ready", and then for each
// input line it searches the tree once and prints "NANOSECONDS NODES LEAVES DEPTH". It makes the tree before
// "ready", so that a lap is only the search.
const searchVerb = "search-child"

// searchMain is the child. It returns at the end of its input.
func searchMain(flags string, in io.Reader, out io.Writer) error {
	tree, err := uts.Parse(flags)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "ready")
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		start := time.Now()
		count := tree.Search()
		elapsed := time.Since(start)
		if _, err := fmt.Fprintln(out, elapsed.Nanoseconds(), count.Nodes, count.Leaves, count.Depth); err != nil {
			return err
		}
	}
	return lines.Err()
}

// A child is the parent's handle of a search process.
type child struct {
	command *exec.Cmd
	in      io.WriteCloser
	out     *bufio.Reader
}

// startChild starts a search process and waits until it is ready. It dies with ctx.
func startChild(ctx context.Context, flags string) (*child, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, self, searchVerb, flags)
	command.Stderr = os.Stderr
	in, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("search process: %w", err)
	}
	c := &child{command, in, bufio.NewReader(out)}
	if line, err := c.out.ReadString('\n'); line != "ready\n" {
		return nil, errors.Join(fmt.Errorf("search process said %q, not ready: %w", line, err), c.stop())
	}
	return c, nil
}

func (c *child) begin() error {
	_, err := io.WriteString(c.in, "go\n")
	return err
}

// result waits for the search that begin started.
func (c *child) result() (elapsed time.Duration, count uts.Count, err error) {
	_, err = fmt.Fscanln(c.out, &elapsed, &count.Nodes, &count.Leaves, &count.Depth)
	if err != nil {
		err = fmt.Errorf("result of a search process: %w", err)
	}
	return elapsed, count, err
}

// stop ends the input, which ends the process, and reaps it.
func (c *child) stop() error {
	c.in.Close()
	return c.command.Wait()
}

// searchSideBySide runs one search per worker, each in a process of its own, all started together. A lap is the
// time that the slowest process measured itself: it excludes the cost of pipes, which makes the ceiling as high
// as possible.
func searchSideBySide(ctx context.Context, c *clock, set settings, want uts.Count) (err error) {
	var children []*child
	defer func() {
		for _, child := range children {
			err = errors.Join(err, child.stop())
		}
	}()
	for range set.Workers {
		child, err := startChild(ctx, set.Tree)
		if err != nil {
			return err
		}
		children = append(children, child)
	}
	for c.more() {
		for _, child := range children {
			if err := child.begin(); err != nil {
				return err
			}
		}
		var slowest time.Duration
		for _, child := range children {
			elapsed, count, err := child.result()
			if err != nil {
				return err
			}
			if err := checkCount(count, want); err != nil {
				return err
			}
			slowest = max(slowest, elapsed)
		}
		c.record(slowest)
	}
	return nil
}
