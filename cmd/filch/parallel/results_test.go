package parallel

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestResultsDir(t *testing.T) {
	for _, c := range []struct {
		columns []string
		want    string
	}{
		{[]string{"a"}, "1/a"},
		{[]string{"a", "b/c"}, `1/a/2/b\_c`},
		{[]string{`a\b`, "t\tb"}, `1/a\\b/2/t\tb`},
		{[]string{"é", "*", "x y"}, "1/é/2/*/3/x y"},
		{[]string{"", ".", ".."}, `1/\e/2/\./3/\..`},
		{[]string{"/"}, `1/\_`},
		{[]string{"../x"}, `1/..\_x`},
		{nil, "7"},
	} {
		if got := (&Results{}).dirOf(Row{Seq: 7, Columns: c.columns}); got != c.want {
			t.Errorf("%q: got %q, want %q", c.columns, got, c.want)
		}
	}
}

// TestResultsDirOfSeveralInputs: rows of several inputs count sources, not columns: golden answers of parallel -n2.
func TestResultsDirOfSeveralInputs(t *testing.T) {
	for _, c := range []struct {
		sources int
		columns []string
		want    string
	}{
		{1, []string{"a", "b"}, "1/a/1/b"},
		{2, []string{"a", "1", "a", "2"}, "1/a/2/1/1/a/2/2"},
		{2, []string{"c", "2"}, "1/c/2/2"},
	} {
		if got := (&Results{}).dirOf(Row{Columns: c.columns, Sources: c.sources}); got != c.want {
			t.Errorf("%q of %d sources: got %q, want %q", c.columns, c.sources, got, c.want)
		}
	}
}

// TestParseResults: the name decides which files a row has.
func TestParseResults(t *testing.T) {
	row := Row{Seq: 3, Columns: []string{"d/a.txt"}}
	for name, want := range map[string]string{
		"out": `out/1/d\_a.txt/stdout`, "out/{/.}": "out/a", "o/{#}/": "o/3/stdout", "x_{/}": "x_a.txt", "": "",
	} {
		r, err := ParseResults(name, nil, false)
		if err != nil {
			if name != "" {
				t.Error(err)
			}
			continue
		}
		if got, _, _, err := r.Files(row); got != want || err != nil {
			t.Errorf("%q: got %q, %v, want %q", name, got, err, want)
		}
	}
	r, err := ParseResults("out/{}/", nil, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range []string{"../../x", "..", "a/../../b"} {
		if _, _, _, err := r.Files(Row{Columns: []string{v}}); err == nil {
			t.Errorf("%q leads out of the directory", v)
		}
	}
	for name, table := range map[string]string{"a.csv": "csv", "-.tsv": "tsv", "x/y.json": "json", "csv": ""} {
		if r, err := ParseResults(name, nil, false); err != nil || r.Table != table {
			t.Errorf("%q: %+v, %v", name, r, err)
		}
	}
}

// FuzzResultsName: the result is a single name, stays inside its directory, and is different for different values.
func FuzzResultsName(f *testing.F) {
	f.Add("a", "b")
	f.Add("../..", `..\_..`)
	f.Add("", `\e`)
	f.Add(".", `\.`)
	f.Add(strings.Repeat("x", 300), strings.Repeat("x", 301))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, a, b string) {
		name := ResultsName(a)
		if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00") || len(name) > maxFileNameLength {
			t.Errorf("%q is %q", a, name)
		}
		if a != b && name == ResultsName(b) {
			t.Errorf("%q and %q are both %q", a, b, name)
		}
		path := filepath.Join(dir, name)
		if err := os.Mkdir(path, 0o700); err != nil && !os.IsExist(err) {
			t.Error(err)
		}
		os.Remove(path)
	})
}
