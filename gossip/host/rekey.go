package host

import (
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
)

// Rekey switches the host to new keys during a rotation of the cluster's secret. If the current secret has changed, it
// closes the connections to peers that are not listed as receivers of the new secret. It must not be called
// concurrently with itself.
func (h *Host) Rekey(k identity.Keys) {
	before := h.admission.keyring()
	h.admission.rekey(k.Ring)
	var others [][]byte
	for _, s := range k.Opening {
		others = append(others, s.NewsKey())
	}
	h.packets.rekey(k.Sealing.NewsKey(), others...)
	if h.discovery != nil && (k.Ring.Cluster() != before.Cluster() || k.Ring.Root() != before.Root()) {
		h.discovery.restart()
	}
	if k.Ring.Cluster() == before.Cluster() {
		return
	}
	// A peer that is not listed as a receiver of the new secret may still have it, and is then admitted again when it
	// reconnects.
	for _, c := range append(h.swarm.Conns(), h.circuits.swarm.Conns()...) {
		if id := c.RemotePeer(); !k.Ring.Listed(id) {
			h.log.Info("the cluster's secret was changed; disconnecting a peer that is not on the list of nodes that receive the new secret", "peer", id)
			c.Close()
		}
	}
	for _, id := range h.expelledPeers(k.Ring) {
		h.book.forget(id)
	}
}

// RotatedError reports that the peer refused this node because the cluster's secret was rotated without it.
type RotatedError struct {
	Peer  peer.ID
	Cause error // the [RefusedError] with which the connection failed
}

// Error explains the refusal and advises getting a new join string.
func (e *RotatedError) Error() string {
	return fmt.Sprintf("%s refused this node: the cluster's secret was rotated without it; unless it was expelled, start it with a new join string", e.Peer)
}

// Unwrap returns the cause.
func (e *RotatedError) Unwrap() error { return e.Cause }

// maxPeersWithOtherSecret limits the peers that are remembered as having a different current cluster secret than this
// node. At the limit, all are forgotten.
const maxPeersWithOtherSecret = 1024

// noteOtherSecret records whether an admitted peer's current secret differs from this node's.
func (a *admission) noteOtherSecret(id peer.ID, ahead bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case !ahead:
		delete(a.peersWithOtherSecret, id)
	case a.peersWithOtherSecret == nil, len(a.peersWithOtherSecret) >= maxPeersWithOtherSecret:
		a.peersWithOtherSecret = map[peer.ID]bool{id: true}
	default:
		a.peersWithOtherSecret[id] = true
	}
}

// explainRefusal returns a RotatedError if err is a refusal by a peer with a different current secret, and otherwise
// err itself.
func (a *admission) explainRefusal(id peer.ID, err error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if errors.As(err, new(*RefusedError)) && a.peersWithOtherSecret[id] {
		return &RotatedError{Peer: id, Cause: err}
	}
	return err
}

// expelledPeers returns the peers in the address book that a rotation of the cluster's secret has expelled.
func (h *Host) expelledPeers(k *identity.Keyring) (all []peer.ID) {
	for _, p := range h.book.list() {
		if k.Expelled(p.ID) {
			all = append(all, p.ID)
		}
	}
	return all
}
