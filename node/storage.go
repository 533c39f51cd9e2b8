package node

import (
	"fmt"
	"path/filepath"
	"sync"

	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/store"
)

// dirStore is a directory in the data directory.
const dirStore = "store"

// A storage is the store of a node. It is opened when it is first needed: in the data directory, else in a temporary one.
type storage struct {
	dataDir string // "" if the node has none

	mu     sync.Mutex // guards the rest
	store  *store.Store
	remove func() // nil: the store stays
}

// open may be called concurrently. An error is no reason not to try again.
func (s *storage) open() (*store.Store, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.store != nil {
		return s.store, nil
	}
	dir, remove := filepath.Join(s.dataDir, dirStore), func() {}
	if s.dataDir == "" {
		var err error
		if dir, remove, err = command.Scratch(); err != nil {
			return nil, fmt.Errorf("cannot create a directory for task files: %w", err)
		}
	}
	opened, err := store.Open(dir)
	if err != nil {
		remove()
		return nil, fmt.Errorf("file store: %w", err)
	}
	opened.Relieve = collectFiles
	s.store, s.remove = opened, remove
	return opened, nil
}

// close removes what was temporary. Nothing uses the store any more.
func (s *storage) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.remove != nil {
		s.remove()
	}
}
