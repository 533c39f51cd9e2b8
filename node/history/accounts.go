package history

import (
	"maps"
	"slices"
	"time"
)

const (
	// Days is how many days Accounts keep, so that they have the whole last month. Days on which nothing ran do not count.
	Days = 62
	// Others is the tenant of what a Tab has no room for.
	Others = "(others)"

	maxPayers = 256 // of a Tab
	oneDay    = 24 * time.Hour
)

// A Payer is a tenant and a user that tasks run for.
type Payer struct {
	Tenant string `json:"tenant"`
	User   string `json:"user"`
}

// A Use is what the attempts of a Payer held.
type Use struct {
	Payer
	Cores  float64 `json:"core_seconds"`
	GPUs   float64 `json:"gpu_seconds"`
	Tasks  uint64  `json:"tasks"` // that have ended
	Failed uint64  `json:"failed"`
}

// A Tab has the sums of at most 256 payers, and one for all others. The zero Tab is empty.
type Tab struct {
	Rows    []Use `json:"rows"`
	Damaged bool  `json:"damaged,omitempty"` // an earlier part of it could not be read

	byPayer map[Payer]int
	last    int // in Rows
}

// Add adds to the sums of a payer.
func (t *Tab) Add(u Use) {
	if t.last >= len(t.Rows) || t.Rows[t.last].Payer != u.Payer {
		t.last = t.rowOf(u.Payer)
	}
	sum := &t.Rows[t.last]
	sum.Cores, sum.GPUs, sum.Tasks, sum.Failed = sum.Cores+u.Cores, sum.GPUs+u.GPUs, sum.Tasks+u.Tasks, sum.Failed+u.Failed
}

func (t *Tab) rowOf(p Payer) int {
	k, ok := t.byPayer[p]
	if !ok && len(t.Rows) >= maxPayers {
		p = Payer{Tenant: Others}
		k, ok = t.byPayer[p]
	}
	if !ok {
		if t.byPayer == nil {
			t.byPayer = make(map[Payer]int)
		}
		k, t.Rows = len(t.Rows), append(t.Rows, Use{Payer: p})
		t.byPayer[p] = k
	}
	return k
}

func (t *Tab) clone() *Tab { return &Tab{Rows: slices.Clone(t.Rows), Damaged: t.Damaged} }

// Accounts are a Tab for each day in UTC. The zero value is empty. Its methods must not be called concurrently.
type Accounts struct {
	days  pages[Tab]
	added Tab // by this process
}

// Add adds to the day of a time since 1970.
func (a *Accounts) Add(now time.Duration, u Use) {
	a.days.change(int64(now/oneDay), Days).Add(u)
	a.added.Add(u)
}

// Restore adds the stored tab of a day since 1970.
func (a *Accounts) Restore(day int64, stored *Tab) {
	t := a.days.restore(day, Days)
	t.Damaged = stored.Damaged
	for _, u := range stored.Rows {
		t.Add(u)
	}
}

// Changes returns copies of the tabs that changed since it was called last, by day since 1970; nil for one that was dropped.
func (a *Accounts) Changes() map[int64]*Tab { return a.days.changes((*Tab).clone) }

// Added returns the sums of all that Add got. They never fall.
func (a *Accounts) Added() []Use { return slices.Clone(a.added.Rows) }

// Between returns the rows of the days from the first to the last, a payer once for each day. missing is one of these days of which a part is
// damaged or may be forgotten; -1: there is none.
func (a *Accounts) Between(first, last int64) (rows []Use, missing int64) {
	days := slices.Sorted(maps.Keys(a.days.by))
	if missing = -1; len(days) == Days && first < days[0] {
		missing = first
	}
	for _, day := range days {
		if t := a.days.by[day]; first <= day && day <= last {
			if rows = append(rows, t.Rows...); t.Damaged {
				missing = day
			}
		}
	}
	return rows, missing
}
