package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
)

func TestANodeThatHasLostItsListTrustsNobody(t *testing.T) {
	key, firstSecret := identity.NewOperator(), identity.NewSecret()
	rings := []*identity.Keyring{identity.NewKeyring(firstSecret)}
	for i := range 2 {
		secret, list := identity.NewSecret(), identity.TrustList{Exists: true, Trusted: []peer.ID{"laptop"}}
		r, _ := identity.RotateTrusting(key, rings[i].Root(), rings[i].Rotations(), secret, nil, nil, list)
		ring, err := rings[i].Adopt(r, secret)
		if err != nil {
			t.Fatal(err)
		}
		rings = append(rings, ring)
	}
	for name, damage := range map[string]func(path string) error{
		"intact":   func(string) error { return nil },
		"missing":  os.Remove,
		"cut off":  func(path string) error { return os.Truncate(path, 100) },
		"outdated": func(path string) error { return os.WriteFile(path, rings[1].Marshal(), 0o600) },
	} {
		d, err := Open(filepath.Join(t.TempDir(), "data"))
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		if err := errors.Join(d.SaveKeyring(rings[2]), damage(d.File(fileRotations))); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			s, err := d.Load(&firstSecret, nil) // the node's settings still have its first join string
			if err != nil {
				t.Fatal(name, err)
			}
			if list := s.Keyring.TrustList(); !list.Restricts("camera") || list.Restricts("laptop") != (name != "intact") {
				t.Errorf("trust: with a file that is %s, the list is %+v", name, list)
			}
		}
	}
}
