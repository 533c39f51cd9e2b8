package carry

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

	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/store"
)

// A source is the peer's view of a Folder. Its methods may be called concurrently.
type homeClient struct {
	dial   func(context.Context, Key) (io.ReadWriteCloser, error)
	self   string // this node
	hello  []byte // the first that is said on a stream
	cache  *fileCache
	folder folderID
	// unstocked, unless nil, is called with small files that have come, and sees to it that they get into the stock.
	cacheLater func(path string)

	mu              sync.Mutex
	key             Key // of the present job
	idle            []*homeStream
	inFlight        sync.Map     // channels that are closed when fetchBatch has fetched a file, or cannot, by Entry
	batched         sync.Map     // what fetchBatch has fetched, by Entry: contents, or the Hash of one that is here
	unreported      []view.Entry // files that are here, in the time of the home, which does not know it yet
	needsFullReport bool         // the home has not been told of what was here before its job
	wantsReport     bool         // it wants to know
	sendAppends     bool         // it wants only the ends of files to which a command has appended
	sendSparse      bool         // it wants no holes
	sendHardLinks   bool         // of results that are one file it wants the contents once
	closed          bool

	homeValidates atomic.Bool  // Place.Checks of the latest command
	downloads     sync.Map     // each *gathering that is not closed
	recentHashes  store.Places // as stock.known, for files that have just changed

	clockOnce   sync.Once
	clockOffset int64 // by how much the home's clock is, in nanoseconds
}

// A talk is a stream on which the peer asks.
type homeStream struct {
	io.ReadWriteCloser
	r *bufio.Reader
}

const (
	// maxIdleStreams is how many streams wait for the next question.
	maxIdleStreams = 4
	// maxClockSkew is how much clocks may differ without notice: files are compared by what one machine says.
	maxClockSkew = time.Second
)

// switchJob has another job's home answer from now on: the former one may end at any time.
func (s *homeClient) switchJob(key Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.key != key {
		s.key = key
		s.closeIdleStreams()
		s.unreported, s.needsFullReport = nil, true
	}
}

// noteCached notes that a file is here, for the home: see Locator.
func (s *homeClient) noteCached(e view.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Size >= minLocatedSize && len(s.unreported) < maxReportedFiles {
		s.unreported = append(s.unreported, e)
	}
}

// reportCached tells the home what is here, if it wants to know: it has more commands, and would like to send them where their files are. before returns what was here
// before the job.
func (s *homeClient) reportCached(ctx context.Context, before func() []view.Entry) {
	s.mu.Lock()
	wanted, fresh, news := s.wantsReport, s.needsFullReport, s.unreported
	s.mu.Unlock()
	if !wanted || !fresh && len(news) == 0 {
		return
	}
	if fresh {
		news = before()
	}
	b := binary.AppendUvarint(appendText([]byte{requestCachedFiles}, s.self), uint64(len(news)))
	for i := range news {
		b = appendEntry(b, &news[i])
	}
	err := s.askOK(ctx, b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && fresh {
		s.needsFullReport = false
	} else if err == nil {
		s.unreported = s.unreported[min(len(news), len(s.unreported)):]
	}
}

// maxReportedFiles bounds the files of which a peer tells its home at once that it has them.
const maxReportedFiles = 4096

func (s *homeClient) jobKey() Key {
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

// closeIdleStreams closes the idle streams. The caller has mu.
func (s *homeClient) closeIdleStreams() {
	for _, t := range s.idle {
		t.Close()
	}
	s.idle = nil
}

// ask runs f on a stream, again and again until the home has answered, or ctx is done. A home that is away comes back, or the command that waits here is
// ended.
func (s *homeClient) ask(ctx context.Context, question func() []byte, f func(*homeStream) error) error {
	var firstFailure time.Time
	for pause := minRetryDelay; ; pause = min(2*pause, maxRetryDelay) {
		answered, err := s.askOnce(ctx, question(), f)
		var said *remoteError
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

// The pauses between questions that get no answer.
const (
	minRetryDelay = 10 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// askOnce asks on a stream. If f fails the stream is of no more use.
func (s *homeClient) askOnce(ctx context.Context, question []byte, f func(*homeStream) error) (answered bool, err error) {
	s.mu.Lock()
	var t *homeStream
	key := s.key
	if n := len(s.idle); n > 0 {
		t, s.idle = s.idle[n-1], s.idle[:n-1]
	}
	s.mu.Unlock()
	if t == nil {
		c, err := s.dial(ctx, key)
		if err != nil {
			return false, fmt.Errorf("cannot reach the node that has the files: %w", err)
		}
		t = &homeStream{c, bufio.NewReaderSize(c, 64<<10)}
		question = slices.Concat(s.hello, question)
	}
	stop := context.AfterFunc(ctx, func() { t.Close() })
	sent := make(chan struct{})
	go func() { // the home answers the first of many questions before it reads the last one
		defer close(sent)
		if _, err := t.Write(question); err != nil {
			t.Close()
		}
	}()
	_, err = t.r.Peek(1)
	if answered = err == nil; answered {
		err = f(t)
	}
	if stop() && err == nil {
		<-sent
		s.releaseStream(t)
	} else {
		t.Close()
		<-sent
	}
	return answered, err
}

func (s *homeClient) releaseStream(t *homeStream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || len(s.idle) >= maxIdleStreams {
		t.Close()
		return
	}
	s.idle = append(s.idle, t)
}

// readReplyKind reads the first byte of an answer.
func (t *homeStream) readReplyKind() (byte, error) {
	b, err := t.r.ReadByte()
	if err == nil && b == replyFailed {
		text, err := readText(t.r, maxErrorLen)
		if err != nil {
			return b, err
		}
		return b, &remoteError{fromProtocolText(text)}
	}
	return b, err
}

// maxFullLists is how often a whole list is asked for.
const maxFullLists = 4

// list returns the files of the folder.
func (s *homeClient) list(ctx context.Context) (l *listing, err error) {
	has := s.cache.lastListing(s.folder)
	for whole := 0; ; {
		asked := time.Now()
		question := func() []byte {
			b := has.encodeRequest()
			if s.homeValidates.Load() {
				b[0] = requestVersionedList
			}
			return b
		}
		err = s.ask(ctx, question, func(t *homeStream) error {
			b, err := t.readReplyKind()
			if err == nil && b != replyList {
				err = errProtocol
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
			s.wantsReport, s.sendAppends, s.sendSparse, s.sendHardLinks = b&wantsCachedFiles != 0, b&wantsAppends != 0, b&wantsSparse != 0, b&wantsHardLinks != 0
			s.mu.Unlock()
			s.setClockOffset(asked, at)
			if l, err = has.readDifference(t.r); errors.Is(err, errListMismatch) {
				l, err = nil, nil
			}
			return err
		})
		if err != nil || l != nil {
			break
		}
		if whole++; whole > maxFullLists {
			return nil, errProtocol
		}
		has = nil
	}
	if err == nil {
		s.cache.setListing(s.folder, l)
	}
	return l, err
}

// fetch writes the contents of a file to w. What this node has it does not ask for.
func (s *homeClient) fetch(ctx context.Context, e view.Entry, w io.Writer) error {
	e.MTime += s.clockOffset
	is, known := s.knownHashes(&e)
	if !known && e.Size >= largeFileSize && s.cache.store != nil {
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
	if soon, ok := s.inFlight.Load(e); ok {
		select {
		case <-soon.(chan struct{}):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	came, _ := s.batched.LoadAndDelete(e)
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
			err = fmt.Errorf("%s: %w", e.Path, errChanged)
		}
		if err != nil {
			return err
		}
		got.Pieces = append(got.Pieces, h)
	}
	s.rememberHashes(&e, got)
	return nil
}

// rememberHashes notes what is in a file. If that could still change without another time, it holds for this source only, as do the files of its commands.
func (s *homeClient) rememberHashes(e *view.Entry, is store.File) {
	if s.isSettled(e) {
		s.cache.rememberHashes(s.folder, e, is)
		s.noteCached(*e)
	} else if s.cache.store != nil {
		s.recentHashes.Remember(cacheKey(s.folder, e), e.MTime, is)
	}
}

// knownHashes returns what is in a file, if that is known. Its time is the home's.
func (s *homeClient) knownHashes(e *view.Entry) (store.File, bool) {
	if is, ok := s.cache.knownHashes(s.folder, e); ok {
		return is, ok
	}
	return s.recentHashes.Recall(cacheKey(s.folder, e), e.Size, e.MTime)
}

// isSettled reports whether a file would have another time if it changed now.
func (s *homeClient) isSettled(e *view.Entry) bool {
	return time.Now().UnixNano()+s.clockOffset-e.MTime > int64(store.Settled)
}

// appendReadRequest asks for a part of a file, or which of these hashes it has.
func appendReadRequest(b []byte, e *view.Entry, from, size int64, has []store.Hash) []byte {
	b = appendEntry(append(b, requestRead), e)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(from)), uint64(size))
	b = append(b, byte(len(has)))
	for _, h := range has {
		b = append(b, h[:hashPrefixLen]...)
	}
	return b
}

// readPart reads the answer to appendReadRequest: so many bytes of buf have come. here: none has, since the peer has the file under the hash h, one of those that it has offered.
func (t *homeStream) readPart(buf []byte, offered bool) (n int, here bool, h store.Hash, err error) {
	b, err := t.readReplyKind()
	switch {
	case err != nil:
		return 0, false, h, err
	case b == replyCached && offered:
		_, err = io.ReadFull(t.r, h[:])
		return 0, err == nil, h, err
	case b != replyBytes:
		return 0, false, h, errProtocol
	}
	if n, err = io.ReadFull(t.r, buf); err == nil {
		b, err = t.readReplyKind()
	}
	if err == nil && b != replyOK {
		err = errProtocol
	}
	return n, false, h, err
}

// fetchPiece fetches a part of a file into buf, writes it to w and keeps it. Of a small file it first tells the home what it has of this size, so that the home
// sends nothing if the file is here. After a break it goes on where it was.
func (s *homeClient) fetchPiece(ctx context.Context, e *view.Entry, from int64, buf []byte, w io.Writer) (h store.Hash, err error) {
	var has []store.Hash
	if e.Size < largeFileSize {
		has = s.cache.candidates(s.folder, e)
	}
	had, here := 0, false
	question := func() []byte {
		if had > 0 {
			has = nil
		}
		return appendReadRequest(nil, e, from+int64(had), int64(len(buf)-had), has)
	}
	answer := func(t *homeStream) (err error) {
		n := 0
		n, here, h, err = t.readPart(buf[had:], len(has) > 0)
		had += n
		return err
	}
	if err = s.ask(ctx, question, answer); err == nil && here {
		if here, err = s.cache.copyPiece(w, h, int64(len(buf))); here || err != nil {
			return h, err
		}
		has = nil // it has just gone
		err = s.ask(ctx, question, answer)
	}
	if err != nil {
		return h, err
	}
	if _, err := w.Write(buf); err != nil {
		return h, err
	}
	return s.cache.storePiece(buf), nil
}
