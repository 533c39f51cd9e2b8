package carry

import (
	"path"
	"slices"
	"strings"

	"github.com/filchsched/filch/exec/view/tree"
)

// This file saves round trips on a far link when a program has no trail yet. A program that opens one module of a package,
// or one header of a library, usually opens more of them, and looks into the subdirectories.

const (
	// maxNeighbourBytes limits what one miss prefetches, and maxNeighbourSize limits each file, in bytes.
	maxNeighbourBytes, maxNeighbourSize = 4 << 20, 256 << 10
	// maxNeighbours leaves out directories such as /usr/bin, whose files have nothing to do with each other.
	maxNeighbours = 256
	// The listing of a directory with at most maxSubdirs subdirectories brings their listings along, down to
	// maxSubdirDepth levels, and until there are maxSubdirEntries entries.
	maxSubdirs, maxSubdirDepth, maxSubdirEntries = 32, 2, 1000
	// minPackageDepth is the number of slashes in the shortest path that may be the directory of one package.
	minPackageDepth = 3
)

// neighboursOf returns the small files in the same installed directory as at that have its extension. It returns them only
// once.
func (o *machineClient) neighboursOf(at string) (paths []string) {
	dir, extension := path.Dir(at), path.Ext(at)
	o.mu.Lock()
	defer o.mu.Unlock()
	entries, key := o.listings[dir].Entries, path.Join(dir, "*"+extension)
	if len(entries) > maxNeighbours || o.queuedNeighbours[key] {
		return nil
	}
	o.queuedNeighbours[key] = true
	bytesLeft := int64(maxNeighbourBytes)
	for i := range entries {
		if e := &entries[i]; e.Type() == tree.TypeFile && path.Ext(e.Name) == extension && e.Size <= min(bytesLeft, maxNeighbourSize) {
			paths, bytesLeft = append(paths, path.Join(dir, e.Name)), bytesLeft-e.Size
		}
	}
	return paths
}

// withSubdirs appends the listings of the subdirectories of an installed directory to its own.
func (f *Folder) withSubdirs(top dirUpdate) []dirUpdate {
	all, entriesLeft, depth := []dirUpdate{top}, maxSubdirEntries, strings.Count(top.Path, "/")
	if depth < minPackageDepth || f.servedSnapshot() != nil { // a snapshot might have to ask its origin
		return all
	}
	for i := 0; i < len(all) && strings.Count(all[i].Path, "/") < depth+maxSubdirDepth; i++ {
		subdirs := slices.DeleteFunc(slices.Clone(all[i].Entries), func(e tree.Entry) bool { return e.Type() != tree.TypeFolder || e.Withheld })
		for k := 0; k < len(subdirs) && len(subdirs) <= maxSubdirs && entriesLeft > 0; k++ {
			at := path.Join(all[i].Path, subdirs[k].Name)
			if !f.machine.IsInstalled(at) {
				continue
			}
			// The peer asks again for a listing that is left out, and then learns the reason.
			if listing, err := f.machine.List(at); err == nil && !listing.Missing && !listing.Partial {
				all, entriesLeft = append(all, dirUpdate{Path: at, Folder: listing}), entriesLeft-len(listing.Entries)
			}
		}
	}
	return all
}
