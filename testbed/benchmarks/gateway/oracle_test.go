//go:build system && nightly

package gateway

import (
	"slices"
	"time"

	"github.com/filchsched/filch/node"
)

// A server is a node as the oracle sees it: the times at which its link and each of its cores are free.
type server struct {
	machine
	isRemote    bool
	linkFreeAt  time.Duration
	coresFreeAt []time.Duration
}

func newServers(m machine, isRemote bool) (all []*server) {
	for range m.count {
		all = append(all, &server{machine: m, isRemote: isRemote, coresFreeAt: make([]time.Duration, m.cores)})
	}
	return all
}

// plan returns when a call would have been sent to a server, would end there, and would be answered.
func (s *scenario) plan(c call, on *server) (sent, ended, answered time.Duration) {
	sent = c.at
	var delay time.Duration
	if on.isRemote {
		delay, sent = s.delay, max(sent, on.linkFreeAt)
		if rate := s.rateAt(sent); rate > 0 {
			sent += time.Duration(8*c.bytes) * time.Second / time.Duration(rate)
		}
	}
	ended = max(sent+delay, slices.Min(on.coresFreeAt)) + time.Duration(c.effort*float64(on.takes))
	return sent, ended, ended + delay
}

// oracle places each call, in the order of arrival, on the cheapest node that meets its deadline, and refuses it if there is
// none. It knows every run time and rate, and its messages have no overhead.
func (s *scenario) oracle(calls []call) (all outcomes) {
	gateways, peers := newServers(s.gateways, false), newServers(s.peers, true)
	for _, c := range calls {
		var best *server
		var lowestCost time.Duration
		for _, on := range append([]*server{gateways[c.gateway]}, peers...) {
			_, _, answered := s.plan(c, on)
			cost := answered
			if !on.isRemote {
				cost += time.Duration(s.energy * float64(on.takes))
			}
			if answered <= c.at+c.deadline && (best == nil || cost < lowestCost) {
				best, lowestCost = on, cost
			}
		}
		if best == nil {
			all = append(all, outcome{call: c, err: node.ErrTooLate})
			continue
		}
		sent, ended, answered := s.plan(c, best)
		slices.Sort(best.coresFreeAt)
		best.linkFreeAt, best.coresFreeAt[0] = sent, ended
		all = append(all, outcome{call: c, isRemote: best.isRemote, took: answered - c.at})
	}
	return all
}
