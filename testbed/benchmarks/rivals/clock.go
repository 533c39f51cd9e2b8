package main

import (
	"cmp"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// clockBudget is the total time of a contender's laps in one round. Alone, a fib(30) of some 10 ms would
	// depend on a single interrupt; a version with a goroutine per spawn takes most of a second and needs no
	// second lap.
	clockBudget = 100 * time.Millisecond

	// maxLaps bounds the laps of a round where a lap is short.
	maxLaps = 9
)

// A lap is one measured region.
type lap struct {
	Elapsed time.Duration
	Mallocs uint64 // heap objects allocated by the whole process meanwhile
}

// A clock times the laps of one contender in one turn. It is used by one
// goroutine.
type clock struct {
	laps  []lap
	total time.Duration

	// verifying is set for the warm-up, which drops its one lap: contenders with empty tasks then run counting
	// ones, a share'th of them.
	verifying bool
	share     int
}

// more reports whether another lap is due.
func (c *clock) more() bool {
	if c.verifying {
		return len(c.laps) == 0
	}
	return len(c.laps) < maxLaps && c.total < clockBudget
}

// time measures work as one lap. It collects the heap first, so that a lap pays only for its own garbage.
func (c *clock) time(work func()) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	start := time.Now()
	work()
	elapsed := time.Since(start)
	runtime.ReadMemStats(&after)
	c.add(lap{elapsed, after.Mallocs - before.Mallocs})
}

// record takes a lap that another process measured.
func (c *clock) record(elapsed time.Duration) { c.add(lap{Elapsed: elapsed}) }

func (c *clock) add(l lap) {
	c.laps = append(c.laps, l)
	c.total += l.Elapsed
}

// middleLap returns the lap that counts for the round: the middle one by time, the slower of two.
func middleLap(laps []lap) lap {
	laps = slices.Clone(laps)
	slices.SortFunc(laps, func(a, b lap) int { return cmp.Compare(a.Elapsed, b.Elapsed) })
	return laps[len(laps)/2]
}

// peakMemory returns the highest resident memory of this process so far, in bytes; 0 without /proc. The child
// reads it itself: the value that its parent gets from wait4 includes the time before exec, in which the child
// still had the parent's memory.
func peakMemory() int64 {
	text, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		rest, found := strings.CutPrefix(line, "VmHWM:")
		if !found {
			continue
		}
		kb, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
		if err != nil {
			return 0
		}
		return kb << 10
	}
	return 0
}
