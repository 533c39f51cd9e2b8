package main

import (
	"container/heap"
	"math"
	"math/rand/v2"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// This file puts tasks that arrive at random before the state machine that nodes run, steal/core, with a few cores of its own.
// Queueing theory says how long they wait on average: arrivals and lengths are exponential, so it is an M/M/c queue.

const (
	servers = 4
	service = 10 * time.Millisecond // so short that no task starts beside others
	jobs    = 3                     // of equal weight, that share the arrivals
	batches = 40                    // into which a run is divided, to estimate its error
)

// erlangC is the mean waiting time in an M/M/c queue (Erlang 1917).
func erlangC(c int, load float64, service time.Duration) time.Duration {
	offered := load * float64(c)
	term, sum := 1.0, 0.0 // offered^k / k!
	for k := range c {
		sum += term
		term *= offered / float64(k+1)
	}
	waits := term / (1 - load) / (sum + term/(1-load)) // the probability that a task waits
	return time.Duration(waits * float64(service) / (float64(c) * (1 - load)))
}

// An arrival or an end of a task.
type change struct {
	at    time.Duration
	piece core.Piece
	ran   time.Duration // 0: a task arrives
}

type changes []change

func (e changes) Len() int           { return len(e) }
func (e changes) Less(i, j int) bool { return e[i].at < e[j].at }
func (e changes) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }
func (e *changes) Push(x any)        { *e = append(*e, x.(change)) }
func (e *changes) Pop() any {
	old := *e
	x := old[len(old)-1]
	*e = old[:len(old)-1]
	return x
}

// measure returns the mean waiting time of n tasks at a load from 0 to 1, and its standard error by batch means.
func measure(load float64, n int, seed uint64) (mean, errs time.Duration) {
	rng := rand.New(rand.NewPCG(seed, 1917))
	now := time.Hour
	c := core.New(core.Config{ID: "node", Incarnation: 1, Cores: servers, Kinds: []task.Kind{task.KindProc}}, now)
	came := map[core.JobID][]time.Duration{}
	var ids []core.JobID
	var due changes
	var waits []time.Duration
	step := func(ev core.Event) {
		for _, e := range c.Step(now, ev) {
			switch e := e.(type) {
			case core.Submitted:
				ids = append(ids, e.Job)
			case core.Run:
				for k := e.Piece.Lo; k < e.Piece.Hi; k++ {
					waits = append(waits, now-came[e.Piece.Job][k])
				}
				ran := exponential(rng, service)
				heap.Push(&due, change{now + ran, e.Piece, ran})
			}
		}
	}
	for k := range jobs {
		step(core.Submit{Ref: uint64(k), Terms: core.Terms{Name: "task", Kind: task.KindProc}})
	}
	every := time.Duration(float64(service) / servers / load)
	heap.Push(&due, change{at: now})
	for len(waits) < n {
		e := heap.Pop(&due).(change)
		now = e.at
		if e.ran > 0 {
			step(core.Finished{Piece: e.piece, State: task.Done, Ran: e.ran})
			continue
		}
		id := ids[rng.IntN(jobs)]
		came[id] = append(came[id], now)
		heap.Push(&due, change{at: now + exponential(rng, every)})
		step(core.Extend{Job: id, N: 1})
	}
	return batchMeans(waits)
}

func batchMeans(waits []time.Duration) (mean, errs time.Duration) {
	size := len(waits) / batches
	var sum, squares float64
	for b := range batches {
		x := 0.0
		for _, w := range waits[b*size : (b+1)*size] {
			x += w.Seconds() / float64(size)
		}
		sum, squares = sum+x, squares+x*x
	}
	average := sum / batches
	deviation := math.Sqrt(max(0, squares/batches-average*average) / (batches - 1))
	return time.Duration(average * 1e9), time.Duration(deviation * 1e9)
}
