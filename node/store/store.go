package store

import (
	"container/list"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A store may use 1/diskShare of its disk.
	diskShare = 10

	// A store leaves 1/freeShare of its disk free for other uses.
	freeShare = 20

	// blockSize is the assumed unit of disk allocation in bytes.
	blockSize = 4 << 10
)

// Names in a store's directory. Pieces are in subdirectories named after the first byte of their hash.
const (
	temporaryName = "tmp"
	bootName      = "boot" // holds the ID of the boot during which the unsynced pieces were written
)

// A Store holds pieces in a directory. It is safe for concurrent use. The caller must ensure that only one process uses
// the directory at a time.
type Store struct {
	dir string

	// Disk returns the total and free space of the store's disk in bytes. A test may replace it before the store is
	// used.
	Disk func() (total, free int64, err error)

	// Relieve, if not nil, is called when there is no room, and should release any pins that are no longer needed. Set
	// it before the store is used.
	Relieve func()

	written atomic.Int64 // counts written files, to number their temporary names

	mu       sync.Mutex // guards the fields below
	pieces   map[Hash]*piece
	idle     *list.List // hashes of the stored, unpinned pieces, least recently used first
	idleSize int64      // bytes that the idle pieces occupy
	taken    int64      // bytes that all pieces occupy, including expected pieces
	expected int64      // bytes reserved for pinned pieces that have not arrived
	alike    alike
}

// A piece is the state of a piece that is stored, expected, or being written.
type piece struct {
	size   int64 // bytes allocated on disk
	length int64 // bytes of content, once it is stored
	here   bool
	synced bool
	pins   int
	sound  stamp         // the file's stamp when it was verified; zero if this process has not done so
	place  *list.Element // its element in idle; nil if it is pinned or not stored

	writing sync.Mutex // held while the file is written; acquired before Store.mu
}

// A FullError reports that a store has too little room, even if it evicted all unpinned pieces.
type FullError struct {
	Dir        string
	Need, Have int64 // bytes
}

func (e *FullError) Error() string {
	return fmt.Sprintf("the file store in %s has room for only %d MB of the %d MB needed: free up space on its disk (the store uses at most 10%% of the disk and leaves 5%% free)",
		e.Dir, e.Have/1e6, (e.Need+1e6-1)/1e6)
}

// Open opens the store in dir, creating it if necessary.
func Open(dir string) (*Store, error) {
	return open(dir, boot(), func() (int64, int64, error) { return DiskOf(dir) })
}

func open(dir, boot string, disk func() (total, free int64, err error)) (*Store, error) {
	s := &Store{dir: dir, Disk: disk, pieces: make(map[Hash]*piece), idle: list.New(), alike: make(alike)}
	if err := os.RemoveAll(s.path(temporaryName)); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.path(temporaryName), 0o700); err != nil {
		return nil, err
	}
	last, err := os.ReadFile(s.path(bootName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err := s.read(boot != "" && string(last) == boot); err != nil {
		return nil, err
	}
	_, err = s.write(s.path(bootName), []byte(boot), false)
	return s, err
}

// read scans the directory for pieces. It deletes unsynced pieces unless ranOn reports that the machine has not
// rebooted since they were written.
func (s *Store) read(ranOn bool) error {
	type one struct {
		hash Hash
		used time.Time
	}
	var all []one
	for b := range 256 {
		folder := s.path(hex.EncodeToString([]byte{byte(b)}))
		if err := os.MkdirAll(folder, 0o700); err != nil {
			return err
		}
		files, err := os.ReadDir(folder)
		if err != nil {
			return err
		}
		for _, f := range files {
			h, ok := parseHash(filepath.Base(folder) + f.Name())
			if !ok {
				continue // not a piece
			}
			st, err := f.Info()
			if err != nil {
				return err
			}
			if !st.Mode().IsRegular() {
				continue
			}
			synced := st.Mode().Perm()&0o200 == 0
			if !synced && !ranOn {
				if err := os.Remove(filepath.Join(folder, f.Name())); err != nil {
					return err
				}
				continue
			}
			s.pieces[h] = &piece{size: onDisk(st.Size()), length: st.Size(), here: true, synced: synced}
			all = append(all, one{h, usedAt(filepath.Join(folder, f.Name()))})
		}
	}
	slices.SortFunc(all, func(a, b one) int { return a.used.Compare(b.used) })
	for _, o := range all {
		p := s.pieces[o.hash]
		s.taken += p.size
		s.rest(o.hash, p)
		s.alike.add(p.length, o.hash)
	}
	return nil
}

func (s *Store) path(name string) string { return filepath.Join(s.dir, name) }

// onDisk returns the disk space that a file of the given size occupies.
func onDisk(size int64) int64 { return (size + blockSize - 1) / blockSize * blockSize }

// rest appends a stored, unpinned piece to the idle list, so that it is evicted last.
func (s *Store) rest(h Hash, p *piece) {
	p.place = s.idle.PushBack(h)
	s.idleSize += p.size
}

// makeRoom evicts unpinned pieces until another need bytes are available. s.mu must be held.
func (s *Store) makeRoom(need int64) error {
	if need == 0 {
		return nil // even if other programs have filled the disk
	}
	total, free, err := s.Disk()
	if err != nil {
		return fmt.Errorf("cannot determine the free space of the file store in %s: %w", s.dir, err)
	}
	have := s.have(total, free)
	if have+s.idleSize < need {
		return &FullError{s.dir, need, max(have+s.idleSize, 0)}
	}
	for have < need {
		oldest := s.idle.Front()
		h := oldest.Value.(Hash)
		p := s.pieces[h]
		if err := os.Remove(s.file(h)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		s.idle.Remove(oldest)
		delete(s.pieces, h)
		s.alike.remove(p.length, h)
		s.idleSize -= p.size
		s.taken -= p.size
		have += p.size
	}
	return nil
}

// have returns how many more bytes the store may use without evicting anything. s.mu must be held.
func (s *Store) have(total, free int64) int64 {
	return min(total/diskShare-s.taken, free-total/freeShare-s.expected)
}

// HasRoom reports whether the given number of bytes would fit now. Unlike Pin, it reserves nothing.
func (s *Store) HasRoom(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	total, free, err := s.Disk()
	return err == nil && s.have(total, free)+s.idleSize >= bytes
}

// A Hash is the SHA-256 hash of a piece.
type Hash [sha256.Size]byte

func (h Hash) String() string { return hex.EncodeToString(h[:]) }

func parseHash(text string) (h Hash, ok bool) {
	b, err := hex.DecodeString(text)
	return h, err == nil && copy(h[:], b) == len(h) && len(b) == len(h) && text == strings.ToLower(text)
}

// file returns the path of a piece.
func (s *Store) file(h Hash) string {
	name := h.String()
	return filepath.Join(s.dir, name[:2], name[2:])
}
