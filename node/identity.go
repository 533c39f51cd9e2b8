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

// nodeIdentity is the identity of a node, and what it remembers, for as long as it runs.
type nodeIdentity struct {
	identity          identity.Identity
	secret            identity.Secret
	cluster           identity.Cluster
	ring              *identity.Keyring // the secrets at the start; Node.keyring has the present ones
	newToCluster      bool              // nothing was remembered of this cluster before
	incarnation       uint64
	afterOlderRelease bool     // the last process in dir was of an earlier release
	taskKey           [32]byte // signs what is granted to others
	dir               string   // "" without a disk
}

// loadIdentity takes the data directory and reads, or makes, this node's identity. The start is
// counted on disk when it returns. Without a data directory the node gets a new identity.
func (n *Node) loadIdentity() (*datadir.Dir, error) {
	if n.config.DataDir == "" {
		n.self = nodeIdentity{identity: identity.New(), incarnation: 1, newToCluster: true}
		rand.Read(n.self.taskKey[:]) // never fails
		if n.self.secret = identity.NewSecret(); n.invite.secret != nil {
			n.self.secret = *n.invite.secret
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
	if n.self, err = readIdentity(dir, n.invite.secret); err == nil && n.config.Host != nil {
		err = n.self.useHostIdentity(n.config.Host)
	}
	if err != nil {
		dir.Close()
		return nil, err
	}
	return dir, nil
}

// readIdentity reads a node's identity from its data directory, and counts the start.
func readIdentity(dir *datadir.Dir, invited *identity.Secret) (nodeIdentity, error) {
	s, err := dir.Load(invited)
	if err != nil {
		return nodeIdentity{}, err
	}
	return nodeIdentity{
		identity: s.Identity, secret: s.Keyring.Secret(), cluster: s.Keyring.Cluster(), ring: s.Keyring, newToCluster: s.Fresh,
		incarnation: s.Incarnation, afterOlderRelease: s.AfterOlderRelease, taskKey: s.TaskKey, dir: dir.Path,
	}, nil
}

// ErrDataDirInUse is wrapped by the error for a data directory that another node has.
var ErrDataDirInUse = datadir.ErrInUse

// ChangeOver takes a data directory for a node that is about to be given a join string; the error says which node uses it. end gives it up. If the node
// joins, and never met another member, its own cluster is forgotten; another cluster is kept, and the start refuses a join string that does not fit.
func ChangeOver(path string) (end func(joins bool) error, err error) { return datadir.ChangeOver(path) }

// An invitation is what all join strings say together.
type invitation struct {
	secret *identity.Secret // nil without a join string
	peers  []peer.AddrInfo
}

// readInvitations reads join strings, which have to be of one cluster.
func readInvitations(texts []string) (invitation, error) {
	var all invitation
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

// InvitedTo returns the public name of the cluster that join strings are of, as About has
// it. The error says what is wrong with them.
func InvitedTo(joinStrings []string) (cluster string, err error) {
	i, err := readInvitations(joinStrings)
	if err != nil || i.secret == nil {
		return "", err
	}
	return i.secret.Cluster().ID(), nil
}

// JoinString returns what another machine needs to join this node's cluster: the secret,
// and where this node is. Keep it as one keeps a password.
func (n *Node) JoinString(ctx context.Context) (string, error) {
	j, err := api{n}.JoinString(ctx)
	return j.JoinString, err
}
