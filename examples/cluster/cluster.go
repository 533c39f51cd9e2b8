// Package cluster starts the nodes of the examples: several in this process, which is enough to see work move,
// or one that joins a cluster of other machines where the same example runs with -serve.
package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/filchsched/filch/node"
)

// Flags configure the nodes of an example.
type Flags struct {
	Nodes   int    // in this process
	Workers int    // cores of each; 0: the machine's, shared out evenly
	Join    string // join string, or @FILE
	Listen  string // HOST:PORT; "": on loopback, or no port if there are no other nodes
	Serve   bool
	Env     bool // configure one node by the FILCH_ variables, in place of Nodes, Workers, Join and Listen

	Observer node.Observer // of each node; nil: none
}

// Register adds them to the flags of a command.
func (f *Flags) Register(set *flag.FlagSet) {
	set.IntVar(&f.Nodes, "nodes", 1, "run `N` nodes in this process")
	set.IntVar(&f.Workers, "workers", 0, "cores per node (0 divides the machine's cores among the nodes)")
	set.StringVar(&f.Join, "join", "", "join a cluster with this join `STRING` (@FILE reads it from a file)")
	set.StringVar(&f.Listen, "listen", "", "listen on `HOST:PORT` for nodes on other machines, and print a join string")
	set.BoolVar(&f.Serve, "serve", false, "submit no work; only run tasks for other nodes until interrupted")
	set.BoolVar(&f.Env, "env", false, "run one node with the settings in the FILCH_ variables, as \"filch testbed up --node\" needs")
}

// maxNodes bounds -nodes: each is a full peer with connections to all others.
const maxNodes = 64

// A Cluster is the nodes of this process.
type Cluster struct {
	Nodes []*node.Node
	stop  context.CancelFunc
}

// Start starts the nodes and waits until the first one lists all of them. It writes to log how others can join.
func Start(ctx context.Context, f Flags, log io.Writer) (c *Cluster, err error) {
	join, err := f.joins()
	if err != nil {
		return nil, err
	}
	if f.Nodes < 1 || f.Nodes > maxNodes {
		return nil, fmt.Errorf("-nodes %d is not between 1 and %d", f.Nodes, maxNodes)
	}
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	c = &Cluster{stop: stop}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	if f.Env {
		return c, c.startFromEnvironment(life, f.Observer)
	}
	for i := range f.Nodes {
		n, err := node.Start(life, f.config(i, join))
		if err != nil {
			return c, err
		}
		c.Nodes = append(c.Nodes, n)
		if err := n.WaitJoined(ctx); err != nil {
			return c, err
		}
		if f.Nodes > 1 && len(join) == 0 || i == 0 && f.Listen != "" {
			s, err := n.JoinString(ctx)
			if err != nil {
				return c, err
			}
			join = []string{s}
			if f.Listen != "" {
				fmt.Fprintf(log, "others join with:  -join %s\n", s)
			}
		}
	}
	return c, c.waitKnown(ctx)
}

// startFromEnvironment starts the one node that the FILCH_ variables describe.
func (c *Cluster) startFromEnvironment(ctx context.Context, observer node.Observer) error {
	config, err := node.ConfigFromEnvironment()
	if err != nil {
		return err
	}
	config.Observer = observer
	n, err := node.Start(ctx, config)
	if err == nil {
		c.Nodes = append(c.Nodes, n)
	}
	return err
}

func (f *Flags) joins() ([]string, error) {
	s := f.Join
	if name, ok := strings.CutPrefix(s, "@"); ok {
		b, err := os.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("-join: %w", err)
		}
		s = string(b)
	}
	if s = strings.TrimSpace(s); s == "" {
		return nil, nil
	}
	return []string{s}, nil
}

func (f *Flags) config(i int, join []string) node.Config {
	c := node.Config{Join: join, Workers: f.Workers, DrainTimeout: 2 * time.Second, Observer: f.Observer}
	if f.Nodes > 1 {
		c.Name = fmt.Sprint("n", i)
		c.Listen = []string{"127.0.0.1:0"}
	}
	if i == 0 && f.Listen != "" {
		c.Listen = []string{f.Listen}
	}
	if c.Workers == 0 {
		c.Workers = max(1, runtime.GOMAXPROCS(0)/f.Nodes)
	}
	return c
}

// waitKnown waits until the first node has received the number of cores of all others.
func (c *Cluster) waitKnown(ctx context.Context) error {
	for !c.known() {
		watch, cancel := context.WithTimeout(ctx, time.Second)
		for range c.First().Watch(watch) {
			if c.known() {
				break
			}
		}
		cancel()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

func (c *Cluster) known() bool {
	n := 0
	for _, m := range c.First().Members() {
		if m.State == "alive" && m.Cores > 0 {
			n++
		}
	}
	return n >= len(c.Nodes)
}

// First returns the node that the example uses for its calls.
func (c *Cluster) First() *node.Node { return c.Nodes[0] }

// Name returns the name of a node by its peer ID.
func (c *Cluster) Name(id string) string {
	for _, m := range c.First().Members() {
		if m.ID == id {
			return m.Name
		}
	}
	return id
}

// Serve runs tasks of other nodes until ctx ends.
func (c *Cluster) Serve(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-c.First().Done():
		return errors.Join(errors.New("the node has shut down"), c.First().Err())
	}
}

// Close has all nodes leave the cluster.
func (c *Cluster) Close() {
	var wg sync.WaitGroup
	for _, n := range c.Nodes {
		wg.Go(func() { _ = n.Drain(context.Background()) })
	}
	wg.Wait()
	c.stop()
	for _, n := range c.Nodes {
		<-n.Done()
	}
}

// Main is an example's main function: it runs the example with the command line until that ends or is
// interrupted. It prints an error after the example's name, and exits with code 1.
func Main(name string, run func(ctx context.Context, args []string, out, log io.Writer) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err == nil {
		return
	}
	if !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
	}
	os.Exit(1)
}
