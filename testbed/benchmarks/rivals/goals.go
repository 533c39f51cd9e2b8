package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A goal is a wanted figure, and the one that filch reached. It informs; it never fails a run.
type goal struct {
	text  string
	got   ratio
	want  float64
	under bool // the figure must stay below want
}

func (g goal) met() bool {
	if g.under {
		return g.got.value < g.want
	}
	return g.got.value >= g.want
}

func (g goal) String() string {
	verdict, relation := "MISSED", "≥"
	if g.met() {
		verdict = "met"
	}
	if g.under {
		return fmt.Sprintf("%-6s %s: %.6f (goal: < %v)", verdict, g.text, g.got.value, g.want)
	}
	return fmt.Sprintf("%-6s %s: %.2f, single rounds %.2f..%.2f (goal: %s %v)",
		verdict, g.text, g.got.value, g.got.min, g.got.max, relation, g.want)
}

// fasterThan is the goal to be want times faster than the fastest of the named contenders; ok is false if filch
// or all of them did not run.
func (s standing) fasterThan(what string, want float64, names ...string) (g goal, ok bool) {
	ours, ok := s.filchScore()
	if !ok {
		return goal{}, false
	}
	best, found := s.fastest(func(c contender) bool {
		for _, name := range names {
			if c.name == name {
				return true
			}
		}
		return false
	})
	if !found {
		return goal{}, false
	}
	text := fmt.Sprintf("%s against %s (%s), times faster", ours.contender.name, what, best.contender.name)
	return goal{text: text, got: timesFaster(best, ours), want: want}, true
}

// fastest returns the score with the least median among the wanted contenders.
func (s standing) fastest(wanted func(contender) bool) (best score, found bool) {
	var least time.Duration
	for _, sc := range s.scores {
		if len(sc.rounds) == 0 || !wanted(sc.contender) {
			continue
		}
		if took := median(sc.took()); !found || took < least {
			best, least, found = sc, took, true
		}
	}
	return best, found
}

// goalList collects the goals that can be judged.
type goalList []goal

func (l *goalList) add(g goal, ok bool) {
	if ok {
		*l = append(*l, g)
	}
}

// median returns the median of a list, the mean of the middle two if their number is even, and zero for an empty list.
func median[T time.Duration | float64](list []T) T {
	return quantile(list, 0.5)
}

// quantile interpolates linearly between the two nearest ranks.
func quantile[T time.Duration | float64](list []T, q float64) T {
	if len(list) == 0 {
		return 0
	}
	sorted := slices.SortedFunc(slices.Values(list), cmp.Compare[T])
	rank := q * float64(len(sorted)-1)
	low := int(rank)
	high := min(low+1, len(sorted)-1)
	return sorted[low] + T((rank-float64(low))*float64(sorted[high]-sorted[low]))
}

// A ratio compares two contenders: a's time divided by b's.
type ratio struct {
	value    float64 // of the medians
	min, max float64 // of single rounds, each against the same round
}

// timesFaster returns how many times faster b is than a.
func timesFaster(a, b score) ratio {
	r := ratio{value: float64(median(a.took())) / float64(median(b.took()))}
	for i := range min(len(a.rounds), len(b.rounds)) {
		single := float64(a.rounds[i].Elapsed) / float64(b.rounds[i].Elapsed)
		if i == 0 {
			r.min, r.max = single, single
		}
		r.min, r.max = min(r.min, single), max(r.max, single)
	}
	return r
}

// scaled returns the ratio times f.
func (r ratio) scaled(f float64) ratio { return ratio{r.value * f, r.min * f, r.max * f} }
