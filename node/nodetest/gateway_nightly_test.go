//go:build system && nightly

package nodetest_test

import (
	"slices"
	"time"

	"github.com/filchsched/filch/node"
)

// deciding returns a caller that uses Decide, Follow and Report on node 0, with a timeout of half a second.
func (g *gateway) deciding(o ...node.CallOption) caller {
	return func(f frame, s *shot) {
		n, began := g.Node(0), time.Now()
		d, err := detectFaces.Decide(g.t.Context(), n, f)
		if s.err = err; err == nil {
			s.node, s.err = detectFaces.Call(g.t.Context(), n, f, append(slices.Clip(o), node.Follow(d), node.Timeout(500*time.Millisecond))...)
			n.Report(d, time.Since(began), s.err)
		}
	}
}

// timeUntil returns the time after which the named node got 80 % of the frames of every second.
func (f film) timeUntil(name string) time.Duration {
	const second = int(time.Second / frameEvery)
	k := len(f)
	for k >= second && f[k-second:k].share(name) >= 0.8 {
		k -= second
	}
	if k == len(f) {
		return forever
	}
	return time.Duration(k) * frameEvery
}
