package node

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/steal/core"
)

// OpenToRestricted lets restricted members call the function on trusted members, so that a device can offload work to its
// server. Without this option, their calls stay on their own nodes. It has no effect until "filch trust" has restricted
// some members, and the programs on both nodes must have it.
//
// Such a function must check its argument, as a public server would.
func OpenToRestricted() DefOption { return func(o *defOptions) { o.isOpen = true } }

// AllowRestricted lets the members that "filch trust" has restricted run the call, and those of its descendants that have
// no options. Such a member sees the argument, and can return a wrong result.
func AllowRestricted() CallOption { return func(o *callOptions) { o.Where.AllowRestricted = true } }

// isOpen reports whether a function, which is named as in calls from other nodes, has the option OpenToRestricted.
func (n *Node) isOpen(wire string) bool { return slices.Contains(n.openFunctions, wire) }

// setTrustList passes the cluster's list of trusted members to the scheduler.
func (w *work) setTrustList(list identity.TrustList) {
	trust := core.Trust{HasList: list.Exists}
	for _, id := range list.Trusted {
		trust.Trusted = append(trust.Trusted, core.PeerID(id.String()))
	}
	slices.Sort(trust.Trusted)
	w.driver.SetTrust(trust)
	w.memberChanged()
}

// mayDeliverFiles implements filetable.Config.MayDeliver.
func (n *Node) mayDeliverFiles(ctx context.Context, from peer.ID, job core.JobID, index uint64) (isAllowed bool) {
	if !n.network.Gate.Restricts(from) {
		return true
	}
	err := n.work.driver.Ask(ctx, func(c *core.Core) { isAllowed = c.MayHold(core.PeerID(from.String()), job, index) })
	return err == nil && isAllowed
}
