package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/rotation"
)

// membership is what a node needs of its cluster: *gossip.Cluster.
type membership interface {
	Run(context.Context) error
	Join(context.Context, []peer.AddrInfo) error
	Leave(context.Context) error
	Learn(peer.AddrInfo)
	Members() []gossip.Member
	Uses() []core.MemberUse
	Member(peer.ID) (gossip.Member, bool)
	Watch(context.Context) <-chan gossip.Change
	SetRecord(func(*core.Record)) error
	SetLoad(core.Load)
	SetGauge([]byte)
	Rekey(identity.Keys) error
	Stats() gossip.Stats
}

// A network is a node's part of the world: the port, and the cluster behind it.
type network struct {
	wire     wire
	cluster  membership
	rotation *rotation.Rotator     // nil in a program's own libp2p host
	unmet    atomic.Pointer[unmet] // the last one; nil if there was none
}

func (n *network) close() {
	n.wire.Close()
}

// connect opens the port and prepares the cluster. dir is nil without a disk.
func (n *Node) connect(dir *datadir.Dir) (*network, error) {
	w, err := openWire(n, dir)
	if err != nil {
		return nil, err
	}
	record := announcement(n.config, n.workers, n.memory)
	record.Kinds, record.Functions = n.kinds(), n.functionDigest()
	record.Addrs = announced(w.Addrs())
	c := gossip.Config{
		Network: w, Identity: n.self.identity, Secret: n.self.secret, Keyring: n.self.ring,
		Record: record, Incarnation: n.self.incarnation,
		Seeds: slices.Concat(n.invite.peers, w.Known()), Logger: n.log, Names: n.names,
		LeaveWithin: n.config.DrainTimeout, InMemory: n.config.inMemory != nil,
	}
	if dir != nil {
		c.RaiseIncarnation = dir.RaiseIncarnation
	}
	var r *rotation.Rotator
	if n.config.Host == nil {
		rc := rotation.Config{Self: n.self.identity.ID(), Keyring: n.self.ring, Network: w, Known: w.Known, NameOf: n.nameOf, Log: n.log}
		if dir != nil {
			rc.Save = dir.SaveKeyring
		}
		r = rotation.New(rc)
		c.Meet, c.Strange = func(ctx context.Context, id peer.ID) { r.Meet(ctx, id) }, r.Doubt
	}
	cluster, err := gossip.New(c)
	if err != nil {
		w.Close()
		return nil, err
	}
	if r != nil {
		r.SetCluster(cluster)
	}
	cluster.SetLoad(core.Load{FreeCores: n.workers}) // nothing runs yet
	return &network{wire: w, cluster: cluster, rotation: r}, nil
}

// Pauses between tries to join: the first at once, then growing up to a minute, each
// between half and all of it, so that a rack that boots does not knock in step.
const (
	joinPause    = 500 * time.Millisecond
	maxJoinPause = time.Minute
	joinTimeout  = 30 * time.Second // for one try
)

// join tries the members in the join strings until one answers, and each member that mDNS
// finds, when it finds it.
func (n *Node) join(ctx context.Context) error {
	toTry := slices.DeleteFunc(slices.Clone(n.invite.peers), func(p peer.AddrInfo) bool { return p.ID == n.self.identity.ID() })
	if len(toTry) == 0 {
		n.hasJoined() // no member to join: this node begins a cluster, or mDNS finds one
	}
	try := make(chan time.Time, 1)
	try <- time.Now()
	again := (<-chan time.Time)(try)
	pause := joinPause
	for {
		select {
		case <-ctx.Done():
			return nil
		case found := <-n.network.wire.Found():
			n.meetNeighbour(ctx, found)
		case <-again:
			again = nil
			if n.joined.Load() {
				continue
			}
			if err := n.joinOnce(ctx, toTry); err != nil {
				if fatal := n.cannotJoin(ctx, err); fatal != nil {
					return fatal
				}
				again = time.After(pause/2 + rand.N(pause/2))
				pause = min(2*pause, maxJoinPause)
			}
		}
	}
}

// meetNeighbour joins through a member that was found on the local network. mDNS tells of each once an hour, and it may not
// answer at that moment: so the cluster learns of it, and dials it again while it is missing.
func (n *Node) meetNeighbour(ctx context.Context, found peer.AddrInfo) {
	n.network.cluster.Learn(found)
	if m, ok := n.network.cluster.Member(found.ID); ok && m.State == core.Alive && n.joined.Load() {
		n.network.wire.Learn(found.ID, found.Addrs)
		return // joining through every member would connect each node with all others
	}
	if err := n.joinOnce(ctx, []peer.AddrInfo{found}); err != nil {
		n.network.unmet.Store(&unmet{found.ID, err})
		n.log.Debug("cannot join a node found on the local network", "peer", found.ID, "err", err)
	}
}

// An unmet is a member that was found on the local network and did not answer at first.
type unmet struct {
	id  peer.ID
	why error
}

// missing is what is wrong until such a member is met; "" if nothing is.
func (n *network) missing() string {
	u := n.unmet.Load()
	if u == nil {
		return ""
	}
	if _, known := n.cluster.Member(u.id); known { // it was met; if it is gone by now, that is another matter
		n.unmet.CompareAndSwap(u, nil)
		return ""
	}
	return fmt.Sprintf("mdns: cannot join a node found on the local network: %v", u.why)
}

func (n *Node) joinOnce(ctx context.Context, peers []peer.AddrInfo) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if err := n.network.cluster.Join(ctx, peers); err != nil {
		return err
	}
	n.problems.Solve("join")
	n.hasJoined()
	return nil
}

// cannotJoin logs why joining failed, once for each reason, and returns an error if
// trying on makes no sense.
func (n *Node) cannotJoin(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	var wrong *identity.WrongClusterError
	if errors.As(err, &wrong) && n.self.fresh {
		if n.self.dir != "" {
			datadir.ForgetSecret(n.self.dir) // a second try, with the right join string, is as the first
		}
		return fmt.Errorf("the nodes at the join string's addresses belong to a different cluster: %w", wrong)
	}
	if rotated := (*host.RotatedError)(nil); errors.As(err, &rotated) && n.self.fresh {
		if n.self.dir != "" {
			datadir.ForgetSecret(n.self.dir)
		}
		return errors.New("the join string is no longer valid, because the cluster's secret was rotated: run \"filch join-string\" on a node of the cluster to get a new one")
	}
	if refused := whyRefused(err); refused != "" {
		err = errors.New(refused)
	} else if only := loopbackOnly(n.invite.peers); only != "" {
		err = fmt.Errorf("the join string contains only the loopback address %s, and no node of its cluster answers there: restart the node that issued it with --listen and an address that other machines can reach, then get a new join string", only)
	}
	if n.problems.Note("join", err.Error()) {
		n.log.Warn("cannot join the cluster yet; retrying", "err", err)
	}
	return nil
}

// loopbackOnly names where peers are if none of them is at an address that another machine could reach; else "".
func loopbackOnly(peers []peer.AddrInfo) string {
	at := ""
	for _, p := range peers {
		for _, hostPort := range control.HostPorts(announced(p.Addrs)) {
			a, err := netip.ParseAddrPort(hostPort)
			if err != nil || !a.Addr().IsLoopback() {
				return ""
			}
			at = hostPort
		}
	}
	return at
}

// addrsPeriod is how often the node looks whether its addresses are still the same. A
// laptop that changes networks is found again by those that it dials, at once; this is
// for the others.
const addrsPeriod = 15 * time.Second

// followAddrs announces this node's addresses anew when they change.
func (n *Node) followAddrs(ctx context.Context) error {
	was := announced(n.network.wire.Addrs())
	for range again.Every(ctx, addrsPeriod) {
		now := announced(n.network.wire.Addrs())
		if slices.Equal(was, now) {
			continue
		}
		n.log.Info("this node's addresses have changed", "addrs", now)
		if err := n.network.cluster.SetRecord(func(r *core.Record) { r.Addrs = now }); err != nil {
			n.log.Warn("cannot announce this node's new addresses", "err", err)
			continue
		}
		was = now
	}
	return nil
}
