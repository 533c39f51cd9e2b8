package node

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/node/command"
	"github.com/filchsched/filch/node/internal/apiview"
	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/node/store"
)

// This file connects the node's store of files with those of the other members.

// piecesProtocol carries pieces of files: see package pieces.
const piecesProtocol protocol.ID = "/filch/pieces/1"

// dirStore is a directory in the data directory.
const dirStore = "store"

// A storage is the store of a node. It is opened when it is first needed: in the data directory, else in a temporary one.
type storage struct {
	mu     sync.Mutex // guards the rest
	store  *store.Store
	remove func() // nil: the store stays
}

// open may be called concurrently. An error is no reason not to try again.
func (s *storage) open(dataDir string) (*store.Store, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.store != nil {
		return s.store, nil
	}
	dir, remove := filepath.Join(dataDir, dirStore), func() {}
	if dataDir == "" {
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

// openStore returns the node's store of files. It may be called concurrently.
func (n *Node) openStore() (*store.Store, error) { return n.storage.open(n.self.dir) }

// newExchange makes n.pieces, which gives pieces to other members, and fetches them.
func (n *Node) newExchange() *pieces.Exchange { return pieces.New(n.openStore, n.dialPieces) }

// fetchFile brings a file into the store from the nearest of the members in from that has it, by peer ID. The caller releases the pin. See pieces.Exchange.Fetch.
func (n *Node) fetchFile(ctx context.Context, key pieces.Key, f store.File, from []string) (*store.Pin, error) {
	return n.pieces.Fetch(ctx, key, f, func() []pieces.Member { return n.nearestFirst(from) })
}

// nearestFirst orders members by their distance, which the cluster knows; those that it does not know, or that have left, come last. This node is left out.
func (n *Node) nearestFirst(ids []string) []pieces.Member {
	if n.network == nil {
		return nil
	}
	all := n.network.cluster.Members()
	far := make(map[string]int, len(all))
	slices.SortStableFunc(all, func(a, b gossip.Member) int { return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.RTT, b.RTT)) })
	for i, m := range all {
		if far[m.ID.String()] = i + 1; !m.State.Present() {
			far[m.ID.String()] += len(all)
		}
	}
	known := n.named(ids)
	slices.SortStableFunc(known, func(a, b pieces.Member) int {
		return cmp.Compare(cmp.Or(far[a.ID], 2*len(all)+1), cmp.Or(far[b.ID], 2*len(all)+1))
	})
	return known
}

// named returns the members with these peer IDs, each once, and without this node.
func (n *Node) named(ids []string) (all []pieces.Member) {
	views := n.Members()
	for _, id := range ids {
		m := pieces.Member{ID: id, Name: apiview.NameAmong(views, id)}
		if id != n.self.identity.ID().String() && !slices.Contains(all, m) {
			all = append(all, m)
		}
	}
	return all
}

func (n *Node) dialPieces(ctx context.Context, member string) (gossip.Stream, error) {
	if n.network == nil {
		return nil, errAlone
	}
	id, err := peer.Decode(member)
	if err != nil {
		return nil, fmt.Errorf("invalid node ID %q: %w", clip(member), err)
	}
	return n.network.wire.OpenStream(ctx, id, piecesProtocol)
}

// servePieces gives pieces to other members until ctx is done.
func (n *Node) servePieces(ctx context.Context) error {
	n.network.wire.HandleStreams(piecesProtocol, n.pieces.Serve)
	<-ctx.Done()
	n.network.wire.HandleStreams(piecesProtocol, nil)
	return nil
}
