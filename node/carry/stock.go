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
type stock struct {
	store *store.Store // nil: there is none
	near  Near         // nil: there are no other peers
	known store.Places // by folder and path

	mu    sync.Mutex
	lists map[folderID]*listing // what the homes said last
}

// A Near brings what it can of a file into the store: from those of others that are not farther than the home. From now on it gives members that know key what is there.
type Near func(ctx context.Context, home string, key Key, f store.File, others []string)

// A folderID names a folder of a home.
type folderID struct {
	home   string
	folder Key
}

// maxLists bounds the folders of which a node keeps the list.
const maxLists = 16

func (s *stock) listed(id folderID) *listing {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lists[id]
}

func (s *stock) list(id folderID, l *listing) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lists == nil {
		s.lists = make(map[folderID]*listing)
	}
	for other := range s.lists {
		if len(s.lists) < maxLists {
			break
		}
		delete(s.lists, other)
	}
	s.lists[id] = l
}

// nameOf returns the name by which the contents of a file are known. Those of the home's machine, which have absolute paths, are versions: see versionOf.
func nameOf(id folderID, e *view.Entry) string {
	name := id.home + string(id.folder[:]) + e.Path
	if path.IsAbs(e.Path) {
		name += "\x00" + e.Link
	} else if e.Version != 0 {
		name += "\x00" + strconv.FormatUint(e.Version, 16)
	}
	return name
}

// recall returns what is in a file, if that is known. Its time is the home's.
func (s *stock) recall(id folderID, e *view.Entry) (store.File, bool) {
	return s.known.Recall(nameOf(id, e), e.Size, e.MTime)
}

// large returns the large files of a folder that are here.
func (s *stock) large(id folderID) (all []view.Entry) {
	l := s.listed(id)
	if l == nil {
		return nil
	}
	for i := range l.entries {
		e := &l.entries[i]
		if e.Size < worthMoving || !e.Mode.IsRegular() {
			continue
		}
		if _, ok := s.recall(id, e); ok && len(all) < maxNews {
			all = append(all, *e)
		}
	}
	return all
}

// remember notes what is in a file; its time is the home's.
func (s *stock) remember(id folderID, e *view.Entry, is store.File) {
	if s.store != nil {
		s.known.Remember(nameOf(id, e), e.MTime, is)
	}
}

// like returns pieces that may be a file, the most probable one first. To name them costs less than to fetch it.
func (s *stock) like(id folderID, e *view.Entry) []store.Hash {
	most := int(min(maxBeginnings, e.Size/(2*beginning)))
	if s.store == nil || most == 0 {
		return nil
	}
	all := s.store.OfSize(e.Size, most)
	result := view.Entry{Path: strings.TrimPrefix(e.Path, "/"), Size: e.Size, MTime: e.MTime}
	if is, ok := s.recall(id, &result); ok && len(is.Pieces) == 1 { // a command has made it here, and the home's version of it is new
		all = slices.DeleteFunc(all, func(h store.Hash) bool { return h == is.Pieces[0] })
		all = slices.Insert(all, 0, is.Pieces[0])
	}
	return all[:min(len(all), most)]
}

// keep puts a piece into the store, if there is room.
func (s *stock) keep(data []byte) store.Hash {
	if s.store == nil {
		return store.HashOf(data)
	}
	h, _ := s.store.Keep(data) // else it is fetched again
	return h
}

// copyTo writes a piece that is here to w; false: it is not.
func (s *stock) copyTo(w io.Writer, h store.Hash, size int64) (bool, error) {
	if size == store.PieceSize && h == store.ZeroPiece() {
		return true, skip(w, size)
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
func (s *stock) copyFile(w io.Writer, path string, from, size int64) (is store.File, err error) {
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
	err = copyParts(w, f, from, size, func(piece []byte) {
		is.Size += int64(len(piece))
		is.Pieces = append(is.Pieces, s.keep(piece))
	})
	return is, err
}
