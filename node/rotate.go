package node

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/node/control"
)

// This file answers an operator that rotates the cluster's secret. The operator's key stays with the caller.

// askedAtOnce is how many members this node exchanges secrets with at one time.
const askedAtOnce = 32

// rotation returns what rotates the secret, or why there is none.
func (a api) rotation() (*rotation, error) {
	if err := a.up(); err != nil {
		return nil, err
	}
	n := a.node
	switch {
	case n.network == nil:
		return nil, &control.Error{
			Status: http.StatusConflict, Message: "this node runs standalone, so it shares its secret with no other node",
			Reason: control.ReasonSolo, Hint: "run the command on a node that belongs to a cluster",
		}
	case n.network.rotation == nil:
		return nil, &control.Error{
			Status: http.StatusConflict, Message: "cannot rotate the secret of nodes that use a program's own libp2p host",
			Reason: control.ReasonRefused, Hint: "restart all nodes with a new secret",
		}
	}
	return n.network.rotation, nil
}

// Secret implements control.Backend. It brings all members that answer to the same state first.
func (a api) Secret(ctx context.Context) (is control.Secret, err error) {
	r, err := a.rotation()
	if err != nil {
		return is, err
	}
	return r.survey(ctx), nil
}

// Rotate implements control.Backend.
func (a api) Rotate(ctx context.Context, to control.Rotation) (is control.Secret, err error) {
	r, err := a.rotation()
	if err != nil {
		return is, err
	}
	statement, err := identity.ParseRotation(to.Rotation)
	if err != nil {
		return is, refused(err, "use \"filch secret rotate\" to change the cluster's secret")
	}
	if slices.Contains(statement.Expelled(), a.node.self.identity.ID()) {
		return is, refused(errors.New("a node cannot expel itself from the cluster"), "run the command on another node")
	}
	secret, err := identity.ParseSecret(to.Secret)
	if err != nil {
		return is, refused(err, "use \"filch secret rotate\" to change the cluster's secret")
	}
	_, err = r.take(false, func(k *identity.Keyring) (*identity.Keyring, error) { return k.Adopt(statement, secret) })
	switch {
	case errors.Is(err, identity.ErrOperator):
		return is, refused(err, "use the operator key that was created when the cluster's secret was first rotated")
	case errors.Is(err, identity.ErrStale), errors.Is(err, identity.ErrOtherCluster), errors.Is(err, identity.ErrRotation):
		return is, refused(err, "try again")
	case err != nil:
		return is, err
	}
	return r.survey(ctx), nil
}

func refused(err error, hint string) error {
	return &control.Error{Status: http.StatusConflict, Message: err.Error(), Reason: control.ReasonRefused, Hint: hint}
}

// survey exchanges secrets with all members that are there, and returns the result for each.
func (r *rotation) survey(ctx context.Context) control.Secret {
	members := r.node.network.cluster.Members()
	has := make([]string, len(members))
	control.AtOnce(len(members), askedAtOnce, func(i int) {
		m := members[i]
		has[i] = control.LacksSecret
		if m.Self {
			has[i] = control.HasSecret
		}
		if m.Self || !m.State.Present() {
			return
		}
		if _, err := r.exchange(ctx, m.ID); err == nil {
			has[i] = control.HasSecret
		} else if w, ok := r.node.network.wire.(speaks); ok {
			if knows, err := w.Speaks(ctx, m.ID, secretProtocol); err == nil && !knows {
				has[i] = control.CannotRotate
			}
		}
	})
	ring := r.ring()
	root := ring.Root()
	is := control.Secret{Cluster: ring.Cluster().ID(), Root: root.Key(), Rotations: [][]byte{}, Members: []control.SecretMember{}}
	for _, rotation := range ring.Rotations() {
		is.Rotations = append(is.Rotations, rotation.Marshal())
	}
	known := make(map[peer.ID]bool)
	for i, m := range members {
		known[m.ID] = true
		is.Members = append(is.Members, control.SecretMember{ID: m.ID.String(), Name: r.node.nameOf(m.ID.String()), State: m.State.String(), Has: has[i]})
	}
	for _, p := range r.node.network.wire.Known() { // members that were off for so long that the cluster has forgotten them
		if !known[p.ID] && !ring.Expelled(p.ID) {
			is.Members = append(is.Members, control.SecretMember{ID: p.ID.String(), Name: p.ID.String(), State: control.StateFailed, Has: control.LacksSecret})
		}
	}
	for _, rotation := range ring.Rotations() {
		for _, id := range rotation.Expelled() {
			is.Members = append(is.Members, control.SecretMember{ID: id.String(), Name: id.String(), State: control.StateLeft, Has: control.IsExpelled})
		}
	}
	slices.SortFunc(is.Members, func(x, y control.SecretMember) int {
		return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.ID, y.ID))
	})
	return is
}
