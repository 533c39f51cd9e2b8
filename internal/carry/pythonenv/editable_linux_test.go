package pythonenv

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestAStartFileNamesAFinder checks that a finder which only a .start file calls leads to its package, unless a result has
// written that file.
func TestAStartFileNamesAFinder(t *testing.T) {
	home, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("HOME", home)
	const site = "venv/lib/python3.15/site-packages/"
	const startFile = site + "lib.start"
	library := filepath.Join(home, "lib/my_lib")
	root, err := os.OpenRoot(home)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	for name, text := range map[string]string{
		"venv/pyvenv.cfg":          "",
		"lib/my_lib/__init__.py":   "",
		startFile:                  "\ufeff# comment\nother:run\n __editable___f:install\r\n",
		site + "__editable___f.py": "MAPPING = {'my_lib': '" + library + "'}",
		site + "other.py":          "PATH = '" + home + "/lib/private'",
		"lib/private/__init__.py":  "",
	} {
		if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := root.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	read := func() Contents {
		never := func(string) bool { return false }
		r := Reader{
			Dir: home, Home: home, IsSystem: never, IsWritable: never,
			Getenv:       func(string) string { return "" },
			IsGeneral:    func(dir string) bool { return dir == home },
			IsResultLink: func(fs.FileInfo, string) bool { return false },
		}
		return r.Read(filepath.Join(home, "venv"))
	}
	if trees := read().Trees; !slices.Contains(trees, library) || slices.Contains(trees, home+"/lib/private") {
		t.Errorf("the environment consists of %q", trees)
	}

	if !IsMetadata(startFile) {
		t.Errorf("%s is not recorded when a result writes it", startFile)
	}
	dir, err := root.OpenRoot(site)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := RecordResult(dir, filepath.Base(startFile)); err != nil {
		t.Fatal(err)
	}
	got := read()
	if slices.Contains(got.Trees, library) || !slices.Equal(got.Ignored, []string{filepath.Join(home, startFile)}) {
		t.Errorf("after a result has written the file, the environment is %+v", got)
	}
}
