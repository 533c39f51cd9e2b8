//go:build system

package machine

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/filchsched/filch/testbed/steady"
)

// A searchedProject is a project with one link, and with enough directories for its outlines to be saved.
type searchedProject struct {
	root, outlines string
	later          time.Time // a time at which all directories count as settled
}

func newSearchedProject(t *testing.T) searchedProject {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	p := searchedProject{root: t.TempDir(), later: time.Now().Add(time.Hour)}
	steady.Needs(t, steady.Feature("a local file system", isLocalFS(p.root)))
	for i := range minDirsWorthSaving {
		if err := os.MkdirAll(fmt.Sprint(p.root, "/", i, "/sub"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	p.outlines, err = outlineFile(p.root)
	if err = errors.Join(err, os.Symlink("/data", p.root+"/1/sub/link")); err != nil {
		t.Fatal(err)
	}
	p.expect(t, "the first search", "/1/sub/link")
	return p
}

func (p searchedProject) expect(t *testing.T, what string, want ...string) {
	t.Helper()
	for i := range want {
		want[i] = p.root + want[i]
	}
	if got := linksBelow(p.root, p.later); !slices.Equal(got, want) {
		t.Errorf("%s finds %q, want %q", what, got, want)
	}
}

func (p searchedProject) versionOf(t *testing.T, dir string) dirVersion {
	var st unix.Stat_t
	if err := unix.Lstat(p.root+dir, &st); err != nil {
		t.Fatal(err)
	}
	return dirVersion{st.Dev, st.Ino, st.Ctim.Nano()}
}

// forge replaces the saved outline of a directory.
func (p searchedProject) forge(t *testing.T, dir string, outline dirOutline) {
	all := loadOutlines(p.outlines)
	all[p.versionOf(t, dir)] = outline
	saveOutlines(p.outlines, all)
}

func TestOnlyChangedDirectoriesAreSearchedForLinksAgain(t *testing.T) {
	p := newSearchedProject(t)
	p.forge(t, "/1/sub", dirOutline{})
	p.expect(t, "a search with an empty outline")
	before := p.versionOf(t, "/1/sub")
	if err := os.Symlink("/data", p.root+"/1/sub/new"); err != nil {
		t.Fatal(err)
	}
	for p.versionOf(t, "/1/sub") == before { // the directory had not really settled
		if err := os.Chmod(p.root+"/1/sub", 0o755); err != nil {
			t.Fatal(err)
		}
	}
	p.expect(t, "a search after a change", "/1/sub/link", "/1/sub/new")
}

func TestOutlinesOfRecentDirectoriesAreNotSaved(t *testing.T) {
	p := newSearchedProject(t)
	if err := os.Remove(p.outlines); err != nil {
		t.Fatal(err)
	}
	linksBelow(p.root, time.Unix(0, p.versionOf(t, "/0/sub").CTime))
	if n := len(loadOutlines(p.outlines)); n > 0 {
		t.Errorf("%d outlines were saved", n)
	}
}

func TestBadOutlinesLeadNowhere(t *testing.T) {
	p, outside := newSearchedProject(t), t.TempDir()
	if err := errors.Join(os.Symlink("/data", outside+"/foreign"), os.Symlink(outside, p.root+"/2/door")); err != nil {
		t.Fatal(err)
	}
	for _, outline := range []dirOutline{{Subdirs: []string{"door"}}, {Subdirs: []string{".."}}, {Links: []string{"door/foreign"}}} {
		p.forge(t, "/2", outline)
		for _, at := range linksBelow(p.root, p.later) {
			if at != p.root+"/1/sub/link" && at != p.root+"/2/door" {
				t.Errorf("with the outline %v, the search finds %s", outline, at)
			}
		}
	}
	if err := os.Truncate(p.outlines, 100); err != nil {
		t.Fatal(err)
	}
	p.expect(t, "a search with a damaged file", "/1/sub/link", "/2/door")
}
