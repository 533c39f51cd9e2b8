package machine

import (
	"bytes"
	"crypto/sha256"
	"encoding/gob"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// This file finds the symbolic links in a project. Every run needs them before its first remote command, and a project with a
// Python environment has thousands of directories. The user's cache therefore holds the names of the links and subdirectories in
// each directory, which stay valid until its ctime changes. Every name is examined again, so the cache cannot add a right.

const (
	// maxLinkSearchFiles is how many files of a project are searched for symbolic links.
	maxLinkSearchFiles = 1_000_000
	// minDirsWorthSaving is how many directories a search must have had to read before it saves its outlines.
	minDirsWorthSaving = 100
	// numOutlineFiles limits the files in the cache. Projects that get the same file replace each other's outlines.
	numOutlineFiles = 64
)

// A dirVersion identifies a directory with a certain set of entries.
type dirVersion struct {
	Dev, Ino uint64
	CTime    int64
}

// A dirOutline is the part of a directory's listing that matters for the search.
type dirOutline struct {
	NumEntries     int
	Links, Subdirs []string // sorted
}

// A linkSearch walks through one project.
type linkSearch struct {
	saved, current map[dirVersion]dirOutline // from the cache; for the cache
	localDevice    uint64                    // the project's file system if its times can be relied on, and otherwise 0
	settledBefore  int64                     // a directory with a later ctime could change without getting another
	numFilesLeft   int
	numUnsaved     int // the outlines in current that are not in saved
	links          []string
}

// findLinks returns the targets of the project's symbolic links that lie outside the project. It omits targets that are
// secret or too broad, and links that results have created.
func (s *projectRules) findLinks(made func(link fs.DirEntry, to string) bool) (all []string) {
	for _, at := range linksBelow(s.projectRoot, time.Now()) {
		to, err := os.Readlink(at)
		if err != nil || !filepath.IsAbs(to) && isWithin(s.projectRoot, filepath.Join(filepath.Dir(at), to)) {
			continue
		}
		if info, err := os.Lstat(at); err != nil || made(fs.FileInfoToDirEntry(info), to) {
			continue
		}
		if to, err := filepath.EvalSymlinks(at); err == nil && !isWithin(s.projectRoot, to) && !s.isTooBroad(to) && !s.isSecret(to) {
			all = append(all, to)
		}
	}
	return all
}

// linksBelow returns the paths of the symbolic links in a tree. It skips directories that cannot be read.
func linksBelow(root string, now time.Time) []string {
	search := linkSearch{current: make(map[dirVersion]dirOutline), settledBefore: now.Add(-maxTimeGranularity).UnixNano(), numFilesLeft: maxLinkSearchFiles}
	var st unix.Stat_t
	file, err := outlineFile(root)
	if err == nil && unix.Lstat(root, &st) == nil && isLocalFS(root) {
		search.saved, search.localDevice = loadOutlines(file), st.Dev
	}
	search.visit(root)
	if search.numUnsaved >= minDirsWorthSaving {
		saveOutlines(file, search.current)
	}
	return search.links
}

// visit searches a directory and its subdirectories. It ignores a path that is no directory.
func (s *linkSearch) visit(dir string) {
	var st unix.Stat_t
	if s.numFilesLeft <= 0 || unix.Lstat(dir, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return
	}
	version := dirVersion{st.Dev, st.Ino, st.Ctim.Nano()}
	outline, isSaved := s.saved[version]
	var err error
	if !isSaved {
		outline, err = readOutline(dir)
	}
	if err == nil && version.Dev == s.localDevice && version.CTime < s.settledBefore {
		s.current[version] = outline
		if !isSaved {
			s.numUnsaved++
		}
	}
	s.numFilesLeft -= outline.NumEntries
	for _, name := range outline.Links {
		s.links = append(s.links, dir+"/"+name)
	}
	for _, name := range outline.Subdirs {
		s.visit(dir + "/" + name)
	}
}

// readOutline reads a directory. After an error, the outline has the entries that could be read.
func readOutline(dir string) (outline dirOutline, err error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return outline, err
	}
	defer f.Close()
	entries, err := f.ReadDir(-1) // os.ReadDir would sort the files too
	for _, e := range entries {
		switch e.Type() {
		case fs.ModeSymlink:
			outline.Links = append(outline.Links, e.Name())
		case fs.ModeDir:
			outline.Subdirs = append(outline.Subdirs, e.Name())
		}
	}
	slices.Sort(outline.Links)
	slices.Sort(outline.Subdirs)
	outline.NumEntries = len(entries)
	return outline, err
}

// outlineFile returns the path of the file in the user's cache that holds the outlines of a project.
func outlineFile(root string) (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "filch", "outlines", fmt.Sprint(sha256.Sum256([]byte(root))[0]%numOutlineFiles)), err
}

// loadOutlines returns the outlines in a file, or none if it is missing or damaged.
func loadOutlines(file string) (all map[dirVersion]dirOutline) {
	data, _ := os.ReadFile(file) // the length is checked
	if len(data) < sha256.Size || sha256.Sum256(data[sha256.Size:]) != [sha256.Size]byte(data) {
		return nil
	}
	if gob.NewDecoder(bytes.NewReader(data[sha256.Size:])).Decode(&all) != nil {
		return nil
	}
	for _, outline := range all {
		if slices.ContainsFunc(outline.Links, isNoName) || slices.ContainsFunc(outline.Subdirs, isNoName) {
			return nil
		}
	}
	return all
}

// isNoName reports whether a text cannot be the name of an entry in a directory.
func isNoName(text string) bool {
	return text == "." || text == ".." || text == "/" || filepath.Base(text) != text
}

// saveOutlines writes a hash and then the outlines. The hash reveals a write that has failed or was mixed with another.
func saveOutlines(file string, all map[dirVersion]dirOutline) {
	var encoded bytes.Buffer
	if gob.NewEncoder(&encoded).Encode(all) == nil && os.MkdirAll(filepath.Dir(file), 0o700) == nil {
		sum := sha256.Sum256(encoded.Bytes())
		_ = os.WriteFile(file, append(sum[:], encoded.Bytes()...), 0o600)
	}
}
