package node

import (
	"context"
	"net/http"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/rotation"
)

// This file has the control API's handlers for rotating the cluster's secret. The operator's key stays with the client.

// keyring returns the cluster's current secrets.
func (n *Node) keyring() *identity.Keyring {
	if n.network == nil || n.network.rotation == nil {
		return n.self.ring
	}
	return n.network.rotation.Keyring()
}

// rotation returns the node's Rotator, or an error that explains why it has none.
func (a api) rotation() (*rotation.Rotator, error) {
	if err := a.checkReady(); err != nil {
		return nil, err
	}
	n := a.node
	switch {
	case n.network == nil:
		return nil, &control.Error{
			Status: http.StatusConflict, Message: "this node runs standalone, so it shares its secret with no other node",
			Reason: control.ReasonSolo, Hint: "run the command on a node that belongs to a cluster",
		}
	case n.network.rotation == nil:
		return nil, &control.Error{
			Status: http.StatusConflict, Message: "cannot rotate the secret of nodes that use a program's own libp2p host",
			Reason: control.ReasonRefused, Hint: "restart all nodes with a new secret",
		}
	}
	return n.network.rotation, nil
}

// Secret implements control.Backend. It first synchronises the secrets of all reachable members.
func (a api) Secret(ctx context.Context) (is control.Secret, err error) {
	r, err := a.rotation()
	if err != nil {
		return is, err
	}
	return r.Survey(ctx), nil
}

// Rotate implements control.Backend.
func (a api) Rotate(ctx context.Context, to control.Rotation) (is control.Secret, err error) {
	r, err := a.rotation()
	if err == nil {
		err = r.Rotate(to)
	}
	if err != nil {
		return is, err
	}
	return r.Survey(ctx), nil
}
