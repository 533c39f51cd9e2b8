//go:build system && nightly

package gateway

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

var (
	seeds  = flag.Int("seeds", 1, "the number of seeds for each scenario in virtual time")
	rivals = flag.Bool("rivals", false, "also play the first seed with all calls local, and with all calls remote")
	trace  = flag.Bool("calls", false, "print the outcome of each call")
)

// A frame is the argument of detect.
type frame struct {
	Gateway       string // the ID of the caller's node
	Local, Remote time.Duration
	Pixels        []byte
}

// detect waits for the frame's run time, and reports whether it has run on a peer.
var detect = node.Define("detect", func(ctx context.Context, f frame) (isRemote bool, err error) {
	takes := f.Local
	isRemote = node.Here(ctx).ID() != f.Gateway
	if isRemote {
		takes = f.Remote
	}
	select {
	case <-time.After(takes):
		return isRemote, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
})

type outcome struct {
	call
	isRemote bool
	took     time.Duration
	err      error
}

type outcomes []outcome

func (all outcomes) where(match func(outcome) bool) outcomes {
	return slices.DeleteFunc(slices.Clone(all), func(o outcome) bool { return !match(o) })
}

func (all outcomes) inTime() outcomes {
	return all.where(func(o outcome) bool { return o.err == nil && o.took <= o.deadline })
}

func (all outcomes) remote() outcomes {
	return all.inTime().where(func(o outcome) bool { return o.isRemote })
}

func (all outcomes) median() time.Duration {
	times := []time.Duration{0}
	for _, o := range all {
		times = append(times, o.took)
	}
	slices.Sort(times)
	return times[len(times)/2].Round(ms)
}

func ratio(part, whole outcomes) float64 { return float64(len(part)) / float64(len(whole)) }

// A cluster is the nodes of a scenario.
type cluster struct {
	gateways []*node.Node
	peers    []string // their IDs
	setRate  func(bitsPerSecond int64)
}

// play makes the calls with the options that policy returns for their gateway.
func (s *scenario) play(t *testing.T, c cluster, calls []call, policy func(gateway string) []node.CallOption) outcomes {
	all, start := make(outcomes, len(calls)), time.Now()
	var callers sync.WaitGroup
	for k, call := range calls {
		time.Sleep(time.Until(start.Add(call.at)))
		c.setRate(s.rateAt(call.at))
		callers.Go(func() {
			n, o, began := c.gateways[call.gateway], outcome{call: call}, time.Now()
			scaled := func(m machine) time.Duration { return time.Duration(call.effort * float64(m.takes)) }
			f := frame{n.ID(), scaled(s.gateways), scaled(s.peers), make([]byte, call.bytes)}
			o.isRemote, o.err = detect.Call(t.Context(), n, f, append(policy(n.ID()), node.Timeout(call.deadline))...)
			o.at, o.took = began.Sub(start), time.Since(began)
			all[k] = o
		})
	}
	callers.Wait()
	for _, o := range all {
		if o.err != nil && !errors.Is(o.err, node.ErrTimedOut) {
			t.Errorf("the call at %v failed: %v", o.at, o.err)
		}
		if *trace {
			t.Logf("%v: gateway %d, %d bytes, remote %v, %v, %v", o.at.Round(ms), o.gateway, o.bytes, o.isRemote, o.took.Round(ms), o.err)
		}
	}
	return all
}

// measure plays a seed on a new cluster, and prints its row.
func (s *scenario) measure(t *testing.T, c cluster, seed uint64) {
	calls := s.calls(seed)
	offload := s.play(t, c, calls, func(gateway string) []node.CallOption {
		options := []node.CallOption{node.Offload(), node.Energy(s.energy)}
		if len(c.gateways) > 1 { // like the oracle, a gateway does not use the other gateways
			options = append(options, node.At(gateway), node.At(c.peers...))
		}
		return options
	})
	oracle := s.oracle(calls)
	row := fmt.Sprintf("%s: in time of %d calls: oracle %d, Offload %d", s.name, len(calls), len(oracle.inTime()), len(offload.inTime()))
	if *rivals && seed == 1 {
		local := s.play(t, c, calls, func(string) []node.CallOption { return []node.CallOption{node.Local()} })
		remote := s.play(t, c, calls, func(string) []node.CallOption { return []node.CallOption{node.At(c.peers...)} })
		row += fmt.Sprintf(", always local %d, always remote %d", len(local.inTime()), len(remote.inTime()))
	}
	figure, ok := s.judge(s, offload, oracle)
	t.Logf("%s; %s", row, figure)
	if !ok {
		t.Errorf("seed %d misses the goal", seed)
	}
}

// TestInVirtualTime checks that Offload answers nearly as many calls in time as the best placement would.
func TestInVirtualTime(t *testing.T) {
	for _, s := range scenarios() {
		for seed := range uint64(*seeds) {
			t.Run(fmt.Sprintf("%s/seed=%d", s.name, seed+1), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { s.measure(t, s.startInMemory(t), seed+1) })
			})
		}
	}
}

func (s *scenario) startInMemory(t *testing.T) cluster {
	nodes := nodetest.Start(t, s.gateways.count+s.peers.count, nodetest.Unencoded, func(i int, config *node.Config) {
		config.Workers = s.peers.cores
		if i < s.gateways.count {
			config.Workers = s.gateways.cores
		}
	})
	nodes.Latency(s.delay)
	time.Sleep(30 * time.Second) // the nodes measure their round trips
	c := cluster{gateways: nodes.Nodes()[:s.gateways.count], setRate: nodes.Rate}
	for _, peer := range nodes.Nodes()[s.gateways.count:] {
		c.peers = append(c.peers, peer.ID())
	}
	return c
}
