package sandbox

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
	"syscall"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/store"
)

// A fileCache is a node's cache of files from homes. The contents are in the node's store, and the cache maps paths to
// their hashes. All sandboxes, jobs and checkouts share it, so a file is fetched only once. Without a store, each
// sandbox fetches its own files. Its methods may be called concurrently.
type fileCache struct {
	store       *store.Store // nil if the node has no store
	peerFetcher Near         // fetches parts of files from other peers; nil if that is not possible
	hashes      *store.Index // the hashes of the pieces of each cached file, by cacheKey; nil without a store
	relays      relayTable   // by wire.HomeKey
	relaysByJob relayTable   // the same sources by the keys of recent jobs, for peers of earlier releases

	mu       sync.Mutex
	listings map[folderID]*listing // the latest list of the files in each carried directory
}

// A Near fetches as many pieces of f as it can into the store, from the peers in others that are not farther away than
// the home. From then on, it also serves the stored pieces of f to members that know key.
type Near func(ctx context.Context, home string, key wire.Key, f store.File, others []string)

// A folderID identifies a carried directory of a home.
type folderID struct {
	home   string
	folder wire.Key
}

// maxCachedListings limits the carried directories for which a node caches the list of files.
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

// unload frees the memory of the tables that later commands can restore.
func (s *fileCache) unload() {
	s.mu.Lock()
	s.listings = nil
	s.mu.Unlock()
	if s.hashes != nil {
		s.hashes.Unload()
	}
}

// cacheKey returns the key under which a file's hashes are cached. It includes the file's version, which for the
// absolute paths of machine mode is in Link (see versionedEntry).
func cacheKey(id folderID, e *view.Entry) string {
	name := id.home + string(id.folder[:]) + e.Path
	if path.IsAbs(e.Path) {
		name += "\x00" + e.Link
	} else if e.Version != 0 {
		name += "\x00" + strconv.FormatUint(e.Version, 16)
	}
	return name
}

// knownHashes returns the piece hashes of a file, if they are known. The times of e are by the home's clock.
func (s *fileCache) knownHashes(id folderID, e *view.Entry) (store.File, bool) {
	if s.store == nil {
		return store.File{}, false
	}
	return s.hashes.Recall(cacheKey(id, e), e.Size, e.MTime)
}

// likelyHashes returns the hashes that a large file or a block had when any project of any home had one with the same
// absolute path, size and time. The home has to confirm them.
func (s *fileCache) likelyHashes(e *view.Entry) (store.File, bool) {
	return s.hashes.Recall(e.Path, e.Size, e.MTime)
}

// largeCachedFiles returns the large files of a carried directory that this node has cached.
func (s *fileCache) largeCachedFiles(id folderID) (all []view.Entry) {
	l := s.lastListing(id)
	if l == nil {
		return nil
	}
	for i := range l.entries {
		e := &l.entries[i]
		if e.Size < wire.MinSizeForLocality || !e.Mode.IsRegular() {
			continue
		}
		if _, ok := s.knownHashes(id, e); ok && len(all) < wire.MaxReportedFiles {
			all = append(all, *e)
		}
	}
	return all
}

// rememberHashes records the piece hashes of a file. The times of e are by the home's clock.
func (s *fileCache) rememberHashes(id folderID, e *view.Entry, is store.File) {
	if s.store == nil {
		return
	}
	s.hashes.Remember(cacheKey(id, e), e.MTime, is)
	if path.IsAbs(e.Path) && (e.Size >= wire.LargeFileSize || wire.IsBlockPath(e.Path)) {
		s.hashes.Remember(e.Path, e.MTime, is)
	}
}

// candidateHashes returns the hashes of cached contents that may equal the file e, with the most likely one first. It
// returns so few that sending their hash prefixes costs less than fetching the file.
func (s *fileCache) candidateHashes(id folderID, e *view.Entry) []store.Hash {
	most := int(min(wire.MaxHashPrefixes, e.Size/(2*wire.HashPrefixLen)))
	if s.store == nil || most == 0 {
		return nil
	}
	if wire.IsBlockPath(e.Path) { // nearly all blocks have the same size
		likely, _ := s.likelyHashes(e)
		return likely.Pieces
	}
	all := s.store.OfSize(e.Size, most)
	result := view.Entry{Path: strings.TrimPrefix(e.Path, "/"), Size: e.Size, MTime: e.MTime}
	if is, ok := s.knownHashes(id, &result); ok && len(is.Pieces) == 1 {
		// A command on this node wrote the file, which has a new version at home.
		all = slices.DeleteFunc(all, func(h store.Hash) bool { return h == is.Pieces[0] })
		all = slices.Insert(all, 0, is.Pieces[0])
	}
	return all[:min(len(all), most)]
}

// storePiece puts a piece of a file into the store, if there is space, and returns its hash.
func (s *fileCache) storePiece(data []byte) store.Hash {
	if s.store == nil {
		return store.HashOf(data)
	}
	h, _ := s.store.Keep(data) // after an error, the piece is fetched again when it is needed
	return h
}

// copyPiece writes a cached piece of a file to w. It returns false if the piece is not cached.
func (s *fileCache) copyPiece(w io.Writer, h store.Hash, size int64) (bool, error) {
	if size == store.PieceSize && h == store.ZeroPiece() {
		return true, wire.WriteZeros(w, size)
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

// copyFile copies size bytes of a result file, starting at offset from, to w, and caches them if cache is set. It
// preserves holes.
func (s *fileCache) copyFile(w io.Writer, path string, from, size int64, cache bool) (is store.File, err error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // O_NONBLOCK saves package os four system calls
	if errors.Is(err, fs.ErrPermission) {                          // the command has made the file unreadable even for its owner
		if info, bad := os.Lstat(path); bad == nil && os.Chmod(path, info.Mode()|0o400) == nil {
			f, err = os.Open(path)
		}
	}
	if err != nil {
		return is, err
	}
	defer f.Close()
	err = wire.CopyPieces(w, f, from, size, func(piece []byte) {
		if cache {
			is.Size += int64(len(piece))
			is.Pieces = append(is.Pieces, s.storePiece(piece))
		}
	})
	return is, err
}
