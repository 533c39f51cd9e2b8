package homeclient

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/blob/pieces"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file follows the home's referrals (folder/referral.go). The peer that has received some contents from the home is
// their relay, and offers them in its pieces.Exchange under the wire.HomeKey, which is the same for all jobs of the home.
// Nothing else is offered, so that key gives no access to the rest of the store.

var errUnsuitableRelay = errors.New("the home node is a better source than the relay")

func (s *Client) homeKey() pieces.Key { return pieces.Key(wire.HomeKey(s.Folder.Home)) }

func (s *Cache) canRelay() bool { return s.Store != nil && s.Pieces != nil }

// usesReferrals reports whether the home may refer this peer to others, and others to this one.
func (s *Client) usesReferrals() bool { return s.LinkVerdict().Narrow && s.Cache.canRelay() }

// mayReferRanges is like usesReferrals, but also allows referrals for large ranges while the link has not shown its rate.
// Otherwise each new node of a site would fetch its first files from the home. It always allows them for blocks, which
// peers cannot exchange as they do the pieces of a whole file.
func (s *Client) mayReferRanges(all []*rangeRead) bool {
	if s.usesReferrals() {
		return true
	}
	canRefer := s.Link != nil && s.Cache.canRelay()
	isLarge := func(r *rangeRead) bool { return len(r.buf) >= wire.MinSizeForLocality }
	isBlock := func(r *rangeRead) bool { return wire.IsBlockPath(r.entry.Path) }
	return canRefer && (slices.ContainsFunc(all, isBlock) || s.Link.MayProveNarrow(time.Now()) && slices.ContainsFunc(all, isLarge))
}

// offerToPeers lets other peers of the home fetch a cached file from this node.
func (s *Client) offerToPeers(e *view.Entry) {
	if file, ok := s.KnownHashes(e); ok && s.Cache.canRelay() {
		s.Cache.Pieces.Offer(s.homeKey(), file)
	}
}

// offerRange is like offerToPeers for a range that the home has sent, or has found among the cached contents.
func (s *Client) offerRange(r *rangeRead) {
	if r.state == rangeArrived {
		r.hash, r.isStored = s.Cache.storePiece(r.buf), true
	}
	if r.state == rangeArrived || r.state == rangeCached {
		s.Cache.Pieces.Offer(s.homeKey(), store.File{Size: int64(len(r.buf)), Pieces: []store.Hash{r.hash}})
	}
}

// expectReferred makes other peers wait for ranges that this node is about to fetch from relays, until done is called.
func (s *Client) expectReferred(ranges []*rangeRead) (done func()) {
	if len(ranges) == 0 {
		return func() {}
	}
	var hashes []store.Hash
	for _, r := range ranges {
		hashes = append(hashes, r.hash)
	}
	return s.Cache.Pieces.Expect(s.homeKey(), hashes...)
}

// fetchReferred fetches ranges from their relays. Ranges that do not arrive are pending again, and their relays are returned.
func (s *Client) fetchReferred(ctx context.Context, all []*rangeRead) (failed []string) {
	byRelay := make(map[string][]*rangeRead)
	for _, r := range all {
		r.state, byRelay[r.relay] = rangePending, append(byRelay[r.relay], r)
	}
	var fetching sync.WaitGroup
	for relay, ranges := range byRelay {
		fetching.Go(func() {
			err := s.fetchFromRelay(ctx, relay, ranges)
			if _, isRefusal := errors.AsType[*pieces.Refusal](err); err != nil && !isRefusal && ctx.Err() == nil {
				s.failedRelays.Record(relay)
			}
		})
	}
	fetching.Wait()
	for relay, ranges := range byRelay {
		if len(rangesIn(rangePending, ranges)) > 0 {
			failed = append(failed, relay)
		}
	}
	return failed
}

// fetchFromRelay fetches those of the ranges that a relay has.
func (s *Client) fetchFromRelay(ctx context.Context, relay string, ranges []*rangeRead) error {
	if !s.Cache.MayAskRelay(s.Folder.Home, relay) {
		return errUnsuitableRelay
	}
	wanted := make([]store.Piece, len(ranges))
	for i, r := range ranges {
		wanted[i] = store.Piece{Number: i, Hash: r.hash, Size: int64(len(r.buf) - r.received)}
	}
	return s.Cache.Pieces.FetchReferred(ctx, s.homeKey(), relay, wanted, &s.ReceivedBytes, func(p store.Piece, data []byte) {
		r := ranges[p.Number]
		copy(r.buf[r.received:], data)
		r.state = rangeArrived
	})
}
