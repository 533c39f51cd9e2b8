package machine

import (
	"maps"
	"path"
	"strings"

	"github.com/filchsched/filch/exec/view/tree"
)

// A right is what a member may do with a path.
type right uint8

const (
	list     right = 1 << iota // see the names in a folder. Without it a member can only ask for one name
	read                       // get the contents of a file
	change                     // make, replace and delete
	everyone                   // list and read only what every user of this machine may
	settled                    // read settings, unless a secret is in them
	own                        // each machine has its own: the path is there, and empty
)

// Permissions in a mode, as stat(2) has it.
const setID, anyExecute, everyoneRead, everyoneFind = 0o6000, 0o111, 0o004, 0o001

// areas are the folders and files of every machine that have rights of their own. Anywhere else members can ask for names, and get no contents.
var areas = map[string]right{
	"/proc": own | list, "/sys": own | list, "/dev": own | list,
	"/etc/hosts": own, "/etc/resolv.conf": own, "/etc/hostname": own,
	"/usr": list | read, "/opt": list | read, "/bin": list | read, "/sbin": list | read, "/snap": list | read,
	"/lib": list | read, "/lib32": list | read, "/lib64": list | read, "/libx32": list | read, "/nix/store": list | read, "/gnu/store": list | read,
	"/etc": list | read | everyone, "/var/lib/dpkg": list | read | everyone, "/var/lib/rpm": list | read | everyone, "/var/lib/texmf": list | read | everyone,
	"/var/lib/ghostscript": list | read | everyone, "/var/lib/gems": list | read | everyone, "/var/cache/fontconfig": list | read | everyone,
	"/tmp": change, "/var/tmp": change,
}

// programs are the folders below HOME in which tools keep programs and packages.
const programs = `.cache/filch-wasm .pyenv .conda .mamba micromamba miniconda3 anaconda3 miniforge3 mambaforge .virtualenvs .local/bin .local/lib .local/pipx .local/share/pipx .local/share/uv .local/share/mise
	.local/share/virtualenvs .local/share/fonts .local/share/pnpm .local/share/man .cargo .rustup go/bin go/pkg sdk .nvm .fnm .volta .npm-global .npm-packages node_modules .yarn .bun .deno
	.asdf .sdkman .jenv .rbenv .rvm .gem .gems .m2/repository .m2/wrapper .gradle/caches .gradle/wrapper .ivy2 .sbt .cache/coursier .cabal .ghcup .stack .opam .juliaup .julia R perl5
	.composer/vendor .config/composer/vendor .dotnet .nuget/packages .nix-profile .guix-profile .linuxbrew .luarocks .mix .hex texmf .fonts .terminfo`

// harmless are settings below HOME that programs read when they start. HasSecret judges their contents, too.
const harmless = `.gitconfig .gitignore .gitignore_global .gitattributes .config/git/config .config/git/ignore .config/git/attributes .npmrc .yarnrc .yarnrc.yml .condarc .mambarc
	.pip/pip.conf .config/pip/pip.conf .pydistutils.cfg .config/go/env .config/uv/uv.toml .config/matplotlib/matplotlibrc .config/fontconfig/fonts.conf .config/ripgrep/config
	.profile .bashrc .bash_profile .bash_aliases .zshenv .zshrc .zprofile .inputrc .dircolors .wgetrc .curlrc .Rprofile .perltidyrc .perlcriticrc
	.clang-format .clang-tidy .editorconfig .latexmkrc .sqliterc .gemrc .tool-versions .python-version .node-version .nvmrc .ruby-version .hgrc .parallel/config .quiltrc`

// caches are folders and files below HOME that tools keep for themselves. What is new in them stays on the node that made it. A member gets a file
// there if it has the name, which is mostly a hash.
const caches = `.cache/filch-wasm .cache/go-build .cache/pip .cache/uv .cache/ccache .ccache .cache/sccache .cache/fontconfig .cache/mesa_shader_cache .cache/mesa_shader_cache_db .cache/matplotlib .cache/node
	.cache/yarn .cache/typescript .cache/pylint .cache/black .cache/golangci-lint .cache/staticcheck .cache/gopls .cache/goimports .cache/zig .cache/deno .cache/node-gyp .cache/R .cache/clang
	.cache/gstreamer-1.0 .cache/ImageMagick .cache/babl .cache/nvidia .nv/ComputeCache .texlive2021 .texlive2022 .texlive2023 .texlive2024 .texlive2025 .texlive2026
	go/pkg/mod go/pkg/sumdb .cargo/registry .cargo/git .cargo/.package-cache .cargo/.package-cache-mutate .cargo/.global-cache .rustup/tmp .rustup/downloads
	.npm .bun/install/cache .nuget/packages .gradle/caches .gradle/native .gradle/notifications .gradle/workers .gradle/.tmp .julia/compiled .julia/logs`

// diaries are caches that tools write all the time. Each machine has its own: a member that had a part of one would find it changed.
const diaries = `.config/go/telemetry .npm/_logs .npm/_update-notifier-last-checked .wget-hsts .gradle/daemon`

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
	areas map[string]right
	named map[string]int  // how often the user has named a path
	all   bool            // the user has named everything
	never map[string]bool // these paths do not travel, even if they are named
	start map[string]bool // folders in PATH, plain
	cache map[string]bool

	toCache map[string]bool // folders around caches: tools make them on the way
}

// newRules returns the rules for the user with a home directory, "" for none. They are without a project.
func newRules(home string) *rules {
	r := &rules{areas: maps.Clone(areas), cache: make(map[string]bool), toCache: make(map[string]bool), named: make(map[string]int), never: make(map[string]bool), start: make(map[string]bool)}
	if home == "" || home == "/" {
		return r
	}
	r.areas[home] = 0
	for _, p := range strings.Fields(programs) {
		r.allow(path.Join(home, p), list|read)
	}
	for _, p := range strings.Fields(harmless) {
		r.allow(path.Join(home, p), settled)
	}
	for _, p := range strings.Fields(diaries) {
		r.areas[path.Join(home, p)] = own | list
	}
	for _, p := range strings.Fields(caches + " " + diaries) {
		r.allow(path.Join(home, p), read)
		r.cache[path.Join(home, p)] = true
		for up := path.Dir(p); up != "."; up = path.Dir(up) {
			r.toCache[path.Join(home, up)] = true
		}
	}
	return r
}

// within reports whether a path is a folder or in it.
func within(dir, at string) bool {
	return dir != "" && (at == dir || dir == "/" || strings.HasPrefix(at, dir) && at[len(dir)] == '/')
}

// above yields a path and the folders that it is in, up to the root.
func above(at string) func(func(string) bool) {
	return func(yield func(string) bool) {
		for yield(at) && at != "/" {
			at = at[:max(strings.LastIndexByte(at, '/'), 1)]
		}
	}
}

// allow gives rights to a path, and to all that is in it, in addition to those that they have.
func (r *rules) allow(at string, rights right) {
	_, has := r.area(at)
	r.areas[at] = has
	for in := range r.areas {
		if within(at, in) {
			r.areas[in] |= rights
		}
	}
}

// area returns the rights of a path by where it is, and the folder from which it has them.
func (r *rules) area(at string) (top string, rights right) {
	for top = range above(at) {
		if rights, ok := r.areas[top]; ok {
			return top, rights
		}
	}
	return "/", 0
}

// naming returns the deepest path around this one that the user has named, "" for none.
func (r *rules) naming(at string) string {
	if len(r.named) > 0 {
		for up := range above(at) {
			if r.named[up] > 0 {
				return up
			}
		}
	}
	return ""
}

// isNever reports whether a path does not travel, whatever the user has named.
func (r *rules) isNever(at string) bool {
	if len(r.never) > 0 || strings.Contains(at, "/.filch") {
		for up := range above(at) {
			if r.never[up] || ours(path.Base(up)) {
				return true
			}
		}
	}
	return false
}

// isReserved reports whether a path has a part that find forbids. named frees what is in it, if that part is in named. The folder top is free.
func (r *rules) isReserved(at, top, named string, folder bool, find func(parts []string, folder bool) int) bool {
	if r.all || at == top {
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

// judge returns what a member may do with a path that has a mode.
func (r *rules) judge(at string, mode uint32) right {
	top, rights := r.area(at)
	if rights&own != 0 {
		return rights
	}
	if r.isNever(at) {
		return 0
	}
	named := r.naming(at)
	if named != "" || r.all {
		rights = rights&^(everyone|settled) | list | read | change
	}
	folder := mode&tree.TypeMask == tree.TypeFolder
	if r.isReserved(at, top, named, folder, secretAt) || rights&everyone != 0 && mode&everyoneRead == 0 {
		rights &^= list | read | settled
	}
	if !folder && mode&setID != 0 && mode&anyExecute != 0 { // a node would run it without its rights
		rights &^= read | settled
	}
	if at == "/" {
		rights |= list
	}
	return rights
}

// looksInside reports whether the contents of a file decide whether it travels.
func (r *rules) looksInside(at string) bool {
	_, rights := r.area(at)
	up, name := path.Split(at)
	return !r.all && r.named[at] == 0 && (rights&settled != 0 || settings.has(plain(path.Base(up)), plain(name)))
}

// mayChange reports whether a result with a mode may take the place of a path, or be made there.
func (r *rules) mayChange(at string, mode uint32) bool {
	top, rights := r.area(at)
	if rights&own != 0 || r.isNever(at) || mode&tree.TypeMask == tree.TypeFile && mode&setID != 0 {
		return false
	}
	if r.all {
		return true
	}
	named := r.naming(at)
	if named == "" && rights&change == 0 {
		return false
	}
	all := plainPath(at)
	for up := range above(at) {
		if r.start[all] && len(named) < len(up) {
			return false
		}
		all = all[:max(strings.LastIndexByte(all, '/'), 0)]
	}
	return !r.isReserved(at, top, named, mode&tree.TypeMask == tree.TypeFolder, startsAt)
}

func plainPath(at string) string {
	parts := strings.Split(at, "/")
	for i, p := range parts {
		parts[i] = plain(p)
	}
	return strings.Join(parts, "/")
}

// isCache reports whether new files of a path stay on the node that made them.
func (r *rules) isCache(at string) bool {
	for up := range above(at) {
		if r.cache[up] || cacheNames[path.Base(up)] {
			return true
		}
	}
	return r.toCache[at]
}
