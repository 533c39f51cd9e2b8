package carry

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/filchsched/filch/exec/view"
)

// TestAFailedCommandDeletesOnlyAlongWithARewrite delivers the results of a failed command that has deleted the
// write-ahead log of a database. An old log next to a rewritten database would corrupt it.
func TestAFailedCommandDeletesOnlyAlongWithARewrite(t *testing.T) {
	for _, c := range []struct {
		other   change
		deletes bool
	}{
		{change{op: view.Changed, path: "db", text: "new"}, true},
		{change{op: view.Created, path: "out", text: "new"}, false},
		{change{op: view.Changed, path: "db", text: "old and new", mode: fs.ModeAppend}, false},
		{change{op: view.Attributes, path: "db", text: "old", mode: 0o600}, false},
		{change{op: view.Changed, path: "__pycache__/x", text: "new"}, false},
	} {
		for _, atomic := range []bool{false, true} {
			f, dir := folder(t, map[string]string{"db": "old", "db-wal": "rows", "__pycache__/x": ""})
			data := resultsOf(t, f, change{op: view.Deleted, path: "db-wal"}, c.other)
			var err error
			if atomic {
				_, err = f.Commit(data, Policy{Name: "1", MayRerun: true})
			} else {
				_, err = f.Take(data(), Policy{Name: "1"})
			}
			if deleted := textOf(dir, "db-wal") != "rows"; err != nil || deleted != c.deletes {
				t.Errorf("%+v, atomic %v: deleted is %v, error %v", c.other, atomic, deleted, err)
			}
		}
	}
}

// TestAJournalFollowsItsDatabaseAfterAConflict saves the results of a command that cannot run again. One of its two
// databases conflicts, and has to keep its log.
func TestAJournalFollowsItsDatabaseAfterAConflict(t *testing.T) {
	f, dir := folder(t, map[string]string{"a": "old", "a-wal": "rows", "b": "old", "b-wal": "rows", "in": ""})
	data := resultsOf(t, f, change{op: view.Deleted, path: "in"}, change{op: view.Deleted, path: "b-wal"}, change{op: view.Deleted, path: "a-wal"},
		change{op: view.Changed, path: "a", text: "new"}, change{op: view.Changed, path: "b", text: "new"})
	write(t, dir, map[string]string{"b": "theirs"})
	if got, err := f.Commit(data, Policy{Succeeded: true, Name: "1"}); err != nil || len(got.Conflict) != 1 || textOf(dir, "a") != "new" {
		t.Fatalf("%+v, %v", got, err)
	}
	for name, want := range map[string]bool{"a-wal": false, "b-wal": true, "in": true} {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s exists: %v, want %v", name, err == nil, want)
		}
	}
}

// resultsOf encodes changes to the current files of f, in the form that Apply takes.
func resultsOf(t *testing.T, f *Folder, changes ...change) func() io.Reader {
	t.Helper()
	was, err := f.Entries()
	if err != nil {
		t.Fatal(err)
	}
	data, _ := io.ReadAll(results(t, was, changes...))
	return func() io.Reader { return bytes.NewReader(data) }
}
