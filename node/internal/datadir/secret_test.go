package datadir

import (
	"os"
	"strings"
	"testing"

	"github.com/filchsched/filch/gossip/identity"
)

// TestADataDirectoryHasTheSecret checks that the current secret survives a crash between writing its two files, that an
// older join string is still accepted, and that another cluster's secret invalidates the rotations.
func TestADataDirectoryHasTheSecret(t *testing.T) {
	d := oldDataDir(t, func(_, text string) string { return text })
	old, err := d.loadKeyring(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(d.File(fileRotations)); err == nil {
		t.Error("a cluster without rotations has a file for them")
	}
	next, before := identity.NewSecret(), old.Secret()
	r, err := old.Rotate(identity.NewOperator(), next, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	ring, err := old.Adopt(r, next)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.SaveKeyring(ring); err != nil {
		t.Fatal(err)
	}
	if err := d.write(fileSecret, []byte(before.Encode()+"\n")); err != nil { // simulate a crash between the two writes
		t.Fatal(err)
	}
	for _, invited := range []*identity.Secret{nil, &before, &next} {
		if got, err := d.loadKeyring(invited, nil); err != nil || !got.Equal(ring) {
			t.Errorf("the directory has another secret than was stored: %v", err)
		}
	}
	if text, _ := os.ReadFile(d.File(fileSecret)); strings.TrimSpace(string(text)) != next.Encode() {
		t.Error("an earlier release would find the old secret")
	}
	other := identity.NewSecret()
	if _, err := d.loadKeyring(&other, nil); err == nil || !strings.Contains(err.Error(), "belongs to cluster "+ring.Cluster().ID()) {
		t.Errorf("a join string of another cluster: %v", err)
	}
	if err := os.Remove(d.File(fileSecret)); err != nil {
		t.Fatal(err)
	}
	if got, err := d.loadKeyring(&other, nil); err != nil || !got.Secret().Equal(other) || got.Had(next) {
		t.Errorf("the node does not change over: %v", err)
	}
	if _, err := os.Stat(d.File(fileRotations)); err == nil {
		t.Error("the rotations of the former cluster are still there")
	}
}
