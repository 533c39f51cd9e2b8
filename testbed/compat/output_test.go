//go:build system && unix

package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// TestEmptyAnswersKeepTheirShape compares the answers of two nodes that have never had any work. A list or an object of
// the release must not become null, because scripts iterate over it.
func TestEmptyAnswersKeepTheirShape(t *testing.T) {
	t.Parallel()
	forEach(t, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		old, new := released.up(t, "old", dataDir(t), ""), current.up(t, "new", dataDir(t), "")
		compare := func(what, was, is string) {
			t.Helper()
			before, after := shapeOf(t, what, was), shapeOf(t, what, is)
			for path, kind := range before {
				if now, exists := after[path]; exists && now != kind && (kind == "list" || kind == "object") {
					t.Errorf("%s: %q was a %s, and is now %q", what, path, kind, now)
				}
			}
		}
		for _, route := range routes(t, old) {
			// The routes that are left out stream, need an argument, or name a job.
			if path, ok := strings.CutPrefix(route, "GET /v1/"); ok && path != "watch" && path != "explain" && !strings.Contains(path, "ID") {
				compare(route, get(t, old, "/v1/"+path), get(t, new, "/v1/"+path))
			}
		}
		for _, line := range []string{"jobs", "jobs --runs", "jobs --all", "jobs --state failed", "jobs --all --state failed", "steals", "history", "usage"} {
			words := append(strings.Fields(line), "-o", "json")
			if was := released.command(t, old, words...); json.Valid([]byte(was.out)) {
				compare(line, was.out, current.must(t, new, words...))
				compare(line+" beside the released node", was.out, current.must(t, old, words...))
			}
		}
		if got := current.must(t, new, "jobs", "-o", "json") + get(t, new, "/v1/jobs"); !strings.HasPrefix(got, `[]{"jobs":[]`) {
			t.Errorf("the empty lists of jobs: %s", got)
		}
	})
}

func shapeOf(t *testing.T, what, text string) map[string]string {
	t.Helper()
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%s: %v: %s", what, err, text)
	}
	fields := make(map[string]string)
	shape(fields, "", v)
	return fields
}

// TestLongOutputAcrossReleases checks that long output is either complete or reported as incomplete, whichever of the
// client, the home node and the executing node is the release.
func TestLongOutputAcrossReleases(t *testing.T) {
	t.Parallel()
	forEachWith(t, journals, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		new := current.up(t, "new", dataDir(t), "")
		old := released.up(t, "old", dataDir(t), new.join)
		assemble(t, new, old)
		var whole strings.Builder
		for i := range 100_000 {
			fmt.Fprintln(&whole, i+1)
		}
		ofNew := current.must(t, new, "submit", "--anywhere", "--on", "old", "--", "seq 100000")
		ofOld := current.must(t, old, "submit", "--anywhere", "--on", "new", "--", "seq 100000")
		current.must(t, new, "wait", ofNew, ofOld)
		for _, beside := range []*process{new, old} {
			if got := current.must(t, beside, "logs", ofNew); got+"\n" != whole.String() {
				t.Errorf("through node %s, the output has %d of %d bytes", beside.name, len(got), whole.Len())
			}
		}
		if got := released.must(t, new, "logs", ofNew); !strings.HasPrefix(got, "1\n2\n") || !strings.HasSuffix(got, "\n100000") {
			t.Errorf("the released client prints %d bytes: %.40q", len(got), got)
		}
		if r.has(t, wholeOutput) {
			if got := current.must(t, new, "logs", ofOld); got+"\n" != whole.String() {
				t.Errorf("the released home node returns %d of %d bytes", len(got), whole.Len())
			}
			return
		}
		if got := current.command(t, new, "logs", ofOld); got.code != 255 || !strings.Contains(got.errs, "is incomplete") {
			t.Errorf("the output that the released node has cut: exit %d: %s", got.code, got.errs)
		}
		if got := current.command(t, old, "submit", "--results", "out", "--", "true"); got.code != 255 || !strings.Contains(got.errs, "results") {
			t.Errorf("--results on the released node: exit %d: %s", got.code, got.errs)
		}
	})
}

// TestWholeOutputSurvivesAnUpgradeAndARollback has each version store streams that are too long for the journal, and
// accept a job with --results. The other version must return the streams, and write the files of that job.
func TestWholeOutputSurvivesAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	forEachWith(t, wholeOutput, func(t *testing.T, r release) {
		released, current := r.build(t), thisTree(t)
		whole := strings.Join(numbers(100_000), "\n") + "\n"
		for _, pair := range [][2]built{{released, current}, {current, released}} {
			dir := t.TempDir()
			writer, reader := pair[0].as("", dir), pair[1].as("", dir)
			n := writer.up(t, "home", dataDir(t), "")
			ended := writer.must(t, n, "submit", "--", "seq 0 99999; seq 0 99999 >&2; : {}", ":::", "a", "b")
			writer.must(t, n, "wait", ended)
			writer.must(t, n, "cordon")
			queued := writer.must(t, n, "submit", "--results", "out", "--", "echo", ":::", "c")
			n.kill()

			n = reader.up(t, "home", n.dir, "")
			if got := reader.command(t, n, "logs", "-k", ended); got != (finished{out: whole + whole, errs: whole + whole}) {
				t.Errorf("filch logs exits with %d and prints %d and %d bytes, want %d on each stream: %.200s",
					got.code, len(got.out), len(got.errs), 2*len(whole), got.errs)
			}
			reader.must(t, n, "uncordon")
			reader.must(t, n, "wait", queued)
			if got := readFile(t, filepath.Join(dir, "out/1/c/stdout")); string(got) != "c\n" {
				t.Errorf("the file of --results has %q, want the output c", got)
			}
			n.end(t)
		}
	})
}
