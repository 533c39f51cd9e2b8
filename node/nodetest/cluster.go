// Package nodetest provides in-memory clusters for testing programs that use package node. The nodes run in the test's
// process and use no ports or files. They work under the race detector and inside testing/synctest, where leases and
// timeouts take no real time.
//
//	func TestResize(t *testing.T) {
//		c := nodetest.Start(t, 3)
//		got, err := Resize.Call(t.Context(), c.Node(0), image)
//		…
//	}
//
// Every call is encoded and decoded, even if it runs locally (node.Config.EncodeAlways). A test on one machine
// therefore finds values that cannot be sent, and functions that modify their argument.
//
// A test can remove nodes (Kill), partition the network (Cut, Heal) and add nodes (Add). A killed node vanishes without
// notice, as in a power failure. Use Node.Drain for a graceful shutdown.
package nodetest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/memnet"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/internal/inmemory"
)

// A Cluster is a set of in-memory nodes that form one cluster. Its methods may be called concurrently.
type Cluster struct {
	t       testing.TB
	network *memnet.World
	setup   []func(i int, c *node.Config)

	mu    sync.Mutex
	nodes []*member
}

type member struct {
	node *node.Node
	net  *memnet.Node
	stop context.CancelCauseFunc
	dead bool
}

// Start starts n nodes with one core each, and returns once they have all discovered each other. The setup functions
// may change the configuration of node i, counted from 0. If a node cannot start, the test fails. The nodes are shut
// down when the test ends.
func Start(t testing.TB, n int, setup ...func(i int, c *node.Config)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, network: memnet.New(1), setup: setup}
	t.Cleanup(c.close)
	for range n {
		c.Add()
	}
	return c
}

// Workers returns a setup function for Start that gives each node n cores.
func Workers(n int) func(int, *node.Config) {
	return func(_ int, c *node.Config) { c.Workers = n }
}

// Unencoded is a setup function for Start that turns off the encoding of local calls, as in production.
func Unencoded(_ int, c *node.Config) { c.EncodeAlways = false }

// Add starts one more node, and returns it once all nodes have discovered each other.
func (c *Cluster) Add() *node.Node {
	c.t.Helper()
	n := c.start()
	c.WaitKnown()
	return n
}

// start starts one more node without waiting for discovery.
func (c *Cluster) start() *node.Node {
	c.t.Helper()
	c.mu.Lock()
	i := len(c.nodes)
	c.mu.Unlock()
	config := node.Config{Name: fmt.Sprint("n", i), Workers: 1, EncodeAlways: true}
	for _, set := range c.setup {
		set(i, &config)
	}
	if first := c.anyLiveNode(); first != nil {
		join, err := first.JoinString(context.Background())
		if err != nil {
			c.t.Fatalf("node %d: %v", i, err)
		}
		config.Join = append(config.Join, join)
	}
	m := new(member)
	inmemory.Use(&config, func(id peer.ID) inmemory.Network {
		m.net = c.network.Node(id)
		return m.net
	})
	ctx, stop := context.WithCancelCause(context.Background())
	m.stop = stop
	n, err := node.Start(ctx, config)
	if err != nil {
		stop(nil)
		c.t.Fatalf("node %d: %v", i, err)
	}
	m.node = n
	c.mu.Lock()
	c.nodes = append(c.nodes, m)
	c.mu.Unlock()
	return n
}

// Node returns node i, counted from 0.
func (c *Cluster) Node(i int) *node.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[i].node
}

// Nodes returns the nodes that have not been killed.
func (c *Cluster) Nodes() (all []*node.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.nodes {
		if !m.dead {
			all = append(all, m.node)
		}
	}
	return all
}

func (c *Cluster) anyLiveNode() *node.Node {
	if all := c.Nodes(); len(all) > 0 {
		return all[0]
	}
	return nil
}

// WaitKnown waits until each live node sees all live nodes as alive and knows their resources. It fails the test if a
// node takes more than a minute.
func (c *Cluster) WaitKnown() {
	c.t.Helper()
	all := c.Nodes()
	for _, n := range all {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		known := seesAll(n, all)
		for range n.Watch(ctx) {
			if known = known || seesAll(n, all); known {
				break
			}
		}
		cancel()
		if !known && !seesAll(n, all) {
			c.t.Fatalf("%v has not discovered all %d nodes after a minute", n.ID(), len(all))
		}
	}
}

func seesAll(n *node.Node, all []*node.Node) bool {
	alive := make(map[string]bool)
	for _, m := range n.Members() {
		alive[m.ID] = m.State == "alive" && m.Cores > 0
	}
	for _, o := range all {
		if !alive[o.ID()] {
			return false
		}
	}
	return true
}

// Kill crashes node i without notifying the other nodes, and waits until it has stopped.
func (c *Cluster) Kill(i int) {
	c.mu.Lock()
	m := c.nodes[i]
	dead := m.dead
	m.dead = true
	c.mu.Unlock()
	if dead {
		return
	}
	m.net.Crash()
	m.stop(inmemory.ErrKilled)
	<-m.node.Done()
}

// Cut partitions node i from all other nodes until Heal is called.
func (c *Cluster) Cut(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var rest []peer.ID
	for k, m := range c.nodes {
		if k != i {
			rest = append(rest, m.net.ID())
		}
	}
	c.network.Partition([]peer.ID{c.nodes[i].net.ID()}, rest)
}

// Heal removes all partitions that Cut has created.
func (c *Cluster) Heal() { c.network.Heal() }

// Latency sets the one-way network delay between any two nodes.
func (c *Cluster) Latency(d time.Duration) {
	c.network.SetLatency(func(peer.ID, peer.ID) time.Duration { return d })
}

// Rate limits the network's rate from each node to each other node, in bits per second. Zero removes the limit.
func (c *Cluster) Rate(bitsPerSecond int64) { c.network.SetRate(bitsPerSecond) }

func (c *Cluster) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.nodes {
		m.stop(nil)
	}
	for _, m := range c.nodes {
		<-m.node.Done()
	}
}
