package machine

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// A path that is shared for reading cannot be changed, even if a command line names it, and its secrets stay hidden.
func TestReadOnlyPaths(t *testing.T) {
	home, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	project := filepath.Join(home, "work", "project")
	if err := os.MkdirAll(project, 0o755); err != nil {
		t.Fatal(err)
	}
	at := func(name string) string { return filepath.Join(home, name) }
	p := Project{
		Dir: project, Env: []string{"HOME=" + home, "PYTHONPATH=" + filepath.Join(project, "input/lib")}, Args: []string{"fit", at("data/a.csv"), at("store")},
		Show: []string{ReadOnly("~/data"), at("data/cache"), ReadOnly("~/work"), ReadOnly("input"), ReadOnly("~/.Renviron"), ReadOnly("~/store/raw")},
	}
	if p.Show, err = p.Named(t.Context()); err != nil {
		t.Fatal(err)
	}
	scope, err := p.scope()
	if err != nil {
		t.Fatal(err)
	}
	kept := scope.exportRules(nil)
	const file = tree.TypeFile | 0o644
	for _, c := range []struct {
		name               string
		mayRead, mayChange bool
	}{
		{"data/a.csv", true, false},
		{"data/new", true, false},
		{"data/.ssh/id_rsa", false, false},
		{"data/cache/a", true, true},
		{"store/raw/a", true, false},
		{"store/b", true, true},
		{"work/other/a", true, false},
		{"work/project/a", true, true},
		{"work/project/input/a", true, false},
		{"work/project/input/lib/a", true, false},
		{".Renviron", true, false},
	} {
		if mayRead, mayChange := kept.MayRead(at(c.name), file), kept.MayChange(at(c.name), file); mayRead != c.mayRead || mayChange != c.mayChange {
			t.Errorf("%s: members may read it: %t, and change it: %t", c.name, mayRead, mayChange)
		}
	}
	if !slices.Contains(kept.Whole, at("data")) || kept.IsInstalled(at("data/a.csv")) {
		t.Errorf("a snapshot holds %q, and must hold the data as the user's files", kept.Whole)
	}
}

// TestRules holds the table "What a member may see and change".
func TestRules(t *testing.T) {
	const home, project = "/home/ann", "/home/ann/src/p"
	r := newRules(home)
	r.allow(project, mayList|mayRead|mayWrite)
	r.allow("/data/linked", mayList|mayRead)
	r.searchPathDirs[project+"/node_modules/.bin"] = true
	r.excluded["/home/ann/src/p/state"] = true
	for _, at := range []string{"/home/ann/data", "/home/ann/.aws", "/home/ann/out/new", project + "/.env.local", project + "/sub/.git", project + "/vendor/.git/hooks", "/etc/shadow", "/home/ann/state"} {
		r.namedPathCounts[at]++
	}
	const file, secretFile, program, setuid, dir, closedDir = 0o100644, 0o100600, 0o100755, 0o104755, 0o040755, 0o040700
	for _, test := range []struct {
		at   string
		mode uint32
		want string // l: listed, r: read, s: settings, c: changed
	}{
		{"/", dir, "l"},
		{"/usr", dir, "lr"}, {"/usr/lib/x.so", file, "lr"}, {"/usr/lib/private", secretFile, "lr"}, {"/usr/bin/sudo", setuid, "l"}, {"/usr/bin/crontab", 0o102755, "l"},
		{"/opt/app/.env", file, ""}, {"/opt/app/lib.so", program, "lr"}, {"/usrlocal", dir, ""}, {"/lib64/ld.so", program, "lr"},
		{"/etc/passwd", file, "lr"}, {"/etc/shadow.old", 0o100640, ""}, {"/etc/ssl/private", 0o040710, ""}, {"/etc/shadow", 0o100640, "lrc"}, {"/etc/sudoers.d", 0o040750, ""},
		{"/etc/hosts", file, ""}, {"/proc", dir, "l"}, {"/proc/1/environ", file, "l"}, {"/dev/sda", file, "l"},
		{"/var/log/syslog", file, ""}, {"/srv/x", file, ""}, {"/home/bob", dir, ""}, {"/home/bob/x", file, ""}, {"/run/user/1000/bus", file, ""}, {"/root/x", file, ""},

		// the project
		{project, dir, "lrc"}, {project + "/a.c", file, "lrc"}, {project + "/d", closedDir, "lrc"}, {project + "x/a.c", file, ""}, {"/home/ann/src", dir, ""}, {"/home/ann/src/q/a.c", file, ""},
		{project + "/.env", file, "c"}, {project + "/.ENV", file, "c"}, {project + "/.env.production", file, "c"}, {project + "/.en\u200dv", file, "c"}, {project + "/.\u017f\u017fh/x", file, ""}, {project + "/.env .", file, "c"},
		{project + "/.env::$DATA", file, "c"}, {project + "/.env.example", file, "lrc"}, {project + "/.env/lib/python3/os.py", file, "lrc"}, {project + "/.env/prod", file, "c"},
		{project + "/.env.local", file, "lrc"}, {project + "/.envs/prod", file, "c"}, {project + "/environment.yml", file, "lrc"},
		{project + "/.ssh/config", file, ""}, {project + "/certs/id_rsa", file, "c"}, {project + "/certs/id_rsa.pub", file, "lrc"}, {project + "/x.P12", file, "c"}, {project + "/tls/server.key", file, "c"}, {project + "/secrets.py", file, "lrc"},
		{project + "/aws/credentials", file, "c"}, {project + "/aws/credentials/doc.go", file, "lrc"}, {project + "/.netrc", file, "c"}, {project + "/.gnupg", dir, ""},
		{project + "/s", setuid, "l"}, {project + "/state/identity", file, ""},

		// what starts programs at home
		{project + "/.git", dir, "lrc"}, {project + "/.git/HEAD", file, "lrc"}, {project + "/.git/objects/ab/cd", file, "lrc"},
		{project + "/.git", file, "lr"}, {project + "/.GIT", file, "lr"}, {project + "/.git", 0, "lr"}, {project + "/.git/hooks", dir, "lr"}, {project + "/.git/hooks/pre-commit", program, "lr"},
		{project + "/.git/config", file, "lr"}, {project + "/.Git/Config", file, "lr"}, {project + "/git~1/config", file, "lr"}, {project + "/.git/config.worktree", file, "lr"},
		{project + "/.git/modules/x/hooks/a", file, "lr"}, {project + "/.git/refs/heads/hooks", file, "lrc"}, {project + "/.git/commondir", file, "lr"}, {project + "/out/HEAD", file, "lr"}, {project + "/.hg/hgrc", file, "lr"}, {project + "/bare.git/hooks/update", file, "lr"},
		{project + "/hooks/a", file, "lrc"}, {project + "/config", file, "lrc"}, {project + "/.bashrc", file, "lr"}, {project + "/.envrc", file, ""}, {project + "/.vscode/tasks.json", file, "lr"},
		{project + "/node_modules/.bin/tsc", file, "lr"}, {project + "/NODE_modules/.bin/tsc", file, "lr"}, {project + "/node_modules/x/tsc", file, "lrc"},
		{project + "/sub/.git/hooks/a", file, "lr"}, {project + "/vendor/.git/hooks/a", file, "lrc"}, {project + "/vendor/.git/config", file, "lr"},

		// HOME
		{home, dir, ""}, {home + "/notes", file, ""}, {home + "/.ssh/id_rsa", file, ""}, {home + "/.bash_history", file, ""}, {home + "/.config/gcloud/x", file, ""}, {home + "/.local/share/keyrings/x", file, ""},
		{home + "/.cargo/bin/rg", program, "lr"}, {home + "/.cargo/credentials.toml", file, ""}, {home + "/.pyenv/versions/3/bin/python", program, "lr"}, {home + "/go/pkg/mod/x.go", file, "lr"},
		{home + "/go/src/x.go", file, ""}, {home + "/.gitconfig", file, "s"}, {home + "/.npmrc", file, "s"}, {home + "/.git-credentials", file, ""}, {home + "/.netrc", file, ""},
		{home + "/.cache/go-build", dir, "r"}, {home + "/.cache/go-build/ab/ab12", file, "r"}, {home + "/.cache/mozilla/x", file, ""},

		// what the user has named
		{home + "/data", dir, "lrc"}, {home + "/data/model.bin", file, "lrc"}, {home + "/data/.env", file, "c"}, {home + "/database", file, ""}, {home + "/data/.bashrc", file, "lr"},
		{home + "/.aws/credentials", file, "lrc"}, {home + "/out/new", file, "lrc"}, {home + "/out/other", file, ""},
		{"/data/linked/x", file, "lr"}, {"/data/linked/.env", file, ""}, {"/data/x", file, ""},
		{"/tmp/x", file, "c"}, {"/tmp/x", setuid, ""}, {"/tmp", dir, "c"},
	} {
		got := ""
		rights := r.accessTo(test.at, test.mode)
		for _, one := range []struct {
			right access
			name  string
		}{{mayList, "l"}, {mayRead, "r"}, {mayReadSettings, "s"}} {
			if rights&one.right != 0 {
				got += one.name
			}
		}
		if r.mayChange(test.at, test.mode) {
			got += "c"
		}
		if got != test.want {
			t.Errorf("%s (%o): %q, not %q", test.at, test.mode, got, test.want)
		}
	}
}

func TestRulesForAll(t *testing.T) {
	r := newRules("/home/ann")
	r.showAll = true
	r.excluded["/home/ann/.local/state/filch"] = true
	for at, want := range map[string]bool{"/home/ann/.ssh/id_rsa": true, "/srv/x": true, "/etc/shadow": true, "/home/ann/.local/state/filch/identity": false, "/srv/.filch-proof-x": false} {
		if got := r.accessTo(at, tree.TypeFile|0o600)&mayRead != 0; got != want {
			t.Errorf("%s: read %v", at, got)
		}
		if got := r.mayChange(at, tree.TypeFile|0o600); got != want {
			t.Errorf("%s: changed %v", at, got)
		}
	}
}

func TestCaches(t *testing.T) {
	r := newRules("/home/ann")
	for at, want := range map[string]bool{
		"/home/ann/.cache/go-build/ab/x": true, "/home/ann/src/p/__pycache__/m.pyc": true, "/home/ann/.cache/huggingface/x": false, "/home/ann/src/p/m.py": false, "/home/ann/go/pkg/mod/cache/lock": true, "/": false,
		"/home/ann/.config": true, "/home/ann/.config/go": true, "/home/ann/.config/x": false, "/home/ann": false, "/home": false,
	} {
		if r.isCache(at) != want {
			t.Errorf("%s: %v", at, !want)
		}
	}
}

func TestSecretsInSettings(t *testing.T) {
	for text, want := range map[string]bool{
		"[user]\n\tname = Ann\n\temail = ann@example.org\n\tsigningkey = 0xABCDEF\n[credential]\n\thelper = store\n":        false,
		"[remote \"origin\"]\n\turl = git@github.com:a/b.git\n\tfetch = +refs/heads/*:refs/remotes/origin/*\n":              false,
		"\turl = ssh://git@github.com/a/b.git\n\turl = https://github.com/a/b.git\n\turl = https://ann@bitbucket.org/a/b\n": false,
		"\turl = https://ann:pass@example.org/a.git":                                                                        true,
		"\turl = https://ghp_0123456789abcdefghij0123456789abcdef@github.com/a/b.git":                                       true,
		"[http \"https://github.com/\"]\n\textraheader = AUTHORIZATION: basic eA==":                                         true,
		"[github]\n\ttoken = abc": true, "//registry.npmjs.org/:_authToken=npm_abc": true, "//registry.npmjs.org/:_authToken=${NPM_TOKEN}": false, "_auth=abc": true,
		"registry=https://registry.npmjs.org/\nsave-exact=true": false, "export AWS_SECRET_ACCESS_KEY=abc": true, "export PATH=$HOME/bin:$PATH\nalias ll='ls -l'": false,
		"index-url = https://u:p@pypi.example.org/simple": true, "<password>x</password>": true, "-----BEGIN CERTIFICATE-----\nabc": false,
		"-----BEGIN RSA PRIVATE KEY-----\nabc": true, "-----BEGIN PRIVATE KEY-----": true, "user = ann:secret": true, "user = ann": false, "BUNDLE_GEMS__EXAMPLE__ORG: \"ann:pw\"": true,
	} {
		if HasSecret([]byte(text)) != want {
			t.Errorf("%v is wrong: %s", !want, strings.TrimSpace(text))
		}
	}
}
