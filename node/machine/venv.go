package machine

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// venvPrefix marks a Python virtual environment among the paths that Project.Named returns.
const venvPrefix = "venv:"

// maxVenvConfig bounds the size of pyvenv.cfg, in bytes.
const maxVenvConfig = 64 << 10

// venvOf returns the Python virtual environment that a path refers to: the path is the environment, its bin directory
// or a file in that directory. It returns "" if there is none.
func venvOf(at string, isDir bool) string {
	switch up := filepath.Dir(at); {
	case filepath.Base(up) == "bin":
		at = filepath.Dir(up)
	case !isDir:
		return ""
	case filepath.Base(at) == "bin":
		at = up
	}
	if info, err := os.Stat(filepath.Join(at, "pyvenv.cfg")); err != nil || !info.Mode().IsRegular() || info.Size() > maxVenvConfig {
		return ""
	}
	return at
}

// addVenv lets members read a virtual environment and the Python installation that it is based on. It returns the paths
// whose rights may have changed.
func (s *projectRules) addVenv(venv string) []string {
	if s.venvs == nil {
		s.venvs = make(map[string]bool)
	}
	s.venvs[venv] = true
	if venvOf(venv, true) != venv {
		return nil
	}
	all := append(pythonOf(venv), venv)
	// Allow each entry, because the environment itself counts as a secret if it is called .env.
	for name := range venvEntries {
		all = append(all, filepath.Join(venv, name))
	}
	for _, at := range all {
		s.shareProgramDir(at, false)
	}
	return all
}

// pythonOf returns the directories with the interpreter and the standard library of a virtual environment. A command
// may have written pyvenv.cfg, so the file is trusted only if it names a Python installation.
func pythonOf(venv string) []string {
	config, _ := os.ReadFile(filepath.Join(venv, "pyvenv.cfg"))
	for line := range strings.Lines(string(config)) {
		key, value, _ := strings.Cut(line, "=")
		if value = strings.TrimSpace(value); strings.TrimSpace(key) != "home" || !filepath.IsAbs(value) {
			continue
		}
		bin := realPath(value)
		prefix := filepath.Dir(bin)
		if found, _ := fs.Glob(os.DirFS(prefix), "lib*/py*/os.py"); len(found) > 0 && filepath.Base(bin) == "bin" {
			return []string{bin, filepath.Join(prefix, "lib"), filepath.Join(prefix, "lib64")}
		}
	}
	return nil
}
