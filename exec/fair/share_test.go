package fair

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// machine is a node with some resources that starts what the queue says, in its order: a job that does not fit makes all wait.
type machine struct {
	q    *Queue
	has  []int64
	used []int64
	runs []run
	now  time.Duration
}

type run struct {
	turn Turn
	ends time.Duration
	cost time.Duration
}

func newMachine(has ...int64) *machine {
	m := &machine{q: NewQueue(slice), has: has, used: make([]int64, len(has))}
	m.q.SetCapacity(has)
	return m
}

// tenant is a job without end in a group of its own.
func (m *machine) tenant(path string, s Share, needs ...int64) *Job {
	g := m.q.Root().At(path)
	if s.Weight > 0 {
		g.SetShare(s)
	}
	j := g.NewJob(defaultWeight, 0)
	j.SetNeeds(needs)
	j.SetWant(true)
	return j
}

// price is what a task costs: its length × the largest part of anything that it holds.
func (m *machine) price(j *Job, d time.Duration) time.Duration {
	part := 0.0
	for r, n := range *j.resourcesPerTurn {
		part = max(part, float64(n)/float64(m.has[r]))
	}
	return time.Duration(float64(d) * part)
}

func (m *machine) fits(j *Job) bool {
	for r, n := range *j.resourcesPerTurn {
		if m.used[r]+n > m.has[r] {
			return false
		}
	}
	return true
}

// start starts tasks of a length until the next one does not fit. before sees each job that is about to start.
func (m *machine) start(length func(*Job) time.Duration, before func(*Job)) {
	for j := m.q.Least(); j != nil && m.fits(j); j = m.q.Least() {
		before(j)
		d := length(j)
		cost := time.Duration(float64(d) * m.q.Part(*j.resourcesPerTurn))
		j.SetUsual(cost)
		t, _ := m.q.Take()
		if t.Job != j {
			panic("Take takes another job than Least said")
		}
		for r, n := range *j.resourcesPerTurn {
			m.used[r] += n
		}
		m.runs = append(m.runs, run{t, m.now + d, cost})
	}
}

// end ends the task that is the first to end.
func (m *machine) end() {
	k := 0
	for i := range m.runs {
		if m.runs[i].ends < m.runs[k].ends {
			k = i
		}
	}
	r := m.runs[k]
	m.runs = slices.Delete(m.runs, k, k+1)
	m.now = r.ends
	for i, n := range *r.turn.Job.resourcesPerTurn {
		m.used[i] -= n
	}
	m.q.Settle(r.turn, r.cost)
}

func (m *machine) holds(g *Group, r int) (sum int64) {
	for _, x := range m.runs {
		for up := x.turn.Job.parent; up != nil; up = up.parent {
			if up == g {
				sum += x.turn.Job.need(r)
			}
		}
	}
	return sum
}

func anyLength(rng *rand.Rand) func(*Job) time.Duration {
	return func(*Job) time.Duration { return time.Second + time.Duration(rng.IntN(int(9*time.Second))) }
}

// Random trees of tenants with minima and ceilings run random tasks.
func TestCeilingsHoldAndMinimaComeFirst(t *testing.T) {
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 18))
		m := newMachine(16000, 64, 4)
		var jobs []*Job
		var groups []*Group
		for k := range 2 + rng.IntN(6) {
			path := fmt.Sprintf("t%d", k)
			if k > 0 && rng.IntN(3) == 0 {
				path = fmt.Sprintf("t%d/%d", rng.IntN(k), k)
			}
			s := Share{Weight: niceWeights[10+rng.IntN(20)]}
			if rng.IntN(2) == 0 {
				s.Min = []int64{int64(rng.IntN(6)) * 1000, int64(rng.IntN(20)), int64(rng.IntN(3))}
			}
			if rng.IntN(2) == 0 {
				s.Max = []int64{int64(4+rng.IntN(8)) * 1000, -1, int64(rng.IntN(4))}
			}
			for range 1 + rng.IntN(3) {
				jobs = append(jobs, m.tenant(path, s, int64(1+rng.IntN(4))*500, int64(rng.IntN(9)), int64(rng.IntN(4)/3)))
			}
			groups = append(groups, m.q.Root().At(path))
		}
		for range 2000 {
			m.start(anyLength(rng), func(j *Job) {
				if j.Lacks() != nil {
					return
				}
				for _, x := range jobs {
					if x.wantsTurn && x.Lacks() != nil && x.Capped() == nil {
						t.Fatalf("seed %d: a job starts before one of a tenant that lacks its minimum", seed)
					}
				}
			})
			for k, g := range groups {
				for r, most := range g.share.Max {
					if n := m.holds(g, r); n != g.Held(r) || most >= 0 && n > most {
						t.Fatalf("seed %d: tenant %d holds %d of resource %d and says %d; its ceiling is %d", seed, k, n, r, g.Held(r), most)
					}
				}
			}
			for _, j := range jobs {
				if len(m.runs) == 0 && j.wantsTurn && j.Capped() == nil {
					t.Fatalf("seed %d: nothing runs, and a job waits that may start", seed)
				}
			}
			if j := jobs[rng.IntN(len(jobs))]; rng.IntN(20) == 0 {
				j.SetWant(!j.Want())
			}
			if len(m.runs) > 0 {
				m.end()
			}
		}
	}
}

func TestMinimaAreScaledDownToWhatThereIs(t *testing.T) {
	q := NewQueue(slice)
	q.SetCapacity([]int64{8000, 2})
	if over := q.Root().At("a").SetShare(Share{Weight: defaultWeight, Min: []int64{6000, 1}}); len(over) > 0 {
		t.Errorf("6 of 8 cores are too many: %v", over)
	}
	q.Root().At("a/one").SetShare(Share{Weight: defaultWeight, Min: []int64{4000}}) // a part of what a has
	over := q.Root().At("b").SetShare(Share{Weight: defaultWeight, Min: []int64{10000, 1}})
	if want := []Excess{{0, 16000, 8000}}; !slices.Equal(over, want) {
		t.Errorf("%v, want %v", over, want)
	}
	for path, want := range map[string][]int64{"a": {3000, 1}, "a/one": {2000}, "b": {5000, 1}} {
		if got := q.Root().At(path).scaledMin; !slices.Equal(got, want) {
			t.Errorf("%s is guaranteed %v, want %v", path, got, want)
		}
	}
	if over := q.SetCapacity([]int64{16000, 2}); len(over) > 0 || q.Root().At("b").scaledMin[0] != 10000 {
		t.Errorf("with 16 cores: %v, %v", over, q.Root().At("b").scaledMin)
	}
}

// Tenants that want without end hold dominant shares over time that differ by one task at most.
func TestDominantSharesAreWithinOneTaskOfEqual(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 2011))
		m := newMachine(16000, 64<<10, 4)
		var jobs []*Job
		for k := range 2 + rng.IntN(4) {
			jobs = append(jobs, m.tenant(fmt.Sprint(k), Share{}, int64(1+rng.IntN(8))*500, int64(rng.IntN(16<<10)), int64(rng.IntN(2))))
		}
		had, most := map[*Job]time.Duration{}, time.Duration(0)
		for range 3000 {
			m.start(func(j *Job) time.Duration {
				d := anyLength(rng)(j)
				cost := m.price(j, d)
				had[j] += cost
				most = max(most, cost)
				return d
			}, func(*Job) {})
			least, best := time.Duration(math.MaxInt64), time.Duration(0)
			for _, j := range jobs {
				least, best = min(least, had[j]), max(best, had[j])
			}
			if best-least > most+time.Microsecond {
				t.Fatalf("seed %d: dominant shares differ by %v, one task is %v", seed, best-least, most)
			}
			m.end()
		}
	}
}

func TestTenantsStandWhereTheyAreDeclared(t *testing.T) {
	q := NewQueue(slice)
	root, own := q.Root(), q.Root().Child("own")
	root.At("lab/vision").SetShare(Share{Weight: 3 * defaultWeight})
	for path, want := range map[string]*Group{"lab/vision": root.At("lab/vision"), "lab/text": root.At("lab/text"), "home": own.At("home"), "home/lab": own.At("home/lab")} {
		if got := q.Tenant(path, own); got != want {
			t.Errorf("%s does not stand where it should", path)
		}
	}
	for k := range 3 * maxSubgroups {
		root.Child(fmt.Sprint(k))
	}
	if n := len(root.subgroups); n > maxSubgroups {
		t.Errorf("%d names are remembered", n)
	}
	if root.subgroups["lab"] == nil {
		t.Error("a declared tenant is forgotten")
	}
}
