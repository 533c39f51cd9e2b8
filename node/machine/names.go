package machine

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
)

// foldName returns one form for all names that may be the same file on some system: without regard to case, to characters that are not seen, and to what
// Windows ignores at the end.
func foldName(name string) string {
	if isFolded(name) {
		return name
	}
	name, _, _ = strings.Cut(name, ":")
	name = strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Cf, r) {
			return -1
		}
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			if 'a' <= other && other <= 'z' { // of several, as for a long s
				return other
			}
		}
		return unicode.ToLower(r)
	}, name)
	return strings.TrimRight(name, " .")
}

func isFolded(name string) bool {
	for i := range len(name) {
		if c := name[i]; c >= 0x80 || c == ':' || 'A' <= c && c <= 'Z' {
			return false
		}
	}
	return name == "" || name[len(name)-1] != ' ' && name[len(name)-1] != '.'
}

// nameSet are those of files or folders, some with that of the folder around them.
type nameSet struct {
	exact              map[[2]string]bool // with the name of the folder, or without
	prefixes, suffixes []string           // from "name*" and "*.name"
}

func newNameSet(all string) (n nameSet) {
	n.exact = make(map[[2]string]bool)
	for _, p := range strings.Fields(all) {
		if prefix, ok := strings.CutSuffix(p, "*"); ok {
			n.prefixes = append(n.prefixes, prefix)
		} else if suffix, ok := strings.CutPrefix(p, "*"); ok {
			n.suffixes = append(n.suffixes, suffix)
		} else {
			folder, name := path.Split(p)
			n.exact[[2]string{strings.TrimSuffix(folder, "/"), name}] = true
		}
	}
	return n
}

// has reports whether a name in a folder is one of them. Both are plain.
func (n *nameSet) has(folder, name string) bool {
	return n.exact[[2]string{"", name}] || n.exact[[2]string{folder, name}] ||
		slices.ContainsFunc(n.prefixes, func(p string) bool { return strings.HasPrefix(name, p) }) ||
		slices.ContainsFunc(n.suffixes, func(p string) bool { return strings.HasSuffix(name, p) })
}

var (
	// secretDirs hold keys, passwords and sessions, with all that is in them.
	secretDirs = newNameSet(`.ssh .gnupg .aws .azure .kube .docker .oci .password-store .pki .mozilla .thunderbird .subversion/auth .terraform.d .minikube kwalletd
		.config/gcloud .config/gh .config/glab-cli .config/hub .config/op .config/rclone .config/sops .config/filch .config/doctl .config/configstore .config/heroku
		.config/google-chrome .config/chromium .config/microsoft-edge .config/bravesoftware .config/vivaldi .config/opera .config/keepassxc .config/bitwarden
		state/filch`)

	secretFiles = newNameSet(`.netrc _netrc .git-credentials git/credentials .pypirc .pgpass .vault-token .htpasswd .dockercfg .dockerconfigjson .s3cfg .boto .terraformrc
		credentials credentials.toml credentials.json credentials.yml credentials.yaml credentials.ini credentials.db credentials.csv credentials.xml credentials.tfrc.json
		huggingface/token rclone.conf id_rsa id_dsa id_ecdsa id_ecdsa_sk id_ed25519 id_ed25519_sk krb5cc* *.key *.p12 *.pfx *.jks *.keystore *.keyring *.kdbx *.ppk
		.credentials .secrets kubeconfig application_default_credentials.json hex.config`)

	// settingsFiles may have a key or a password in them, and travel without: see HasSecret.
	settingsFiles = newNameSet(`.gitconfig git/config .git/config .git/config.worktree .gitmodules .npmrc .yarnrc .yarnrc.yml pip.conf pip.ini .condarc .wgetrc .curlrc .my.cnf
		.bundle/config .m2/settings.xml .gradle/gradle.properties nuget.config .cargo/config .cargo/config.toml .cabal/config *.pem *.p8 *.pk8`)

	// autorunFiles start programs at home without being asked to: those of shells, sessions, editors and debuggers.
	autorunFiles = newNameSet(`.profile .bashrc .bash_profile .bash_login .bash_logout .bash_aliases .zshrc .zshenv .zprofile .zlogin .zlogout .kshrc .mkshrc .cshrc .tcshrc .login .logout
		.xprofile .xinitrc .xsession .xsessionrc .pam_environment .inputrc .vimrc .gvimrc .exrc .nvimrc .nvim.lua .emacs .gdbinit .lldbinit .pythonrc .pythonstartup .rprofile
		.gitconfig .mailcap .forward .procmailrc .screenrc .tmux.conf .dir-locals.el .hg/hgrc usercustomize.py sitecustomize.py`)
	autorunDirs = newNameSet(`.ssh .gnupg .vim .emacs.d .vscode .config/fish .config/autostart .config/systemd .config/environment.d .config/nvim .config/git .config/direnv .husky .githooks`)
)

// secretIndex returns the first part of a path that holds a secret, -1: there is none. dir: the path is a folder.
func secretIndex(parts []string, dir bool) int {
	up := ""
	for i, p := range parts {
		p = foldName(p)
		folder := dir || i < len(parts)-1
		switch {
		case folder && secretDirs.has(up, p), !folder && secretFiles.has(up, p):
			return i
		case strings.HasPrefix(p, ".env") && !isSample(p) && !(i < len(parts)-1 && venvEntries[foldName(parts[i+1])]):
			return i
		}
		up = p
	}
	return -1
}

// isInternalName reports whether a name is that of a file of filch. Members are not told of those.
func isInternalName(name string) bool { return name == ".filch" || strings.HasPrefix(name, ".filch-") }

// venvEntries is what Python makes in a virtual environment, which some call .env.
var venvEntries = map[string]bool{"bin": true, "lib": true, "lib64": true, "include": true, "share": true, "pyvenv.cfg": true}

func isSample(name string) bool {
	switch path.Ext(name) {
	case ".example", ".sample", ".template", ".dist":
		return true
	}
	return false
}

// autorunIndex returns the first part of a path by which a program starts at home without being asked to, -1: there is none. dir: the path is a folder.
func autorunIndex(parts []string, dir bool) int {
	up, git, within := "", -1, false // where the last repository begins, and whether this is in those of its modules
	for i, p := range parts {
		p = foldName(p)
		folder := dir || i < len(parts)-1
		switch {
		case folder && autorunDirs.has(up, p), !folder && autorunFiles.has(up, p), strings.HasPrefix(p, ".envrc"):
			return i
		case git >= 0 && (within || i == git+1) && (p == "hooks" || p == "config" || p == "config.worktree" || p == "commondir"):
			return i
		case !folder && (p == ".git" || p == "git~1" || p == "head" && git < 0): // it names another repository, or makes one of the folder: with hooks
			return i
		case strings.HasSuffix(p, ".git"), p == "git~1":
			git, within = i, false
		case git >= 0 && i == git+1:
			within = p == "modules" || p == "worktrees"
		}
		up = p
	}
	return -1
}

var secretPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?im)-----BEGIN [A-Z ]*PRIVATE KEY|AGE-SECRET-KEY|extraheader\s*=|` +
		`(token|passw(or)?d|secret|_auth|api_?key|access_?key)[a-z_]*["']?(\s*[=:]\s*|>)["']?[^\s"'$<]|` + // a name and its value
		`https?://([^\s/"'@:]*:[^\s/"'@]+|[^\s/"'@:]{20,})@|` + // a user's name alone is mostly shorter than a token
		`^\s*((proxy-)?user\s*[=: ]|BUNDLE_\w+:)\s*"?[^\s:/"]+:[^\s/]`)
})

// HasSecret reports whether settings hold a key, a token or a password.
func HasSecret(text []byte) bool { return secretPattern().Match(text) }
