package machine

import (
	"os"
	"path/filepath"
	"testing"
)

// A first listing watches each file before it knows the number of its links. It must still notice a write through another
// link, which is in a directory that nobody watches.
func TestAFirstListingWatchesHardLinksForWrites(t *testing.T) {
	p := build(t, Project{}, "p/a/file", "p/b/", "p/unlisted/")
	for _, name := range []string{"b/file", "unlisted/file"} {
		if err := os.Link(filepath.Join(p.project, "a/file"), filepath.Join(p.project, name)); err != nil {
			t.Fatal(err)
		}
	}
	p.list("p/a")
	p.list("p/b")
	p.write("p/unlisted/file=text")
	for _, dir := range []string{"p/a", "p/b"} {
		if e := entryOf(p.list(dir).Entries, "file"); e.Size != int64(len("text")) {
			t.Errorf("%s/file has the size %d", dir, e.Size)
		}
	}
}
