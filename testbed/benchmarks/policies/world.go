package main

import (
	"container/heap"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// The resources of a node, and what a task holds of them.
const (
	cores = iota
	memory
	gpus
	resources
)

type amounts [resources]int64

// A kind is a tenant of a workload.
type kind struct {
	name   string
	weight int64
	needs  amounts
	takes  time.Duration // mean of exponential lengths
	every  time.Duration // mean time between two arrivals; 0: there is always a task
}

type workload struct {
	what    string
	has     amounts
	tenants []kind
}

func workloads() []workload {
	return []workload{
		{"16 cores; two long jobs of weights 2 and 1, and short tasks now and then", amounts{16, 64, 0}, []kind{
			{"slow", 2, amounts{1, 1, 0}, 20 * time.Second, 0},
			{"medium", 1, amounts{1, 1, 0}, 5 * time.Second, 0},
			{"short", 1, amounts{1, 1, 0}, time.Second, 2 * time.Second},
		}},
		{"16 cores, 64 GiB; tasks of 1 GiB and of 8 GiB, equal weights", amounts{16, 64, 0}, []kind{
			{"narrow", 1, amounts{1, 1, 0}, 5 * time.Second, 0},
			{"large", 1, amounts{1, 8, 0}, 5 * time.Second, 0},
			{"short", 1, amounts{1, 1, 0}, time.Second, 2 * time.Second},
		}},
		{"16 cores, 4 GPUs; one job for GPUs, one for cores, equal weights", amounts{16, 64, 4}, []kind{
			{"training", 1, amounts{2, 8, 1}, 30 * time.Second, 0},
			{"cores", 1, amounts{1, 1, 0}, 10 * time.Second, 0},
			{"short", 1, amounts{1, 4, 1}, time.Second, 20 * time.Second},
		}},
	}
}

// A tenant is a kind in a run.
type tenant struct {
	kind
	n       int // its place in the workload
	rng     *rand.Rand
	waiting []time.Duration // when each task that waits has come
	holds   amounts         // of all that runs
	has     *amounts        // the node
	began   int
	ended   int
	ran     time.Duration
	had     float64 // dominant share × seconds
	waits   []time.Duration
}

// dominant is the largest part of any resource that amounts are.
func dominant(a amounts, has *amounts) (part float64) {
	for r := range a {
		if has[r] > 0 {
			part = max(part, float64(a[r])/float64(has[r]))
		}
	}
	return part
}

// ready reports whether the tenant has a task that waits for nothing but cores.
func (t *tenant) ready(used *amounts) bool {
	for r, n := range t.needs {
		if r != cores && used[r]+n > t.has[r] {
			return false
		}
	}
	return t.every == 0 || len(t.waiting) > 0
}

// usual is how long tasks of the tenant have taken on average; a second before the first has ended.
func (t *tenant) usual() time.Duration {
	if t.ended == 0 {
		return quantum
	}
	return t.ran / time.Duration(t.ended)
}

// An event is an arrival, or the end of a task.
type event struct {
	at     time.Duration
	tenant *tenant
	ran    time.Duration // 0: an arrival
}

type events []event

func (e events) Len() int           { return len(e) }
func (e events) Less(i, j int) bool { return e[i].at < e[j].at }
func (e events) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)        { *e = append(*e, x.(event)) }
func (e *events) Pop() any {
	old := *e
	x := old[len(old)-1]
	*e = old[:len(old)-1]
	return x
}

// figures are what a run shows. Waiting times are of the tenants that are not always there.
type figures struct {
	mean, high time.Duration
	fairness   float64 // Jain's index of dominant service ÷ weight, of the tenants that are always there
	busy       float64 // the part of the cores
	perMinute  float64
}

func exponential(rng *rand.Rand, mean time.Duration) time.Duration {
	return max(1, time.Duration(rng.ExpFloat64()*float64(mean)))
}

// simulate runs a workload for a time.
func simulate(load workload, p policy, seed uint64, length time.Duration) figures {
	var used amounts
	var due events
	var all []*tenant
	for n, k := range load.tenants {
		t := &tenant{kind: k, n: n, rng: rand.New(rand.NewPCG(seed, uint64(n))), has: &load.has}
		all = append(all, t)
		if k.every > 0 {
			arrivals := rand.New(rand.NewPCG(seed, uint64(n)+100))
			for at := exponential(arrivals, k.every); at < length; at += exponential(arrivals, k.every) {
				due = append(due, event{at: at, tenant: t})
			}
		}
	}
	heap.Init(&due)
	p.init(all)
	busy := time.Duration(0)
	for now := time.Duration(0); now < length; {
		for {
			ready := slices.DeleteFunc(slices.Clone(all), func(t *tenant) bool { return !t.ready(&used) })
			if len(ready) == 0 {
				break
			}
			t := p.next(now, ready)
			if used[cores]+t.needs[cores] > load.has[cores] {
				break // it collects cores, as with all policies
			}
			ran := t.start(now)
			for r, n := range t.needs {
				used[r] += n
			}
			busy += ran * time.Duration(t.needs[cores])
			p.started(t)
			heap.Push(&due, event{now + ran, t, ran})
		}
		e := heap.Pop(&due).(event)
		now = e.at
		if e.ran == 0 {
			e.tenant.waiting = append(e.tenant.waiting, now)
			continue
		}
		for r, n := range e.tenant.needs {
			used[r] -= n
		}
		e.tenant.end(e.ran)
		p.ended(e.tenant, e.ran)
	}
	f := summary(all, length)
	f.busy = float64(busy) / float64(length) / float64(load.has[cores])
	return f
}

func (t *tenant) start(now time.Duration) time.Duration {
	if t.every > 0 {
		t.waits = append(t.waits, now-t.waiting[0])
		t.waiting = t.waiting[1:]
	}
	t.began++
	for r, n := range t.needs {
		t.holds[r] += n
	}
	return exponential(t.rng, t.takes)
}

func (t *tenant) end(ran time.Duration) {
	t.ended++
	t.ran += ran
	t.had += ran.Seconds() * dominant(t.needs, t.has)
	for r, n := range t.needs {
		t.holds[r] -= n
	}
}

func summary(all []*tenant, length time.Duration) (f figures) {
	var waits []time.Duration
	var sum, squares, n float64
	for _, t := range all {
		f.perMinute += float64(t.ended) / length.Minutes()
		if t.every > 0 {
			waits = append(waits, t.waits...)
			continue
		}
		x := t.had / float64(t.weight)
		sum, squares, n = sum+x, squares+x*x, n+1
	}
	f.fairness = sum * sum / (n * squares)
	slices.Sort(waits)
	for _, w := range waits {
		f.mean += w / time.Duration(len(waits))
	}
	f.high = waits[int(math.Ceil(0.95*float64(len(waits))))-1]
	return f
}
