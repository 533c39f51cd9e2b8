package network

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/internal/base/plural"
	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apiview"
)

// This file diagnoses connectivity problems between this node and other members.

// A reachabilityChecker is a network transport that can report that there is no route to a peer.
type reachabilityChecker interface{ Unreached(id peer.ID) bool }

// ConnectivityProblems lists the current connectivity problems, each in the form "topic: problem: remedy".
func (n *Network) ConnectivityProblems() (all []string) {
	members := n.Cluster.Members()
	w, isHost := n.Wire.(hostWire)
	if isHost {
		if why := w.host.Unreachable(); why != "" {
			all = append(all, "listen: "+why)
		}
	}
	var dark, noUDP []string
	for _, m := range members {
		switch r, ok := n.Wire.(reachabilityChecker); {
		case m.Self || !m.State.Present() || n.IsTunnelled(m.ID):
		case m.Record.IsMetered() || n.config.Metered: // packets are too rare to tell
		case ok && r.Unreached(m.ID):
			dark = append(dark, memberNameOrID(m))
		case isHost && w.host.PacketsOver(m.ID) == "stream":
			noUDP = append(noUDP, memberNameOrID(m))
		}
	}
	if len(dark) > 0 {
		slices.Sort(dark)
		all = append(all, fmt.Sprintf("reach: this node cannot connect to %s over UDP or TCP, in either direction, although other nodes can. Their traffic needs a relay, which is a node that reaches both and is neither metered nor restricted: open the port in the firewall on one side", apiview.JoinTruncated(dark)))
	}
	if len(noUDP) > 0 {
		slices.Sort(noUDP)
		all = append(all, fmt.Sprintf("udp: UDP packets do not reach %s, so the node uses TCP, which is less efficient: open the port for UDP", apiview.JoinTruncated(noUDP)))
	}
	if n.Keyring().AwaitsTrustList() {
		all = append(all, "trust: this node lacks the cluster's list of trusted nodes, so it trusts nobody: it fetches the list as soon as it reaches another node")
	}
	if problem := meteredProblem(members); problem != "" {
		all = append(all, problem)
	}
	if missing := n.Joiner.discoveryProblem(); missing != "" {
		all = append(all, missing)
	}
	stats := n.Cluster.Stats()
	if lost := isolationProblem(members, n.Wire.Known(), stats.Core.Redials); lost != "" {
		if refused := whyRefused(stats.Redials); refused != "" {
			lost = "lost: this node has lost contact with its cluster: " + refused
		}
		all = append(all, lost)
	}
	return all
}

// whyRefused explains why a member has refused this node. It returns "" if err is not a refusal.
func whyRefused(err error) string {
	if rotated := new(host.RotatedError); errors.As(err, &rotated) {
		return rotated.Error()
	}
	if refused := new(host.RefusedError); errors.As(err, &refused) {
		return fmt.Sprintf("%s refused this node, either because this node was expelled or because one machine's clock is wrong: see the other node's log", refused.Peer)
	}
	return ""
}

// memberNameOrID returns a member's name, or its ID if it has no name.
func memberNameOrID(m gossip.Member) string { return cmp.Or(m.Name, m.ID.String()) }

// minRedialRounds is the number of times that a node dials its remembered members before it reports them as lost. The
// first round starts after a second.
const minRedialRounds = 2

// isolationProblem describes the problem of a node that remembers other members but can reach none. It returns "" if
// the node is not isolated.
func isolationProblem(members []gossip.Member, known []peer.AddrInfo, tries uint64) string {
	left := make(map[peer.ID]bool)
	for _, m := range members {
		if !m.Self && m.State.Present() {
			return ""
		}
		left[m.ID] = m.Self || m.State == core.Left
	}
	var at []string
	lost := 0
	for _, p := range known {
		if !left[p.ID] {
			lost++
			for _, hostPort := range control.HostPorts(AnnouncedAddrs(p.Addrs)) {
				at = append(at, hostPort)
				break
			}
		}
	}
	if lost == 0 || tries < minRedialRounds {
		return ""
	}
	silence := plural.Choose(lost, "The only node that it knows does not answer", fmt.Sprintf("None of the %d nodes it knows answers", lost))
	return fmt.Sprintf("lost: this node has lost contact with its cluster. %s at %s: check that they are running and that their port is open. If their addresses have changed, run filch join-string on one of them, and restart this node with the result: filch up --join-file FILE", silence, apiview.JoinTruncated(at))
}
