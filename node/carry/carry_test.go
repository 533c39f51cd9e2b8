package carry

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) {
	proc.Supervise()
	os.Exit(steady.Tests(m).Run())
}

// write makes files with these contents below dir.
func write(t testing.TB, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

func folder(t testing.TB, files map[string]string) (*Folder, string) {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, files)
	f, err := Open(dir, Choice{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f, dir
}

// sourceOf is a peer of a folder.
func sourceOf(t testing.TB, f *Folder) *homeClient {
	s := &homeClient{cache: new(fileCache), dial: func(context.Context, Key) (io.ReadWriteCloser, error) {
		here, there := net.Pipe()
		go func() {
			defer there.Close()
			_ = f.Serve(there)
		}()
		return here, nil
	}}
	t.Cleanup(s.close)
	return s
}

// pathsOf returns what travels.
func pathsOf(all []view.Entry) (paths []string) {
	for _, e := range all {
		if e.Mode != modeOmitted {
			paths = append(paths, e.Path)
		}
	}
	slices.Sort(paths)
	return paths
}

func find(t testing.TB, all []view.Entry, path string) view.Entry {
	t.Helper()
	i := slices.IndexFunc(all, func(e view.Entry) bool { return e.Path == path })
	if i < 0 {
		t.Fatalf("%s is not in the list: %q", path, pathsOf(all))
	}
	return all[i]
}

// TestAPeerGetsWhatIsInTheFolder: names, sizes and contents, but no secrets; and the list only if it is another one.
func TestAPeerGetsWhatIsInTheFolder(t *testing.T) {
	f, dir := folder(t, map[string]string{
		"a.txt": "alpha", "sub/b": "beta", "na\xffme": "", ".env": "PASSWORD=1", ".env.local": "", ".ssh/id": "", ".git/config": "", ".git/hooks/x": "", ".git/HEAD": "ref",
	})
	if err := os.Symlink("a.txt", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	s := sourceOf(t, f)
	list, err := s.list(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	all := list.entries
	if want := []string{".git", ".git/HEAD", "a.txt", "link", "na\xffme", "sub", "sub/b"}; !slices.Equal(pathsOf(all), want) {
		t.Fatalf("%q; want %q", pathsOf(all), want)
	}
	if again, err := s.list(t.Context()); again != list || err != nil {
		t.Errorf("the same list is another one: %v", err)
	}
	var got bytes.Buffer
	if err := s.fetch(t.Context(), find(t, all, "sub/b"), &got); err != nil || got.String() != "beta" {
		t.Errorf("%q, %v", &got, err)
	}
	secret, err := os.Stat(filepath.Join(dir, ".env"))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.fetch(t.Context(), view.Entry{Path: ".env", Size: secret.Size(), MTime: secret.ModTime().UnixNano()}, &got); err == nil {
		t.Error("a secret is given out")
	}
	write(t, dir, map[string]string{"a.txt": "other text"})
	if err := s.fetch(t.Context(), find(t, all, "a.txt"), &got); err == nil || !strings.Contains(err.Error(), "has changed") {
		t.Errorf("a file that has changed: %v", err)
	}
	if again, err := s.list(t.Context()); err != nil || again.sum == list.sum || find(t, again.entries, "a.txt").Size != 10 {
		t.Errorf("a new list is not sent: %v", err)
	}
}

// A fragile connection ends after some bytes.
type fragile struct {
	io.ReadWriteCloser
	left int
}

func (c *fragile) Read(b []byte) (int, error) {
	if c.left == 0 {
		return 0, io.ErrUnexpectedEOF
	}
	n, err := c.ReadWriteCloser.Read(b[:min(len(b), c.left)])
	c.left -= n
	return n, err
}

// TestAFetchGoesOnAfterABreak: at the byte where the connection ended.
func TestAFetchGoesOnAfterABreak(t *testing.T) {
	text := strings.Repeat("0123456789", 10_000)
	f, _ := folder(t, map[string]string{"long": text})
	whole := sourceOf(t, f)
	all, err := whole.list(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	dials := 0
	s := &homeClient{cache: new(fileCache), dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) {
		dials++
		if dials%2 == 0 {
			return nil, io.ErrUnexpectedEOF // it is away
		}
		c, err := whole.dial(ctx, key)
		return &fragile{c, 30_000}, err
	}}
	defer s.close()
	var got bytes.Buffer
	if err := s.fetch(t.Context(), all.entries[0], &got); err != nil || got.String() != text || dials != 7 {
		t.Errorf("%d of %d bytes after %d dials: %v", got.Len(), len(text), dials, err)
	}
}

// TestTooMuchIsNotCarried: the root and a home directory are refused.
func TestTooMuchIsNotCarried(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	for _, dir := range []string{"/", home} {
		if f, err := Open(dir, Choice{}); err == nil {
			f.Close()
			t.Errorf("%s is carried", dir)
		}
	}
}

// A testQueue is a Queue that discards the changes. It calls onStore, unless that is nil, once they have passed all checks.
type testQueue struct{ onStore func() }

func (testQueue) AwaitEarlier([]string) error { return nil }

func (q testQueue) Store(io.Reader) error {
	if q.onStore != nil {
		q.onStore()
	}
	return nil
}

// checkOnlyResults returns the error with which Commit would refuse results, and writes nothing.
func checkOnlyResults(f *Folder, results io.Reader) error {
	data, err := io.ReadAll(results)
	if err == nil {
		_, err = f.Commit(func() io.Reader { return bytes.NewReader(data) }, Policy{Succeeded: true, MayRerun: true, Queue: testQueue{}})
	}
	return err
}

// A change is what a test says of one.
type change struct {
	op         view.Op
	path, text string
	from       string
	mode       fs.FileMode
}

// results packs changes of a command that has seen the folder as it was.
func results(t testing.TB, was []view.Entry, changes ...change) io.Reader {
	t.Helper()
	dir, seen := t.TempDir(), make(map[string]view.Entry)
	for _, e := range resolveHardLinks(was) {
		seen[e.Path] = e
	}
	var all []view.Change
	for _, c := range changes {
		e := view.Entry{Path: c.path, Mode: c.mode | cmp.Or(c.mode.Perm(), 0o644), Size: int64(len(c.text)), MTime: time.Unix(1_700_000_000, 0).UnixNano()}
		if c.op == view.Deleted {
			e = seen[c.path]
		}
		if c.from != "" {
			e.Size = seen[c.from].Size
		}
		if e.Mode.IsRegular() && c.op != view.Deleted && c.from == "" {
			write(t, dir, map[string]string{c.path: c.text})
		}
		all = append(all, view.Change{Entry: e, Op: c.op, From: c.from, Was: seen[c.path], Source: seen[c.from], File: filepath.Join(dir, c.path)})
	}
	var b bytes.Buffer
	if err := (&homeClient{cache: new(fileCache), sendAppends: true}).writeChanges(&b, all); err != nil {
		t.Fatal(err)
	}
	return &b
}

func textOf(dir, name string) string {
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// temporaries are files that Take has left behind.
func temporaries(dir string) (left []string) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, _ error) error {
		if strings.HasPrefix(d.Name(), ".filch") {
			left = append(left, path)
		}
		return nil
	})
	return left
}

func TestResultsComeHome(t *testing.T) {
	f, dir := folder(t, map[string]string{"same": "1", "changed": "2", "gone": "3", "moved": "4", "dir/x": "5"})
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	got, err := f.Take(results(t, was,
		change{op: view.Deleted, path: "dir/x"}, change{op: view.Deleted, path: "dir"}, change{op: view.Deleted, path: "gone"}, change{op: view.Deleted, path: "moved"},
		change{op: view.Changed, path: "changed", text: "two"}, change{op: view.Created, path: "new", mode: fs.ModeDir | 0o755},
		change{op: view.Created, path: "new/file", text: "six"}, change{op: view.Created, path: "new/name", from: "moved"},
		change{op: view.Created, path: ".env", text: "no"}, change{op: view.Created, path: ".ssh", mode: fs.ModeDir | 0o755}, change{op: view.Created, path: ".ssh/id", text: "no"},
	), Policy{Succeeded: true, Name: "1"})
	if err != nil || got.Err() != nil || !slices.Equal(got.Secret, []string{".env", ".ssh"}) {
		t.Fatalf("%+v, %v", got, err)
	}
	after, err := f.Entries()
	if want := []string{"changed", "new", "new/file", "new/name", "same"}; err != nil || !slices.Equal(pathsOf(after), want) {
		t.Errorf("%q, %v; want %q", pathsOf(after), err, want)
	}
	for name, want := range map[string]string{"changed": "two", "new/file": "six", "new/name": "4", "same": "1"} {
		if text := textOf(dir, name); text != want {
			t.Errorf("%s: %q", name, text)
		}
	}
	if e := find(t, after, "changed"); time.Unix(0, e.MTime).Unix() != 1_700_000_000 {
		t.Errorf("its time is %v", time.Unix(0, e.MTime))
	}
	if e := find(t, after, "new"); time.Unix(0, e.MTime).Unix() != 1_700_000_000 {
		t.Errorf("the time that tar has given a folder is %v", time.Unix(0, e.MTime))
	}
	if left := temporaries(dir); len(left) > 0 {
		t.Errorf("left behind: %q", left)
	}
}

// TestCommandsAppendToOneLog: what each has appended is there once, whatever others have appended since it began.
func TestCommandsAppendToOneLog(t *testing.T) {
	f, dir := folder(t, map[string]string{"log": "begin\n", "own": "begin\n"})
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	here, err := os.OpenFile(filepath.Join(dir, "log"), os.O_WRONLY|os.O_APPEND, 0) // a command at home
	if err != nil {
		t.Fatal(err)
	}
	defer here.Close()
	for _, line := range []string{"1\n", "2\n", "3\n"} {
		changes := []change{{op: view.Changed, path: "log", text: "begin\n" + line, mode: fs.ModeAppend}, {op: view.Created, path: "new", text: line, mode: fs.ModeAppend}}
		if line == "3\n" {
			changes = append(changes, change{op: view.Changed, path: "own", text: "begin\nend\n", mode: fs.ModeAppend})
		}
		if err := checkOnlyResults(f, results(t, was, changes...)); err != nil {
			t.Errorf("the appends conflict: %v", err)
		}
		if got, err := f.Take(results(t, was, changes...), Policy{Succeeded: true, Name: line}); err != nil || got.Err() != nil {
			t.Errorf("%+v, %v", got, err)
		}
		if _, err := here.WriteString("home\n"); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"log": "begin\n1\nhome\n2\nhome\n3\nhome\n", "new": "1\n2\n3\n", "own": "begin\nend\n"} {
		if text := textOf(dir, name); text != want {
			t.Errorf("%s: %q, want %q", name, text, want)
		}
	}
	if all, _ := os.ReadDir(dir); len(all) != 3 {
		t.Errorf("%d files: %v", len(all), all)
	}
}

// TestNothingOfOthersIsOverwritten: a file that has changed since the command began keeps its contents, and so does one that the command has deleted.
func TestNothingOfOthersIsOverwritten(t *testing.T) {
	f, dir := folder(t, map[string]string{"log": "1", "old": "2"})
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	mine := results(t, was, change{op: view.Deleted, path: "old"}, change{op: view.Changed, path: "log", text: "1 mine"}, change{op: view.Created, path: "new", text: "mine"}, change{op: view.Created, path: "alike", text: "both"})
	write(t, dir, map[string]string{"log": "1 theirs", "old": "theirs", "new": "theirs", "alike": "both"})
	got, err := f.Take(mine, Policy{Succeeded: true, Name: "7"})
	if err != nil || !slices.Equal(got.Conflict, []string{"log", "new"}) || got.Err() == nil {
		t.Fatalf("%+v, %v", got, err)
	}
	for name, want := range map[string]string{"log": "1 theirs", "old": "theirs", "new": "theirs", "alike": "both", "log.filch-7": "1 mine", "new.filch-7": "mine"} {
		if text := textOf(dir, name); text != want {
			t.Errorf("%s: %q, want %q", name, text, want)
		}
	}
}

// TestNoLinkLeadsASecretHome: neither one that was there nor one that a command has made. Others are followed.
func TestNoLinkLeadsASecretHome(t *testing.T) {
	f, dir := folder(t, map[string]string{".git/hooks/old": "old", "real/x": ""})
	for name, to := range map[string]string{"link": ".git/hooks", "real/up": "../.git", "other": "real", "round": "round", "out": "../../../tmp"} {
		if err := os.Symlink(to, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{"link/new", "link/old", "real/up/hooks/new", "other/up/hooks/new", "real/up/config"} {
		got, err := f.Take(results(t, nil, change{op: view.Created, path: path, text: "new"}), Policy{Succeeded: true, Name: "1"})
		if err != nil || len(got.Secret) != 1 || got.Changed > 0 {
			t.Errorf("%s: %+v, %v", path, got, err)
		}
	}
	if all, err := filepath.Glob(filepath.Join(dir, ".git", "*", "*")); len(all) != 1 || textOf(dir, ".git/hooks/old") != "old" {
		t.Errorf("%q, %v", all, err)
	}
	for _, path := range []string{"round/x", "out/x"} {
		if got, err := f.Take(results(t, nil, change{op: view.Created, path: path, text: "new"}), Policy{Succeeded: true, Name: "1"}); err == nil {
			t.Errorf("%s: %+v", path, got)
		}
	}
	if _, err := f.Take(results(t, nil, change{op: view.Created, path: "other/new", text: "new"}), Policy{Succeeded: true, Name: "1"}); err != nil || textOf(dir, "real/new") != "new" {
		t.Errorf("a link to another folder: %v", err)
	}
}

// TestEachVersionIsKept: each filch exec has a task with the number 1.
func TestEachVersionIsKept(t *testing.T) {
	f, dir := folder(t, map[string]string{"log": "0"})
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"one", "two", "three", "two"} {
		if _, err := f.Take(results(t, was, change{op: view.Changed, path: "log", text: text}), Policy{Succeeded: true, Name: "1"}); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"log": "one", "log.filch-1": "two", "log.filch-1+": "three"} {
		if text := textOf(dir, name); text != want {
			t.Errorf("%s: %q, want %q", name, text, want)
		}
	}
	if all, _ := os.ReadDir(dir); len(all) != 3 {
		t.Errorf("%d files", len(all))
	}
}

// TestHalfAResultChangesNothing: whatever the peer had sent when it vanished. A failed command that has rewritten no file deletes nothing.
func TestHalfAResultChangesNothing(t *testing.T) {
	f, dir := folder(t, map[string]string{"a": "1", "b": "2"})
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	whole, err := io.ReadAll(results(t, was, change{op: view.Deleted, path: "b"}, change{op: view.Changed, path: "a", text: "one"}, change{op: view.Created, path: "c", text: "three"}))
	if err != nil {
		t.Fatal(err)
	}
	for n := range whole {
		_, err := f.Take(bytes.NewReader(whole[:n]), Policy{Succeeded: true, Name: "1"})
		if now, _ := f.Entries(); err == nil || !slices.Equal(now, was) {
			t.Fatalf("after %d of %d bytes: %v, %q", n, len(whole), err, pathsOf(now))
		}
	}
	if _, err := f.Take(results(t, was, change{op: view.Deleted, path: "b"}, change{op: view.Created, path: "d"}), Policy{Name: "1"}); err != nil || textOf(dir, "b") != "2" {
		t.Errorf("a command that has failed deletes a file: %v", err)
	}
	if _, err := f.Take(bytes.NewReader(whole), Policy{Name: "1"}); err != nil || textOf(dir, "a") != "one" {
		t.Errorf("all of it: %v", err)
	}
	if left := temporaries(dir); len(left) > 0 {
		t.Errorf("left behind: %q", left)
	}
}

// TestSecretsHaveOneName: another spelling of a path that is Secret neither goes nor comes.
func TestSecretsHaveOneName(t *testing.T) {
	f, dir := folder(t, map[string]string{"a": "1", ".git/hooks/old": "mine", ".git/x/y": ""})
	for _, path := range []string{".git/./hooks/new", ".git/x/../hooks/new", ".git//hooks/new"} {
		got, err := f.Take(results(t, nil, change{op: view.Created, path: path, text: "no"}), Policy{Succeeded: true, Name: "1"})
		if _, there := os.Stat(filepath.Join(dir, path)); err == nil || there == nil {
			t.Errorf("%s has come: %+v", path, got)
		}
		e := view.Entry{Path: path}
		if _, err := readEntry(bufio.NewReader(bytes.NewReader(appendEntry(nil, &e)))); err == nil {
			t.Errorf("a peer may ask for %s", path)
		}
	}
}

// FuzzTake: results from a member that says anything change nothing outside of the folder, and end.
func FuzzTake(f *testing.F) {
	root, dir := folder(f, map[string]string{"a": "1"})
	was, err := root.Entries()
	if err != nil {
		f.Fatal(err)
	}
	seed, _ := io.ReadAll(results(f, was, change{op: view.Changed, path: "a", text: "one"}, change{op: view.Created, path: "d", mode: fs.ModeDir}))
	f.Add(seed)
	f.Add([]byte("\x01\x04../x\x00\x01\x00\x00"))
	outside := filepath.Dir(dir)
	before, _ := os.ReadDir(outside)
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = root.Take(bytes.NewReader(b), Policy{Succeeded: true, Name: "1"})
		if after, _ := os.ReadDir(outside); len(after) != len(before) {
			t.Fatal("something has changed outside of the folder")
		}
	})
}

func TestDirectoryModeNamesTheSecretsThatItSends(t *testing.T) {
	f, dir := folder(t, map[string]string{"tls/a.key": "1", "unread.key": "2", "public.pem": "3", ".npmrc": "_authToken=abc"})
	warnings := make(chan string, 10)
	f.SetHooks(JobHooks{Warn: func(_ Key, text string) { warnings <- text }})
	all, _ := f.Entries()
	for _, name := range []string{"tls/a.key", "public.pem", "tls/a.key", ".npmrc"} {
		if err := sourceOf(t, f).fetch(t.Context(), find(t, all, name), io.Discard); err != nil {
			t.Fatal(err)
		}
	}
	var advised Choice
	for len(warnings) > 0 {
		advised.Send = append(advised.Send, strings.Split(<-warnings, "'")[1])
	}
	withheld, err := Open(dir, advised)
	if err != nil {
		t.Fatal(err)
	}
	defer withheld.Close()
	all, _ = withheld.Entries()
	if len(advised.Send) != 2 || !slices.Equal(pathsOf(all), []string{"public.pem", "tls", "unread.key"}) {
		t.Errorf("with the advised patterns %q, a peer gets %q", advised.Send, pathsOf(all))
	}
}

func TestRejectedResultsExpire(t *testing.T) {
	dir := t.TempDir()
	for name, days := range map[string]int{keptResultsPrefix + "old": 8, keptResultsPrefix + "new": 6, "other": 8} {
		write(t, dir, map[string]string{name + "/model": ""})
		if err := os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Now().AddDate(0, 0, -days)); err != nil {
			t.Fatal(err)
		}
	}
	RemoveExpiredResults(dir)
	if left, _ := os.ReadDir(dir); len(left) != 2 || left[0].Name() != keptResultsPrefix+"new" || left[1].Name() != "other" {
		t.Errorf("%v remain", left)
	}
}
