package main

import (
	"context"
	"fmt"
	"sync"

	"github.com/alitto/pond/v2"
	"github.com/panjf2000/ants/v2"
)

// goroutinePerTask is plain Go: a goroutine each, one WaitGroup. Add is called
// once, not per task, and wg.Done is deferred so that a panic is no deadlock.
func goroutinePerTask() pool {
	return pool{
		contender: contender{name: "goroutines", config: "a goroutine per task, one WaitGroup"},
		submit: func(_ context.Context, c *clock, args []int, do body) error {
			c.time(func() {
				var wg sync.WaitGroup
				wg.Add(len(args))
				for _, arg := range args {
					go func() {
						defer wg.Done()
						do(arg)
					}()
				}
				wg.Wait()
			})
			return nil
		},
	}
}

// channelBuffer was the fastest of 2, 16, 128, 1024, 8192 and 65536.
const channelBuffer = 1024

// channelPool is the usual hand-written pool for a single function. It has no panic safety and no jobs;
// it is also the fastest form in Go.
func channelPool(set settings) pool {
	return pool{
		contender: contender{
			name:   "channel pool",
			config: fmt.Sprintf("%d goroutines on a chan int of %d; closing it and waiting for them ends the run; no recover", set.Workers, channelBuffer),
		},
		submit: func(_ context.Context, c *clock, args []int, do body) error {
			ch := make(chan int, channelBuffer)
			var wg sync.WaitGroup
			for range set.Workers {
				wg.Go(func() {
					for arg := range ch {
						do(arg)
					}
				})
			}
			c.time(func() {
				for _, arg := range args {
					ch <- arg
				}
				close(ch)
				wg.Wait()
			})
			return nil
		},
	}
}

// antsPools shards the pool's lock: the fastest kind of ants' pools on two workers. ants has no call that waits
// for tasks; its README puts a WaitGroup into each task. Releasing the pool waits for its workers and thereby for
// every accepted task, which avoids that cost. Workers are resident (WithDisablePurge).
func antsPools(set settings) pool {
	return pool{
		contender: contender{name: "ants MultiPoolWithFuncGeneric", config: fmt.Sprintf("%d pools of 1, RoundRobin, Invoke, ReleaseContext", set.Workers)},
		submit: func(ctx context.Context, c *clock, args []int, do body) error {
			p, err := ants.NewMultiPoolWithFuncGeneric(set.Workers, 1, do, ants.RoundRobin, ants.WithDisablePurge(true))
			if err != nil {
				return err
			}
			c.time(func() {
				for _, arg := range args {
					if e := p.Invoke(arg); e != nil {
						err = e
					}
				}
				if e := p.ReleaseContext(ctx); e != nil {
					err = e
				}
			})
			return err
		},
	}
}

// pondQueue is the bounded queue that was fastest, by a little, of 64, 1024,
// 16384, 131072 and the default, which has no bound.
const pondQueue = 1024

// pondPool uses Go, pond's submission without a future, which costs a sixth of Submit. StopAndWait ends the run, so no
// task needs a WaitGroup. Panic recovery stays on; turning it off was not measurably faster.
func pondPool(set settings) pool {
	return pool{
		contender: contender{name: "pond", config: fmt.Sprintf("NewPool(%d, WithQueueSize(%d)), Go, StopAndWait", set.Workers, pondQueue)},
		submit: func(_ context.Context, c *clock, args []int, do body) error {
			p := pond.NewPool(set.Workers, pond.WithQueueSize(pondQueue))
			var err error
			c.time(func() {
				for _, arg := range args {
					if e := p.Go(func() { do(arg) }); e != nil {
						err = e
					}
				}
				p.StopAndWait()
			})
			return err
		},
	}
}
