package machine

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// rightsOf returns what members may do with files below HOME: "r" for read, "c" for change.
func (p *place) rightsOf(at string) (rights string) {
	p.t.Helper()
	if _, err := p.read(at); err == nil {
		rights = "r"
	}
	if p.MayChange(filepath.Join(p.home, at), tree.TypeFile|0o644) == nil {
		rights += "c"
	}
	return rights
}

func (p *place) expect(want map[string]string) {
	p.t.Helper()
	for at, rights := range want {
		if got := p.rightsOf(at); got != rights {
			p.t.Errorf("%s: %q, not %q", at, got, rights)
		}
	}
}

// TestCommandLineNamesPaths has words of a command line name what members may read and change.
func TestCommandLineNamesPaths(t *testing.T) {
	all := []string{"inc/a.h=1", "in=1", "my data/x=1", "csv/a.csv=1", "home1=1", "home2=1", "sh1=1", "sh2=1", "if=1", "opt=1", "real/x=1", "link->real", "other=1", "p/.env=1", "p/.env.local=1", "bin/", ".ssh/id_rsa=1", ".ssh/other=1"}
	p := build(t, Project{Args: []string{"-I../inc", "../in", "../my data", "../csv/*.csv", "~/home1", "${HOME}/home2", "cat ../sh1|sort >'../sh2'", "if=../if", "--opt=../opt", "../link/x", ".env", "../bin/new", "../*", "..", "/", "~/.ssh/id_rsa"}}, all...)
	p.write("bin/new=1", "bin/other=1")
	p.expect(map[string]string{"inc/a.h": "rc", "in": "rc", "my data/x": "rc", "csv/a.csv": "rc", "home1": "rc", "home2": "rc", "sh1": "rc", "sh2": "rc", "if": "rc", "opt": "rc", "real/x": "rc",
		"other": "", "p/.env": "rc", "p/.env.local": "c", "bin/new": "rc", "bin/other": "", ".ssh/id_rsa": "rc", ".ssh/other": ""})

	drop := p.Name([]string{"cat", "../other"})
	again := p.Name([]string{"../other"})
	drop()
	drop()
	p.expect(map[string]string{"other": "rc"})
	again()
	p.expect(map[string]string{"other": ""})
}

// TestAWildcardInAnArgumentDoesNotShareTheDirectoryOfTheProgram has command lines that begin with a path.
func TestAWildcardInAnArgumentDoesNotShareTheDirectoryOfTheProgram(t *testing.T) {
	lines := []string{"../tools/run -x '*.txt'", "../tools/run\t2*3", "../tools/run;ls *", "../tools/run|grep a*", "../tools/run<in*",
		"../data/my file*.txt"}
	p := build(t, Project{Args: lines}, "tools/run=1", "tools/other=1", "data/my file1.txt=1")
	p.expect(map[string]string{"tools/run": "rc", "tools/other": "", "data/my file1.txt": "rc"})
}

// TestNamedPathIsReported has a member that knows a path learn that it travels now.
func TestNamedPathIsReported(t *testing.T) {
	p := build(t, Project{Args: []string{"../one/x"}}, "data/x=1", "one/x=1")
	a := p.asker()
	a.learn("one")
	if e := p.look("one/x"); e == nil || e.Withheld {
		t.Error("a named file does not travel")
	}
	p.Name([]string{"../one"}) // now the folder may be listed: it has a name that the asker does not know from the list
	if got := a.ask(); !slices.Equal(got, []string{"one"}) || len(namesOf(a.known[filepath.Join(a.home, "one")])) != 1 {
		t.Errorf("changed: %q", got)
	}
	a.learn("", "data")
	if e := p.look("data/x"); !e.Withheld {
		t.Error("it travels without being named")
	}
	p.Name([]string{"../data"})
	if got := a.ask(); !slices.Contains(got, "data") || a.known[p.home+"/data"].Partial || a.known[p.home+"/data"].Entries[0].Withheld {
		t.Errorf("changed %q: %+v", got, a.known)
	}
}

func TestShow(t *testing.T) {
	p := build(t, Project{Show: []string{"~/data", "../more"}, DataDirs: []string{"/none"}}, "data/x=1", "data/.env=1", "more/x=1", "x=1")
	p.expect(map[string]string{"data/x": "rc", "data/.env": "c", "more/x": "rc", "x": ""})
	p = build(t, Project{Show: []string{"all"}}, "x=1", "p/.env=1", ".ssh/id_rsa=1")
	p.expect(map[string]string{"x": "rc", "p/.env": "rc", ".ssh/id_rsa": "rc"})
}

// TestPrograms has members read the programs that commands find, and what is installed with them, and change none.
func TestPrograms(t *testing.T) {
	p := build(t, Project{Env: []string{"PATH=~/bin:~/tool/bin:~/p/bin:.:~/linked:~", "PYTHONPATH=~/py"}}, "bin/a=1", "tool/bin/a=1", "tool/lib/b=1", "p/bin/a=1", "p/a=1", "py/m.py=1", "store/a=1", "store2/x=1",
		"linked->store", "x=1", ".cargo->store2", "src/tool=1", "src/y=1", "bin/tool->../src/tool")
	p.expect(map[string]string{"bin/a": "r", "tool/bin/a": "r", "tool/lib/b": "r", "p/bin/a": "r", "p/a": "rc", "py/m.py": "r", "store/a": "r", "store2/x": "r", "x": "", "src/tool": "r", "src/y": ""})
}

// TestWhatIsInstalled: a program stays one when a command line names it, and data in HOME does not become one.
func TestWhatIsInstalled(t *testing.T) {
	p := build(t, Project{Args: []string{"/usr/bin/env", "~/data"}}, "p/a=1", "data/b=2", ".cargo/bin/c=3")
	for at, want := range map[string]bool{"/usr/bin/env": true, p.home + "/.cargo/bin/c": true, p.project + "/a": false, p.home + "/data/b": false, "/tmp": false} {
		if got := p.IsInstalled(at); got != want {
			t.Errorf("%s: %v", at, got)
		}
	}
}

// TestANamedSecretTravelsWithASubmittedJob: one of the project's, too; what travels anyway is not listed.
func TestANamedSecretTravelsWithASubmittedJob(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{".env", "in"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p := Project{Dir: dir, Env: []string{"HOME=/nowhere"}, Args: []string{"cat .env in"}}
	if named, err := p.Named(t.Context()); err != nil || len(named) != 1 || filepath.Base(named[0]) != ".env" {
		t.Errorf("%q, %v", named, err)
	}
}

// TestAURLNamesNoPath checks that the host of a URL is not taken for a directory below the root.
func TestAURLNamesNoPath(t *testing.T) {
	p := build(t, Project{}, "data/x=1")
	project := Project{Dir: filepath.Join(p.home, "p"), Env: []string{"HOME=" + p.home}}
	project.Args = []string{"dask worker tls://10.9.0.1:8786 --in=file://" + p.home + "/data/x", "s3://bucket/key"}
	if named, err := project.Named(t.Context()); err != nil || !slices.Equal(named, []string{p.home + "/data/x"}) {
		t.Errorf("the command line names %q: %v", named, err)
	}
}
