package proto

import (
	"testing"
)

// TestNoMemberIsAGroupOfItsOwn: a member that sees itself nearer than all others is in no nearer group.
func TestNoMemberIsAGroupOfItsOwn(t *testing.T) {
	var n Cluster
	n.SetMembers("b", []Member{{Peer: "a", Level: 8}, {Peer: "b"}, {Peer: "c", Level: 6}})
	if len(n.Groups) != 2 || n.Groups[0].Level != 6 || len(n.Groups[0].members) != 2 || n.Groups[1].members != nil {
		t.Errorf("%+v", n.Groups)
	}
}
