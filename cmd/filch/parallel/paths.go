package parallel

import "strings"

// baseName returns what follows the last slash.
func baseName(v string) string { return v[strings.LastIndexByte(v, '/')+1:] }

// stem returns the base name without its extension.
func stem(v string) string { return withoutExtension(baseName(v)) }

// withoutExtension cuts v at its last dot, unless a slash follows that dot. A leading dot counts too, so ".bashrc"
// becomes empty.
func withoutExtension(v string) string {
	if i := strings.LastIndexAny(v, "./"); i >= 0 && v[i] == '.' {
		return v[:i]
	}
	return v
}

// dirName returns the same result as dirname in Perl's File::Basename. Trailing slashes are ignored ("a/b/" is in "a"),
// and a root of several slashes becomes a single slash.
func dirName(v string) string {
	dir, base := splitPath(v)
	if base == "" {
		dir, _ = splitPath(dir)
	}
	return dir
}

// splitPath cuts v after its last slash, and removes the slashes at the end of the first half, except for one
// at the very start.
func splitPath(v string) (dir, base string) {
	i := strings.LastIndexByte(v, '/')
	if i < 0 {
		return ".", v
	}
	dir, base = strings.TrimRight(v[:i+1], "/"), v[i+1:]
	if dir == "" {
		dir = "/"
	}
	return dir, base
}
