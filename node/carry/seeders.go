package carry

import (
	"errors"
	"slices"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// seederTable are the peers of a home that have asked for large files. They have them, or soon will, and give them to others. It is safe for concurrent use.
type seederTable struct {
	mu     sync.Mutex
	byPath map[string]*seededFile // by path
}

type seededFile struct {
	view.Entry                // which version
	peers      []string       // the latest last
	hashes     *pieceHashList // nil: no peer has asked for it yet
}

const (
	// maxSeeders bounds how many peers are known for a file.
	maxSeeders = 16
	// maxPeerNameLen is how long the name of a peer may be, in bytes.
	maxPeerNameLen = 128
)

// A description is what is in a large file, piece by piece as the home reads it. It is safe for concurrent use.
type pieceHashList struct {
	mu        sync.Mutex // guards the rest
	changed   sync.Cond  // there are more pieces, or it is over
	pieces    []store.Hash
	listeners int // peers that want to know
	done      bool
	err       error
}

// errNoListeners ends the reading of a file that no peer wants any more.
var errNoListeners = errors.New("the transfer was stopped because no node needs the file any more")

// streamHashes hands over the pieces of a large file, each as soon as it is known. It has read called once for each version, which finds them: should the file change without
// another time, the peer notices it by the hash of a piece.
func (h *seederTable) streamHashes(e *view.Entry, read func(found func(store.Hash) error) error, tell func([]store.Hash) error) error {
	h.mu.Lock()
	of := h.fileFor(e)
	d, first := of.hashes, of.hashes == nil
	if first {
		d = new(pieceHashList)
		d.changed.L = &d.mu
		of.hashes = d
	}
	d.mu.Lock()
	d.listeners++
	d.mu.Unlock()
	h.mu.Unlock()
	var reading sync.WaitGroup
	defer reading.Wait()
	if first {
		reading.Go(func() {
			err := read(d.add)
			if err != nil {
				h.mu.Lock()
				of.hashes = nil // the next peer has it read again
				h.mu.Unlock()
			}
			d.finish(err)
		})
	}
	defer d.removeListener()
	for n := 0; ; {
		more, err := d.waitAfter(n)
		if n == 0 && errors.Is(err, errNoListeners) {
			return h.streamHashes(e, read, tell)
		}
		if err != nil || len(more) == 0 {
			return err
		}
		if err := tell(more); err != nil {
			return err
		}
		n += len(more)
	}
}

func (d *pieceHashList) add(h store.Hash) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.listeners == 0 {
		return errNoListeners
	}
	d.pieces = append(d.pieces, h)
	d.changed.Broadcast()
	return nil
}

func (d *pieceHashList) finish(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.done, d.err = true, err
	d.changed.Broadcast()
}

func (d *pieceHashList) removeListener() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.listeners--
}

// waitAfter waits for the pieces behind the first n; none: that were all.
func (d *pieceHashList) waitAfter(n int) ([]store.Hash, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.pieces) == n && !d.done {
		d.changed.Wait()
	}
	if len(d.pieces) == n {
		return nil, d.err
	}
	return d.pieces[n:], nil
}

// fileFor returns the entry of a file, a new one if that is another version. The caller has mu.
func (h *seederTable) fileFor(e *view.Entry) *seededFile {
	of := h.byPath[e.Path]
	if of == nil || of.Entry != *e {
		if h.byPath == nil {
			h.byPath = make(map[string]*seededFile)
		}
		of = &seededFile{Entry: *e}
		h.byPath[e.Path] = of
	}
	return of
}

// addPeer notes that a peer asks for a file, and returns others that did before. A peer without a name is not noted.
func (h *seederTable) addPeer(e *view.Entry, peer string) (others []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	of := h.fileFor(e)
	of.peers = slices.DeleteFunc(of.peers, func(p string) bool { return p == peer })
	others = slices.Clone(of.peers)
	if peer != "" {
		of.peers = append(of.peers, peer)
	}
	if len(of.peers) > maxSeeders {
		of.peers = of.peers[1:]
	}
	return others
}
