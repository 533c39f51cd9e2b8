//go:build system

package host

import (
	"testing"

	"github.com/filchsched/filch/gossip/identity"
)

func TestACopyFindsItsOriginal(t *testing.T) {
	original, other := start(t), start(t)
	clone := Config{Identity: original.cfg.Identity, Secret: secret}
	addrs := original.Addrs()
	want := hostPort(t, only("tcp", info(original)).Addrs[0])
	if got := FindCopy(t.Context(), clone, append(other.Addrs(), addrs...)); got != want {
		t.Errorf("the original was found at %q, want %q", got, want)
	}
	if got := FindCopy(t.Context(), Config{Identity: identity.New(), Secret: secret}, addrs); got != "" {
		t.Errorf("a node with another identity was taken for a copy at %s", got)
	}
	connect(t, other, info(original)) // the search has not disturbed the original
	original.Close()
	if got := FindCopy(t.Context(), clone, addrs); got != "" {
		t.Errorf("a node that has stopped was found at %s", got)
	}
}
