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

// telemetryCaches are the directories below HOME in which a library keeps usage reports, and which it opens whenever it
// is loaded. They are shown as empty too.
const telemetryCaches = `.cache/Microsoft/DeveloperTools`

// telemetrySession is the file in which onnxruntime numbers those reports. Each machine uses its own.
const telemetrySession = "/tmp/.ses"

// kernelCacheVars maps the environment variables that move such a directory to the names of their libraries.
var kernelCacheVars = map[string]string{
	"TRITON_CACHE_DIR": "triton", "TORCHINDUCTOR_CACHE_DIR": "inductor", "CUPY_CACHE_DIR": "cupy", "NUMBA_CACHE_DIR": "numba", "CUDA_CACHE_PATH": "cuda",
}

// addPrivateCaches finds the private caches of a user with the given name and environment. It must be called after
// addProjectRoot.
func (s *projectRules) addPrivateCaches(user string, vars *variables) {
	private := append(s.belowHome(privateCaches), dedicatedCaches(vars, "XDG_CACHE_HOME")...)
	kernels := append(s.belowHome(kernelCaches), s.belowHome(telemetryCaches)...)
	for name, library := range kernelCacheVars {
		for _, at := range dedicatedCaches(vars, name) {
			if hasInName(at, library) || hasInName(path.Dir(at), library) {
				kernels = append(kernels, at)
			} else { // a directory such as /data/cache has other files too, which must not seem to be missing
				private = append(private, at)
			}
		}
	}
	for _, at := range resolveCaches(private) {
		s.privateCacheDirs[at] = !s.isTooBroad(at)
	}
	for _, temp := range []string{"/tmp", "/var/tmp", vars.get("TMPDIR")} {
		if path.IsAbs(temp) {
			kernels = append(kernels, path.Join(temp, "torchinductor_"+user))
		}
	}
	for _, at := range resolveCaches(kernels) {
		if !s.isTooBroad(at) && !isWithin(at, s.dir) {
			s.kernelCacheDirs[at], s.toolCacheDirs[at] = true, true
		}
	}
}

// IsCacheInHome reports whether a slash-separated path below a home directory is in a cache, on Linux or macOS.
func IsCacheInHome(at string) bool {
	for cache := range strings.FieldsSeq(privateCaches + " " + homeCaches + " " + volatileCaches + " Library/Caches .matplotlib") {
		if isWithin(cache, at) {
			return true
		}
	}
	return HasCacheName(at)
}

// resolveCaches returns the real paths of caches. It omits a link to a directory such as /scratch/ann, whose name
// suggests that it may hold results too.
func resolveCaches(caches []string) (paths []string) {
	for _, at := range caches {
		target := realPath(at)
		if hasInName(target, "cache") || hasInName(target, strings.TrimPrefix(path.Base(at), ".")) {
			paths = append(paths, target)
		}
	}
	return paths
}

// hasInName reports whether the last element of a path contains a word, ignoring case.
func hasInName(at, word string) bool {
	return strings.Contains(strings.ToLower(path.Base(at)), strings.ToLower(word))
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
func dedicatedCaches(vars *variables, names ...string) (paths []string) {
	for _, name := range names {
		if at := vars.get(name); path.IsAbs(at) && hasInName(at, "cache") {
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
