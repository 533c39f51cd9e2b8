package nodetest_test

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/node"
	"github.com/filchsched/filch/node/nodetest"
)

// A filed value has Files where values have them.
type filed struct {
	Name  string
	One   node.File
	More  []node.File
	Named map[string]*node.File
	Any   any
}

func read(ctx context.Context, f node.File) (string, error) {
	r, err := f.Open(ctx)
	if err != nil {
		return "", err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	return string(b), err
}

var joinFiles = node.Define("files/join", func(ctx context.Context, p filed) (filed, error) {
	all := []node.File{p.One, *p.Named["x"], p.Any.(node.File)}
	out := filed{Name: node.Here(ctx).ID(), One: p.One}
	for _, f := range append(all, p.More...) {
		text, err := read(ctx, f)
		if err != nil {
			return out, err
		}
		made, err := node.Here(ctx).NewFile("upper-"+f.Name(), strings.NewReader(strings.ToUpper(text)))
		if err != nil {
			return out, err
		}
		out.More = append(out.More, made)
	}
	return out, nil
}, node.Version(1))

func newFile(t testing.TB, n *node.Node, name, text string) node.File {
	t.Helper()
	f, err := n.NewFile(name, strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// TestFilesTravelInValues: as arguments and results, here and at another node. The results outlive the node that made them.
func TestFilesTravelInValues(t *testing.T) {
	c := nodetest.Start(t, 2)
	home := c.Node(0)
	path := filepath.Join(t.TempDir(), "five")
	if err := os.WriteFile(path, []byte("five"), 0o600); err != nil {
		t.Fatal(err)
	}
	five, err := home.ShareFile(path)
	if err != nil {
		t.Fatal(err)
	}
	two := newFile(t, home, "two", "two")
	in := filed{One: newFile(t, home, "one", "one"), Named: map[string]*node.File{"x": &two}, Any: newFile(t, home, "three", "three"), More: []node.File{newFile(t, home, "four", ""), five}}
	var results []filed
	for _, at := range []*node.Node{home, c.Node(1)} {
		out, err := joinFiles.Call(t.Context(), home, in, node.At(at.ID()))
		if err != nil {
			t.Fatal(err)
		}
		if out.Name != at.ID() {
			t.Errorf("it ran on %s", out.Name)
		}
		results = append(results, out)
	}
	c.Kill(1)
	for _, out := range results {
		var all []string
		for _, f := range append(out.More, out.One) {
			text, err := read(t.Context(), f)
			if err != nil {
				t.Error(err)
			}
			all = append(all, f.Name()+":"+text)
		}
		if got := strings.Join(all, " "); got != "upper-one:ONE upper-two:TWO upper-three:THREE upper-four: upper-five:FIVE one:one" {
			t.Error(got)
		}
	}
}

var (
	openFile = node.Define("files/open", func(ctx context.Context, f node.File) (string, error) { return read(ctx, f) }, node.Version(1))

	// countZipped reads in any order, as formats with an index at their end need it.
	countZipped = node.Define("files/zip", func(ctx context.Context, f node.File) (n int, err error) {
		r, err := f.Open(ctx)
		if err != nil {
			return 0, err
		}
		defer r.Close()
		if info, err := r.Stat(); err != nil || info.Size() != f.Size() || info.Name() != f.Name() {
			return 0, fmt.Errorf("%v, %v", info, err)
		}
		z, err := zip.NewReader(r, r.Size())
		if err != nil {
			return 0, err
		}
		return len(z.File), fstest.TestFS(z, "a/b")
	}, node.Version(1))

	// makeFile returns a file of so many random bytes, and their sum as name.
	makeFile = node.Define("files/make", func(ctx context.Context, size int) (node.File, error) {
		data := make([]byte, size)
		rand.NewChaCha8([32]byte{byte(size)}).Read(data)
		return node.Here(ctx).NewFile(fmt.Sprintf("%x", sha256.Sum256(data)), bytes.NewReader(data))
	}, node.Version(1))
)

func checkSum(t testing.TB, f node.File) {
	t.Helper()
	text, err := read(t.Context(), f)
	if sum := fmt.Sprintf("%x", sha256.Sum256([]byte(text))); err != nil || sum != f.Name() {
		t.Errorf("%v has sum %s, %v", f, sum, err)
	}
}

func TestFilesAreReadInAnyOrder(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, name := range []string{"a/b", "c"} {
		w, err := z.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		io.CopyN(w, rand.NewChaCha8([32]byte{}), 5<<20) // two pieces
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	f := newFile(t, c.Node(0), "x.zip", b.String())
	for _, at := range c.Nodes() {
		if n, err := countZipped.Call(t.Context(), c.Node(0), f, node.At(at.ID())); n != 2 || err != nil {
			t.Errorf("%d, %v", n, err)
		}
	}
}

// TestFilesThatAreGone: the call fails at once, with a text that says what to do.
func TestFilesThatAreGone(t *testing.T) {
	c := nodetest.Start(t, 2)
	home := c.Node(0)
	dir := t.TempDir()
	share := func(name string) (node.File, string) {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := home.ShareFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return f, path
	}
	changed, path := share("changed")
	if err := os.WriteFile(path, []byte("CHANGED"), 0o600); err != nil {
		t.Fatal(err)
	}
	vanished, path := share("vanished")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		file       node.File
		here, away string
	}{
		{changed, "changed: the file has changed meanwhile", "n0: " + filepath.Join(dir, "changed") + ": the file has changed meanwhile"},
		{vanished, "no such file", "no such file"},
		{node.File{}, "create it with ShareFile or NewFile", "create it with ShareFile or NewFile"},
	} {
		for i, want := range []string{x.here, x.away} {
			if text, err := openFile.Call(t.Context(), home, x.file, node.At(c.Node(i).ID())); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v at n%d: %q, %v", x.file, i, text, err)
			}
		}
	}
	if _, err := home.ShareFile(dir); err == nil {
		t.Error("a folder is shared")
	}
}

// begun and cut are for makeLater, which makes its file when its home cannot be reached. A test makes them.
var (
	begun, cut chan struct{}

	makeLater = node.Define("files/later", func(ctx context.Context, size int) (node.File, error) {
		begun <- struct{}{}
		<-cut
		return makeFile.Call(ctx, nil, size)
	}, node.Version(1))
)

// TestResultFilesWaitForTheirHome: while it cannot be reached.
func TestResultFilesWaitForTheirHome(t *testing.T) { synctest.Test(t, resultFilesWait) }

func resultFilesWait(t *testing.T) {
	begun, cut = make(chan struct{}), make(chan struct{})
	c := nodetest.Start(t, 2)
	result := makeLater.Go(t.Context(), c.Node(0), 5<<20, node.At(c.Node(1).ID()))
	<-begun
	c.Cut(1)
	close(cut)
	select {
	case <-result.Done():
		t.Error("the result came through a cut")
	case <-time.After(time.Second): // the first try is over
	}
	c.Heal()
	f, err := result.Wait(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c.Kill(1)
	checkSum(t, f)
}

// TestResultFilesOfManyCalls: each outlives the node that made it, whether the garbage collector runs or not.
func TestResultFilesOfManyCalls(t *testing.T) {
	c := nodetest.Start(t, 3, nodetest.Workers(2))
	home := c.Node(0)
	var sizes []int
	for i := range 40 {
		sizes = append(sizes, i*1000)
	}
	made, err := makeFile.MapSlice(t.Context(), home, sizes, node.Avoid(home.ID()))
	if err != nil {
		t.Fatal(err)
	}
	for o := range makeFile.Map(t.Context(), home, slices.Values(sizes), node.Avoid(home.ID())) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
		made = append(made, o.Value)
	}
	c.Kill(1)
	c.Kill(2)
	runtime.GC()
	for _, f := range made {
		checkSum(t, f)
	}
}

// TestAFileOutlivesItsNode: another one has fetched it.
func TestAFileOutlivesItsNode(t *testing.T) { synctest.Test(t, fileOutlives) }

func fileOutlives(t *testing.T) {
	c := nodetest.Start(t, 3)
	f, err := makeFile.Call(t.Context(), c.Node(0), 9<<20)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := openFile.Call(t.Context(), c.Node(0), f, node.At(c.Node(1).ID())); err != nil {
		t.Fatal(err)
	}
	c.Kill(0)
	if text, err := openFile.Call(t.Context(), c.Node(2), f, node.Local()); err != nil || len(text) != 9<<20 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}

func TestANodeAloneHasFiles(t *testing.T) {
	n, err := node.Start(context.WithoutCancel(t.Context()), node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Drain(context.Background())
	f, err := makeFile.Call(t.Context(), n, 5<<20)
	if err != nil {
		t.Fatal(err)
	}
	checkSum(t, f)
	if text, err := openFile.Call(t.Context(), n, f); err != nil || len(text) != 5<<20 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}

var fileID = node.Define("files/id", func(_ context.Context, f node.File) (string, error) { return f.ID(), nil })

// TestCopiesOfAFileHaveOneID, so that a function can keep what it has made of a file.
func TestCopiesOfAFileHaveOneID(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	table, other := newFile(t, c.Node(0), "table", "1,2"), newFile(t, c.Node(0), "table", "1,3")
	ids := make(map[string]bool)
	for _, n := range c.Nodes() {
		for range 2 {
			id, err := fileID.Call(t.Context(), c.Node(0), table, node.At(n.ID()))
			if err != nil {
				t.Fatal(err)
			}
			ids[id] = true
		}
	}
	if !ids[table.ID()] || len(ids) != 1 || ids[other.ID()] || (node.File{}).ID() != "" {
		t.Errorf("%s has %v, and %s", table.ID(), ids, other.ID())
	}
}
