package fair

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// flexed divides an amount among children by weight, within their bounds: as CSS divides a line among flexible boxes. It is another way than fill.
func flexed(amount float64, all []*entity, r int) map[*entity]float64 {
	got := map[*entity]float64{}
	for len(got) < len(all) {
		left, weights, off := amount, 0.0, 0.0
		for _, e := range all {
			if n, ok := got[e]; ok {
				left -= n
			} else {
				weights += float64(e.weight)
			}
		}
		ideal := func(e *entity) float64 { return max(0, left) * float64(e.weight) / weights }
		for _, e := range all {
			if _, ok := got[e]; !ok {
				off += e.clampShare(r, ideal(e)) - ideal(e)
			}
		}
		fixed := map[*entity]float64{}
		for _, e := range all {
			if _, ok := got[e]; ok {
				continue
			}
			n := e.clampShare(r, ideal(e))
			if d := n - ideal(e); off == 0 || off > 0 && d > 0 || off < 0 && d < 0 {
				fixed[e] = n
			}
		}
		for e, n := range fixed {
			got[e] = n
		}
	}
	return got
}

// shares returns what every entity below a group is entitled to of a resource.
func shares(g *Group, amount float64, jobs []*Job, r int, into map[*entity]float64) {
	var all []*entity
	for _, c := range g.subgroups {
		if !c.inactive {
			all = append(all, &c.entity)
		}
	}
	for _, j := range jobs {
		if j.parent == g && !j.inactive {
			all = append(all, &j.entity)
		}
	}
	for e, n := range flexed(amount, all, r) {
		into[e] = n
		if e.group != nil {
			shares(e.group, n, jobs, r, into)
		}
	}
}

func turnsOf(m *machine) (jobs []*Job) {
	for _, r := range m.runs {
		jobs = append(jobs, r.turn.Job)
	}
	return jobs
}

// Tenants hold all that there is. Then others come, and take back what they lack.
func TestTakingBackPushesNoTenantBelowItsShare(t *testing.T) {
	taken := 0
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 4))
		m := newMachine(16000, 64, 8)
		var jobs []*Job
		for k := range 2 + rng.IntN(6) {
			path := fmt.Sprint(k)
			if k > 0 && rng.IntN(2) == 0 {
				path = fmt.Sprintf("%d/%d", rng.IntN(k), k)
			}
			s := Share{Weight: int64(1+rng.IntN(4)) * defaultWeight}
			if rng.IntN(3) == 0 {
				s.Min = []int64{int64(rng.IntN(5)) * 1000, 0, int64(rng.IntN(3))}
			}
			if rng.IntN(3) == 0 {
				s.Max = []int64{int64(5+rng.IntN(9)) * 1000, -1, int64(2 + rng.IntN(4))}
			}
			jobs = append(jobs, m.tenant(path, s, 1000, int64(1+rng.IntN(8)), int64(rng.IntN(2))))
		}
		for _, j := range jobs {
			j.SetWant(rng.IntN(2) == 0)
		}
		m.start(func(*Job) time.Duration { return time.Hour }, func(*Job) {})
		for _, j := range jobs {
			j.SetWant(true)
		}
		for _, j := range jobs {
			for r := range m.has {
				if j.Capped() != nil || j.need(r) == 0 || m.used[r]+j.need(r) <= m.has[r] {
					continue
				}
				before := slices.Clone(m.q.Root().resourcesHeld)
				back := j.TakeBack(r, m.used[r]+j.need(r)-m.has[r], turnsOf(m), none)
				if !slices.Equal(m.q.Root().resourcesHeld, before) {
					t.Fatalf("seed %d: a plan changes what is held", seed)
				}
				if len(back) == 0 {
					continue
				}
				due := map[*entity]float64{}
				shares(m.q.Root(), float64(m.has[r]), jobs, r, due)
				var from []*Job
				for _, k := range back {
					from = append(from, m.runs[k].turn.Job)
					m.runs[k].ends = 0
				}
				for range back {
					m.end()
				}
				taken += len(back)
				if m.used[r]+j.need(r) > m.has[r] {
					t.Errorf("seed %d: what is taken back is not enough", seed)
				}
				for _, x := range from {
					a, b := siblingAncestors(&j.entity, &x.entity)
					if got := float64(a.amountHeld(r) + j.need(r)); got > due[a]+0.01 {
						t.Errorf("seed %d: a tenant takes %v back of resource %d, and its share is %.2f", seed, got, r, due[a])
					}
					if got := float64(b.amountHeld(r)); got < due[b]-0.01 {
						t.Errorf("seed %d: a tenant is left with %v of resource %d, and its share is %.2f", seed, got, r, due[b])
					}
				}
			}
		}
	}
	if taken < 100 {
		t.Errorf("only %d were taken back", taken)
	}
}

// The owner's job lacks its half of the cores, which jobs of peers hold. The one that is furthest above its share loses them.
func TestTheTenantFurthestAboveItsShareGivesBack(t *testing.T) {
	m := newMachine(8000)
	one, two := m.tenant("peers/one", Share{}, 1000), m.tenant("peers/two", Share{}, 1000)
	one.maxTurns = 3
	m.start(func(*Job) time.Duration { return time.Hour }, func(*Job) {})
	own := m.tenant("own", Share{}, 1000)
	lost := ""
	for {
		back := own.TakeBack(0, 1000, turnsOf(m), none)
		if len(back) == 0 {
			break
		}
		lost += map[*Job]string{one: "1", two: "2"}[m.runs[back[0]].turn.Job]
		m.runs[back[0]].ends = 0
		m.end()
		m.runs = append(m.runs, run{turn: m.q.TakeFor(own), ends: time.Hour})
	}
	if lost != "2212" || own.turnsOut != 4 || one.turnsOut != 2 || two.turnsOut != 2 {
		t.Errorf("taken back from %s, want 2212; now own has %d, one %d, two %d", lost, own.turnsOut, one.turnsOut, two.turnsOut)
	}
}

// none has no turn's job come after the one that takes back.
func none(*Job) bool { return false }
