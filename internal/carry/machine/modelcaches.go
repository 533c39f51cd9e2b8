package machine

import (
	"cmp"
	"os"
	"path"
	"slices"
	"strings"
)

// This file finds the paths that Hugging Face's libraries open when they load a cached model. Variables and symbolic
// links can move each of them. A command is stopped at the first, so the advice must name all of them at once.

const (
	// modelCacheVars move a part of the cache out of HF_HOME.
	modelCacheVars = `HF_HUB_CACHE HUGGINGFACE_HUB_CACHE TRANSFORMERS_CACHE SENTENCE_TRANSFORMERS_HOME HF_XET_CACHE
		HF_MODULES_CACHE HF_ASSETS_CACHE`
	// modelCacheEntries match the names that the libraries create in these directories.
	modelCacheEntries = `hub xet assets modules datasets accelerate token stored_tokens .agent_harnesses.json .check_for_*
		models--* datasets--* spaces--* blobs .locks CACHEDIR.TAG version*.txt`
)

// A modelCache holds the real paths of a user's cached models and of the token that is read along with them.
type modelCache struct {
	dirs  []string
	token string
}

// findModelCache locates the cache as huggingface_hub does. It must be called after all flags have been applied.
func (s *projectRules) findModelCache(vars *variables) {
	locate := func(value string) string {
		return realPath(s.absolute(os.Expand(value, vars.get)))
	}
	top := locate(cmp.Or(vars.get("HF_HOME"), path.Join(cmp.Or(vars.get("XDG_CACHE_HOME"), "~/.cache"), "huggingface")))
	s.models.dirs = []string{top, realPath(path.Join(top, "hub"))}
	for name := range strings.FieldsSeq(modelCacheVars) {
		if vars.get(name) != "" {
			s.models.dirs = append(s.models.dirs, locate(vars.get(name)))
		}
	}
	s.models.token = realPath(path.Join(top, "token"))
	if vars.get("HF_TOKEN_PATH") != "" {
		s.models.token = locate(vars.get("HF_TOKEN_PATH"))
	}
	s.hideLogin(s.models.token)
	if s.statePaths[s.models.token] && !s.isState(s.models.token) && !s.isSharedByName(s.models.token) {
		s.areas[s.models.token] = perMachine | mayList // it lies in the project, or in a directory that the user has named
	}
}

// modelState returns the paths for --allow-state with which commands can load cached models, or nil if at is not among
// them.
func (s secretSearch) modelState(at string) (state []string) {
	isNeeded := func(dir string) bool { return isWithin(dir, at) }
	if at != s.models.token && !slices.ContainsFunc(s.models.dirs, isNeeded) {
		return nil
	}
	add := func(part string) {
		if !slices.ContainsFunc(state, func(dir string) bool { return isWithin(dir, part) }) {
			state = append(state, part)
		}
	}
	for _, dir := range slices.Sorted(slices.Values(s.models.dirs)) {
		for _, part := range s.partsOfModelCache(dir) {
			add(part)
		}
	}
	if _, err := os.Lstat(s.models.token); err == nil && !s.isState(s.models.token) {
		add(s.models.token)
	}
	if !slices.ContainsFunc(state, isNeeded) {
		return nil
	}
	return state
}

// partsOfModelCache returns a directory of the cache if it is safe to share. Users also set the variables to directories
// with documents and results, such as /scratch/ann. It then returns only the libraries' own entries.
func (s secretSearch) partsOfModelCache(dir string) (parts []string) {
	entries := readDirLimit(dir, maxSecretSearchEntries)
	for _, entry := range entries {
		if isModelCacheEntry(entry.Name()) {
			parts = append(parts, path.Join(dir, entry.Name()))
		}
	}
	isDedicated := path.Base(dir) == "huggingface" || len(parts) == len(entries)
	if isDedicated && isDirectory(dir) && s.mayBecomeState(dir) {
		return []string{dir}
	}
	return slices.DeleteFunc(parts, func(part string) bool { return !s.mayBecomeState(realPath(part)) })
}

// mayBecomeState reports whether --allow-state would change the rights to a path, and expose no credentials.
func (s secretSearch) mayBecomeState(at string) bool {
	_, rights := s.enclosingArea(at)
	isInProject := rights&mayWrite != 0 && rights&mayRead != 0
	if isInProject || s.isState(at) || s.namedAncestor(at) != "" {
		return false
	}
	if s.isTooBroad(at) || s.isSecret(at) || isWithin(at, s.dir) {
		return false
	}
	return !s.search(at).hasExposed
}

func isModelCacheEntry(name string) bool {
	return slices.ContainsFunc(strings.Fields(modelCacheEntries), func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // the patterns are valid
		return matches
	})
}
