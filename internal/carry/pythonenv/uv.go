package pythonenv

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"
)

// In the cache of uv, the environments of scripts are named after the script and a hash. Those of --with, uvx and pipx are
// named only after hashes, so a command that uses one of them gets them all.

// uvHash is a pattern for the hash in the name of a cached environment.
var uvHash = strings.Repeat("[0-9a-f]", 16)

func (r *Reader) uvCache() string {
	return cmp.Or(r.absolute(r.Getenv("UV_CACHE_DIR")), r.pathVar("XDG_CACHE_HOME", ".cache")+"/uv")
}

// uvEnvironments returns the environments that uv may use for a command.
func (r *Reader) uvEnvironments(words []string) (all []string) {
	for _, word := range words {
		if isFile(r.absolute(word)) {
			all = append(all, r.uvEnvironmentsOfScript(word)...)
		}
	}
	if runsTool(words) || slices.ContainsFunc(words, addsPackages) {
		all = append(all, glob(r.uvCache(), "environments-v*/*/"+uvHash)...)
	}
	if runsTool(words) { // uv prefers the environment of an installed tool
		tools := cmp.Or(r.absolute(r.Getenv("UV_TOOL_DIR")), r.pathVar("XDG_DATA_HOME", ".local/share")+"/uv/tools")
		for _, name := range readNames(tools) {
			if slices.Contains(words, name) {
				all = append(all, filepath.Join(tools, name))
			}
		}
	}
	for _, project := range optionValues(words, "--project", "--directory") {
		all = append(all, filepath.Join(r.absolute(project), ".venv"))
	}
	return all
}

// runsTool reports whether a command line contains uvx, pipx or "uv tool run".
func runsTool(words []string) bool {
	isLauncher := func(word string) bool { return filepath.Base(word) == "uvx" || filepath.Base(word) == "pipx" }
	return slices.ContainsFunc(words, isLauncher) || slices.Contains(optionValues(words, "tool"), "run")
}

// addsPackages reports whether a word is --with or a similar option of "uv run".
func addsPackages(word string) bool {
	return strings.HasPrefix(word, "--with") || strings.HasPrefix(word, "-w")
}

// uvEnvironmentsOfScript returns the cached environments of the scripts that have the same name as the given one.
func (r *Reader) uvEnvironmentsOfScript(script string) []string {
	stem := strings.TrimSuffix(filepath.Base(script), filepath.Ext(script))
	name := strings.Trim(patterns().separators.ReplaceAllString(strings.ToLower(stem), "-"), "-")
	return glob(r.uvCache(), "environments-v*/"+name+"-"+uvHash)
}

// uvEnvironmentsOfProgram returns the environments of a program whose first line starts uv. If a remote command could have
// written that line, its options do not count.
func (r *Reader) uvEnvironmentsOfProgram(program string) []string {
	program = r.resolve(program)
	words := interpreterLine(readBeginning(program))
	if !slices.ContainsFunc(words, func(word string) bool { return filepath.Base(word) == "uv" || filepath.Base(word) == "uvx" }) {
		return nil
	}
	if r.IsWritable(program) {
		return r.uvEnvironmentsOfScript(program)
	}
	return r.uvEnvironments(append(words, program))
}
