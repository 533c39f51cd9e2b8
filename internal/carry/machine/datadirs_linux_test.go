package machine

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A data directory is withheld as soon as it appears, at any distance above a file.
func TestADataDirectoryAboveADeepFileIsWithheld(t *testing.T) {
	const depth = 2*dirsPerBase + 3
	file := "p/" + strings.Repeat("d/", depth) + "file"
	p := build(t, Project{}, file)
	for level := 1; level <= depth; level++ {
		if _, err := p.read(file); err != nil {
			t.Fatalf("without a data directory: %v", err)
		}
		dir := "p/" + strings.Repeat("d/", level)
		p.write(dir+"incarnation", dir+"identity")
		if _, err := p.read(file); !errors.Is(err, ErrWithheld) {
			t.Errorf("with a data directory at level %d: %v", level, err)
		}
		if err := os.Remove(filepath.Join(p.home, dir, "identity")); err != nil {
			t.Fatal(err)
		}
	}
}
