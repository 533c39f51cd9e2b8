package steal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAProofIsAFileThatOnlyItsOwnerReadsAndThatGoesAway(t *testing.T) {
	dir := t.TempDir()
	p, err := NewProof(dir)
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(dir, p.File))
	if err != nil || string(b) != string(p.Nonce[:]) || p.Path != dir || !strings.HasPrefix(p.File, proofPrefix) {
		t.Errorf("%q, %v; %+v", b, err, p)
	}
	if info, _ := os.Stat(filepath.Join(dir, p.File)); info.Mode().Perm()&0o077 != 0 {
		t.Errorf("mode %v", info.Mode())
	}
	p.Remove()
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
	if _, err := NewProof(filepath.Join(dir, "gone")); err == nil {
		t.Error("a proof in a directory that is not there")
	}
}

// TestSweepsStayRareAmongManyProofs counts the proofs that sweeps would open while a thousand jobs wait, and while ten
// thousand more come and go.
func TestSweepsStayRareAmongManyProofs(t *testing.T) {
	r := proofRegistry{dirs: make(map[string]*proofsInDir)}
	var live []*Proof
	sweeps, opened := 0, 0
	const made = 11_000
	for range made {
		if r.sweepIsDue("/dir") {
			sweeps, opened = sweeps+1, opened+len(live)
		}
		p := new(Proof)
		p.Path = "/dir"
		r.add(p)
		if live = append(live, p); len(live) > 1000 {
			r.remove(live[0])
			live = live[1:]
		}
	}
	if opened > made || sweeps < 10 {
		t.Errorf("%d sweeps have opened %d files while %d proofs were made", sweeps, opened, made)
	}
	for _, p := range live {
		r.remove(p)
	}
	if len(r.dirs) > 0 {
		t.Error("a directory without proofs is still recorded")
	}
}
