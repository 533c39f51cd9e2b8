//go:build system

package random

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/filchsched/filch/steal/cost"
)

const (
	ms = time.Millisecond

	warmUpCallsPerFunction = 40
	callsPerPhase          = 150
)

// A gateway is a cluster and the calls that its first node makes. The other nodes are its servers.
type gateway struct {
	cores         []int // by node
	roundTrip     time.Duration
	bitsPerSecond int64
	functions     []function
	load          float64 // the steady rate of calls, as a share of capacity
	burstLoad     float64 // that share during the burst
	pause         time.Duration
	calls         []call
}

type function struct {
	takes         []time.Duration // the median run time, by node
	spread        float64         // the standard deviation of the run time's logarithm
	hardShare     float64         // the share of inputs that take hardFactor times as long
	bytes         int             // the median size of an input
	growsWithSize bool            // the run time is proportional to the size
	deadline      time.Duration
	nice          int
}

const hardFactor = 10

type phase int

const (
	warmUp phase = iota
	beforeBurst
	burst
	afterPause
)

type call struct {
	phase    phase
	gap      time.Duration // the time since the previous call
	function int
	bytes    int
	effort   float64 // the factor on the median run time
}

// between draws a number whose logarithm is uniformly distributed.
func between(r *rand.Rand, low, high float64) float64 { return low * math.Pow(high/low, r.Float64()) }

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func scale(d time.Duration, factor float64) time.Duration {
	return time.Duration(factor * float64(d)).Round(time.Microsecond)
}

func drawGateway(seed uint64) *gateway {
	r := rand.New(rand.NewPCG(seed, 0))
	g := &gateway{
		cores:         []int{oneOf(r, 1, 2, 4)},
		roundTrip:     scale(ms, between(r, 1, 100)),
		bitsPerSecond: oneOf[int64](r, 20e6, 100e6, 1e9),
		load:          between(r, 0.1, 0.6),
		burstLoad:     between(r, 1.5, 10),
		pause:         10 * time.Second,
	}
	if r.IntN(4) == 0 {
		g.pause = oneOf(r, time.Hour, 2*time.Hour)
	}
	for range 1 + r.IntN(2) {
		g.cores = append(g.cores, oneOf(r, 1, 2, 4, 8))
	}
	for range 1 + r.IntN(len(work)) {
		g.functions = append(g.functions, g.drawFunction(r))
	}
	g.drawCalls(r)
	return g
}

// drawFunction draws a function whose median call can meet its deadline on at least one node.
func (g *gateway) drawFunction(r *rand.Rand) function {
	f := function{
		takes:         []time.Duration{scale(ms, between(r, 5, 300))},
		spread:        between(r, 0.05, 0.8),
		hardShare:     oneOf(r, 0, 0, 0, 0.05),
		bytes:         int(between(r, 100, 100_000)),
		growsWithSize: oneOf(r, false, true),
		nice:          oneOf(r, -5, 0, 0, 5, 19),
	}
	fastest := f.takes[0]
	for server := 1; server < len(g.cores); server++ {
		f.takes = append(f.takes, scale(f.takes[0], between(r, 1.0/20, 20)))
		fastest = min(fastest, f.takes[server]+g.travelTime(server, f.bytes))
	}
	f.deadline = scale(fastest, between(r, 1.5, 50))
	return f
}

// drawCalls draws calls that arrive independently of each other (a Poisson process).
func (g *gateway) drawCalls(r *rand.Rand) {
	counts := []int{warmUp: warmUpCallsPerFunction * len(g.functions), callsPerPhase, callsPerPhase, callsPerPhase}
	for p, count := range counts {
		for range count {
			k := r.IntN(len(g.functions))
			f, size := g.functions[k], between(r, 0.5, 2)
			c := call{phase: phase(p), function: k, bytes: int(size * float64(f.bytes)), effort: math.Exp(f.spread * r.NormFloat64())}
			if f.growsWithSize {
				c.effort *= size
			}
			if r.Float64() < f.hardShare {
				c.effort *= hardFactor
			}
			g.calls = append(g.calls, c)
		}
	}
	capacity := g.capacity()
	for k := range g.calls {
		load := g.load
		if g.calls[k].phase == burst {
			load = g.burstLoad
		}
		g.calls[k].gap = scale(time.Second, r.ExpFloat64()/(load*capacity))
	}
}

// capacity returns the calls per second that either the gateway or its servers can handle, whichever is more.
func (g *gateway) capacity() float64 {
	var local, remote float64
	for node, cores := range g.cores {
		var coreTime, linkTime time.Duration
		for _, c := range g.calls {
			coreTime += g.runTime(node, c) / time.Duration(cores)
			linkTime += g.sendTime(c.bytes)
		}
		if node == 0 {
			local = 1 / coreTime.Seconds()
		} else {
			remote += 1 / max(coreTime, linkTime).Seconds()
		}
	}
	return float64(len(g.calls)) * max(local, remote)
}

func (g *gateway) runTime(node int, c call) time.Duration {
	return scale(g.functions[c.function].takes[node], c.effort)
}

func (g *gateway) sendTime(bytes int) time.Duration {
	return time.Duration(8*bytes) * time.Second / time.Duration(g.bitsPerSecond)
}

// travelTime returns the time that a call to a node spends on an idle link. A large input needs a second round trip,
// because the server has to fetch it.
func (g *gateway) travelTime(node, bytes int) time.Duration {
	switch {
	case node == 0:
		return 0
	case bytes > cost.SmallInputBytes:
		return 2*g.roundTrip + g.sendTime(bytes)
	}
	return g.roundTrip + g.sendTime(bytes)
}

func (g *gateway) String() string {
	text := fmt.Sprintf("cores %v, round trip %v, %d Mbit/s, load %.2f and %.1f of %.0f calls/s, pause %v",
		g.cores, g.roundTrip, g.bitsPerSecond/1e6, g.load, g.burstLoad, g.capacity(), g.pause)
	for k, f := range g.functions {
		text += fmt.Sprintf("\nfunction %d: takes %v, spread %.2f, hard %g, %d bytes, grows %v, deadline %v, nice %d",
			k, f.takes, f.spread, f.hardShare, f.bytes, f.growsWithSize, f.deadline, f.nice)
	}
	return text
}
