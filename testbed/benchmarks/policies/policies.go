package main

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/filchsched/filch/exec/fair"
)

// A policy chooses the tenant whose task starts next, of those whose next task waits for nothing but cores.
type policy struct {
	name    string
	init    func([]*tenant)
	next    func(now time.Duration, ready []*tenant) *tenant
	started func(*tenant)
	ended   func(*tenant, time.Duration)
}

func policies(seed uint64) []policy {
	least := func(name string, of func(*tenant) float64) policy {
		return plain(name, func(_ time.Duration, ready []*tenant) *tenant { return lowest(ready, of) })
	}
	return []policy{
		lottery(seed),
		stride(),
		feedback(),
		least("max-min", func(t *tenant) float64 { return float64(t.holds[cores]) / float64(t.weight) }),
		least("DRF", func(t *tenant) float64 { return dominant(t.holds, t.has) / float64(t.weight) }),
		ours(),
	}
}

// plain is a policy that needs no more than the state of the tenants.
func plain(name string, next func(time.Duration, []*tenant) *tenant) policy {
	return policy{name, func([]*tenant) {}, next, func(*tenant) {}, func(*tenant, time.Duration) {}}
}

// lowest returns the tenant with the lowest value; of equal ones that which has started the fewest tasks.
func lowest(ready []*tenant, of func(*tenant) float64) *tenant {
	return slices.MinFunc(ready, func(a, b *tenant) int {
		return cmp.Or(cmp.Compare(of(a), of(b)), cmp.Compare(a.began, b.began))
	})
}

// lottery draws a tenant by its tickets (Waldspurger and Weihl, OSDI 1994). Tenants with shorter tasks have more, in proportion: the
// paper's compensation tickets.
func lottery(seed uint64) policy {
	rng := rand.New(rand.NewPCG(seed, 1994))
	return plain("lottery", func(_ time.Duration, ready []*tenant) *tenant {
		tickets, all := make([]float64, len(ready)), 0.0
		for k, t := range ready {
			tickets[k] = float64(t.weight) / (t.usual().Seconds() * float64(t.needs[cores]))
			all += tickets[k]
		}
		draw := rng.Float64() * all
		for k, t := range ready {
			if draw -= tickets[k]; draw < 0 {
				return t
			}
		}
		return ready[len(ready)-1]
	})
}

// quantum is what stride and feedback charge when a task starts. They correct it when it ends.
const quantum = time.Second

// stride starts the tenant with the lowest pass (Waldspurger and Weihl 1995). A tenant that was away has no more credit than the others.
func stride() policy {
	pass := map[*tenant]float64{}
	global := 0.0
	charge := func(t *tenant, d time.Duration) {
		pass[t] += d.Seconds() * float64(t.needs[cores]) / float64(t.weight)
	}
	p := plain("stride", func(_ time.Duration, ready []*tenant) *tenant {
		for _, t := range ready {
			if len(t.waiting) > 0 && t.holds[cores] == 0 {
				pass[t] = max(pass[t], global)
			}
		}
		t := lowest(ready, func(t *tenant) float64 { return pass[t] })
		global = max(global, pass[t])
		return t
	})
	p.started = func(t *tenant) { charge(t, quantum) }
	p.ended = func(t *tenant, ran time.Duration) { charge(t, ran-quantum) }
	return p
}

// feedback is a multi-level feedback queue: a tenant sinks a level each time that it has used four times what took it to the last, all rise
// again after a minute, and those of one level take turns. It knows no weights.
func feedback() policy {
	used, turn := map[*tenant]time.Duration{}, map[*tenant]int{}
	turns, raised := 0, time.Duration(0)
	p := plain("feedback", func(now time.Duration, ready []*tenant) *tenant {
		if now-raised >= time.Minute {
			clear(used)
			raised = now
		}
		return lowest(ready, func(t *tenant) float64 {
			level := 0
			for limit := quantum; used[t] > limit && level < 8; limit *= 4 {
				level++
			}
			return float64(level)*1e12 + float64(turn[t])
		})
	})
	p.started = func(t *tenant) {
		turns++
		turn[t] = turns
		used[t] += quantum
	}
	p.ended = func(t *tenant, ran time.Duration) { used[t] += ran - quantum }
	return p
}

// ours is package exec/fair, as steal/core uses it: a task pays when it starts what tasks of its tenant have cost on average.
func ours() policy {
	var q *fair.Queue
	var all []*tenant
	leaf, out := map[*tenant]*fair.Job{}, map[*tenant][]fair.Turn{}
	price := func(t *tenant, d time.Duration) time.Duration {
		return time.Duration(float64(d) * q.Part(t.needs[:]) * float64(t.has[cores]))
	}
	return policy{
		name: "filch",
		init: func(tenants []*tenant) {
			q, all = fair.NewQueue(10*time.Millisecond), tenants
			q.SetCapacity(tenants[0].has[:])
			for _, t := range tenants {
				leaf[t] = q.Root().NewJob(1024*t.weight, 0)
				leaf[t].SetNeeds(t.needs[:])
				leaf[t].Owner = t
			}
		},
		next: func(_ time.Duration, ready []*tenant) *tenant {
			for _, t := range all {
				leaf[t].SetWant(slices.Contains(ready, t))
			}
			return q.Least().Owner.(*tenant)
		},
		started: func(t *tenant) {
			leaf[t].SetUsual(price(t, t.usual()))
			out[t] = append(out[t], q.TakeFor(leaf[t]))
		},
		ended: func(t *tenant, ran time.Duration) {
			q.Settle(out[t][0], price(t, ran))
			out[t] = out[t][1:]
		},
	}
}
