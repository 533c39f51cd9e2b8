package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/filchsched/filch/gossip/identity"
)

// fileRotations has the older secrets of a cluster beside the present one, and the rotations that led to it. It is missing where the secret was never
// rotated. fileSecret always has the present secret alone, so that an earlier release can use the directory.
const fileRotations = "rotations"

// maxRotationsBytes bounds what is read of it, in bytes.
const maxRotationsBytes = 32 << 20

// loadKeyring returns the cluster's secrets: those that are remembered, else the one that was invited with, else a new one. An invitation to
// another cluster than the remembered one is refused: a node that moves by accident leaves its old cluster's work behind.
// One with an older secret of the same cluster is as good as the present one for a node that was a member.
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
	if ring == nil || !ring.Had(s) { // the secret was replaced by another cluster's
		ring = identity.NewKeyring(s)
	}
	if invited != nil && !ring.Had(*invited) {
		return nil, fmt.Errorf("the join string is for cluster %s, but data directory %s belongs to cluster %s: use another --data-dir, or delete %s to move this node to the new cluster",
			invited.Cluster().ID(), d.Path, ring.Cluster().ID(), d.File(fileSecret))
	}
	if !ring.Secret().Equal(s) { // the node ended between the two files
		return ring, d.SaveKeyring(ring)
	}
	return ring, nil
}

// ChangeOver implements node.ChangeOver. It locks the directory until end is called. If the node is about to join a
// cluster and has never met another member, end deletes its secret.
func ChangeOver(path string) (end func(joins bool) error, err error) {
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

// readRotations reads the file of that name; nil if there is none.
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

// SaveKeyring stores a keyring, and returns when it is on the disk. The rotations come first: whichever file a crash
// leaves old, the node has the present secret when it starts again.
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
