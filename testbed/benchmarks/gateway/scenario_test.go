//go:build system && nightly

package gateway

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

const ms = time.Millisecond

// A machine describes equal nodes.
type machine struct {
	count, cores int
	takes        time.Duration // the mean run time of a call
}

func (m machine) capacity() float64 { return float64(m.count*m.cores) / m.takes.Seconds() }

// A scenario is a cluster and the calls that its gateways make.
type scenario struct {
	name            string
	gateways, peers machine
	delay           time.Duration // the link's delay each way
	rates           []int64       // the link's rate in bits per second, in equal parts of the time; nil for no limit
	length          time.Duration
	perSecond       float64 // the calls of each gateway
	bytes           int
	deadline        time.Duration
	energy          float64
	maxSlowdown     float64              // the goal of judgeSmallFrames
	vary            func(k int, c *call) // changes a gateway's k-th call; may be nil
	// judge returns the scenario's figure for Offload's outcomes, and whether it meets the goal.
	judge func(s *scenario, offload, oracle outcomes) (figure string, ok bool)
}

// A call is one frame that a gateway has to process.
type call struct {
	at       time.Duration
	gateway  int
	bytes    int
	deadline time.Duration
	effort   float64 // the factor on the mean run time
}

// calls returns the scenario's calls in the order of their times. Intervals vary by half, and run times by a tenth.
func (s *scenario) calls(seed uint64) (all []call) {
	r := rand.New(rand.NewPCG(seed, 0))
	for gateway := range s.gateways.count {
		for k := range int(s.perSecond * s.length.Seconds()) {
			at := time.Duration((float64(k) + r.Float64()/2) / s.perSecond * float64(time.Second))
			c := call{at, gateway, s.bytes, s.deadline, math.Exp(0.1*r.NormFloat64() - 0.005)}
			if s.vary != nil {
				s.vary(k, &c)
			}
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b call) int { return cmp.Compare(a.at, b.at) })
	return all
}

// rateAt returns the link's rate at a time, or 0 if it has no limit.
func (s *scenario) rateAt(at time.Duration) int64 {
	if len(s.rates) == 0 {
		return 0
	}
	return s.rates[min(int(at*time.Duration(len(s.rates))/s.length), len(s.rates)-1)]
}

func scenarios() (all []scenario) {
	for _, factor := range []float64{1.2, 2, 4, 10} {
		all = append(all, scenario{
			name: fmt.Sprint("overload-", factor), gateways: machine{1, 1, 200 * ms}, peers: machine{2, 2, 50 * ms}, delay: ms,
			length: 10 * time.Second, perSecond: 85 * factor, bytes: 100, deadline: 500 * ms, judge: judgeOverload,
		})
	}
	return append(all, scenario{
		name: "overload-far", gateways: machine{1, 2, 400 * ms}, peers: machine{3, 8, 120 * ms}, delay: 20 * ms,
		length: 10 * time.Second, perSecond: 500, bytes: 100, deadline: time.Second, judge: judgeOverload,
	}, scenario{
		name: "overload-tight", gateways: machine{1, 1, 900 * ms}, peers: machine{1, 4, 300 * ms}, delay: ms,
		length: 20 * time.Second, perSecond: 30, bytes: 100, deadline: 500 * ms, judge: judgeAgainstOracle,
	}, scenario{
		name: "below-capacity", gateways: machine{1, 1, 200 * ms}, peers: machine{2, 2, 50 * ms}, delay: ms,
		length: 10 * time.Second, perSecond: 78, bytes: 100, deadline: 500 * ms, judge: judgeAgainstOracle,
	}, mixedSizes(), mixedSizesAllRemote(), scenario{
		name: "battery", gateways: machine{1, 2, 50 * ms}, peers: machine{1, 4, 80 * ms}, delay: ms,
		length: 10 * time.Second, perSecond: 30, bytes: 100, deadline: time.Second, energy: 1000, judge: judgeBattery,
	}, scenario{
		name: "battery-busy-peer", gateways: machine{1, 2, 50 * ms}, peers: machine{1, 1, 80 * ms}, delay: ms,
		length: 10 * time.Second, perSecond: 30, bytes: 100, deadline: 400 * ms, energy: 1000, judge: judgeBattery,
	}, scenario{
		name: "saturated-link", gateways: machine{1, 1, 200 * ms}, peers: machine{1, 4, 20 * ms}, delay: 15 * ms, rates: []int64{10e6},
		length: 10 * time.Second, perSecond: 60, bytes: 40_000, deadline: 300 * ms, judge: judgePatientCalls,
		vary: func(k int, c *call) {
			if k%8 == 0 {
				c.deadline = time.Minute
			}
		},
	}, scenario{
		name: "three-gateways", gateways: machine{3, 1, 200 * ms}, peers: machine{1, 4, 50 * ms}, delay: 2 * ms,
		length: 10 * time.Second, perSecond: 60, bytes: 100, deadline: 500 * ms, judge: judgeAgainstOracle,
	}, scenario{
		name: "rate-falls", gateways: machine{1, 1, 200 * ms}, peers: machine{1, 4, 20 * ms}, delay: 15 * ms, rates: []int64{10e6, 1e6, 10e6},
		length: 24 * time.Second, perSecond: 25, bytes: 40_000, deadline: 500 * ms, judge: judgeAgainstOracle,
	}, scenario{
		name: "rate-collapses", gateways: machine{1, 1, 200 * ms}, peers: machine{1, 4, 20 * ms}, delay: 15 * ms, rates: []int64{20e6, 2e6, 20e6},
		length: 24 * time.Second, perSecond: 15, bytes: 150_000, deadline: 400 * ms, judge: judgeAgainstOracle,
	})
}

// smallFramesAlone is the time at the start of a scenario of mixedSizes in which all frames are small.
const smallFramesAlone = 8 * time.Second

// mixedSizes returns a scenario in which every fifth frame has 1 MB, and needs 800 ms to cross the link.
func mixedSizes() scenario {
	return scenario{
		name: "sizes", gateways: machine{1, 4, 450 * ms}, peers: machine{1, 4, 20 * ms}, delay: 15 * ms, rates: []int64{10e6},
		length: 30 * time.Second, perSecond: 4, bytes: 10_000, deadline: 900 * ms, maxSlowdown: 1.5, judge: judgeSmallFrames,
		vary: func(k int, c *call) {
			if k%5 == 4 && c.at > smallFramesAlone {
				c.bytes = 1_000_000
			}
		},
	}
}

// mixedSizesAllRemote is like mixedSizes, but the large frames are offloaded too, to a peer with one core. They fill the
// router's queue of a real line, which delays each packet of a small frame by up to 110 ms.
func mixedSizesAllRemote() scenario {
	s := mixedSizes()
	s.name, s.bytes, s.deadline, s.maxSlowdown = "sizes-all-remote", 40_000, 4*time.Second, 3.5
	s.gateways.takes, s.peers.cores = 3*time.Second, 1
	return s
}

// judgeOverload leaves out the first two seconds, in which the gateway knows no run times yet.
func judgeOverload(s *scenario, offload, _ outcomes) (string, bool) {
	const start = 2 * time.Second
	answers := offload.inTime().where(func(o outcome) bool { return start <= o.at+o.took && o.at+o.took < s.length })
	share := float64(len(answers)) / (s.length - start).Seconds() / (s.gateways.capacity() + s.peers.capacity())
	return fmt.Sprintf("%.2f of the capacity, median %v", share, answers.median()), share >= 0.95 && answers.median() < s.deadline/2
}

func judgeSmallFrames(s *scenario, offload, _ outcomes) (string, bool) {
	alone := offload.where(func(o outcome) bool { return o.at < smallFramesAlone }).remote()
	among := offload.where(func(o outcome) bool { return o.at > smallFramesAlone && o.bytes == s.bytes })
	share, slowdown := ratio(among.remote(), among), float64(among.median())/float64(alone.median())
	return fmt.Sprintf("%.2f of small frames offloaded, median %.2f of that alone", share, slowdown), share >= 0.9 && slowdown <= s.maxSlowdown
}

func judgeBattery(_ *scenario, offload, oracle outcomes) (string, bool) {
	share, late := ratio(offload.remote(), oracle.remote()), len(offload)-len(offload.inTime())
	return fmt.Sprintf("%.2f of the oracle's calls offloaded, %d late", share, late), share >= 0.9 && late == 0
}

func judgePatientCalls(_ *scenario, offload, _ outcomes) (string, bool) {
	patient := offload.where(func(o outcome) bool { return o.deadline == time.Minute })
	failed := len(patient) - len(patient.inTime())
	return fmt.Sprintf("%d of %d patient calls failed", failed, len(patient)), failed == 0
}

func judgeAgainstOracle(_ *scenario, offload, oracle outcomes) (string, bool) {
	share := ratio(offload.inTime(), oracle.inTime())
	return fmt.Sprintf("%.2f of the oracle", share), share >= 0.85
}
