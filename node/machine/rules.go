package machine

import (
	"maps"
	"path"
	"strings"

	"github.com/filchsched/filch/exec/view/tree"
)

// A right is what a member may do with a path.
type access uint8

const (
	mayList         access = 1 << iota // see the names in a folder. Without it a member can only ask for one name
	mayRead                            // get the contents of a file
	mayWrite                           // make, replace and delete
	publicOnly                         // list and read only what every user of this machine may
	mayReadSettings                    // read settings, unless a secret is in them
	perMachine                         // each machine has its own: the path is there, and empty
)

// Permissions in a mode, as stat(2) has it.
const setID, anyExecute, everyoneRead, everyoneSearch = 0o6000, 0o111, 0o004, 0o001

// systemAreas are the folders and files of every machine that have rights of their own. Anywhere else members can ask for names, and get no contents.
var systemAreas = map[string]access{
	"/proc": perMachine | mayList, "/sys": perMachine | mayList, "/dev": perMachine | mayList,
	"/etc/hosts": perMachine, "/etc/resolv.conf": perMachine, "/etc/hostname": perMachine,
	"/usr": mayList | mayRead, "/opt": mayList | mayRead, "/bin": mayList | mayRead, "/sbin": mayList | mayRead, "/snap": mayList | mayRead,
	"/lib": mayList | mayRead, "/lib32": mayList | mayRead, "/lib64": mayList | mayRead, "/libx32": mayList | mayRead, "/nix/store": mayList | mayRead, "/gnu/store": mayList | mayRead,
	"/etc": mayList | mayRead | publicOnly, "/var/lib/dpkg": mayList | mayRead | publicOnly, "/var/lib/rpm": mayList | mayRead | publicOnly, "/var/lib/texmf": mayList | mayRead | publicOnly,
	"/var/lib/ghostscript": mayList | mayRead | publicOnly, "/var/lib/gems": mayList | mayRead | publicOnly, "/var/cache/fontconfig": mayList | mayRead | publicOnly,
	"/tmp": mayWrite, "/var/tmp": mayWrite,
}

// homeProgramDirs are the folders below HOME in which tools keep programs and packages.
const homeProgramDirs = `.cache/filch-wasm .pyenv .conda .mamba micromamba miniconda3 anaconda3 miniforge3 mambaforge .virtualenvs .local/bin .local/lib .local/pipx .local/share/pipx .local/share/uv .local/share/mise
	.local/share/virtualenvs .local/share/fonts .local/share/pnpm .local/share/man .cargo .rustup go/bin go/pkg sdk .nvm .fnm .volta .npm-global .npm-packages node_modules .yarn .bun .deno
	.asdf .sdkman .jenv .rbenv .rvm .gem .gems .m2/repository .m2/wrapper .gradle/caches .gradle/wrapper .ivy2 .sbt .cache/coursier .cabal .ghcup .stack .opam .juliaup .julia R perl5
	.composer/vendor .config/composer/vendor .dotnet .nuget/packages .nix-profile .guix-profile .linuxbrew .luarocks .mix .hex texmf .fonts .terminfo`

// homeSettings are settings below HOME that programs read when they start. HasSecret judges their contents, too.
const homeSettings = `.gitconfig .gitignore .gitignore_global .gitattributes .config/git/config .config/git/ignore .config/git/attributes .npmrc .yarnrc .yarnrc.yml .condarc .mambarc
	.pip/pip.conf .config/pip/pip.conf .pydistutils.cfg .config/go/env .config/uv/uv.toml .config/matplotlib/matplotlibrc .config/fontconfig/fonts.conf .config/ripgrep/config
	.profile .bashrc .bash_profile .bash_aliases .zshenv .zshrc .zprofile .inputrc .dircolors .wgetrc .curlrc .Rprofile .perltidyrc .perlcriticrc
	.clang-format .clang-tidy .editorconfig .latexmkrc .sqliterc .gemrc .tool-versions .python-version .node-version .nvmrc .ruby-version .hgrc .parallel/config .quiltrc`

// homeCaches are folders and files below HOME that tools keep for themselves. What is new in them stays on the node that made it. A member gets a file
// there if it has the name, which is mostly a hash.
const homeCaches = `.cache/filch-wasm .cache/go-build .cache/pip .cache/uv .cache/ccache .ccache .cache/sccache .cache/fontconfig .cache/mesa_shader_cache .cache/mesa_shader_cache_db .cache/matplotlib .cache/node
	.cache/yarn .cache/typescript .cache/pylint .cache/black .cache/golangci-lint .cache/staticcheck .cache/gopls .cache/goimports .cache/zig .cache/deno .cache/node-gyp .cache/R .cache/clang
	.cache/gstreamer-1.0 .cache/ImageMagick .cache/babl .cache/nvidia .nv/ComputeCache .texlive2021 .texlive2022 .texlive2023 .texlive2024 .texlive2025 .texlive2026
	go/pkg/mod go/pkg/sumdb .cargo/registry .cargo/git .cargo/.package-cache .cargo/.package-cache-mutate .cargo/.global-cache .rustup/tmp .rustup/downloads
	.npm .bun/install/cache .nuget/packages .gradle/caches .gradle/native .gradle/notifications .gradle/workers .gradle/.tmp .julia/compiled .julia/logs`

// volatileCaches are caches that tools write all the time. Each machine has its own: a member that had a part of one would find it changed.
const volatileCaches = `.config/go/telemetry .npm/_logs .npm/_update-notifier-last-checked .wget-hsts .gradle/daemon`

// cacheNames are caches in any folder.
var cacheNames = map[string]bool{"__pycache__": true, ".pytest_cache": true, ".mypy_cache": true, ".ruff_cache": true}

// HasCacheName reports whether a slash-separated path is in a directory that is a cache wherever it is.
func HasCacheName(at string) bool {
	for name := range strings.SplitSeq(at, "/") {
		if cacheNames[name] {
			return true
		}
	}
	return false
}

// rules say what a member may see and change of this machine. They go by paths and modes, and open no file. All paths are absolute and free of links.
type rules struct {
	areas    map[string]access
	named    map[string]int  // how often the user has named a path
	showAll  bool            // the user has named everything
	excluded map[string]bool // these paths do not travel, even if they are named
	pathDirs map[string]bool // folders in PATH, plain
	cache    map[string]bool

	cacheParents map[string]bool // folders around caches: tools make them on the way
}

// newRules returns the rules for the user with a home directory, "" for none. They are without a project.
func newRules(home string) *rules {
	r := &rules{areas: maps.Clone(systemAreas), cache: make(map[string]bool), cacheParents: make(map[string]bool), named: make(map[string]int), excluded: make(map[string]bool), pathDirs: make(map[string]bool)}
	if home == "" || home == "/" {
		return r
	}
	r.areas[home] = 0
	for _, p := range strings.Fields(homeProgramDirs) {
		r.allow(path.Join(home, p), mayList|mayRead)
	}
	for _, p := range strings.Fields(homeSettings) {
		r.allow(path.Join(home, p), mayReadSettings)
	}
	for _, p := range strings.Fields(volatileCaches) {
		r.areas[path.Join(home, p)] = perMachine | mayList
	}
	for _, p := range strings.Fields(homeCaches + " " + volatileCaches) {
		r.allow(path.Join(home, p), mayRead)
		r.cache[path.Join(home, p)] = true
		for up := path.Dir(p); up != "."; up = path.Dir(up) {
			r.cacheParents[path.Join(home, up)] = true
		}
	}
	return r
}

// isWithin reports whether a path is a folder or in it.
func isWithin(dir, at string) bool {
	return dir != "" && (at == dir || dir == "/" || strings.HasPrefix(at, dir) && at[len(dir)] == '/')
}

// ancestors yields a path and the folders that it is in, up to the root.
func ancestors(at string) func(func(string) bool) {
	return func(yield func(string) bool) {
		for yield(at) && at != "/" {
			at = at[:max(strings.LastIndexByte(at, '/'), 1)]
		}
	}
}

// allow gives rights to a path, and to all that is in it, in addition to those that they have.
func (r *rules) allow(at string, rights access) {
	_, has := r.area(at)
	r.areas[at] = has
	for in := range r.areas {
		if isWithin(at, in) {
			r.areas[in] |= rights
		}
	}
}

// area returns the rights of a path by where it is, and the folder from which it has them.
func (r *rules) area(at string) (top string, rights access) {
	for top = range ancestors(at) {
		if rights, ok := r.areas[top]; ok {
			return top, rights
		}
	}
	return "/", 0
}

// namedAncestor returns the deepest path around this one that the user has named, "" for none.
func (r *rules) namedAncestor(at string) string {
	if len(r.named) > 0 {
		for up := range ancestors(at) {
			if r.named[up] > 0 {
				return up
			}
		}
	}
	return ""
}

// isExcluded reports whether a path does not travel, whatever the user has named.
func (r *rules) isExcluded(at string) bool {
	if len(r.excluded) > 0 || strings.Contains(at, "/.filch") {
		for up := range ancestors(at) {
			if r.excluded[up] || isInternalName(path.Base(up)) {
				return true
			}
		}
	}
	return false
}

// isRestricted reports whether a path has a part that find forbids. named frees what is in it, if that part is in named. The folder top is free.
func (r *rules) isRestricted(at, top, named string, folder bool, find func(parts []string, folder bool) int) bool {
	if r.showAll || at == top {
		return false
	}
	start := max(strings.LastIndexByte(top, '/'), 0) + 1 // with the name of top: it may be .git
	parts := strings.Split(at[start:], "/")
	n := find(parts, folder)
	if n == 0 && top != "/" {
		if n = find(parts[1:], folder); n >= 0 {
			n++
		}
	}
	if n < 0 {
		return false
	}
	end := start - 1
	for _, p := range parts[:n+1] {
		end += 1 + len(p)
	}
	return len(named) < end
}

// accessTo returns what a member may do with a path that has a mode.
func (r *rules) accessTo(at string, mode uint32) access {
	top, rights := r.area(at)
	if rights&perMachine != 0 {
		return rights
	}
	if r.isExcluded(at) {
		return 0
	}
	named := r.namedAncestor(at)
	if named != "" || r.showAll {
		rights = rights&^(publicOnly|mayReadSettings) | mayList | mayRead | mayWrite
	}
	folder := mode&tree.TypeMask == tree.TypeFolder
	if r.isRestricted(at, top, named, folder, secretIndex) || rights&publicOnly != 0 && mode&everyoneRead == 0 {
		rights &^= mayList | mayRead | mayReadSettings
	}
	if !folder && mode&setID != 0 && mode&anyExecute != 0 { // a node would run it without its rights
		rights &^= mayRead | mayReadSettings
	}
	if at == "/" {
		rights |= mayList
	}
	return rights
}

// needsSecretScan reports whether the contents of a file decide whether it travels.
func (r *rules) needsSecretScan(at string) bool {
	_, rights := r.area(at)
	up, name := path.Split(at)
	return !r.showAll && r.named[at] == 0 && (rights&mayReadSettings != 0 || settingsFiles.has(foldName(path.Base(up)), foldName(name)))
}

// mayChange reports whether a result with a mode may take the place of a path, or be made there.
func (r *rules) mayChange(at string, mode uint32) bool {
	top, rights := r.area(at)
	if rights&perMachine != 0 || r.isExcluded(at) || mode&tree.TypeMask == tree.TypeFile && mode&setID != 0 {
		return false
	}
	if r.showAll {
		return true
	}
	named := r.namedAncestor(at)
	if named == "" && rights&mayWrite == 0 {
		return false
	}
	all := foldPath(at)
	for up := range ancestors(at) {
		if r.pathDirs[all] && len(named) < len(up) {
			return false
		}
		all = all[:max(strings.LastIndexByte(all, '/'), 0)]
	}
	return !r.isRestricted(at, top, named, mode&tree.TypeMask == tree.TypeFolder, autorunIndex)
}

func foldPath(at string) string {
	parts := strings.Split(at, "/")
	for i, p := range parts {
		parts[i] = foldName(p)
	}
	return strings.Join(parts, "/")
}

// isCache reports whether new files of a path stay on the node that made them.
func (r *rules) isCache(at string) bool {
	for up := range ancestors(at) {
		if r.cache[up] || cacheNames[path.Base(up)] {
			return true
		}
	}
	return r.cacheParents[at]
}
