package history

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// Hours is the number of hours that a Day keeps: the last 24 and the current hour. Hours in which no attempt ended do
// not count.
const Hours = 25

// A Day records the attempts that a node ran. It has a Sheet for each hour in which attempts ended, so a burst cannot
// evict earlier hours. The zero Day is empty. Its methods must not be called concurrently.
type Day struct{ hours pages[Sheet] }

// Add records a span of finished attempts of job j.
func (d *Day) Add(j *Job, s Span) { d.hours.change(int64(s.End/time.Hour), Hours).Add(j, s) }

// Restore adds the stored sheet of an hour. It tolerates invalid content.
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

// AddLost records the spans of a stored sheet as Lost. They were running when an earlier process was killed.
func (d *Day) AddLost(stored *Sheet) {
	for _, s := range stored.Spans {
		j := stored.job(&s)
		clipped := j.clipped(j.ID)
		s.State = Lost
		d.Add(&clipped, s)
	}
}

// Changes returns copies of the sheets that have changed since the last call, keyed by hours since the Unix epoch. A
// dropped sheet is nil.
func (d *Day) Changes() map[int64]*Sheet { return d.hours.changes((*Sheet).clone) }

// Since returns the time before which attempts may have been dropped, or 0 if none have been.
func (d *Day) Since() time.Duration {
	if len(d.hours.by) < Hours {
		return 0
	}
	return time.Duration(slices.Min(slices.Collect(maps.Keys(d.hours.by)))) * time.Hour
}

// Sheets returns copies of the sheets that may contain attempts that ended at or after from.
func (d *Day) Sheets(from time.Duration) (all []*Sheet) {
	for _, hour := range slices.Sorted(maps.Keys(d.hours.by)) {
		if hour >= int64(from/time.Hour) {
			all = append(all, d.hours.by[hour].clone())
		}
	}
	return all
}

// Select returns the wanted spans of the given sheets, sorted by start time. It merges spans until their number does
// not exceed most. If merging is not enough, it omits the oldest spans and counts them in more.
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
	const longest = 2 * Hours * time.Hour // longer slots would merge almost nothing more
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

// pages holds values by hour or day number, and tracks which of them the caller needs to store.
type pages[T any] struct {
	by      map[int64]*T
	changed map[int64]bool
	open    *T // the page changed last; nil after a call to changes
	number  int64
}

// restore returns the page with the given number, creating it if necessary. If there are already most pages, it drops
// the page furthest from number. It does not drop pages by age, so a temporarily wrong clock costs only one page.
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

// change is like restore, but also marks the page as changed.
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
