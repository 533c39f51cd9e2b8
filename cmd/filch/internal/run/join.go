package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/control"
)

// This file is run --join: a node in this process, for as long as the run. It keeps nothing
// on disk, takes no work, and the run is its guest as it would be that of the machine's node.

const (
	// nodeRequestTimeout bounds how long a run tries to join: a reachable member answers within round trips,
	// and the user waits.
	joinTimeout = 5 * time.Second
	// memberInfoTimeout bounds how long it waits after that until the members have said what they have,
	// for flags that name them.
	memberInfoTimeout = 2 * time.Second
	// leaveTimeout bounds the goodbye, which usually takes half of that.
	leaveTimeout = time.Second
)

// An invitation says which cluster a run is to join.
type joinRequest struct {
	joinStrings   []string // none: stay as you are
	source        string   // their source: "--join", "FILCH_JOIN"
	clusterName   string   // its public name
	fromFlag      bool     // by a flag
	inProcessList bool     // by every user of the machine
}

// parseJoinRequest is what flags, else the environment, say about joining. Standard input is not for
// join strings here: inputs come from there.
func (o *clusterOptions) parseJoinRequest(environment *node.Settings) (i joinRequest, err error) {
	var flags, env node.Settings
	if len(o.join) > 0 {
		flags.Say("join", "--join", o.join...)
	}
	if o.joinFile != "" {
		flags.Say("join-file", "--join-file", o.joinFile)
	}
	i.fromFlag, i.inProcessList = o.hasJoinFlag(), len(o.join) > 0
	for _, name := range []string{"join", "join-file"} {
		if v, where, ok := environment.Said(name); ok && !i.fromFlag {
			env.Say(name, where, v...)
		}
	}
	for _, s := range []*node.Settings{&flags, &env} {
		for _, name := range []string{"join", "join-file"} {
			if v, where, _ := s.Said(name); slices.Contains(v, "-") {
				return i, fmt.Errorf("%s: cannot read the join string from standard input, which supplies the commands' inputs: put the join string in a file", where)
			}
		}
		if err := cli.ReadJoinFile(s, nil); err != nil {
			return i, err
		}
	}
	all := flags.Over(env)
	i.joinStrings, i.source, _ = all.Said("join")
	if len(i.joinStrings) == 0 {
		return i, nil
	}
	if i.clusterName, err = node.InvitedTo(i.joinStrings); err != nil {
		return i, fmt.Errorf("%s: %w", i.source, err)
	}
	return i, nil
}

// hasJoinFlag tells whether flags say that the run joins.
func (o *clusterOptions) hasJoinFlag() bool { return len(o.join) > 0 || o.joinFile != "" }

// checkLocalNode tells what the machine's own node means for an invitation: it is the one that is used, if it is in that
// cluster.
func (i *joinRequest) checkLocalNode(own control.Node) error {
	if len(i.joinStrings) == 0 || own.Cluster == i.clusterName {
		return nil
	}
	in := "not in a cluster"
	if own.Cluster != "" {
		in = "in cluster " + own.Cluster
	}
	return fmt.Errorf("%s: this machine's node is %s, but the join string is for cluster %s: omit the join string to use that node, or stop the node with \"filch leave\"", i.source, in, i.clusterName)
}

// A clusterNode is a node as its guest sees it: a *control.Client, or tempNode.
type clusterNode interface {
	Node(context.Context) (control.Node, error)
	Members(context.Context) ([]control.Member, error)
	sessionDialer
	fileRelay
}

// An tempNode is the node of a run that joined by itself.
type tempNode struct {
	node     *node.Node
	handlers sync.WaitGroup
}

// startTempNode starts a node and returns it when it has joined and knows what the members have.
func (i *joinRequest) startTempNode(ctx context.Context, workers int, environment *node.Settings) (*tempNode, error) {
	var said node.Settings
	for _, name := range []string{"listen", "label"} {
		if v, where, ok := environment.Said(name); ok {
			said.Say(name, where, v...)
		}
	}
	c := node.Config{Name: tempNodeName(), Join: i.joinStrings, Workers: workers, DrainTimeout: leaveTimeout}
	err := said.Apply(&c)
	if err == nil && len(c.Listen) == 0 {
		c.Listen, err = node.PrivateListen(0)
	}
	if err != nil {
		return nil, err
	}
	n, err := node.Start(context.WithoutCancel(ctx), c)
	if err != nil {
		return nil, cli.ExplainStartError(err)
	}
	o := &tempNode{node: n}
	if err := o.waitJoined(ctx); err != nil {
		o.close()
		if ctx.Err() != nil { // interrupted
			return nil, context.Cause(ctx)
		}
		return nil, fmt.Errorf("%s: cannot join the cluster: %w", i.source, err)
	}
	return o, nil
}

// tempNodeName is what members call the node of this run.
func tempNodeName() string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "node"
	}
	const most = 64 // bytes of it: far from what a name may have
	return fmt.Sprintf("%.*s-run-%d", most, host, os.Getpid())
}

// waitJoined waits until the node has joined, and then a moment for what the members have.
func (o *tempNode) waitJoined(ctx context.Context) error {
	joining, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if err := o.node.WaitJoined(joining); err != nil {
		if joining.Err() != nil && ctx.Err() == nil {
			err = fmt.Errorf("gave up after %v: %w: check that one of those nodes is running and reachable, or get a new join string from a running node", joinTimeout, err)
		}
		return err
	}
	learning, cancel := context.WithTimeout(ctx, memberInfoTimeout)
	defer cancel()
	for range o.node.Watch(learning) {
		if allResourcesKnown(o.node.Members()) {
			break
		}
	}
	return ctx.Err()
}

// allResourcesKnown reports whether the resources of all live members are known.
func allResourcesKnown(members []control.Member) bool {
	others := 0
	for _, m := range members {
		if m.Self || m.State != control.StateAlive {
			continue
		}
		if m.Cores == 0 { // its announcement has not arrived
			return false
		}
		others++
	}
	return others > 0
}

// Node implements clusterNode.
func (o *tempNode) Node(ctx context.Context) (control.Node, error) { return o.node.About(ctx) }

// Members implements clusterNode.
func (o *tempNode) Members(context.Context) ([]control.Member, error) { return o.node.Members(), nil }

// Session implements clusterNode, without a socket.
func (o *tempNode) Session(context.Context) (net.Conn, error) { return o.connect(o.node.Session), nil }

// Files implements clusterNode.
func (o *tempNode) Files(context.Context) (net.Conn, error) { return o.connect(o.node.Files), nil }

func (o *tempNode) connect(serve func(context.Context, net.Conn) error) net.Conn {
	here, there := net.Pipe()
	o.handlers.Go(func() {
		_ = serve(context.Background(), there) // until the other end closes; its errors are the other end's, too
	})
	return here
}

// close leaves the cluster, after its run has ended. A nil one is none.
func (o *tempNode) close() {
	if o == nil {
		return
	}
	o.handlers.Wait()
	_ = o.node.Drain(context.Background()) // bounded by leaveTimeout; others find out by themselves otherwise
}

// printWarnings tells what the user may not expect of --join. own is the machine's node, if there is one.
func (i *joinRequest) printWarnings(w io.Writer, own *localCluster) {
	if i.inProcessList {
		fmt.Fprintf(w, "filch: %s\n", cli.JoinStringWarning)
	}
	if i.fromFlag && own != nil {
		fmt.Fprintf(w, "filch: this machine's node, %s, is already a member of that cluster, so the run uses it\n", own.node.Name)
	}
}

var errNoNode = errors.New("no node is running on this machine, so commands cannot run on other machines: start one with \"filch up\", join a cluster with --join, or omit the flags that select other nodes")

// A localCluster is the node over which a run spreads, that of this machine or one of its own, and
// the members that it knows.
type localCluster struct {
	client   clusterNode
	tempNode *tempNode // the same, if it is the run's own
	node     control.Node
	members  []control.Member
}

// findCluster finds the node of this machine; nil if there is none, and then absent says which nodes of other users
// there are. It is an error not to find one that was named.
func (o *clusterOptions) findCluster(ctx context.Context) (cluster *localCluster, absent *control.NotRunningError, err error) {
	client, err := o.node.Find(ctx)
	if errors.As(err, &absent) && o.node.SocketPath() == "" {
		return nil, absent, nil
	}
	if err != nil {
		return nil, nil, err
	}
	cluster, err = newLocalCluster(ctx, client)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", errNodeUnresponsive, err)
	}
	return cluster, nil, err
}

var errNodeUnresponsive = errors.New("this machine's node does not respond")

func newLocalCluster(ctx context.Context, node clusterNode) (_ *localCluster, err error) {
	c := &localCluster{client: node}
	ctx, cancel := context.WithTimeout(ctx, nodeRequestTimeout)
	defer cancel()
	if c.node, err = node.Node(ctx); err == nil {
		c.members, err = node.Members(ctx)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}
