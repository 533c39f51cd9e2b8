package node

import (
	"context"
	"fmt"
	"net/http"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/datadir"
	"github.com/filchsched/filch/node/internal/tunnels"
)

// startTunnels opens the tunnels that the node remembers. dir is nil if there is no data directory.
func (n *Node) startTunnels(dir *datadir.Dir, begin func(string, func(context.Context) error)) {
	if n.network == nil {
		return
	}
	w, isHost := n.network.wire.(hostWire)
	if !isHost {
		return
	}
	c := tunnels.Config{
		Host: w.host, Problems: &n.problems, Log: n.log,
		Join: func(ctx context.Context, id peer.ID) error {
			return n.network.joiner.joinOnce(ctx, []peer.AddrInfo{{ID: id}})
		},
		IsIdle: func(id peer.ID) bool {
			m, _ := n.network.cluster.Member(id)
			hasFreeCores := m.Record != nil && m.Heard && m.News.FreeCores >= m.Record.Cores
			return hasFreeCores && m.Marks&core.Working == 0
		},
	}
	if dir != nil {
		c.File = dir.File(datadir.TunnelsFile)
	}
	n.network.tunnels = tunnels.New(c)
	begin("tunnels", n.network.tunnels.Run)
}

// isTunnelled reports whether the node reaches a member through a tunnel, whichever side has opened it.
func (n *Node) isTunnelled(id peer.ID) bool {
	w, isHost := n.network.wire.(hostWire)
	return isHost && w.host.Route(id) == host.TunnelRoute
}

// OpenTunnel implements control.Backend.
func (a api) OpenTunnel(ctx context.Context, t control.Tunnel) error {
	if err := a.checkReady(); err != nil {
		return err
	}
	id, err := peer.Decode(t.ID)
	if err != nil {
		return &control.Error{Status: http.StatusBadRequest, Message: fmt.Sprintf("invalid node to connect to: %v", err), Reason: control.ReasonBadRequest, Hint: "give id as GET /v1/nodes returns it"}
	}
	if a.node.network == nil || a.node.network.tunnels == nil {
		return &control.Error{Status: http.StatusConflict, Message: "this node has no port of its own", Reason: control.ReasonSolo, Hint: "restart it without --solo"}
	}
	if err := a.node.network.tunnels.Open(ctx, id, t); err != nil {
		return &control.Error{Status: http.StatusBadGateway, Message: err.Error(), Reason: control.ReasonUnreachable}
	}
	return nil
}

// ForgetTunnel implements control.Backend.
func (a api) ForgetTunnel(_ context.Context, t control.Tunnel) error {
	if err := a.checkReady(); err != nil || a.node.network == nil || a.node.network.tunnels == nil {
		return err
	}
	return a.node.network.tunnels.Forget(t)
}
