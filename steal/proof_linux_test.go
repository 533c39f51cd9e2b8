package steal

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// A new proof replaces those that killed processes left, and nothing else.
func TestProofsOfDeadProcessesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	live, err := NewProof(dir)
	if err != nil {
		t.Fatal(err)
	}
	whole := make([]byte, proofSize)
	for name, content := range map[string][]byte{
		proofPrefix + bootID() + "-1": whole, proofPrefix + "01234567-2": whole, // of this start of the machine, and of another
		proofPrefix + "1234567890": whole, proofPrefix + bootID() + "-3": whole[1:], "notes": whole,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	os.Symlink("notes", filepath.Join(dir, proofPrefix+bootID()+"-4"))
	next, err := NewProof(dir)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{live.File, next.File, proofPrefix + "1234567890", proofPrefix + bootID() + "-3", proofPrefix + bootID() + "-4", "notes"}
	d, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if !isLocalFileSystem(d) {
		want = append(want, proofPrefix+"01234567-2")
	}
	left, _ := d.Readdirnames(-1)
	slices.Sort(left)
	slices.Sort(want)
	if !slices.Equal(left, want) {
		t.Errorf("there are %q, want %q", left, want)
	}
	live.Remove()
	next.Remove()
}
