package core

import (
	"fmt"
	"strings"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file tells users for which silent holders their tasks are waiting (lease/patience.go).

// WaitsForSilentNodes says for which silent nodes the tasks of a local job are waiting, and for how much longer. It
// returns "" if there are none.
func (c *Core) WaitsForSilentNodes(id JobID) string {
	if j := c.localJob(id); j != nil {
		return strings.Join(c.silentHolderReasons(id, j.AllTasks()), "; ")
	}
	return ""
}

// silentHolderReasons returns a sentence for each awaited holder that has tasks of s.
func (c *Core) silentHolderReasons(id JobID, s Span) (why []string) {
	for d := range c.holders {
		tasks, first, last := uint64(0), proto.Never, time.Duration(0)
		for h := range d.Holds(id) {
			both, overlaps := h.Intersect(s)
			if until, ok := d.AwaitedUntil(h); ok && overlaps {
				tasks, first, last = tasks+both.Len(), min(first, until), max(last, until)
			}
		}
		if tasks == 0 {
			continue
		}
		subject, left := "its task restarts", roundToSeconds(last-c.step.Now)
		if tasks > 1 {
			subject = fmt.Sprintf("its %d tasks restart", tasks)
		}
		if soonest := roundToSeconds(first - c.step.Now); soonest != left {
			left = soonest + " to " + left
		}
		silence := roundToSeconds(c.step.Now - d.LastHeardAt())
		why = append(why, fmt.Sprintf("%s has been silent for %s: %s in %s unless it returns", d.Name(), silence, subject, left))
	}
	if more := len(why) - maxExplainedMachines; more > 0 {
		why = append(why[:maxExplainedMachines], fmt.Sprintf("other nodes (%d) are silent too", more))
	}
	return why
}

func roundToSeconds(d time.Duration) string { return max(d, 0).Round(time.Second).String() }
