package carry

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// A stock is what a node has of the folders of others: contents in its store, and what it knows of their files. So a file comes once, whatever sandboxes, jobs and
// checkouts there are. Without a store each sandbox fetches its own. Its methods may be called concurrently.
type fileCache struct {
	store  *store.Store // nil: there is none
	near   Near         // nil: there are no other peers
	hashes store.Places // by folder and path

	mu       sync.Mutex
	listings map[folderID]*listing // what the homes said last
}

// A Near brings what it can of a file into the store: from those of others that are not farther than the home. From now on it gives members that know key what is there.
type Near func(ctx context.Context, home string, key Key, f store.File, others []string)

// A folderID names a folder of a home.
type folderID struct {
	home   string
	folder Key
}

// maxCachedListings bounds the folders of which a node keeps the list.
const maxCachedListings = 16

func (s *fileCache) lastListing(id folderID) *listing {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listings[id]
}

func (s *fileCache) setListing(id folderID, l *listing) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listings == nil {
		s.listings = make(map[folderID]*listing)
	}
	for other := range s.listings {
		if len(s.listings) < maxCachedListings {
			break
		}
		delete(s.listings, other)
	}
	s.listings[id] = l
}

// cacheKey returns the name by which the contents of a file are known. Those of the home's machine, which have absolute paths, are versions: see versionOf.
func cacheKey(id folderID, e *view.Entry) string {
	name := id.home + string(id.folder[:]) + e.Path
	if path.IsAbs(e.Path) {
		name += "\x00" + e.Link
	} else if e.Version != 0 {
		name += "\x00" + strconv.FormatUint(e.Version, 16)
	}
	return name
}

// knownHashes returns what is in a file, if that is known. Its time is the home's.
func (s *fileCache) knownHashes(id folderID, e *view.Entry) (store.File, bool) {
	return s.hashes.Recall(cacheKey(id, e), e.Size, e.MTime)
}

// largeCachedFiles returns the large files of a folder that are here.
func (s *fileCache) largeCachedFiles(id folderID) (all []view.Entry) {
	l := s.lastListing(id)
	if l == nil {
		return nil
	}
	for i := range l.entries {
		e := &l.entries[i]
		if e.Size < minLocatedSize || !e.Mode.IsRegular() {
			continue
		}
		if _, ok := s.knownHashes(id, e); ok && len(all) < maxReportedFiles {
			all = append(all, *e)
		}
	}
	return all
}

// rememberHashes notes what is in a file; its time is the home's.
func (s *fileCache) rememberHashes(id folderID, e *view.Entry, is store.File) {
	if s.store != nil {
		s.hashes.Remember(cacheKey(id, e), e.MTime, is)
	}
}

// candidates returns pieces that may be a file, the most probable one first. To name them costs less than to fetch it.
func (s *fileCache) candidates(id folderID, e *view.Entry) []store.Hash {
	most := int(min(maxHashPrefixes, e.Size/(2*hashPrefixLen)))
	if s.store == nil || most == 0 {
		return nil
	}
	all := s.store.OfSize(e.Size, most)
	result := view.Entry{Path: strings.TrimPrefix(e.Path, "/"), Size: e.Size, MTime: e.MTime}
	if is, ok := s.knownHashes(id, &result); ok && len(is.Pieces) == 1 { // a command has made it here, and the home's version of it is new
		all = slices.DeleteFunc(all, func(h store.Hash) bool { return h == is.Pieces[0] })
		all = slices.Insert(all, 0, is.Pieces[0])
	}
	return all[:min(len(all), most)]
}

// storePiece puts a piece into the store, if there is room.
func (s *fileCache) storePiece(data []byte) store.Hash {
	if s.store == nil {
		return store.HashOf(data)
	}
	h, _ := s.store.Keep(data) // else it is fetched again
	return h
}

// copyPiece writes a piece that is here to w; false: it is not.
func (s *fileCache) copyPiece(w io.Writer, h store.Hash, size int64) (bool, error) {
	if size == store.PieceSize && h == store.ZeroPiece() {
		return true, writeZeros(w, size)
	}
	if s.store == nil {
		return false, nil
	}
	err := s.store.CopyTo(w, store.File{Size: size, Pieces: []store.Hash{h}})
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// copyFile writes what a command has made to w, so many bytes of a file, and keeps it. Holes are skipped in w.
func (s *fileCache) copyFile(w io.Writer, path string, from, size int64) (is store.File, err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) { // the command has made it so that not even its owner reads it
		if info, bad := os.Lstat(path); bad == nil && os.Chmod(path, info.Mode()|0o400) == nil {
			f, err = os.Open(path)
		}
	}
	if err != nil {
		return is, err
	}
	defer f.Close()
	err = copyPieces(w, f, from, size, func(piece []byte) {
		is.Size += int64(len(piece))
		is.Pieces = append(is.Pieces, s.storePiece(piece))
	})
	return is, err
}
