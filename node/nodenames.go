package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/steal/core"
)

// This file translates between the names of nodes and their peer IDs for calls. A program without a data directory gets
// a new peer ID at each start. After a crash and a restart, its name belongs to two members until the cluster notices
// that the old process is gone.

// namesakeProbeTimeout is how long a member may take to answer before another member with its name is chosen.
const namesakeProbeTimeout = 2 * time.Second

// resolveNamesakes applies withoutDeadNamesakes to the nodes that c names. It fails only if ctx is done.
func resolveNamesakes(ctx context.Context, n *Node, c *Common) error {
	c.On, c.Avoid = withoutDeadNamesakes(ctx, n, c.On), withoutDeadNamesakes(ctx, n, c.Avoid)
	return context.Cause(ctx)
}

// withoutDeadNamesakes replaces each name that several members share with a peer ID, if only one of them answers.
func withoutDeadNamesakes(ctx context.Context, n *Node, names []string) []string {
	if len(names) == 0 || !n.isReady() || n.network == nil {
		return names
	}
	members := n.network.cluster.Members()
	names = slices.Clone(names)
	for i, name := range names {
		var namesakes []gossip.Member
		for _, m := range members {
			if m.Name == name && m.State.Present() {
				namesakes = append(namesakes, m)
			}
		}
		if len(namesakes) < 2 {
			continue
		}
		if live := reachableMembers(ctx, n, namesakes); len(live) == 1 {
			names[i] = live[0].ID.String()
		}
	}
	return names
}

// reachableMembers returns the members that answer a probe. It does not probe again if all but one have recently failed
// to answer.
func reachableMembers(ctx context.Context, n *Node, members []gossip.Member) []gossip.Member {
	x := retainedExchange(n)
	silent := func(m gossip.Member) bool { return !m.Self && !x.Reachable(m.ID.String()) }
	if members = slices.DeleteFunc(members, silent); len(members) < 2 {
		return members
	}
	var all sync.WaitGroup
	for _, m := range members {
		if !m.Self {
			all.Go(func() { x.Probe(ctx, m.ID.String(), namesakeProbeTimeout) })
		}
	}
	all.Wait()
	return slices.DeleteFunc(members, silent)
}

// memberName returns the name of a node, or "" if it is not known. It does not block.
func memberName(n *Node, node core.PeerID) string {
	if node == n.peerID() {
		return n.config.Name
	}
	m, _ := memberByID(n, string(node))
	return m.Name
}

// memberByID returns the member with the given peer ID, and reports whether it is known.
func memberByID(n *Node, node string) (gossip.Member, bool) {
	id, err := peer.Decode(node)
	if err != nil || n.network == nil {
		return gossip.Member{}, false
	}
	return n.network.cluster.Member(id)
}

// withNodeName sets e.NodeName and returns e.
func withNodeName(n *Node, e *TaskError) *TaskError {
	e.NodeName = memberName(n, core.PeerID(e.Node))
	return e
}
