package node

import (
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/exec/again"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/internal/absent"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/peerapi"
	"github.com/filchsched/filch/node/internal/rotation"
	"github.com/filchsched/filch/node/internal/transfer"
	"github.com/filchsched/filch/node/internal/tunnels"
)

// membership is the part of *gossip.Cluster that a node uses.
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

// A network holds the parts of a node that communicate with other nodes. A standalone node has none.
type network struct {
	wire     netTransport
	streams  peerStreams
	cluster  membership
	peers    *peerapi.Peers
	rotation *rotation.Rotator // distributes new secrets of the cluster; nil if the node uses Config.Host
	joiner   *joiner
	tunnels  *tunnels.Set // nil unless the node uses filch's own libp2p host

	viewLabels []string // the node's labels that follow from its ability to mount views
}

func (n *network) close() {
	n.wire.Close()
}

// openNetwork opens the node's port and prepares the gossip layer. dir is nil if there is no data directory.
func (n *Node) openNetwork(dir *datadir.Dir) (*network, error) {
	w, err := openWire(n, dir)
	if err != nil {
		return nil, err
	}
	record := newRecord(n.config, n.workers, n.memory)
	record.Kinds, record.Functions = n.taskKinds(), n.functionDigest()
	if slices.Contains(n.config.Accept, KindExec) && n.config.inMemory == nil {
		record.MountStatus = transfer.MountStatus(n.self.dir)
	}
	record.Addrs = announcedAddrs(w.Addrs())
	c := gossip.Config{
		Network: w, Identity: n.self.identity, Secret: n.self.secret, Keyring: n.self.ring,
		Record: record, Incarnation: n.self.incarnation,
		Seeds: orderSeeds(w.Known(), n.joinInfo.peers), Logger: n.log, Names: n.names,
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
	streams := peerStreams{wire: w, cluster: cluster, throttle: new(absent.Throttle)}
	peers := &peerapi.Peers{Network: w, Streams: streams, Cluster: cluster, NameOf: n.nameOf, Log: n.log}
	j := &joiner{self: &n.self, joinStringPeers: n.joinInfo.peers, wire: w, cluster: cluster, log: n.log, problems: &n.problems, joined: &n.joined}
	return &network{wire: w, streams: streams, cluster: cluster, joiner: j, peers: peers, rotation: r, viewLabels: apiview.ViewLabels(&record)}, nil
}

// orderSeeds returns the peers of the address book, followed by the other members in the join strings. The address book
// comes first because it is more recent, and because the joiner dials the members in the join strings anyway.
func orderSeeds(known, joinStringPeers []peer.AddrInfo) []peer.AddrInfo {
	seeds := slices.Clone(known)
	for _, p := range joinStringPeers {
		if !slices.ContainsFunc(known, func(other peer.AddrInfo) bool { return other.ID == p.ID }) {
			seeds = append(seeds, p)
		}
	}
	return seeds
}

// addrCheckInterval is how often the node checks whether its addresses have changed. When a laptop changes networks, the
// peers that it dials learn its new address immediately. The check informs the other peers.
const addrCheckInterval = 15 * time.Second

// announceAddrChanges announces this node's addresses again whenever they change.
func (n *Node) announceAddrChanges(ctx context.Context) error {
	was := announcedAddrs(n.network.wire.Addrs())
	for range again.Every(ctx, addrCheckInterval) {
		now := announcedAddrs(n.network.wire.Addrs())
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
