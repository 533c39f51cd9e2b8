// Package inmemory lets package nodetest connect nodes to an in-memory network, without adding to the public API of
// package node.
//
// This package is internal and is not stable API.
package inmemory

import (
	"errors"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
)

// Use configures a node to get its network from open instead of listening on a port. config must be a *node.Config.
// Package node sets this variable.
var Use func(config any, open func(peer.ID) Network)

// SleepHoldsCores configures a node to add no workers for functions that sleep, so that sleeping can stand in for
// computing. config must be a *node.Config. Package node sets this variable.
var SleepHoldsCores func(config any)

// ErrKilled simulates a crash. If it is the cause of the cancellation of a node's context, the node stops at once,
// without waiting for its work or notifying other nodes.
var ErrKilled = errors.New("killed")

// A Network is one node's connection to the in-memory network. Close disconnects the node.
type Network interface {
	gossip.Network
	Close()
}
