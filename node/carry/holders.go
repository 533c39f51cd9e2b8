package carry

import (
	"errors"
	"slices"
	"sync"

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// holders are the peers of a home that have asked for large files. They have them, or soon will, and give them to others. It is safe for concurrent use.
type holders struct {
	mu sync.Mutex
	by map[string]*held // by path
}

type held struct {
	view.Entry              // which version
	peers      []string     // the latest last
	is         *description // nil: no peer has asked for it yet
}

const (
	// maxHolders bounds how many peers are known for a file.
	maxHolders = 16
	// maxPeer is how long the name of a peer may be, in bytes.
	maxPeer = 128
)

// A description is what is in a large file, piece by piece as the home reads it. It is safe for concurrent use.
type description struct {
	mu     sync.Mutex // guards the rest
	more   sync.Cond  // there are more pieces, or it is over
	pieces []store.Hash
	asking int // peers that want to know
	over   bool
	err    error
}

// errUnheard ends the reading of a file that no peer wants any more.
var errUnheard = errors.New("the transfer was stopped because no node needs the file any more")

// describe hands over the pieces of a large file, each as soon as it is known. It has read called once for each version, which finds them: should the file change without
// another time, the peer notices it by the hash of a piece.
func (h *holders) describe(e *view.Entry, read func(found func(store.Hash) error) error, tell func([]store.Hash) error) error {
	h.mu.Lock()
	of := h.version(e)
	d, first := of.is, of.is == nil
	if first {
		d = new(description)
		d.more.L = &d.mu
		of.is = d
	}
	d.mu.Lock()
	d.asking++
	d.mu.Unlock()
	h.mu.Unlock()
	var reading sync.WaitGroup
	defer reading.Wait()
	if first {
		reading.Go(func() {
			err := read(d.found)
			if err != nil {
				h.mu.Lock()
				of.is = nil // the next peer has it read again
				h.mu.Unlock()
			}
			d.end(err)
		})
	}
	defer d.leave()
	for n := 0; ; {
		more, err := d.behind(n)
		if n == 0 && errors.Is(err, errUnheard) {
			return h.describe(e, read, tell)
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

func (d *description) found(h store.Hash) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.asking == 0 {
		return errUnheard
	}
	d.pieces = append(d.pieces, h)
	d.more.Broadcast()
	return nil
}

func (d *description) end(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.over, d.err = true, err
	d.more.Broadcast()
}

func (d *description) leave() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.asking--
}

// behind waits for the pieces behind the first n; none: that were all.
func (d *description) behind(n int) ([]store.Hash, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.pieces) == n && !d.over {
		d.more.Wait()
	}
	if len(d.pieces) == n {
		return nil, d.err
	}
	return d.pieces[n:], nil
}

// version returns the entry of a file, a new one if that is another version. The caller has mu.
func (h *holders) version(e *view.Entry) *held {
	of := h.by[e.Path]
	if of == nil || of.Entry != *e {
		if h.by == nil {
			h.by = make(map[string]*held)
		}
		of = &held{Entry: *e}
		h.by[e.Path] = of
	}
	return of
}

// add notes that a peer asks for a file, and returns others that did before. A peer without a name is not noted.
func (h *holders) add(e *view.Entry, peer string) (others []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	of := h.version(e)
	of.peers = slices.DeleteFunc(of.peers, func(p string) bool { return p == peer })
	others = slices.Clone(of.peers)
	if peer != "" {
		of.peers = append(of.peers, peer)
	}
	if len(of.peers) > maxHolders {
		of.peers = of.peers[1:]
	}
	return others
}
