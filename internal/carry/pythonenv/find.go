package pythonenv

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"path/filepath"
	"slices"
	"strings"
)

// maxProgramLookups is how many words of a command line are looked up in PATH. Later words are usually inputs.
const maxProgramLookups = 64

// pathVar returns the absolute path in a variable, or else a path below the home directory, or else "".
func (r *Reader) pathVar(name, belowHome string) string {
	if filepath.IsAbs(r.Getenv(name)) {
		return r.Getenv(name)
	}
	if r.Home == "" {
		return ""
	}
	return filepath.Join(r.Home, belowHome)
}

// absolute returns the absolute form of a path on a command line or in a setting.
func (r *Reader) absolute(at string) string {
	if rest, ok := strings.CutPrefix(at, "~/"); ok {
		return filepath.Join(r.Home, rest)
	}
	if at == "" || filepath.IsAbs(at) {
		return at
	}
	return filepath.Join(r.Dir, at)
}

// environments returns the prefixes of those candidates that are environments, in sorted order.
func (r *Reader) environments(candidates []string) (all []string) {
	slices.Sort(candidates)
	for _, at := range slices.Compact(candidates) {
		if at = r.resolve(at); at != "" && (IsManaged(at) || hasInterpreter(at) && isInstallation(at)) {
			all = append(all, at)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// projectDirs returns the working directory and its ancestors in the project.
func (r *Reader) projectDirs() []string {
	all := []string{r.Dir}
	for at := r.Dir; r.ProjectRoot != "" && len(at) > len(r.ProjectRoot); {
		at = filepath.Dir(at)
		all = append(all, at)
	}
	return all
}

// Ambient returns the environments that a script or a makefile may use although the command line does not show it: those that
// are activated, those of the Python in PATH, and those of the project.
func (r *Reader) Ambient() []string {
	candidates := []string{r.Getenv("VIRTUAL_ENV"), r.Getenv("CONDA_PREFIX")}
	for _, name := range []string{"python", "python3"} {
		candidates = append(candidates, r.prefixesOfProgram(r.lookPath(name))...)
	}
	for _, dir := range r.projectDirs() {
		ofProject := cmp.Or(r.Getenv("UV_PROJECT_ENVIRONMENT"), ".venv")
		if !filepath.IsAbs(ofProject) {
			ofProject = filepath.Join(dir, ofProject)
		}
		candidates = append(candidates, ofProject)
		if isFile(dir + "/poetry.lock") {
			candidates = append(candidates, r.poetryEnvironments(dir)...)
		}
	}
	return r.environments(candidates)
}

// NamedBy returns the environments that the words of a command line refer to.
func (r *Reader) NamedBy(words []string) []string {
	var candidates []string
	tools := make(map[string]string) // the paths of programs, by their names
	for i, word := range words {
		at := r.absolute(word)
		if !strings.Contains(word, "/") && i < maxProgramLookups {
			at = cmp.Or(r.lookPath(word), at)
		}
		switch {
		case isDir(at) && filepath.Base(at) == "bin":
			candidates = append(candidates, filepath.Dir(at))
		case isDir(at) && IsManaged(at):
			candidates = append(candidates, at)
		case filepath.Base(filepath.Dir(at)) == "bin" || isExecutable(at):
			candidates = append(candidates, r.prefixesOfProgram(at)...)
			tools[filepath.Base(at)] = at
			candidates = append(candidates, r.uvEnvironmentsOfProgram(at)...)
		}
	}
	if tools["uv"] != "" || tools["uvx"] != "" || tools["pipx"] != "" {
		candidates = append(candidates, r.uvEnvironments(words)...)
	}
	if tools["poetry"] != "" {
		for _, dir := range r.projectDirs() {
			candidates = append(candidates, r.poetryEnvironments(dir)...)
		}
	}
	if conda := cmp.Or(tools["conda"], tools["mamba"], tools["micromamba"]); conda != "" {
		candidates = append(candidates, r.condaEnvironments(conda, words)...)
	}
	return r.environments(candidates)
}

// lookPath returns the path of the program that a shell would start for a name, or "".
func (r *Reader) lookPath(name string) string {
	for _, dir := range filepath.SplitList(r.Getenv("PATH")) {
		if at := r.absolute(filepath.Join(dir, name)); isExecutable(at) {
			return at
		}
	}
	return ""
}

// prefixesOfProgram returns the directories that may be the environment of a program: the one that it is installed in, and
// those to which its link or its first line leads.
func (r *Reader) prefixesOfProgram(program string) []string {
	if program == "" {
		return nil
	}
	dir := filepath.Dir(program)
	prefix := filepath.Dir(dir)
	if filepath.Base(dir) == "bin" && IsManaged(prefix) {
		return []string{prefix}
	}
	if filepath.Base(dir) == "shims" { // pyenv, asdf and mise choose a version when the program starts
		return slices.DeleteFunc(glob(prefix, "versions/* installs/python/*"), func(version string) bool {
			return !isFile(filepath.Join(version, "bin", filepath.Base(program)))
		})
	}
	program = r.resolve(program)
	if program == "" || r.IsWritable(program) { // a remote command could choose the interpreter of such a script
		return nil
	}
	var all []string
	if interpreter := interpreterOf(readBeginning(program)); interpreter != "" {
		all = append(all, filepath.Dir(filepath.Dir(interpreter)))
	}
	if prefix = filepath.Dir(filepath.Dir(program)); IsManaged(prefix) || isInterpreter(program) {
		all = append(all, prefix)
	}
	return all
}

func isInterpreter(program string) bool {
	return strings.HasPrefix(filepath.Base(program), "python") || strings.HasPrefix(filepath.Base(program), "pypy")
}

// interpreterLine returns the words that follow "#!" at the beginning of a script.
func interpreterLine(script string) []string {
	line, _, _ := strings.Cut(script, "\n")
	line, isScript := strings.CutPrefix(line, "#!")
	if !isScript {
		return nil
	}
	return strings.Fields(line)
}

// interpreterOf returns the absolute path of the Python that the beginning of a script names, or "".
func interpreterOf(script string) string {
	if words := interpreterLine(script); len(words) > 0 && filepath.IsAbs(words[0]) && isInterpreter(words[0]) {
		return words[0]
	}
	return ""
}

// optionValues returns the words that follow one of the given options.
func optionValues(words []string, options ...string) (values []string) {
	for i := 1; i < len(words); i++ {
		if slices.Contains(options, words[i-1]) {
			values = append(values, words[i])
		}
	}
	return values
}

// poetryEnvironments returns the environments that Poetry keeps outside a project. Their names contain a hash of its path.
func (r *Reader) poetryEnvironments(project string) []string {
	sum := sha256.Sum256([]byte(project))
	return glob(r.poetryDir(), "*-"+base64.URLEncoding.EncodeToString(sum[:])[:8]+"-py*")
}

// poetryDir returns the directory with the environments of Poetry.
func (r *Reader) poetryDir() string {
	config := readText(r.poetryConfig())
	cache := cmp.Or(r.Getenv("POETRY_CACHE_DIR"), setting(config, "cache-dir"), r.pathVar("XDG_CACHE_HOME", ".cache")+"/pypoetry")
	dir := cmp.Or(r.Getenv("POETRY_VIRTUALENVS_PATH"), setting(config, "path"), "{cache-dir}/virtualenvs")
	return r.absolute(strings.ReplaceAll(dir, "{cache-dir}", cache))
}

func (r *Reader) poetryConfig() string {
	return cmp.Or(r.Getenv("POETRY_CONFIG_DIR"), r.pathVar("XDG_CONFIG_HOME", ".config")+"/pypoetry") + "/config.toml"
}

// condaEnvironments returns the environments that a command of conda or mamba, whose path is program, selects by their names.
func (r *Reader) condaEnvironments(program string, words []string) (all []string) {
	roots := append(r.prefixesOfProgram(program), r.pathVar("MAMBA_ROOT_PREFIX", "micromamba"), r.Home+"/.local/share/mamba", r.Home+"/.conda")
	parents := filepath.SplitList(r.Getenv("CONDA_ENVS_PATH") + ":" + r.Getenv("CONDA_ENVS_DIRS"))
	for _, root := range roots {
		parents = append(parents, filepath.Join(root, "envs"))
	}
	registered := strings.Split(readText(filepath.Join(r.Home, ".conda", "environments.txt")), "\n")
	for _, name := range optionValues(words, "-n", "--name") {
		for _, parent := range parents {
			all = append(all, filepath.Join(parent, filepath.Base(name)))
		}
		for _, prefix := range registered {
			if filepath.Base(prefix) == name {
				all = append(all, prefix)
			}
		}
	}
	return all
}
