package stealbench

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"go.uber.org/goleak"

	"github.com/filchsched/filch/gossip/memnet"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/internal/inmemory"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(steady.Tests(m)) }

// The setups, which differ in what the nodes are told about their locations.
const (
	labelled   = "labels" // each node has the labels of its rack and zone
	unlabelled = "rtt"    // the nodes know only their round trips
	flat       = "flat"   // all nodes claim to be in one rack
)

// A cluster is a set of nodes in a synctest bubble, with a record of their computation.
type cluster struct {
	nodes []*node.Node
	net   *network

	mu       sync.Mutex
	busy     map[*node.Node]int // the calls that are computing now
	peak     int                // the most calls that one node has computed at once
	computed time.Duration
}

// clusterOf maps each running *node.Node to its *cluster.
var clusterOf sync.Map

// startCluster starts a cluster, and waits until it has settled and measured its round trips.
func startCluster(t *testing.T, s shape, links [3]link, setup string) *cluster {
	world := memnet.New(1)
	c := &cluster{busy: map[*node.Node]int{}}
	c.net = &network{shape: s, links: links, index: map[peer.ID]int{}, busyUntil: map[[3]int]time.Time{}}
	world.SetLatency(c.net.latency)
	ctx, kill := context.WithCancelCause(context.Background())
	t.Cleanup(func() {
		kill(inmemory.ErrKilled)
		for _, n := range c.nodes {
			<-n.Done()
			defer clusterOf.Delete(n)
		}
		time.Sleep(time.Minute) // virtual time, in which the last transfers and computations end
	})
	for i := range s.nodes {
		config := node.Config{Name: fmt.Sprint("n", i), Workers: s.cores, Labels: s.labels(i, setup)}
		if i > 0 {
			join, err := c.nodes[0].JoinString(ctx)
			if err != nil {
				t.Fatal(err)
			}
			config.Join = []string{join}
		}
		inmemory.Use(&config, func(id peer.ID) inmemory.Network {
			c.net.mu.Lock()
			c.net.index[id] = i
			c.net.mu.Unlock()
			return port{world.Node(id), c.net}
		})
		inmemory.SleepHoldsCores(&config)
		n, err := node.Start(ctx, config)
		if err != nil {
			t.Fatal(err)
		}
		c.nodes = append(c.nodes, n)
		clusterOf.Store(n, c)
	}
	for _, n := range c.nodes {
		if err := n.WaitMembers(limited(t), s.nodes); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(time.Duration(20+s.nodes) * time.Second)
	return c
}

// limited returns a context that ends a job which hangs.
func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// labels returns the labels of node i.
func (s shape) labels(i int, setup string) map[string]string {
	labels := map[string]string{"host": fmt.Sprint("n", i)}
	switch setup {
	case labelled:
		labels["rack"], labels["zone"] = fmt.Sprint("r", s.rack(i)), fmt.Sprint("z", s.zone(i))
	case flat:
		labels["rack"], labels["zone"] = "flat", "flat"
	}
	return labels
}

// compute holds a core for d. Like most computations, it ignores cancellation.
func compute(ctx context.Context, d time.Duration) {
	n := node.Here(ctx)
	found, _ := clusterOf.Load(n)
	c := found.(*cluster)
	c.mu.Lock()
	c.busy[n]++
	c.peak = max(c.peak, c.busy[n])
	c.computed += d
	c.mu.Unlock()
	time.Sleep(d)
	c.mu.Lock()
	c.busy[n]--
	c.mu.Unlock()
}

// A result holds the figures of one job.
type result struct {
	seconds        float64
	repeated       float64 // the computation beyond the job's work, as a fraction of that work
	rackMB, zoneMB float64 // the traffic between racks of one zone, and between zones
}

// run runs a job on the first node, and fails the test if its answer is wrong.
func (c *cluster) run(t *testing.T, j job) result {
	t.Helper()
	began, before := time.Now(), c.net.traffic()
	if err := j.run(limited(t), c.nodes[0]); err != nil {
		t.Fatal(err)
	}
	after := c.net.traffic()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.peak > c.net.cores {
		t.Fatalf("a node of %d cores computed %d calls at once", c.net.cores, c.peak)
	}
	r := result{
		seconds:  time.Since(began).Seconds(),
		repeated: float64(c.computed-j.work) / float64(j.work),
		rackMB:   float64(after[inZone]-before[inZone]) / 1e6,
		zoneMB:   float64(after[acrossZones]-before[acrossZones]) / 1e6,
	}
	c.computed = 0
	return r
}
