package homeclient

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/internal/blob/referral"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// A Client is a peer's client for the files of a Folder at a home. It caches the contents that it fetches. Its methods
// may be called concurrently. The exported fields other than HomeValidates are set before the first request.
type Client struct {
	*homeconn.Conn
	Cache  *Cache
	Folder FolderID
	Self   string // this node's ID
	// CacheLater, unless it is nil, is called with each small file that has arrived in a batch. It takes over the job
	// of putting the file into the store.
	CacheLater func(path string)

	HomeValidates atomic.Bool // the home validates the latest command's results (sandbox.Place.Checks)

	failedRelays referral.Failures // the relays that were unreachable, silent, slow or wrong

	mu                    sync.Mutex
	batchDoneByFile       sync.Map     // by view.Entry, a channel that is closed when FetchBatch is done with the file
	batchResults          sync.Map     // by view.Entry, what FetchBatch received: contents, or the Hash of a cached piece
	unreportedCachedFiles []view.Entry // cached large files not yet reported to the home, with times by its clock
	needsFullReport       bool         // the home has not been told which files were cached before its job
	homeWantsCacheReport  bool         // the home wants to be told about cached files

	downloads    sync.Map     // the set of each *download that is not closed
	recentHashes store.Places // the hashes of files so new that they may change without a new mtime

	clockOnce   sync.Once
	clockOffset int64 // how far the home's clock is ahead of this node's, in nanoseconds
}

// maxClockSkew is the difference between the clocks that is ignored. A small skew is harmless, because a file's time is
// only compared with times from the same machine.
const maxClockSkew = time.Second

// SwitchJob sends future requests to the home of another job in the same carried directory, because the previous job's
// home may end at any time.
func (s *Client) SwitchJob(key wire.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Conn.SwitchJob(key) {
		s.needsFullReport = true
	}
}

// Query sends a query to the home, and records what the reply reveals about the home itself. The reply to
// wire.QueryOwner, the first query of machine mode, gives its clock.
func (s *Client) Query(ctx context.Context, l *wire.MachineQuery) (wire.QueryReply, error) {
	asked := time.Now()
	reply, err := s.Conn.Query(ctx, l)
	switch {
	case l.Kind == wire.QueryOwner:
		s.SetClockOffset(asked, reply.Clock)
	case l.Kind == wire.QueryChanged && err == nil:
		s.mu.Lock()
		s.homeWantsCacheReport = reply.Wants
		s.mu.Unlock()
	}
	return reply, err
}

// ClockOffset returns how far the home's clock is ahead of this node's, in nanoseconds.
func (s *Client) ClockOffset() int64 { return s.clockOffset }

// SetClockOffset computes the offset of the home's clock from at, the home's time in nanoseconds since 1970, which was
// requested at the time asked. Only the first call has an effect.
func (s *Client) SetClockOffset(asked time.Time, at int64) {
	s.clockOnce.Do(func() {
		now := time.Now()
		if ahead := time.Duration(at - asked.Add(now.Sub(asked)/2).UnixNano()); ahead.Abs() > maxClockSkew+now.Sub(asked) {
			s.clockOffset = int64(ahead)
		}
	})
}

// noteCached records that a file is cached. If it is large, other peers may fetch it, and ReportCached tells the home's
// Locator about it.
func (s *Client) noteCached(e view.Entry) {
	if e.Size < wire.MinSizeForLocality || wire.IsBlockPath(e.Path) {
		return
	}
	s.offerToPeers(&e)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unreportedCachedFiles) < wire.MaxReportedFiles {
		s.unreportedCachedFiles = append(s.unreportedCachedFiles, e)
	}
}

// ReportCached tells the home which large files this node has cached, if the home wants to know. The home uses that to
// send further commands to the nodes that have their files. For the first report of a job, before returns all such
// files. If before is nil, they are taken from the latest list of the carried directory.
func (s *Client) ReportCached(ctx context.Context, before func() []view.Entry) {
	s.mu.Lock()
	wanted, fresh, news := s.homeWantsCacheReport, s.needsFullReport, s.unreportedCachedFiles
	s.mu.Unlock()
	numUnreported := len(news)
	if !wanted || !fresh && len(news) == 0 {
		return
	}
	if before == nil {
		before = func() []view.Entry { return s.Cache.largeCachedFiles(s.Folder) }
	}
	if fresh {
		news = append(before(), news...)
		news = news[:min(len(news), wire.MaxReportedFiles)]
		for i := range news {
			s.offerToPeers(&news[i]) // this node may have restarted since it fetched the file
		}
	}
	b := binary.AppendUvarint(wire.AppendText([]byte{wire.RequestCachedFiles}, s.Self), uint64(len(news)))
	for i := range news {
		b = wire.AppendEntry(b, &news[i])
	}
	err := s.AskOK(ctx, b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.needsFullReport = s.needsFullReport && !fresh
		s.unreportedCachedFiles = s.unreportedCachedFiles[min(numUnreported, len(s.unreportedCachedFiles)):]
	}
}

// maxFullListRetries is how often a peer requests the home's full list of files after an incremental update has produced a
// wrong list.
const maxFullListRetries = 4

// List returns the current list of the files in the carried directory. It requests only the difference from the cached
// list.
func (s *Client) List(ctx context.Context) (l *Listing, err error) {
	has := s.Cache.lastListing(s.Folder)
	for whole := 0; ; {
		asked := time.Now()
		err = s.Ask(ctx, has.encodeRequest, func(reply *bufio.Reader) error {
			b, err := wire.ReadReplyKind(reply)
			if err == nil && b != wire.ReplyList {
				err = wire.ErrProtocol
			}
			if err != nil {
				return err
			}
			at, err := binary.ReadVarint(reply)
			if err == nil {
				b, err = reply.ReadByte()
			}
			if err != nil {
				return err
			}
			s.mu.Lock()
			s.homeWantsCacheReport = b == wire.WantsCachedFiles
			s.mu.Unlock()
			s.SetClockOffset(asked, at)
			if l, err = has.readDifference(reply); errors.Is(err, errListMismatch) {
				l, err = nil, nil
			}
			return err
		})
		if err != nil || l != nil {
			break
		}
		if whole++; whole > maxFullListRetries {
			return nil, wire.ErrProtocol
		}
		has = nil
	}
	if err == nil {
		s.Cache.setListing(s.Folder, l)
	}
	return l, err
}

// LastListing returns the latest list that any client has received for the carried directory, or nil if none is cached.
func (s *Client) LastListing() *Listing { return s.Cache.lastListing(s.Folder) }

// Fetch writes the contents of a file to w, and requests only the pieces that are not cached. The times of e are by
// this node's clock.
func (s *Client) Fetch(ctx context.Context, e view.Entry, w io.Writer) error {
	e.MTime += s.clockOffset
	is, known := s.KnownHashes(&e)
	if !known && e.Size >= wire.LargeFileSize && s.Cache.Store != nil {
		g := s.newDownload(&e)
		defer g.Close()
		var err error
		if is, err = g.waitAll(ctx); err != nil {
			return fmt.Errorf("%s: %w", e.Path, err)
		}
		known = true
	}
	got := store.File{Size: e.Size}
	var buf []byte
	if soon, ok := s.batchDoneByFile.Load(e); ok {
		select {
		case <-soon.(chan struct{}):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	came, _ := s.batchResults.LoadAndDelete(e)
	switch came := came.(type) {
	case []byte:
		if _, err := w.Write(came); err != nil {
			return err
		}
		if s.CacheLater == nil {
			got.Pieces = append(got.Pieces, s.Cache.storePiece(came))
		} else {
			got.Pieces = append(got.Pieces, store.HashOf(came))
			s.CacheLater(e.Path)
		}
		s.rememberHashes(&e, got)
		return nil
	case store.Hash:
		is, known = store.File{Size: e.Size, Pieces: []store.Hash{came}}, true
	}
	for from := int64(0); from < e.Size; from += store.PieceSize {
		size := min(store.PieceSize, e.Size-from)
		if known {
			h := is.Pieces[len(got.Pieces)]
			if here, err := s.Cache.copyPiece(w, h, size); err != nil {
				return err
			} else if here {
				got.Pieces = append(got.Pieces, h)
				continue
			}
		}
		if buf == nil {
			buf = make([]byte, size)
		}
		h, err := s.FetchPiece(ctx, &e, from, buf[:size], w)
		if err == nil && known && h != is.Pieces[len(got.Pieces)] {
			err = fmt.Errorf("%s: %w", e.Path, wire.ErrChanged)
		}
		if err != nil {
			return err
		}
		got.Pieces = append(got.Pieces, h)
	}
	s.rememberHashes(&e, got)
	return nil
}

// AskPieceHashes asks the home for the piece hashes of a file, and for the other peers that have requested it. It calls
// found with each hash as soon as that arrives. Unless self is "", the home tells later peers that this one will have
// the file soon. The times of e are by the home's clock.
func (s *Client) AskPieceHashes(ctx context.Context, e *view.Entry, self string, found func(others []string, i int, h store.Hash)) (others []string, err error) {
	err = s.Ask(ctx, func() []byte { return wire.AppendText(wire.AppendEntry([]byte{wire.RequestPieceHashes}, e), self) }, func(reply *bufio.Reader) error {
		b, err := wire.ReadReplyKind(reply)
		if err == nil && b != wire.ReplyPieceHashes {
			err = wire.ErrProtocol
		}
		if err != nil {
			return err
		}
		n, err := binary.ReadUvarint(reply)
		if err != nil || n > wire.MaxSeeders {
			return errors.Join(err, wire.ErrProtocol)
		}
		others = make([]string, n)
		for i := range others {
			if others[i], err = wire.ReadText(reply, wire.MaxPeerNameLen); err != nil {
				return err
			}
		}
		for i := range int((e.Size + store.PieceSize - 1) / store.PieceSize) {
			var h store.Hash
			if _, err := io.ReadFull(reply, h[:]); err != nil {
				return err
			}
			found(others, i, h)
		}
		return nil
	})
	return others, err
}

// rememberHashes records the piece hashes of a file. If the file could still change without getting a new time, they
// are recorded only for this client, not for the whole node.
func (s *Client) rememberHashes(e *view.Entry, is store.File) {
	if s.hasSettledMtime(e) {
		s.Cache.rememberHashes(s.Folder, e, is)
	} else if s.Cache.Store != nil {
		s.recentHashes.Remember(cacheKey(s.Folder, e), e.MTime, is)
	}
	s.noteCached(*e)
}

// KnownHashes returns the piece hashes of a file, if they are known. The times of e are by the home's clock.
func (s *Client) KnownHashes(e *view.Entry) (store.File, bool) {
	if is, ok := s.Cache.KnownHashes(s.Folder, e); ok {
		return is, ok
	}
	return s.recentHashes.Recall(cacheKey(s.Folder, e), e.Size, e.MTime)
}

// hasSettledMtime reports whether a file is old enough that a change now would give it a different modification time.
func (s *Client) hasSettledMtime(e *view.Entry) bool {
	return time.Now().UnixNano()+s.clockOffset-e.MTime > int64(store.Settled)
}

// FetchPiece fetches a byte range of a file into buf, writes it to w, and caches it. It offers the hashes of cached contents,
// so that the home need not send a small file that is cached, nor the old part of a file that has grown. The times of e are
// by the home's clock.
func (s *Client) FetchPiece(ctx context.Context, e *view.Entry, from int64, buf []byte, w io.Writer) (store.Hash, error) {
	place := rangeStart{s.Folder, e.Path, from}
	head := &rangeRead{entry: *e, from: from, buf: buf}
	reads := []*rangeRead{head}
	if e.Size < wire.LargeFileSize {
		head.offered = s.Cache.candidateHashes(s.Folder, e)
	}
	old := s.Cache.earlierRange(place)
	shared := buf[:min(old.Size, int64(len(buf)))] // a command that has started earlier needs a shorter version
	hasOldContents := len(head.offered) == 0 && len(shared) > 0 && s.Cache.readStart(shared, old)
	if hasOldContents {
		head.buf, head.offered = shared, []store.Hash{store.HashOf(shared)}
		if rest := buf[len(shared):]; len(rest) > 0 {
			reads = append(reads, &rangeRead{entry: *e, from: from + old.Size, buf: rest})
		}
	}
	err := s.readAllRanges(ctx, reads...)
	isOldConfirmed := hasOldContents && slices.Contains(head.offered, head.hash) // the home compares only a prefix
	if err == nil && head.state == rangeCached && !isOldConfirmed {
		if here, err := s.Cache.copyPiece(w, head.hash, int64(len(buf))); here || err != nil {
			return head.hash, err
		}
		err = s.readAllRanges(ctx, &rangeRead{entry: *e, from: from, buf: buf}) // the contents were just evicted
	}
	if err == nil {
		_, err = w.Write(buf)
	}
	if err != nil {
		return store.Hash{}, err
	}
	h := head.hash
	if !head.isStored || len(head.buf) < len(buf) {
		h = s.Cache.storePiece(buf)
	}
	s.Cache.rememberRange(place, store.File{Size: int64(len(buf)), Pieces: []store.Hash{h}})
	return h, nil
}
