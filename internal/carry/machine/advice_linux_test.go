package machine

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestAdviceNamesSafeDirectories checks the paths that are advised for --allow-write. In the table, "+" marks a path that a
// command wanted to change. The advice must never be to share a secret.
func TestAdviceNamesSafeDirectories(t *testing.T) {
	p := build(t, Project{}, "results/r1/out=1", "data/s1/x/a=1", "data/s2/x/a=1", "notes=1", "mixed/a=1", "mixed/deep/id_rsa=1", "conf/a=1", "conf/.npmrc=_authToken=abc",
		".ssh/id=1", ".config/tool=1", "p/sitecustomize.py=1")
	for needs, want := range map[string]string{
		"+results/r1.txt":            "results",
		"+results/r1":                "results",
		"+new":                       "new",
		"data/s1/x/a":                "data/s1/x",
		"data/s1":                    "data/s1",
		"data/s1/x/a data/s2/x/a":    "data",
		"data/s1/x/a +results/a":     "data/s1/x results",
		"notes":                      "notes",
		"mixed/a":                    "mixed/a",
		"mixed":                      "",
		"conf/a":                     "conf/a",
		"conf/.npmrc":                "",
		".ssh/id +results/a":         "results",
		".config/tool":               ".config/tool",
		".":                          "",
		"+p/sitecustomize.py":        "p/sitecustomize.py",
		"+results/a +results/r1/out": "results",
	} {
		var all []Need
		for need := range strings.FieldsSeq(needs) {
			at, change := strings.CutPrefix(need, "+")
			all = append(all, Need{filepath.Join(p.home, at), change})
		}
		if got := strings.ReplaceAll(strings.Join(p.Advise(all), " "), p.home+"/", ""); got != want {
			t.Errorf("%s: advised %q, want %q", needs, got, want)
		}
	}
}

// TestANamedVirtualEnvironmentIsInstalled checks that it is readable with its Python, but not writable, also when a stored job is opened again.
func TestANamedVirtualEnvironmentIsInstalled(t *testing.T) {
	p := build(t, Project{}, "py/bin/python3=1", "py/lib/python3.13/os.py=1", "py/other=1", "docs/bin/x=1", "docs/lib/x=1",
		"v/bin/python->../../py/bin/python3", "v/lib/m.py=1", "w/bin/activate=1", "w/lib/m.py=1", "unnamed/pyvenv.cfg=", "unnamed/lib/m.py=1")
	p.write("v/pyvenv.cfg=home = "+p.home+"/py/bin", "w/pyvenv.cfg=home = "+p.home+"/docs/bin")
	args := []string{"../v/bin/python x.py", ". ~/w/bin/activate"}
	want := map[string]string{
		"v/lib/m.py": "r", "v/pyvenv.cfg": "r", "py/bin/python3": "r", "py/lib/python3.13/os.py": "r", "w/lib/m.py": "r", "w/bin/activate": "r",
		"py/other": "", "docs/lib/x": "", "unnamed/lib/m.py": "",
	}
	p.Name(args)
	p.expect(want)

	stored := Project{Dir: filepath.Join(p.home, "p"), Env: []string{"HOME=" + p.home}, Args: args}
	show, err := stored.Named(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	stored.Args, stored.Show = nil, show
	again := *p
	if again.Machine, err = Open(stored); err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	again.expect(want)
}
