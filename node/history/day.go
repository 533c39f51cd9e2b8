package history

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// Hours is how many hours a Day keeps: the last 24 and the present one. Hours in which nothing ended do not count.
const Hours = 25

// A Day is what a node ran, a Sheet for each hour in which attempts ended. So a burst does not push out what came before it. The zero Day is
// empty. Its methods must not be called concurrently.
type Day struct{ hours pages[Sheet] }

// Add records attempts of a job that have ended.
func (d *Day) Add(j *Job, s Span) { d.hours.change(int64(s.End/time.Hour), Hours).Add(j, s) }

// Restore adds the stored sheet of an hour, which may hold anything.
func (d *Day) Restore(hour int64, stored *Sheet) {
	t := d.hours.restore(hour, Hours)
	for c, grain := range stored.Grain {
		t.Grain[c] = min(max(grain, 0), latest)
	}
	for _, s := range stored.Spans {
		if s.State >= Done && s.State <= Lost {
			j := stored.job(&s)
			clipped := j.clipped(j.ID)
			t.Add(&clipped, s)
		}
	}
}

// AddLost records what ran when an earlier process was killed, from a stored sheet.
func (d *Day) AddLost(stored *Sheet) {
	for _, s := range stored.Spans {
		j := stored.job(&s)
		clipped := j.clipped(j.ID)
		s.State = Lost
		d.Add(&clipped, s)
	}
}

// Changes returns copies of the sheets that changed since it was called last, by hour since 1970; nil for one that was dropped.
func (d *Day) Changes() map[int64]*Sheet { return d.hours.changes((*Sheet).clone) }

// Since returns the time before which attempts may be forgotten; 0: none are.
func (d *Day) Since() time.Duration {
	if len(d.hours.by) < Hours {
		return 0
	}
	return time.Duration(slices.Min(slices.Collect(maps.Keys(d.hours.by)))) * time.Hour
}

// Sheets returns copies of the sheets with what ended at from or later.
func (d *Day) Sheets(from time.Duration) (all []*Sheet) {
	for _, hour := range slices.Sorted(maps.Keys(d.hours.by)) {
		if hour >= int64(from/time.Hour) {
			all = append(all, d.hours.by[hour].clone())
		}
	}
	return all
}

// Select returns the spans of some sheets that are wanted, by their start, summed up until they are at most most. If that does not suffice, it
// leaves out the oldest and counts them in more.
func Select(from []*Sheet, wanted func(*Job, *Span) bool, most int) (found *Sheet, more int) {
	all := new(Sheet)
	for _, t := range from {
		for _, s := range t.Spans {
			if j := t.job(&s); wanted(j, &s) {
				s.Job = all.jobOf(j, math.MaxInt)
				all.put(s)
			}
		}
	}
	const longest = 2 * Hours * time.Hour // coarser slots gain next to nothing
	for len(all.Spans) > most && min(all.Grain[0], all.Grain[1]) < longest {
		class := 0
		if all.Grain[0] >= longest || all.count[1] > all.count[0] && all.Grain[1] < longest {
			class = 1
		}
		all.coarsen(class)
	}
	slices.SortStableFunc(all.Spans, func(a, b Span) int { return cmp.Compare(a.Start, b.Start) })
	more, found = max(0, len(all.Spans)-most), new(Sheet)
	for _, s := range all.Spans[more:] {
		s.Job = found.jobOf(all.job(&s), math.MaxInt)
		found.put(s)
	}
	return found, more
}

// pages are values by the number of their hour or day, of which the caller stores those that changed.
type pages[T any] struct {
	by      map[int64]*T
	changed map[int64]bool
	open    *T // the page that changed last; nil: none since changes
	number  int64
}

// restore returns a page, and makes it if need be. Beyond most pages it drops the one that is furthest from it, not all of a certain age: a clock
// that is wrong for a while costs one page.
func (p *pages[T]) restore(number int64, most int) *T {
	if p.by == nil {
		p.by, p.changed = make(map[int64]*T), make(map[int64]bool)
	}
	if p.by[number] == nil {
		if len(p.by) >= most {
			far := slices.MaxFunc(slices.Sorted(maps.Keys(p.by)), func(a, b int64) int { return cmp.Compare(max(a-number, number-a), max(b-number, number-b)) })
			delete(p.by, far)
			p.changed[far], p.open = true, nil
		}
		p.by[number] = new(T)
	}
	return p.by[number]
}

// change is restore for a page that the caller changes.
func (p *pages[T]) change(number int64, most int) *T {
	if p.open == nil || p.number != number {
		p.open, p.number = p.restore(number, most), number
		p.changed[number] = true
	}
	return p.open
}

func (p *pages[T]) changes(clone func(*T) *T) map[int64]*T {
	all := make(map[int64]*T, len(p.changed))
	for number := range p.changed {
		if all[number] = nil; p.by[number] != nil {
			all[number] = clone(p.by[number])
		}
	}
	clear(p.changed)
	p.open = nil
	return all
}
