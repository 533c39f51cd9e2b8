package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// ran returns the records of n equal tasks of one node.
func ran(node proto.PeerID, n int, each time.Duration, isWarm bool) []Task {
	return slices.Repeat([]Task{{node, each, isWarm}}, n)
}

func TestPlan(t *testing.T) {
	const s = time.Second
	two := []Node{{Peer: "a", Slots: 1}, {Peer: "b", Slots: 1}}
	for _, c := range []struct {
		name     string
		previous []Task
		nodes    []Node
		want     [][]uint64
	}{
		{"noise moves nothing", slices.Concat(ran("a", 2, s, true), ran("b", 2, s*11/10, true)), two, [][]uint64{{0, 1}, {2, 3}}},
		{"a transfer does not count", slices.Concat(ran("a", 4, s, true), ran("b", 2, 2*s, false)), two, [][]uint64{{1, 2, 3}, {0, 4, 5}}},
		{"a slow node gets no more", slices.Concat(ran("a", 4, s, true), ran("b", 2, 2*s, true)), two, [][]uint64{{0, 1, 2, 3}, {4, 5}}},
		{"a share at most doubles", slices.Concat(ran("a", 7, s, true), ran("b", 1, 7*s, false)), two, [][]uint64{{1, 2, 3, 4, 5, 6}, {0, 7}}},
		{"cores count", slices.Concat(ran("a", 3, s, true), ran("b", 3, s, true)), []Node{two[0], {Peer: "b", Slots: 2}}, [][]uint64{{1, 2}, {0, 3, 4, 5}}},
		{"a node is too far", slices.Concat(ran("a", 1, s, true), ran("b", 1, s, true)), []Node{two[0], {"b", 1, 5 * s}}, [][]uint64{{0, 1}, nil}},
		{"a node has left", slices.Concat(ran("a", 1, s, true), ran("gone", 1, s, true)), two, [][]uint64{{0}, nil}},
		{"all nodes have left", ran("gone", 2, s, true), nil, nil},
	} {
		if got := Round(c.previous, c.nodes); !slices.EqualFunc(got, c.want, slices.Equal) {
			t.Errorf("%s: the plan is %v, and should be %v", c.name, got, c.want)
		}
	}
}
