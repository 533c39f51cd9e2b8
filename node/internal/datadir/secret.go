package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/filchsched/filch/gossip/identity"
)

// fileRotations stores the whole keyring: the current secret, the older secrets, and the rotations between them. It
// does not exist if the secret was never rotated. fileSecret always contains just the current secret, so that earlier
// releases can use the directory.
const fileRotations = "rotations"

// maxRotationsBytes limits the size of fileRotations.
const maxRotationsBytes = 32 << 20

// loadKeyring returns the cluster's stored secrets. If there are none, it stores the secret invited from the join
// string, or a new secret if invited is nil.
//
// It refuses a join string for a different cluster, because a node that moves by accident abandons the work of its old
// cluster. An existing member may use a join string with an older secret of its own cluster.
func (d *Dir) loadKeyring(invited *identity.Secret) (*identity.Keyring, error) {
	text, ok, err := d.readPrivate(fileSecret)
	if err != nil {
		return nil, fmt.Errorf("secret: %w", err)
	}
	ring, err := d.readRotations()
	if err != nil {
		return nil, err
	}
	if !ok {
		s := identity.NewSecret()
		if invited != nil {
			s = *invited
		}
		if ring == nil || !ring.Had(s) {
			ring = identity.NewKeyring(s)
		}
		return ring, d.SaveKeyring(ring)
	}
	s, err := identity.ParseSecret(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w; restore it from a backup, or delete it and join the cluster again", d.File(fileSecret), err)
	}
	if ring == nil || !ring.Had(s) { // no rotations, or fileSecret now belongs to another cluster
		ring = identity.NewKeyring(s)
	}
	if invited != nil && !ring.Had(*invited) {
		return nil, d.otherClusterError(invited.Cluster().ID(), ring.Cluster().ID())
	}
	if !ring.Secret().Equal(s) { // the node crashed between writing the two files
		return ring, d.SaveKeyring(ring)
	}
	return ring, nil
}

// otherClusterError returns the error for a join string of the cluster invited, if the directory belongs to the cluster stored.
func (d *Dir) otherClusterError(invited, stored string) error {
	problem := fmt.Sprintf("the join string is for cluster %s, but data directory %s belongs to cluster %s", invited, d.Path, stored)
	if isAlone, _ := d.isMissing(PeersFile); isAlone {
		return fmt.Errorf("%s, in which this node has never met another node (a start without a join string creates such a cluster): "+
			"to join the new cluster, run \"rm %s\" and start the node again", problem, shellQuote(d.File(fileSecret)))
	}
	return fmt.Errorf("%s: use another --data-dir, or delete %s to move this node to the new cluster", problem, d.File(fileSecret))
}

// LockForHandover implements node.ChangeOver. It locks the directory until end is called. If the node is about to join a
// cluster and has never met another member, end deletes its secret.
func LockForHandover(path string) (end func(joins bool) error, err error) {
	d, err := Open(path)
	if err != nil {
		return nil, err
	}
	return func(joins bool) (err error) {
		if _, statErr := os.Lstat(d.File(PeersFile)); joins && errors.Is(statErr, fs.ErrNotExist) {
			err = os.Remove(d.File(fileSecret))
		}
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		return errors.Join(err, d.Close())
	}, nil
}

// readRotations reads fileRotations. It returns nil if the file does not exist.
func (d *Dir) readRotations() (*identity.Keyring, error) {
	path := d.File(fileRotations)
	text, err := ReadFile(path, maxRotationsBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = checkPrivate(path, 0o077)
	}
	if err != nil {
		return nil, fmt.Errorf("rotations: %w", err)
	}
	ring, err := identity.ParseKeyring(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; restore it from a backup, or delete it (without the file, this node cannot pass the cluster's new secret to nodes that missed a rotation, but other nodes can)", path, err)
	}
	return ring, nil
}

// SaveKeyring writes a keyring and syncs it to disk. It writes the rotations first, so that after a crash between the
// two files the node still starts with the current secret.
func (d *Dir) SaveKeyring(ring *identity.Keyring) error {
	if len(ring.Rotations()) > 0 {
		if err := d.write(fileRotations, ring.Marshal()); err != nil {
			return err
		}
	} else if err := os.Remove(d.File(fileRotations)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.write(fileSecret, []byte(ring.Secret().Encode()+"\n"))
}
