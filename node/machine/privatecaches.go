package machine

import (
	"path"
	"strings"
)

// This file has the rules for caches that members may not read, because they can hold anything from a browser's pages
// to tokens. A command may create files in them, which are not copied back. Changing an existing file is forbidden, as
// it is anywhere else.

// privateCaches are the directories below HOME in which libraries store files without being asked to.
const privateCaches = `.cache .triton .cupy .keras .nv .numba .theano .aesara .pytensor .torch .tilelang .deep_gemm .config/miopen`

// kernelCaches are the directories below HOME that hold only compiled GPU kernels. They are shown as empty, so that a
// library compiles a kernel again instead of being stopped when it reads the home machine's copy.
const kernelCaches = `.triton/cache .cupy/kernel_cache .cache/torch/kernels .cache/torch_extensions .cache/miopen .config/miopen
	.cache/comgr .cache/numba .cache/pycuda .cache/pyopencl .cache/vllm/torch_compile_cache`

// kernelCacheVars are the environment variables that move such a directory.
var kernelCacheVars = []string{"TRITON_CACHE_DIR", "TORCHINDUCTOR_CACHE_DIR", "CUPY_CACHE_DIR", "NUMBA_CACHE_DIR", "CUDA_CACHE_PATH"}

// addPrivateCaches finds the private caches of a user with the given name and environment. It must be called after
// addProjectRoot.
func (s *projectRules) addPrivateCaches(user string, vars map[string]string) {
	private := append(s.belowHome(privateCaches), dedicatedCaches(vars, "XDG_CACHE_HOME")...)
	for _, at := range private {
		at = realPath(at)
		s.privateCacheDirs[at] = !s.isTooBroad(at)
	}
	kernels := append(s.belowHome(kernelCaches), dedicatedCaches(vars, kernelCacheVars...)...)
	for _, temp := range []string{"/tmp", "/var/tmp", vars["TMPDIR"]} {
		if path.IsAbs(temp) {
			kernels = append(kernels, path.Join(temp, "torchinductor_"+user))
		}
	}
	for _, at := range kernels {
		at = realPath(at)
		if !s.isTooBroad(at) && !isWithin(at, s.dir) {
			s.kernelCacheDirs[at], s.toolCacheDirs[at] = true, true
		}
	}
}

// belowHome returns the absolute paths for a list of paths that are relative to HOME.
func (s *projectRules) belowHome(list string) (paths []string) {
	if s.home == "" || s.home == "/" {
		return nil
	}
	for _, name := range strings.Fields(list) {
		paths = append(paths, path.Join(s.home, name))
	}
	return paths
}

// dedicatedCaches returns the directories in the named variables that have "cache" in their names. Users also set these
// variables to directories such as /scratch/ann, in which a new file may be a result.
func dedicatedCaches(vars map[string]string, names ...string) (paths []string) {
	for _, name := range names {
		if at := vars[name]; path.IsAbs(at) && strings.Contains(strings.ToLower(path.Base(at)), "cache") {
			paths = append(paths, at)
		}
	}
	return paths
}

// enclosingDir returns the deepest of dirs that is or contains a path, or "" if there is none.
func enclosingDir(dirs map[string]bool, at string) string {
	for up := range ancestors(at) {
		if dirs[up] {
			return up
		}
	}
	return ""
}

// isPrivateCache implements Machine.IsPrivateCache.
func (r *rules) isPrivateCache(at string) bool {
	_, rights := r.enclosingArea(at)
	isInProject := rights&mayWrite != 0 && rights&mayRead != 0
	return !isInProject && enclosingDir(r.privateCacheDirs, at) != ""
}

// isHiddenKernelCache reports whether a path is in a cache of GPU kernels of which the user has shared no part.
func (r *rules) isHiddenKernelCache(at string) bool {
	cache := enclosingDir(r.kernelCacheDirs, at)
	if cache == "" || r.showAll || r.namedAncestor(cache) != "" {
		return false
	}
	for named := range r.namedPathCounts {
		if isWithin(cache, named) {
			return false
		}
	}
	for area := range r.areas {
		if isWithin(cache, area) {
			return false
		}
	}
	_, rights := r.enclosingArea(cache)
	return rights&mayRead == 0
}
