package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/gossip"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/node/pieces"
	"github.com/filchsched/filch/node/store"
)

// keptFiles are the contents of the Files that this process has. Each is given up with the last File that refers to it.
type keptFiles struct {
	places store.Places

	mu sync.Mutex // guards the rest
	by map[pieces.Key]*keptFile
}

// A keptFile is in the store, and pinned there, or in its place.
type keptFile struct {
	pin  *store.Pin
	path string // "": it is in the store
	refs int    // that refer to it; guarded by keptFiles.mu, like what follows

	durable bool // a durable job refers to it: Release does not end it
}

// keepFile makes r the first reference to a file that this node has, and gives the file out to members that have the key.
func (n *Node) keepFile(r *fileRef, kept *keptFile) {
	var from pieces.Source
	if path, f := kept.path, r.contents; path != "" {
		from = func(i int) (io.ReadCloser, error) { return store.OpenPlace(path, f, i) }
	}
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	n.pieces.Share(r.key, r.contents, from) // with the lock: what drops the last reference to the file unshares it
	if n.files.by == nil {
		n.files.by = make(map[pieces.Key]*keptFile)
	}
	if n.files.by[r.key] != nil { // it was brought twice
		kept.pin.Release()
	} else {
		n.files.by[r.key] = kept
	}
	n.referLocked(r)
}

// referTo has the node keep a file for as long as r is reachable; false: it does not have the file.
func (n *Node) referTo(r *fileRef) bool {
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	return n.referLocked(r)
}

// referLocked is referTo with the lock of n.files held.
func (n *Node) referLocked(r *fileRef) bool {
	kept := n.files.by[r.key]
	if kept == nil {
		return false
	}
	kept.refs++
	r.keeper, r.from = n, n.self.identity.ID().String()
	runtime.AddCleanup(r, func(key pieces.Key) { n.unrefer(key, kept) }, r.key)
	return true
}

func (n *Node) unrefer(key pieces.Key, kept *keptFile) {
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	if kept.refs--; kept.refs == 0 && n.files.by[key] == kept {
		n.dropLocked(key, kept)
	}
}

// dropFile gives up a file now.
func (n *Node) dropFile(key pieces.Key) {
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	if kept := n.files.by[key]; kept != nil && !kept.durable {
		n.dropLocked(key, kept)
	}
}

// dropLocked is dropFile with the lock of n.files held.
func (n *Node) dropLocked(key pieces.Key, kept *keptFile) {
	delete(n.files.by, key)
	n.pieces.Unshare(key)
	kept.pin.Release()
}

// placeOf returns where a file of this node is outside of the store; "": it is in the store, or not here.
func (f *keptFiles) placeOf(key pieces.Key) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if kept := f.by[key]; kept != nil {
		return kept.path
	}
	return ""
}

// forJob has a file stay for a durable job, and returns where it is, as placeOf does. here is false if it was released meanwhile.
func (f *keptFiles) forJob(key pieces.Key) (path string, here bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	kept := f.by[key]
	if kept == nil {
		return "", false
	}
	kept.durable = true
	return kept.path, true
}

// collectFiles gives up the Files that are garbage: the store has no room for another one.
func collectFiles() {
	done := make(chan struct{})
	runtime.AddCleanup(new(fileRef), func(done chan struct{}) { close(done) }, done)
	runtime.GC()
	select {
	case <-done:
	case <-time.After(time.Second):
	}
}

// bring has the node keep files for as long as each of refs is reachable, and fetches those that are not here. Nothing else refers to refs yet. from returns the members to ask
// for a file. Small files come together: each takes a round trip, whatever the line has room for.
func (n *Node) bring(ctx context.Context, refs []*fileRef, from func(*fileRef) []pieces.Member) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var large sync.Mutex // held while a file comes that fills the line, and the memory of a fetch
	var next atomic.Int64
	var fetching sync.WaitGroup
	for range min(broughtAtOnce, len(refs)) {
		fetching.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(refs) && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := n.bringOne(ctx, refs[i], from, &large); err != nil {
					cancel(fmt.Errorf("%s: cannot copy the file to the caller's node: %w", refs[i].name, err))
				}
			}
		})
	}
	fetching.Wait()
	return context.Cause(ctx)
}

const (
	// broughtAtOnce is how many small files a node fetches at once for a result.
	broughtAtOnce = 32
	// broughtAlone is from how many bytes on a file is none of them.
	broughtAlone = 256 << 10
)

func (n *Node) bringOne(ctx context.Context, r *fileRef, from func(*fileRef) []pieces.Member, large *sync.Mutex) error {
	if n.referTo(r) {
		return nil
	}
	if r.contents.Size >= broughtAlone {
		large.Lock()
		defer large.Unlock()
	}
	pin, err := n.pieces.Fetch(ctx, r.key, r.contents, func() []pieces.Member { return from(r) })
	if err == nil {
		n.keepFile(r, &keptFile{pin: pin})
	}
	return err
}

// readFile opens a file for this process, and fetches it first if it is not here.
func (n *Node) readFile(ctx context.Context, r *fileRef) (*FileReader, error) {
	if path := n.files.placeOf(r.key); path != "" {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		info, err := f.Stat()
		if err == nil && (info.Size() != r.contents.Size || info.ModTime().UnixNano() != r.modified) {
			err = fmt.Errorf("%s: %w", path, store.ErrChanged)
		}
		if err != nil {
			f.Close()
			return nil, err
		}
		return newFileReader(r, f, f.Close), nil
	}
	s, err := n.openStore()
	if err != nil {
		return nil, err
	}
	var pin *store.Pin
	Blocking(ctx, func() {
		pin, err = n.pieces.Fetch(ctx, r.key, r.contents, func() []pieces.Member { return n.sourcesOf(r.from) })
	})
	if err != nil {
		return nil, err
	}
	contents := s.Open(r.contents)
	return newFileReader(r, contents, func() error {
		defer pin.Release()
		return contents.Close()
	}), nil
}

const (
	// nearerAsked is how many members are asked for a file before the one that is known to have it, because they are nearer.
	nearerAsked = 4
	// othersAsked is how many are asked when that one does not send it.
	othersAsked = 8
)

// sourcesOf returns the members to ask for a file that one of them is known to have: those that are nearer, that one, and some others in case it is gone.
func (n *Node) sourcesOf(known string) []pieces.Member {
	if n.network == nil {
		return nil
	}
	var nearer, others []string
	level, gone := gossipcore.Level(0), false
	all := n.network.cluster.Members()
	if i := slices.IndexFunc(all, func(m gossip.Member) bool { return m.ID.String() == known }); i >= 0 {
		level, gone = all[i].Level, !all[i].State.Present()
	}
	slices.SortStableFunc(all, func(a, b gossip.Member) int { return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.RTT, b.RTT)) })
	for _, m := range all {
		switch {
		case m.Self || !m.State.Present() || m.ID.String() == known:
		case m.Level < level && len(nearer) < nearerAsked:
			nearer = append(nearer, m.ID.String())
		case len(others) < othersAsked:
			others = append(others, m.ID.String())
		}
	}
	if gone {
		return n.named(slices.Concat(nearer, others, []string{known}))
	}
	return n.named(slices.Concat(nearer, []string{known}, others))
}
