package node

import (
	"context"
	"net/http"
	"slices"

	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
)

// This file lets members ask each other about jobs. Package peerapi carries the requests, and control.NewMemberGuard
// limits which requests are allowed.

// Way implements control.Backend.
func (a api) Way(member string) (http.RoundTripper, error) {
	n := a.node
	if err := a.checkReady(); err != nil {
		return nil, err
	}
	id, err := n.findPeer(member)
	if err != nil {
		return nil, &control.Error{Status: http.StatusNotFound, Message: err.Error(), Reason: control.ReasonNotFound}
	}
	if id == core.PeerID(n.self.identity.ID().String()) {
		return nil, nil
	}
	if n.network == nil {
		return nil, &control.Error{Status: http.StatusConflict, Message: "this node runs standalone and cannot contact " + n.nameOf(string(id)), Reason: control.ReasonSolo, Hint: "run the command on that machine"}
	}
	return n.network.peers.Way(id), nil
}

// serveMembers answers other members until ctx is done.
func (n *Node) serveMembers(ctx context.Context) error {
	return n.network.peers.Serve(ctx, control.NewServer(api{n}, n.log), control.NewMemberGuard(func() error {
		if n.answersMembers() {
			return nil
		}
		return &control.Error{
			Status: http.StatusForbidden, Message: n.config.Name + " does not accept commands from other nodes, so it cannot hold their jobs", Reason: control.ReasonForbidden,
			Hint: "run the command on that machine, or restart its node with --accept exec",
		}
	}))
}

// answersMembers reports whether other members may ask the node about its jobs.
func (n *Node) answersMembers() bool { return slices.Contains(n.config.Accept, KindExec) }
