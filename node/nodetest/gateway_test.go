package nodetest_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// This file simulates a gateway that receives 20 camera frames a second. It needs 100 ms for a frame, and its peers need
// 40 ms. The tests that use it are in offload_test.go.

var gatewaySeeds = flag.Int("gateway-seeds", 1, "number of seeds for each test of the gateway")

const (
	frameEvery = 50 * time.Millisecond
	localTime  = 100 * time.Millisecond
	peerTime   = 40 * time.Millisecond
	forever    = time.Hour
)

// A frame is the argument of the detectors.
type frame struct {
	Effort float64 // factor on the run time
	Pixels []byte
}

// A detector is the behaviour of one function on one node.
type detector struct {
	takes         atomic.Int64 // a time.Duration
	fails         atomic.Bool
	runs, running atomic.Int64
}

var detectors sync.Map // from function name and node ID to *detector

func detectorOf(function, id string) *detector {
	d, _ := detectors.LoadOrStore([2]string{function, id}, new(detector))
	return d.(*detector)
}

// defineDetector defines a function that returns the name of the node that ran it.
func defineDetector(name string) node.Func[frame, string] {
	return node.Define(name, func(ctx context.Context, f frame) (string, error) {
		n := node.Here(ctx)
		d := detectorOf(name, n.ID())
		d.runs.Add(1)
		d.running.Add(1)
		defer d.running.Add(-1)
		if d.fails.Load() {
			return "", fmt.Errorf("the detector of %s is broken", n.Name())
		}
		select {
		case <-time.After(time.Duration(f.Effort * float64(d.takes.Load()))):
			return n.Name(), nil
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	})
}

var detectFaces, detectCars = defineDetector("faces"), defineDetector("cars")

// A gateway is a cluster in virtual time. Node 0 has three cores, and the others have two.
type gateway struct {
	*nodetest.Cluster
	t      *testing.T
	seed   uint64
	noise  float64 // standard deviation of the logarithm of a frame's effort
	films  atomic.Uint64
	frames sync.WaitGroup
}

// withGateway runs test once for each seed, in a cluster of the given size.
func withGateway(t *testing.T, nodes int, test func(*testing.T, *gateway), setup ...func(int, *node.Config)) {
	cores := func(i int, c *node.Config) {
		if c.Workers = 2; i == 0 {
			c.Workers = 3
		}
	}
	for seed := range uint64(*gatewaySeeds) {
		t.Run(fmt.Sprint("seed=", seed+1), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := &gateway{t: t, seed: seed + 1, noise: 0.05}
				g.Cluster = nodetest.Start(t, nodes, append([]func(int, *node.Config){nodetest.Unencoded, cores}, setup...)...)
				g.Latency(time.Millisecond)
				for i := range nodes {
					g.setTime(detectFaces, i, peerTime)
					g.setTime(detectCars, i, peerTime)
				}
				g.setTime(detectFaces, 0, localTime)
				g.setTime(detectCars, 0, localTime)
				time.Sleep(time.Duration(rand.New(rand.NewPCG(g.seed, 0)).Int64N(int64(time.Second)))) // varies the phase of heartbeats
				defer g.frames.Wait()
				test(t, g)
			})
		})
	}
}

func (g *gateway) detector(f node.Func[frame, string], i int) *detector {
	return detectorOf(f.Name(), g.Node(i).ID())
}

func (g *gateway) setTime(f node.Func[frame, string], i int, d time.Duration) {
	g.detector(f, i).takes.Store(int64(d))
}

// A shot is the outcome of one frame.
type shot struct {
	node      string // name of the node that returned the result
	err       error
	took      time.Duration
	placement node.Placement
}

// A caller processes one frame.
type caller func(f frame, s *shot)

// offloading returns a caller that uses Offload on node i.
func (g *gateway) offloading(fn node.Func[frame, string], i int, o ...node.CallOption) caller {
	return func(f frame, s *shot) {
		record := node.OnPlacement(func(p node.Placement) { s.placement = p })
		s.node, s.err = fn.Call(g.t.Context(), g.Node(i), f, append(slices.Clip(o), node.Offload(), record)...)
	}
}

// A film is the outcomes of consecutive frames. They are valid after gateway.frames.Wait.
type film []shot

// film sends frames for the given time, and returns without waiting for the last outcomes.
func (g *gateway) film(length time.Duration, call caller) film {
	r := rand.New(rand.NewPCG(g.seed, g.films.Add(1)))
	shots := make(film, length/frameEvery)
	for k := range shots {
		time.Sleep(frameEvery)
		g.shoot(math.Exp(g.noise*r.NormFloat64()), call, &shots[k])
	}
	return shots
}

// burst sends n frames at once, and waits for their outcomes.
func (g *gateway) burst(n int, effort float64, call caller) film {
	shots := make(film, n)
	for k := range shots {
		g.shoot(effort, call, &shots[k])
	}
	g.frames.Wait()
	return shots
}

func (g *gateway) shoot(effort float64, call caller, s *shot) {
	g.frames.Go(func() {
		began := time.Now()
		call(frame{Effort: effort, Pixels: make([]byte, 100)}, s)
		s.took = time.Since(began)
	})
}

func (f film) count(match func(*shot) bool) (n int) {
	for k := range f {
		if match(&f[k]) {
			n++
		}
	}
	return n
}

func (f film) failed() int { return f.count(func(s *shot) bool { return s.err != nil }) }

func (f film) duplicated() int {
	return f.count(func(s *shot) bool { return s.placement.Duplicates > 0 })
}

// share returns the fraction of the frames that the named node has answered.
func (f film) share(name string) float64 {
	return float64(f.count(func(s *shot) bool { return s.node == name })) / float64(len(f))
}

// quantile returns the time that the fraction q of the frames did not exceed.
func (f film) quantile(q float64) time.Duration {
	times := make([]time.Duration, len(f))
	for k := range f {
		times[k] = f[k].took
	}
	slices.Sort(times)
	return times[int(q*float64(len(f)-1))].Round(100 * time.Microsecond)
}

func (f film) String() string {
	return fmt.Sprintf("%d frames, %d failed, %d duplicated, %.0f %% on n1, median %v, slowest %v",
		len(f), f.failed(), f.duplicated(), 100*f.share("n1"), f.quantile(0.5), f.quantile(1))
}

// An outage is something that happens to node 1.
type outage struct {
	name       string
	begin, end func(*gateway) // end is nil if the node does not come back
	period     time.Duration  // the node flaps, and is down for this long each time; 0 if it stays down
}

var outages = func() []outage {
	takes := func(d time.Duration) func(*gateway) { return func(g *gateway) { g.setTime(detectFaces, 1, d) } }
	cut, heal := func(g *gateway) { g.Cut(1) }, func(g *gateway) { g.Heal() }
	return []outage{
		{"hangs", takes(forever), takes(peerTime), 0},
		{"slow", takes(400 * time.Millisecond), takes(peerTime), 0},
		{"killed", func(g *gateway) { g.Kill(1) }, nil, 0},
		{"cut off", cut, heal, 0},
		{"function flaps", takes(forever), takes(peerTime), 2 * time.Second},
		{"link flaps", cut, heal, 5 * time.Second},
	}
}()

// during films for the given time while the outage lasts, and ends the outage.
func (g *gateway) during(o outage, length time.Duration, call caller) film {
	period, end := cmp.Or(o.period, length), time.Now().Add(length)
	var flapping sync.WaitGroup
	defer flapping.Wait()
	flapping.Go(func() {
		for time.Now().Before(end) {
			o.begin(g)
			time.Sleep(min(period, time.Until(end)))
			if o.end != nil {
				o.end(g)
			}
			time.Sleep(min(period, time.Until(end)))
		}
	})
	return g.film(length, call)
}
