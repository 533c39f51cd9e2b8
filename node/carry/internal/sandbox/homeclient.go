package sandbox

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/carry/internal/link"
	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/store"
)

// A homeClient is a peer's client for a Folder at a home. It sends requests over a pool of streams, retries them, and
// caches the contents that it fetches. Its methods may be called concurrently.
type homeClient struct {
	cpuFeatures string // see Sandboxes.cpuFeatures

	dial   func(context.Context, wire.Key) (io.ReadWriteCloser, error)
	self   string // this node's ID
	hello  []byte // sent at the start of each new stream
	cache  *fileCache
	folder folderID
	link   *link.Meter // nil if the link cannot be slow
	relays relayClients
	// cacheLater, unless it is nil, is called with each small file that has arrived in a batch. It takes over the job
	// of putting the file into the store.
	cacheLater func(path string)

	mu                    sync.Mutex
	key                   wire.Key // the key of the current job
	idle                  []*homeStream
	batchDoneByFile       sync.Map     // by view.Entry, a channel that is closed when fetchBatch is done with the file
	batchResults          sync.Map     // by view.Entry, what fetchBatch received: contents, or the Hash of a cached piece
	unreportedCachedFiles []view.Entry // cached large files not yet reported to the home, with times by its clock
	needsFullReport       bool         // the home has not been told which files were cached before its job
	homeWantsCacheReport  bool         // the home wants to be told about cached files
	sendAppends           bool         // the home accepts only the new text of a file that was appended to
	sendSparse            bool         // the home accepts result files without their holes
	sendHardLinks         bool         // the home accepts hard-linked result files with their contents sent once
	closed                bool

	homeHandlesSlowLinks atomic.Bool  // the home has feature.SlowLinks
	receivedBytes        atomic.Int64 // the bytes that have come from the home and from relays

	homeValidates atomic.Bool  // the home validates the latest command's results (Place.Checks)
	downloads     sync.Map     // the set of each *download that is not closed
	recentHashes  store.Places // the hashes of files so new that they may change without a new mtime

	clockOnce   sync.Once
	clockOffset int64 // how far the home's clock is ahead of this node's, in nanoseconds
}

const (
	// maxIdleStreams is how many streams stay open for later requests. A new stream costs a round trip.
	maxIdleStreams = 8
	// maxClockSkew is the difference between the clocks that is ignored. A small skew is harmless, because a file's
	// time is only compared with times from the same machine.
	maxClockSkew = time.Second
)

// switchJob sends future requests to the home of another job in the same carried directory, because the previous job's
// home may end at any time.
func (s *homeClient) switchJob(key wire.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.key != key {
		s.key = key
		s.closeIdleStreams()
		s.needsFullReport = true
	}
}

// noteCached records that a file is cached. If it is large, other peers may fetch it, and reportCached tells the home's
// Locator about it.
func (s *homeClient) noteCached(e view.Entry) {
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

// reportCached tells the home which large files this node has cached, if the home wants to know. The home uses that to
// send further commands to the nodes that have their files. For the first report of a job, before returns all such
// files.
func (s *homeClient) reportCached(ctx context.Context, before func() []view.Entry) {
	s.mu.Lock()
	wanted, fresh, news := s.homeWantsCacheReport, s.needsFullReport, s.unreportedCachedFiles
	s.mu.Unlock()
	numUnreported := len(news)
	if !wanted || !fresh && len(news) == 0 {
		return
	}
	if fresh {
		news = append(before(), news...)
		news = news[:min(len(news), wire.MaxReportedFiles)]
		for i := range news {
			s.offerToPeers(&news[i]) // this node may have restarted since it fetched the file
		}
	}
	b := binary.AppendUvarint(wire.AppendText([]byte{wire.RequestCachedFiles}, s.self), uint64(len(news)))
	for i := range news {
		b = wire.AppendEntry(b, &news[i])
	}
	err := s.askOK(ctx, b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.needsFullReport = s.needsFullReport && !fresh
		s.unreportedCachedFiles = s.unreportedCachedFiles[min(numUnreported, len(s.unreportedCachedFiles)):]
	}
}

func (s *homeClient) jobKey() wire.Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.key
}

func (s *homeClient) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.closeIdleStreams()
}

// closeIdleStreams closes the streams in the pool. The caller holds mu.
func (s *homeClient) closeIdleStreams() {
	for _, t := range s.idle {
		t.Close()
	}
	s.idle = nil
	s.relays.closeStreams()
}

// ask sends the request that question returns, and calls f to read the reply. It retries with backoff until f
// succeeds, the home node returns an error, or ctx is done, so both functions may be called several times. An
// unreachable home either comes back or the waiting command is stopped. See also withHomeUnreachableTimeout.
func (s *homeClient) ask(ctx context.Context, question func() []byte, f func(*homeStream) error) error {
	var firstFailure time.Time
	for pause := minRetryDelay; ; pause = min(2*pause, maxRetryDelay) {
		answered, err := s.askOnce(ctx, question(), f)
		var said *wire.RemoteError
		if err == nil || errors.As(err, &said) {
			return err
		}
		if answered {
			pause = minRetryDelay
		}
		if firstFailure.IsZero() {
			firstFailure = time.Now()
		} else if shouldGiveUp(ctx, firstFailure) {
			return fmt.Errorf("%w: %w", errHomeSilent, err)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// These constants bound the backoff between attempts that get no answer.
const (
	minRetryDelay = 10 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// askOnce makes one attempt of ask. answered reports whether any reply has arrived. If f fails, the stream is closed.
func (s *homeClient) askOnce(ctx context.Context, question []byte, f func(*homeStream) error) (answered bool, err error) {
	s.mu.Lock()
	var t *homeStream
	key := s.key
	if n := len(s.idle); n > 0 {
		t, s.idle = s.idle[n-1], s.idle[:n-1]
	}
	s.mu.Unlock()
	compresses := s.linkVerdict().Narrow
	if t != nil && t.isCompressed && !compresses {
		t.Close()
		t = nil
	}
	if t == nil {
		c, err := s.dial(ctx, key)
		if err != nil {
			return false, fmt.Errorf("cannot reach the node that has the files: %w", err)
		}
		t = newHomeStream(c, s.link, &s.receivedBytes)
		question = slices.Concat(s.hello, question)
	}
	if compresses && !t.isCompressed {
		t.decompress()
		question = slices.Concat([]byte{wire.RequestCompression}, question)
	}
	t.wire.beginReply()
	stop := context.AfterFunc(ctx, func() { t.Close() })
	sent := make(chan struct{})
	go func() { // write concurrently, since the home answers the first request of a batch before it reads the last
		defer close(sent)
		if _, err := t.Write(question); err != nil {
			t.Close()
		}
	}()
	_, err = t.r.Peek(1)
	if answered = err == nil; answered {
		err = f(t)
	}
	t.wire.endReply()
	if stop() && err == nil {
		<-sent
		s.releaseStream(t, key)
	} else {
		t.Close()
		<-sent
	}
	return answered, err
}

// releaseStream returns a stream to the pool, unless its job, which has the given key, is no longer the current one.
func (s *homeClient) releaseStream(t *homeStream, key wire.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || key != s.key || len(s.idle) >= maxIdleStreams {
		t.Close()
		return
	}
	s.idle = append(s.idle, t)
}

// maxFullListRetries is how often a peer requests the home's full list of files after an incremental update has produced a
// wrong list.
const maxFullListRetries = 4

// list returns the current list of the files in the carried directory. It requests only the difference from the cached
// list.
func (s *homeClient) list(ctx context.Context) (l *listing, err error) {
	has := s.cache.lastListing(s.folder)
	for whole := 0; ; {
		asked := time.Now()
		question := func() []byte {
			b := has.encodeRequest()
			if s.homeValidates.Load() {
				b[0] = wire.RequestVersionedList
			}
			return b
		}
		err = s.ask(ctx, question, func(t *homeStream) error {
			b, err := t.readReplyKind()
			if err == nil && b != wire.ReplyList {
				err = wire.ErrProtocol
			}
			if err != nil {
				return err
			}
			at, err := binary.ReadVarint(t.r)
			if err == nil {
				b, err = t.r.ReadByte()
			}
			if err != nil {
				return err
			}
			s.mu.Lock()
			s.homeWantsCacheReport, s.sendAppends, s.sendSparse, s.sendHardLinks = b&wire.WantsCachedFiles != 0, b&wire.WantsAppends != 0, b&wire.WantsSparse != 0, b&wire.WantsHardLinks != 0
			s.mu.Unlock()
			s.homeHandlesSlowLinks.Store(b&wire.HandlesSlowLinks != 0)
			s.setClockOffset(asked, at)
			if l, err = has.readDifference(t.r); errors.Is(err, errListMismatch) {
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
		s.cache.setListing(s.folder, l)
	}
	return l, err
}

// fetch writes the contents of a file to w, and requests only the pieces that are not cached. The times of e are by
// this node's clock.
func (s *homeClient) fetch(ctx context.Context, e view.Entry, w io.Writer) error {
	e.MTime += s.clockOffset
	is, known := s.knownHashes(&e)
	if !known && e.Size >= wire.LargeFileSize && s.cache.store != nil {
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
		if s.cacheLater == nil {
			got.Pieces = append(got.Pieces, s.cache.storePiece(came))
		} else {
			got.Pieces = append(got.Pieces, store.HashOf(came))
			s.cacheLater(e.Path)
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
			if here, err := s.cache.copyPiece(w, h, size); err != nil {
				return err
			} else if here {
				got.Pieces = append(got.Pieces, h)
				continue
			}
		}
		if buf == nil {
			buf = make([]byte, size)
		}
		h, err := s.fetchPiece(ctx, &e, from, buf[:size], w)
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

// rememberHashes records the piece hashes of a file. If the file could still change without getting a new time, they
// are recorded only for this client, not for the whole node.
func (s *homeClient) rememberHashes(e *view.Entry, is store.File) {
	if s.hasSettledMtime(e) {
		s.cache.rememberHashes(s.folder, e, is)
	} else if s.cache.store != nil {
		s.recentHashes.Remember(cacheKey(s.folder, e), e.MTime, is)
	}
	s.noteCached(*e)
}

// knownHashes returns the piece hashes of a file, if they are known. The times of e are by the home's clock.
func (s *homeClient) knownHashes(e *view.Entry) (store.File, bool) {
	if is, ok := s.cache.knownHashes(s.folder, e); ok {
		return is, ok
	}
	return s.recentHashes.Recall(cacheKey(s.folder, e), e.Size, e.MTime)
}

// hasSettledMtime reports whether a file is old enough that a change now would give it a different modification time.
func (s *homeClient) hasSettledMtime(e *view.Entry) bool {
	return time.Now().UnixNano()+s.clockOffset-e.MTime > int64(store.Settled)
}

// fetchPiece fetches a byte range of a file into buf, writes it to w, and caches it. For a small file, it offers the
// hashes of cached pieces of the same size, so that the home need not send a file that is cached.
func (s *homeClient) fetchPiece(ctx context.Context, e *view.Entry, from int64, buf []byte, w io.Writer) (store.Hash, error) {
	read := &rangeRead{entry: *e, from: from, buf: buf}
	if e.Size < wire.LargeFileSize {
		read.offered = s.cache.candidateHashes(s.folder, e)
	}
	err := s.readOneRange(ctx, read)
	if err == nil && read.state == rangeCached {
		if here, err := s.cache.copyPiece(w, read.hash, int64(len(buf))); here || err != nil {
			return read.hash, err
		}
		err = s.readOneRange(ctx, &rangeRead{entry: *e, from: from, buf: buf}) // the contents were just evicted
	}
	if err == nil {
		_, err = w.Write(buf)
	}
	if err != nil {
		return store.Hash{}, err
	}
	return s.cache.storePiece(buf), nil
}

// askFramed sends the home a frame that begins with the byte ask, and decodes the reply, a frame that begins with the
// byte say.
func askFramed[A any](ctx context.Context, s *homeClient, ask byte, question func(*pack.Coder), say byte, code func(*A, *pack.Coder)) (answer A, err error) {
	b, err := wire.EncodeFrame(ask, question)
	if err != nil {
		return answer, err
	}
	err = s.ask(ctx, func() []byte { return b }, func(t *homeStream) error {
		is, err := t.readReplyKind()
		if err == nil && is != say {
			err = wire.ErrProtocol
		}
		if err == nil {
			answer = *new(A) // an attempt on a broken stream may have filled part of it
			err = wire.DecodeFrame(t.r, wire.MaxReplySize, func(c *pack.Coder) { code(&answer, c) })
		}
		return err
	})
	return answer, err
}
