package gossip

import (
	"context"
	"net"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/transport"
)

// A program without a data directory has a new identity after each start. If it crashes in a loop, it adds dead members
// faster than memberlist finds them: a node probes one member at a time, and slows down to an eighth when its probes keep
// failing. Work and gossip then go mostly to the dead. So the node through which a member joins checks whether the
// newcomer has succeeded another process on the same machine.

// A successionDetector is a Network that can tell when one process has followed another. See host.Host for its methods.
type successionDetector interface {
	Predecessors(newcomer peer.ID) []peer.ID
	HasEnded(ctx context.Context, id, newcomer peer.ID) bool
}

// maxPredecessorChecks limits the checks for one newcomer, because a machine may run hundreds of healthy nodes.
const maxPredecessorChecks = 3

// checkPredecessors starts to check the members that were the last to connect from a newcomer's address.
func (c *Cluster) checkPredecessors(newcomer peer.ID) {
	detector, ok := c.cfg.Network.(successionDetector)
	if !ok || !c.isRunning() {
		return
	}
	candidates := detector.Predecessors(newcomer)
	c.mu.Lock()
	defer c.mu.Unlock()
	checks := 0
	for _, id := range candidates {
		member := c.liveness[id.String()]
		if member == nil || checks == maxPredecessorChecks {
			continue
		}
		checks++
		incarnation := max(member.incarnation, member.suspectIncarnation, 1)
		c.spawnLocked(func() {
			_, err := c.serf.Memberlist().Ping(id.String(), &net.UDPAddr{IP: transport.IP(id), Port: transport.Port})
			if err != nil && detector.HasEnded(c.ctx, id, newcomer) {
				c.transport.DeclareFailed(id, incarnation)
			}
		})
	}
}
