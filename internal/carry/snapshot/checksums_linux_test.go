package snapshot

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/internal/carry/machine"
	"github.com/filchsched/filch/internal/carry/view/tree"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// A guarded is a small snapshot with checksums.
type guarded struct {
	*Snapshot
	t        *testing.T
	dir, log string
	repaired []string
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func putFile(m *Maker, at, text string) error {
	return m.File(at, &tree.Entry{Mode: 0o644, Size: int64(len(text)), MTime: 1e18}, func(f *os.File) error {
		_, err := f.WriteString(text)
		return err
	})
}

var large = strings.Repeat("large", minCachedSize/4)

func newGuarded(t *testing.T) *guarded {
	g := &guarded{t: t, dir: filepath.Join(t.TempDir(), "snapshot"), log: filepath.Join(t.TempDir(), "log")}
	m, err := Make(g.dir)
	must(t, err)
	own := &tree.Entry{Mode: 0o755}
	must(t, m.Folder("/p/sub"), m.Folder("/unknown"), m.Listed("/", own, false, nil), m.Listed("/p", own, false, nil), m.Listed("/p/sub", own, false, nil),
		putFile(m, "/p/in", "input"), putFile(m, "/p/large", large), putFile(m, "/p/sub/deep", "deep"),
		m.Entry("/p/link", &tree.Entry{Mode: tree.TypeLink, Link: "in"}), m.End(&About{Kept: new(machine.Kept), System: "linux/test"}))
	g.open()
	return g
}

// open opens the snapshot as a node does after a restart.
func (g *guarded) open() {
	g.t.Helper()
	sums, err := LoadChecksums(g.dir, g.log, func(at string, _ bool) { g.repaired = append(g.repaired, at) })
	must(g.t, err)
	must(g.t, sums.Prepare("/p"))
	s, err := Open(g.dir)
	must(g.t, err)
	g.t.Cleanup(func() { s.Close() })
	g.Snapshot = s
	g.Guard(sums)
}

func (g *guarded) path(at string) string { return filepath.Join(g.dir, filesDir, at) }

// view returns what commands see below a directory. The value is "away" for a path that only the original machine has.
func (g *guarded) view(dir string, all map[string]string) map[string]string {
	g.t.Helper()
	list, err := g.List(dir)
	if errors.Is(err, ErrAway) {
		all[dir] = "away"
		return all
	}
	must(g.t, err)
	for _, e := range list.Entries {
		switch at := path.Join(dir, e.Name); e.Type() {
		case tree.TypeFolder:
			g.view(at, all)
		case tree.TypeLink:
			all[at] = "-> " + e.Link
		default:
			all[at] = g.read(at)
		}
	}
	return all
}

func (g *guarded) read(at string) string {
	f, err := g.Open(at, nil)
	if errors.Is(err, ErrAway) {
		return "away"
	}
	must(g.t, err)
	defer f.Close()
	b, err := io.ReadAll(f)
	must(g.t, err)
	return strings.Replace(string(b), large, "large", 1)
}

func (g *guarded) expect(want map[string]string) {
	g.t.Helper()
	if got := g.view("/", map[string]string{}); fmt.Sprint(got) != fmt.Sprint(want) {
		g.t.Errorf("commands see\n%.500s, want\n%v", fmt.Sprint(got), want)
	}
}

// flip inverts a byte of a file, and keeps its modification time.
func flip(file string, at int) error { return flipBits(file, at, "\xff") }

// castagnoliPolynomial is a pattern of flipped bits that a CRC-32C does not notice.
const castagnoliPolynomial = "\xf1\x76\xec\x05\x01"

func flipBits(file string, at int, mask string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	b, err := os.ReadFile(file)
	for i := range len(mask) {
		b[at+i] ^= mask[i]
	}
	return errors.Join(err, os.WriteFile(file, b, 0), os.Chtimes(file, time.Time{}, info.ModTime()))
}

func appendText(file, text string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

func intactView() map[string]string {
	return map[string]string{"/p/in": "input", "/p/large": "large", "/p/sub/deep": "deep", "/p/link": "-> in", "/unknown": "away"}
}

func TestDamageIsNeverServed(t *testing.T) {
	for name, c := range map[string]struct {
		damage func(g *guarded) error
		away   []string
	}{
		"a flipped byte":       {func(g *guarded) error { return flip(g.path("p/in"), 2) }, []string{"/p/in"}},
		"in a large file":      {func(g *guarded) error { return flip(g.path("p/large"), minCachedSize) }, []string{"/p/large"}},
		"an equal CRC-32C":     {func(g *guarded) error { return flipBits(g.path("p/in"), 0, castagnoliPolynomial) }, []string{"/p/in"}},
		"a truncated file":     {func(g *guarded) error { return os.Truncate(g.path("p/in"), 0) }, []string{"/p/in"}},
		"a longer file":        {func(g *guarded) error { return appendText(g.path("p/in"), "more") }, nil},
		"a deleted file":       {func(g *guarded) error { return os.Remove(g.path("p/in")) }, []string{"/p/in"}},
		"a deleted link":       {func(g *guarded) error { return os.Remove(g.path("p/link")) }, nil},
		"a deleted directory":  {func(g *guarded) error { return os.RemoveAll(g.path("p/sub")) }, []string{"/p/sub/deep"}},
		"a deleted name list":  {func(g *guarded) error { return os.Remove(g.path("unknown/" + nameHashesFile)) }, nil},
		"a damaged about file": {func(g *guarded) error { return flip(filepath.Join(g.dir, aboutFile), 8) }, nil},
		"a deleted snapshot":   {func(g *guarded) error { return os.RemoveAll(g.dir) }, []string{"/p/in", "/p/large", "/p/sub/deep"}},
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", restart ", restarts), func(t *testing.T) {
				g, want := newGuarded(t), intactView()
				must(t, c.damage(g))
				if !g.IsInPlace() {
					g.expect(map[string]string{"/": "away"})
				}
				if restarts || !g.IsInPlace() {
					g.open()
				}
				if _, err := g.Look("/unknown/name"); !errors.Is(err, ErrAway) {
					t.Errorf("a name in an unknown directory: %v", err)
				}
				if e, err := g.Look("/p/sub/deep"); err != nil || e.Size != 4 || e.MTime != 1e18 || g.System != "linux/test" {
					t.Errorf("the metadata has changed: %+v, %q, %v", e, g.System, err)
				}
				for _, at := range c.away {
					want[at] = "away"
				}
				if g.expect(want); g.checksums.Load().Losses() != len(c.away) {
					t.Errorf("%d losses, want %d", g.checksums.Load().Losses(), len(c.away))
				}
			})
		}
	}
}

// TestChangesAreNotDamage changes a snapshot in each legitimate way, and then checks that the changes are guarded too.
func TestChangesAreNotDamage(t *testing.T) {
	g := newGuarded(t)
	m, root := g.Maker(), g.Root()
	defer m.Close()
	placeholder := &tree.Entry{Mode: tree.TypeFile | 0o644, Size: 4}
	must(t, m.Entry("/unknown/late", placeholder), m.Entry("/unknown/never", placeholder), m.Listed("/unknown", placeholder, false, nil), putFile(m, "/unknown/late", "late"))
	must(t, g.Change(nil, func() {
		must(t, root.Link("p/in", "p/second"), root.RemoveAll("p/sub"), root.Chmod("unknown/never", 0o755), root.MkdirAll("p/new/dir", 0o755))
	}))
	must(t, g.Change([]string{"/p/in", "/p/new/dir/out"}, func() {
		must(t, appendText(g.path("p/in"), "+"), os.WriteFile(g.path("p/new/dir/out"), []byte("out"), 0o644))
	}))
	want := map[string]string{"/p/in": "input+", "/p/second": "input+", "/p/large": "large", "/p/link": "-> in", "/p/new/dir/out": "out", "/unknown/late": "late", "/unknown/never": "away"}
	g.expect(want)
	must(t, appendText(g.log, "\x05\x00")) // a crash has left an incomplete frame
	g.open()
	if g.expect(want); len(g.repaired) > 0 {
		t.Errorf("these paths count as damaged: %q", g.repaired)
	}

	must(t, flip(g.path("p/new/dir/out"), 0), flip(g.path("unknown/late"), 0), flip(g.path("p/large"), 0))
	must(t, g.Change([]string{"/p/large"}, func() { must(t, appendText(g.path("p/large"), "+")) })) // must not hide the damage
	want["/p/new/dir/out"], want["/unknown/late"], want["/p/large"] = "away", "away", "away"
	g.expect(want)
}

// TestDamagedChecksumsAreComputedAgain checks that damage to the checksums does not destroy an intact snapshot.
func TestDamagedChecksumsAreComputedAgain(t *testing.T) {
	for _, at := range []int{1, frameHeaderSize + 40} {
		g := newGuarded(t)
		must(t, flip(g.log, at))
		g.open()
		g.expect(intactView())
		must(t, flip(g.path("p/in"), 0))
		if g.read("/p/in") != "away" || !slices.Equal(g.repaired, []string{"/p/in"}) {
			t.Errorf("after damage at %d, these paths were repaired: %q", at, g.repaired)
		}
	}
}

// FuzzDecodeFrames checks that no log makes the decoder panic or loop, even if its checksums are right.
func FuzzDecodeFrames(f *testing.F) {
	var b batch
	b.add("/p", entry{Exists: true, Mode: fs.ModeDir})
	b.add("/p/in", entry{Exists: true, Size: 3, Hash: "state"})
	b.add("/p", entry{})
	b.add(growthKey, entry{Exists: true, Size: 7, Data: "files/p\x00"})
	f.Add(b.body)
	f.Fuzz(func(t *testing.T, body []byte) {
		b := batch{body: slices.Clone(body)}
		b.endFrame()
		for _, log := range [][]byte{body, b.frames} {
			c := &Checksums{byDir: make(map[string]map[string]entry)}
			if size, _ := decodeFrames(log, c.set); size > int64(len(log)) || c.numLost < 0 {
				t.Errorf("%d of %d bytes are intact, and %d files are lost", size, len(log), c.numLost)
			}
		}
	})
}

// TestDamageIsNotReplicated damages a file between its arrival and its packing for the replicas.
func TestDamageIsNotReplicated(t *testing.T) {
	g := newGuarded(t)
	must(t, Track(g.dir, 0))
	g.open()
	m := g.Maker()
	defer m.Close()
	must(t, putFile(m, "/p/late", "late"), flip(g.path("p/late"), 0))
	_, err := g.Grown(0, func([]string) error { return nil })
	info, statErr := os.Stat(g.path("p/late"))
	if must(t, err, statErr); info.Mode()&Hollow == 0 {
		t.Error("the damaged contents would be packed")
	}
}

// TestADamagedListOfAddedPathsIsRepaired checks that the replicas get every added path, whatever happens to the list.
func TestADamagedListOfAddedPathsIsRepaired(t *testing.T) {
	const start = 7
	for name, damage := range map[string]func(file string) error{
		"a flipped byte": func(file string) error { return flip(file, start+8) },
		"truncated":      func(file string) error { return os.Truncate(file, start) },
		"extended":       func(file string) error { return appendText(file, "junk") },
		"deleted":        os.Remove,
	} {
		for _, restarts := range []bool{false, true} {
			g := newGuarded(t)
			must(t, Track(g.dir, start))
			g.open()
			add := func(at string) {
				m := g.Maker()
				defer m.Close()
				must(t, putFile(m, at, "late"))
			}
			add("/p/first")
			if must(t, damage(filepath.Join(g.dir, growthLogFile))); restarts {
				g.open()
			}
			add("/p/second")
			const want = "files/p/first\x00files/p/second\x00"
			var got string
			end, err := g.Grown(start, func(paths []string) error { got = strings.Join(paths, "\x00") + "\x00"; return nil })
			if err != nil || got != want || end != int64(start+len(want)) {
				t.Errorf("%s, restart %v: the replicas get %q, up to offset %d: %v", name, restarts, got, end, err)
			}
			g.open()
			if b, err := os.ReadFile(filepath.Join(g.dir, growthLogFile)); string(b) != strings.Repeat("\x00", start)+want {
				t.Errorf("%s, restart %v: the repaired list is %q: %v", name, restarts, b, err)
			}
		}
	}
}

// A lost file that counted as new would be replaced by the original machine's version, although a result may have changed it.
func TestALostFileIsNotNew(t *testing.T) {
	g := newGuarded(t)
	must(t, os.Remove(g.path("/p/in")), os.WriteFile(g.path("/p/unrecorded"), nil, 0o600))
	m := g.Maker()
	defer m.Close()
	for at, want := range map[string]bool{"/p/in": false, "/p/large": false, "/p/unrecorded": false, "/p/other": true, "/p/sub/other": true} {
		if got := m.IsNew(at); got != want {
			t.Errorf("IsNew(%s) = %v", at, got)
		}
	}
}
