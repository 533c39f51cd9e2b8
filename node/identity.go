package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/internal/datadir"
)

// A nodeIdentity holds a node's identity and the state that it loaded from its data directory at the start.
type nodeIdentity struct {
	identity          identity.Identity
	secret            identity.Secret
	cluster           identity.Cluster
	ring              *identity.Keyring // the secrets at the start; Node.keyring returns the current ones
	newToCluster      bool              // the node had no stored state for this cluster
	incarnation       uint64
	afterOlderRelease bool     // the previous process in the data directory ran an earlier release
	grantSigningKey   [32]byte // signs the grants to other nodes
	dir               string   // the data directory; empty if there is none
}

// loadIdentity locks the data directory and reads or creates the node's identity. The new incarnation is on disk when
// it returns. Without a data directory, the node gets a new identity.
func (n *Node) loadIdentity() (*datadir.Dir, error) {
	if n.config.DataDir == "" {
		n.self = nodeIdentity{identity: identity.New(), incarnation: 1, newToCluster: true}
		rand.Read(n.self.grantSigningKey[:]) // never fails
		if n.self.secret = identity.NewSecret(); n.joinInfo.secret != nil {
			n.self.secret = *n.joinInfo.secret
		}
		n.self.ring = identity.NewKeyring(n.self.secret)
		n.self.cluster = n.self.ring.Cluster()
		if n.config.Host == nil {
			return nil, nil
		}
		n.self.incarnation = datadir.IncarnationFromClock()
		return nil, n.self.useHostIdentity(n.config.Host)
	}
	dir, err := datadir.Open(n.config.DataDir)
	if err != nil {
		return nil, err
	}
	if n.self, err = readIdentity(dir, n.joinInfo.secret); err == nil && n.config.Host != nil {
		err = n.self.useHostIdentity(n.config.Host)
	}
	if err != nil {
		dir.Close()
		return nil, err
	}
	return dir, nil
}

// readIdentity reads a node's identity from its data directory, and increments its incarnation.
func readIdentity(dir *datadir.Dir, invited *identity.Secret) (nodeIdentity, error) {
	s, err := dir.Load(invited)
	if err != nil {
		return nodeIdentity{}, err
	}
	return nodeIdentity{
		identity: s.Identity, secret: s.Keyring.Secret(), cluster: s.Keyring.Cluster(), ring: s.Keyring, newToCluster: s.Fresh,
		incarnation: s.Incarnation, afterOlderRelease: s.AfterOlderRelease, grantSigningKey: s.TaskKey, dir: dir.Path,
	}, nil
}

// ErrDataDirInUse is wrapped by the error for a data directory that another node is using.
var ErrDataDirInUse = datadir.ErrInUse

// A joinInfo holds the combined contents of all join strings.
type joinInfo struct {
	secret *identity.Secret // nil without a join string
	peers  []peer.AddrInfo
}

// parseJoinStrings parses join strings, which must all be for the same cluster.
func parseJoinStrings(texts []string) (joinInfo, error) {
	var all joinInfo
	for i, text := range texts {
		which := "join string"
		if len(texts) > 1 {
			which = fmt.Sprintf("join string %d of %d", i+1, len(texts))
		}
		if strings.TrimSpace(text) == "" {
			return all, fmt.Errorf("the %s is empty", which)
		}
		one, err := identity.ParseInvitation(text)
		if err != nil {
			return all, fmt.Errorf("the %s is invalid: %w", which, err)
		}
		if all.secret == nil {
			all.secret = &one.Secret
		} else if !all.secret.Equal(one.Secret) {
			return all, fmt.Errorf("the %s is for cluster %s, but the earlier join strings are for %s: a node can join only one cluster", which, one.Secret.Cluster().ID(), all.secret.Cluster().ID())
		}
		for _, p := range one.Peers {
			same := func(q peer.AddrInfo) bool { return q.ID == p.ID }
			if at := slices.IndexFunc(all.peers, same); at >= 0 {
				all.peers[at].Addrs = append(all.peers[at].Addrs, p.Addrs...)
			} else {
				all.peers = append(all.peers, p)
			}
		}
	}
	return all, nil
}

// JoinString returns the string with which another node can join this node's cluster; see Config.Join. It contains the
// cluster's secret and the addresses of a few members, so treat it like a password.
func (n *Node) JoinString(ctx context.Context) (string, error) {
	j, err := api{n}.JoinString(ctx)
	return j.JoinString, err
}
