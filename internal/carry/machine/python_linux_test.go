package machine

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/base/pack"
	"github.com/filchsched/filch/internal/carry/pythonenv"
	"github.com/filchsched/filch/internal/carry/view/tree"
)

const projectSite = "p/.venv/lib/python3.13/site-packages/"

// buildPython is build for a job that starts after the files exist. "~" stands for HOME in their contents, and the files in bin
// directories are executable.
func buildPython(t *testing.T, project Project, files ...string) *place {
	p := build(t, Project{})
	p.writePython(files...)
	return p.nextJob(project)
}

func (p *place) writePython(files ...string) {
	for _, file := range files {
		p.write(strings.ReplaceAll(file, "~", p.home))
		if name, _, isRegular := strings.Cut(file, "="); isRegular && strings.Contains(name, "bin/") {
			if err := os.Chmod(filepath.Join(p.home, name), 0o755); err != nil {
				p.t.Fatal(err)
			}
		}
	}
}

func (p *place) complete(project Project) Project {
	project.Dir, project.Env = p.project, append(slices.Clone(project.Env), "HOME=~")
	for i, variable := range project.Env {
		project.Env[i] = strings.ReplaceAll(variable, "~", p.home)
	}
	return project
}

// nextJob opens the same files for another job.
func (p *place) nextJob(project Project) *place {
	m, err := Open(p.complete(project))
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { m.Close() })
	return &place{Machine: m, t: p.t, home: p.home, project: p.project}
}

// TestOnlyTheCodeOfAnEditableInstallIsShared checks that a document and a secret beside an editable package cannot be read, for
// each way in which build backends install one.
func TestOnlyTheCodeOfAnEditableInstallIsShared(t *testing.T) {
	const project = "lib/pyproject.toml=[project]\nname = \"My-Lib\"\n"
	finder := projectSite + "e.pth=import __editable___f; __editable___f.install()"
	for name, c := range map[string]struct {
		dir   string
		files []string
	}{
		"src layout":     {"lib/src/", []string{project, projectSite + "e.pth=~/lib/src\n"}},
		"flat layout":    {"lib/", []string{project, projectSite + "e.pth=~/lib"}},
		"egg-info":       {"lib/src/", []string{"lib/pyproject.toml=", "lib/src/x.egg-info/top_level.txt=my_lib\n", projectSite + "e.pth=~/lib/src"}},
		"Poetry's list":  {"lib/", []string{"lib/pyproject.toml=packages = [\n{include = \"my_lib\"}]", projectSite + "e.pth=~/lib"}},
		"Hatch's list":   {"lib/src/", []string{"lib/pyproject.toml=packages = ['src/my_lib']", projectSite + "e.pth=~/lib/src"}},
		"finder":         {"lib/", []string{project, finder, projectSite + "__editable___f.py=MAPPING = {'my_lib': '~/lib/my_lib'}"}},
		"with namespace": {"lib/", []string{project, finder, projectSite + "__editable___f.py=M = {'my_lib': '~/lib/my_lib', 'docs': '~/lib/docs'}"}},
	} {
		t.Run(name, func(t *testing.T) {
			want := map[string]string{"lib/pyproject.toml": "r"}
			files := append(c.files, "p/.venv/pyvenv.cfg=")
			for file, rights := range map[string]string{
				"my_lib/__init__.py": "r", "my_lib/table.csv": "r", "my_lib/.env": "", "my_lib/server.key": "",
				"contract.pdf": "", "docs/plan.md": "", ".env": "", "passwords.py": "", "private/__init__.py": "",
			} {
				files, want[c.dir+file] = append(files, c.dir+file+"=1"), rights
			}
			p := buildPython(t, Project{}, files...)
			p.expect(want)
			for _, file := range []string{"contract.pdf", ".env"} {
				if _, err := p.read(c.dir + file); !errors.Is(err, ErrWithheld) {
					t.Errorf("reading %s: %v", file, err)
				}
			}
			if isOnPath := !slices.Contains(c.files, finder); p.list(c.dir).Partial == isOnPath || !p.list(c.dir+"docs").Partial {
				t.Errorf("the listings are %+v and %+v", p.list(c.dir), p.list(c.dir+"docs"))
			}
		})
	}
}

// TestPDMInstallsEveryPackage checks that the packages of pdm-backend need not be named after their project.
func TestPDMInstallsEveryPackage(t *testing.T) {
	p := buildPython(t, Project{}, "p/.venv/pyvenv.cfg=", projectSite+"e.pth=~/lib/src",
		"lib/pyproject.toml=build-backend = \"pdm.backend\"\n[project]\nname = \"one\"\n",
		"lib/src/one/__init__.py=1", "lib/src/two/__init__.py=1", "lib/src/contract.pdf=1")
	p.expect(map[string]string{"lib/src/one/__init__.py": "r", "lib/src/two/__init__.py": "r", "lib/src/contract.pdf": ""})
}

// TestOfAMesonProjectOnlyTheInstalledFilesAreShared checks too that a plan in the project, which a remote command may have
// written, shares nothing.
func TestOfAMesonProjectOnlyTheInstalledFilesAreShared(t *testing.T) {
	for build, rights := range map[string]string{"lib/build/": "r", "p/build/": ""} {
		p := buildPython(t, Project{}, "p/.venv/pyvenv.cfg=", projectSite+"e.pth=import _lib_editable_loader",
			projectSite+"_lib_editable_loader.py=install('lib', {'lib'}, '~/"+build+"', ['ninja'])",
			build+`meson-info/meson-info.json={"source": "~/lib"}`, build+"build.ninja=build a.o: cc ../src/a.c ../../other/b.h",
			build+`meson-info/intro-install_plan.json={"~/lib/lib/a.py": {}, "~/other/b.py": {}, "~/lib": {}}`,
			"lib/build/a.so=1", "lib/build/meson-logs/meson-log.txt=1",
			"lib/pyproject.toml=", "lib/lib/a.py=1", "lib/src/a.c=1", "lib/contract.pdf=1", "other/b.py=1")
		p.expect(map[string]string{
			"lib/lib/a.py": rights, "lib/build/a.so": rights,
			"lib/src/a.c": "", "lib/contract.pdf": "", "other/b.py": "",
		})
		const logs = "lib/build/meson-logs"
		if rights != "" && (len(p.list(logs).Entries) > 0 || !p.IsDiscarded(filepath.Join(p.home, logs, "new.txt"))) {
			t.Errorf("the logs can be seen, or an import cannot write one: %+v", p.list(logs))
		}
		if listed := p.PythonPaths().Listed; slices.Contains(listed, p.home+"/lib/src") != (rights != "") || slices.Contains(listed, p.home+"/other") {
			t.Errorf("with %s, these directories are listed: %q", build, listed)
		}
	}
}

// TestAnInterpreterBringsItsOwnPrefix starts a Python by its path, in a prefix that no tool has marked as an environment.
func TestAnInterpreterBringsItsOwnPrefix(t *testing.T) {
	p := buildPython(t, Project{Args: []string{"../envs/y/bin/python x.py"}},
		"envs/y/bin/python=", "envs/y/lib/python3.13/os.py=1", "envs/y/notes.txt=1")
	p.expect(map[string]string{"envs/y/lib/python3.13/os.py": "r", "envs/y/notes.txt": ""})
}

// TestEnvironmentsAreFoundWithoutActivation checks each way to start Python, also for a stored job that is opened again.
func TestEnvironmentsAreFoundWithoutActivation(t *testing.T) {
	for line, prefix := range map[string]string{
		"../v/bin/python x.py":        "v",
		"'../my env/bin/pytest' -q":   "my env",
		"tool":                        "tools/venv",
		"uv run My_work.py":           ".cache/uv/environments-v2/my-work-0123456789abcdef",
		"uv run --script bin/job":     ".cache/uv/environments-v2/job-0123456789abcdef",
		"bin/job":                     ".cache/uv/environments-v2/job-0123456789abcdef",
		"with-six":                    ".cache/uv/environments-v2/a/0123456789abcdef",
		"uv run -w six x.py":          ".cache/uv/environments-v2/a/0123456789abcdef",
		"uv tool run ruff":            ".cache/uv/environments-v2/a/0123456789abcdef",
		"uv tool run black":           ".local/share/uv/tools/black",
		"poetry run python x.py":      ".cache/pypoetry/virtualenvs/p-HASH-py3.13",
		"conda run -n sci python":     "forge/envs/sci",
		"conda run --name=far python": "elsewhere/far",
	} {
		t.Run(line, func(t *testing.T) {
			p := build(t, Project{})
			sum := sha256.Sum256([]byte(p.project))
			prefix = strings.Replace(prefix, "HASH", base64.URLEncoding.EncodeToString(sum[:])[:8], 1)
			p.writePython(prefix+"/pyvenv.cfg=home = ~/opt/py/bin", prefix+"/bin/python=", prefix+"/bin/pytest=",
				prefix+"/lib/python3.13/site-packages/e.pth=~/lib", "lib/m.py=1", "p/My_work.py=1",
				"opt/py/bin/python3=", "opt/py/conda-meta/history=", "opt/py/etc/data=1", "opt/py/lib/python3.13/os.py=1",
				"p/bin/job=#!/usr/bin/env -S uv run --script", "bin/with-six=#!/usr/bin/env -S uv run --with six",
				"bin/uv=", "bin/poetry=", "bin/tool=#!~/tools/venv/bin/python", "bin/conda=#!~/forge/bin/python", "forge/conda-meta/history=",
				".conda/environments.txt=~/elsewhere/far\n", "other/pyvenv.cfg=")
			job := p.complete(Project{Env: []string{"PATH=~/bin"}, Args: []string{line}})
			show, err := job.Named(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			p.nextJob(Project{Env: job.Env}).expect(map[string]string{"lib/m.py": "", "opt/py/etc/data": ""})
			for _, next := range []*place{p.nextJob(job), p.nextJob(Project{Env: job.Env, Show: show})} {
				next.expect(map[string]string{prefix + "/pyvenv.cfg": "r", "lib/m.py": "r", "opt/py/etc/data": "r", "other/pyvenv.cfg": ""})
				if next.list(prefix + "/lib").Partial {
					t.Error("the environment cannot be listed")
				}
			}
		})
	}
}

// TestAGeneralDirectoryIsNeverSharedWhole installs Python in HOME and in ~/.local, and names both in a .pth file.
func TestAGeneralDirectoryIsNeverSharedWhole(t *testing.T) {
	for _, prefix := range []string{"", ".local/"} {
		p := buildPython(t, Project{Env: []string{"PATH=~/" + prefix + "bin", "CONDA_PREFIX=~/" + prefix}},
			"p/.venv/pyvenv.cfg=home = ~/"+prefix+"bin", projectSite+"e.pth=~\n~/.local\n~/.local/share\n~/Documents\n/\n",
			prefix+"bin/python3=", prefix+"lib/python3.13/os.py=1", prefix+"conda-meta/history=", prefix+"share/zoneinfo/UTC=1",
			prefix+"share/diary/today=1", prefix+"notes.py=1", "Documents/__init__.py=1")
		p.expect(map[string]string{
			prefix + "lib/python3.13/os.py": "r", prefix + "share/zoneinfo/UTC": "r",
			prefix + "share/diary/today": "", prefix + "notes.py": "", "Documents/__init__.py": "",
		})
		if !p.list(prefix).Partial {
			t.Errorf("~/%s can be listed", prefix)
		}
	}
}

// TestMetadataFromAResultSharesNothing checks each kind of metadata in this job and the next, and after it is installed again.
func TestMetadataFromAResultSharesNothing(t *testing.T) {
	for file, text := range map[string]string{
		projectSite + "e.pth":             "~/private/lib/python3.13",
		projectSite + "__editable___f.py": "MAPPING = {'os': '~/private/lib/python3.13/os'}",
		"p/.venv/pyvenv.cfg":              "home = ~/private/bin",
	} {
		p := buildPython(t, Project{}, "p/.venv/pyvenv.cfg=", projectSite+"f.pth=import __editable___f", "private/bin/python3=", "private/lib/python3.13/os.py=1")
		p.writePython(file + "=" + text)
		home, err := os.OpenRoot(p.home)
		if err != nil {
			t.Fatal(err)
		}
		defer home.Close()
		if err := pythonenv.RecordResult(home, file); err != nil || !pythonenv.IsMetadata(file) {
			t.Fatalf("%s: %v", file, err)
		}
		p.Reuse([]string{"HOME=" + p.home})
		for _, job := range []*place{p, p.nextJob(Project{})} {
			job.expect(map[string]string{"private/lib/python3.13/os.py": ""})
			if ignored := job.PythonPaths().Ignored; !slices.Equal(ignored, []string{filepath.Join(p.home, file)}) {
				t.Errorf("%s: the ignored files are %q", file, ignored)
			}
		}
		if err := home.Rename(file, "old"); err != nil {
			t.Fatal(err)
		}
		p.writePython(file + "=" + text)
		p.Reuse([]string{"HOME=" + p.home})
		p.expect(map[string]string{"private/lib/python3.13/os.py": "r"})
	}
}

// TestAResultCannotLeadToAnotherEnvironment tries links, and the first line of a script in the project.
func TestAResultCannotLeadToAnotherEnvironment(t *testing.T) {
	const otherSite = "other/lib/python3.13/site-packages"
	for _, files := range [][]string{
		{"p/.venv->~/other"},
		{"p/.venv->a/up/../other", "p/a/up->.."},
		{projectSite + "e.pth->~/" + otherSite + "/e.pth", "p/.venv/pyvenv.cfg="},
		{"p/.venv/lib/python3.13/site-packages->~/" + otherSite, "p/.venv/pyvenv.cfg="},
		{"p/bin/tool=#!~/other/bin/python"},
		{"p/bin/tool=#!/usr/bin/env -S uv run --project ~/q", "q/.venv/pyvenv.cfg=", "q/.venv/lib/python3.13/site-packages/e.pth=~/lib"},
	} {
		p := buildPython(t, Project{}, "other/pyvenv.cfg=", otherSite+"/e.pth=~/lib", "lib/m.py=1")
		p.writePython(files...)
		if link, target, isLink := strings.Cut(strings.ReplaceAll(files[0], "~", p.home), "->"); isLink {
			info, err := os.Lstat(filepath.Join(p.home, link))
			if err := errors.Join(err, p.MadeLink(filepath.Join(p.home, link), info, target)); err != nil {
				t.Fatal(err)
			}
		}
		if rights := p.nextJob(Project{Args: []string{"bin/tool"}}).rightsOf("lib/m.py"); rights != "" {
			t.Errorf("%q gives the rights %q", files, rights)
		}
	}
}

// TestASnapshotKeepsWhatPythonNeeds checks that the stored rules allow the listing of the search path, and have the times by
// which uv judges a build.
func TestASnapshotKeepsWhatPythonNeeds(t *testing.T) {
	p := buildPython(t, Project{}, "p/.venv/pyvenv.cfg=", projectSite+"e.pth=~/lib/src", "lib/pyproject.toml=", "lib/src/m.py=1")
	var writer, reader pack.Coder
	writer.Write(nil)
	p.Kept().Code(&writer)
	reader.Read(writer.B)
	var kept Kept
	kept.Code(&reader)
	if reader.Err != nil || !kept.MayRead(p.home+"/lib/src", tree.TypeFolder|0o755) {
		t.Errorf("the search path cannot be listed: %v", reader.Err)
	}
	for _, name := range []string{"lib/pyproject.toml", "lib/src"} {
		want := *p.look(name)
		got := want
		got.BirthTime = 0
		if want.Type() == tree.TypeFile {
			got.CTime = 0
		}
		kept.RestoreTimes(filepath.Join(p.home, name), &got)
		if got != want {
			t.Errorf("restored %+v, want %+v", got, want)
		}
	}
}

// TestAMachineIsReusedOnlyWithTheSameRules changes variables that matter for the rules, and one that does not.
func TestAMachineIsReusedOnlyWithTheSameRules(t *testing.T) {
	p := build(t, Project{Env: []string{"PYTHONPATH=~/lib", "SEED=1"}}, "lib/a.py=")
	home, library := "HOME="+p.home, "PYTHONPATH="+p.home+"/lib"
	if !p.Reuse([]string{home, library, "SEED=2"}) {
		t.Error("another seed needs a new Machine")
	}
	for _, env := range [][]string{{home}, {home, library, "VIRTUAL_ENV=/opt/env"}, {home, library, "HF_HOME=/data"}} {
		if p.Reuse(env) {
			t.Errorf("the Machine is reused with %q", env)
		}
	}
}
