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
type source struct {
	dial   func(context.Context, Key) (io.ReadWriteCloser, error)
	self   string // this node
	hello  []byte // the first that is said on a stream
	stock  *stock
	folder folderID
	// unstocked, unless nil, is called with small files that have come, and sees to it that they get into the stock.
	unstocked func(path string)

	mu     sync.Mutex
	key    Key // of the present job
	idle   []*talk
	coming sync.Map     // channels that are closed when fetchAll has fetched a file, or cannot, by Entry
	came   sync.Map     // what fetchAll has fetched, by Entry: contents, or the Hash of one that is here
	news   []view.Entry // files that are here, in the time of the home, which does not know it yet
	fresh  bool         // the home has not been told of what was here before its job
	wanted bool         // it wants to know
	ends   bool         // it wants only the ends of files to which a command has appended
	parts  bool         // it wants no holes
	links  bool         // of results that are one file it wants the contents once
	closed bool

	checks   atomic.Bool  // Place.Checks of the latest command
	gathered sync.Map     // each *gathering that is not closed
	young    store.Places // as stock.known, for files that have just changed

	once  sync.Once
	ahead int64 // by how much the home's clock is, in nanoseconds
}

// A talk is a stream on which the peer asks.
type talk struct {
	io.ReadWriteCloser
	r *bufio.Reader
}

const (
	// maxIdle is how many streams wait for the next question.
	maxIdle = 4
	// clockError is how much clocks may differ without notice: files are compared by what one machine says.
	clockError = time.Second
)

// turnTo has another job's home answer from now on: the former one may end at any time.
func (s *source) turnTo(key Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.key != key {
		s.key = key
		s.hangUp()
		s.news, s.fresh = nil, true
	}
}

// has notes that a file is here, for the home: see Locator.
func (s *source) has(e view.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Size >= worthMoving && len(s.news) < maxNews {
		s.news = append(s.news, e)
	}
}

// tell tells the home what is here, if it wants to know: it has more commands, and would like to send them where their files are. before returns what was here
// before the job.
func (s *source) tell(ctx context.Context, before func() []view.Entry) {
	s.mu.Lock()
	wanted, fresh, news := s.wanted, s.fresh, s.news
	s.mu.Unlock()
	if !wanted || !fresh && len(news) == 0 {
		return
	}
	if fresh {
		news = before()
	}
	b := binary.AppendUvarint(appendText([]byte{askHas}, s.self), uint64(len(news)))
	for i := range news {
		b = appendEntry(b, &news[i])
	}
	err := s.say(ctx, b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && fresh {
		s.fresh = false
	} else if err == nil {
		s.news = s.news[min(len(news), len(s.news)):]
	}
}

// maxNews bounds the files of which a peer tells its home at once that it has them.
const maxNews = 4096

func (s *source) jobKey() Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.key
}

func (s *source) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.hangUp()
}

// hangUp closes the idle streams. The caller has mu.
func (s *source) hangUp() {
	for _, t := range s.idle {
		t.Close()
	}
	s.idle = nil
}

// ask runs f on a stream, again and again until the home has answered, or ctx is done. A home that is away comes back, or the command that waits here is
// ended.
func (s *source) ask(ctx context.Context, question func() []byte, f func(*talk) error) error {
	var firstFailure time.Time
	for pause := againFirst; ; pause = min(2*pause, againMax) {
		answered, err := s.askOnce(ctx, question(), f)
		var said *failure
		if err == nil || errors.As(err, &said) {
			return err
		}
		if answered {
			pause = againFirst
		}
		if firstFailure.IsZero() {
			firstFailure = time.Now()
		} else if givesUp(ctx, firstFailure) {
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
	againFirst = 10 * time.Millisecond
	againMax   = 2 * time.Second
)

// askOnce asks on a stream. If f fails the stream is of no more use.
func (s *source) askOnce(ctx context.Context, question []byte, f func(*talk) error) (answered bool, err error) {
	s.mu.Lock()
	var t *talk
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
		t = &talk{c, bufio.NewReaderSize(c, 64<<10)}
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
		s.giveBack(t)
	} else {
		t.Close()
		<-sent
	}
	return answered, err
}

func (s *source) giveBack(t *talk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || len(s.idle) >= maxIdle {
		t.Close()
		return
	}
	s.idle = append(s.idle, t)
}

// says reads the first byte of an answer.
func (t *talk) says() (byte, error) {
	b, err := t.r.ReadByte()
	if err == nil && b == sayFailed {
		text, err := readText(t.r, maxError)
		if err != nil {
			return b, err
		}
		return b, &failure{fromProtocolText(text)}
	}
	return b, err
}

// maxWhole is how often a whole list is asked for.
const maxWhole = 4

// list returns the files of the folder.
func (s *source) list(ctx context.Context) (l *listing, err error) {
	has := s.stock.listed(s.folder)
	for whole := 0; ; {
		asked := time.Now()
		question := func() []byte {
			b := has.question()
			if s.checks.Load() {
				b[0] = askVersions
			}
			return b
		}
		err = s.ask(ctx, question, func(t *talk) error {
			b, err := t.says()
			if err == nil && b != sayList {
				err = errCode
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
			s.wanted, s.ends, s.parts, s.links = b&wantsNews != 0, b&wantsEnds != 0, b&wantsParts != 0, b&wantsLinks != 0
			s.mu.Unlock()
			s.tellClock(asked, at)
			if l, err = has.readDifference(t.r); errors.Is(err, errOtherList) {
				l, err = nil, nil
			}
			return err
		})
		if err != nil || l != nil {
			break
		}
		if whole++; whole > maxWhole {
			return nil, errCode
		}
		has = nil
	}
	if err == nil {
		s.stock.list(s.folder, l)
	}
	return l, err
}

// fetch writes the contents of a file to w. What this node has it does not ask for.
func (s *source) fetch(ctx context.Context, e view.Entry, w io.Writer) error {
	e.MTime += s.ahead
	is, known := s.recall(&e)
	if !known && e.Size >= largeFile && s.stock.store != nil {
		g := s.gather(&e)
		defer g.Close()
		var err error
		if is, err = g.all(ctx); err != nil {
			return fmt.Errorf("%s: %w", e.Path, err)
		}
		known = true
	}
	got := store.File{Size: e.Size}
	var buf []byte
	if soon, ok := s.coming.Load(e); ok {
		select {
		case <-soon.(chan struct{}):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	came, _ := s.came.LoadAndDelete(e)
	switch came := came.(type) {
	case []byte:
		if _, err := w.Write(came); err != nil {
			return err
		}
		if s.unstocked == nil {
			got.Pieces = append(got.Pieces, s.stock.keep(came))
		} else {
			got.Pieces = append(got.Pieces, store.HashOf(came))
			s.unstocked(e.Path)
		}
		s.learn(&e, got)
		return nil
	case store.Hash:
		is, known = store.File{Size: e.Size, Pieces: []store.Hash{came}}, true
	}
	for from := int64(0); from < e.Size; from += store.PieceSize {
		size := min(store.PieceSize, e.Size-from)
		if known {
			h := is.Pieces[len(got.Pieces)]
			if here, err := s.stock.copyTo(w, h, size); err != nil {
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
	s.learn(&e, got)
	return nil
}

// learn notes what is in a file. If that could still change without another time, it holds for this source only, as do the files of its commands.
func (s *source) learn(e *view.Entry, is store.File) {
	if s.isSettled(e) {
		s.stock.remember(s.folder, e, is)
		s.has(*e)
	} else if s.stock.store != nil {
		s.young.Remember(nameOf(s.folder, e), e.MTime, is)
	}
}

// recall returns what is in a file, if that is known. Its time is the home's.
func (s *source) recall(e *view.Entry) (store.File, bool) {
	if is, ok := s.stock.recall(s.folder, e); ok {
		return is, ok
	}
	return s.young.Recall(nameOf(s.folder, e), e.Size, e.MTime)
}

// isSettled reports whether a file would have another time if it changed now.
func (s *source) isSettled(e *view.Entry) bool {
	return time.Now().UnixNano()+s.ahead-e.MTime > int64(store.Settled)
}

// appendRead asks for a part of a file, or which of these hashes it has.
func appendRead(b []byte, e *view.Entry, from, size int64, has []store.Hash) []byte {
	b = appendEntry(append(b, askRead), e)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(from)), uint64(size))
	b = append(b, byte(len(has)))
	for _, h := range has {
		b = append(b, h[:beginning]...)
	}
	return b
}

// part reads the answer to appendRead: so many bytes of buf have come. here: none has, since the peer has the file under the hash h, one of those that it has offered.
func (t *talk) part(buf []byte, offered bool) (n int, here bool, h store.Hash, err error) {
	b, err := t.says()
	switch {
	case err != nil:
		return 0, false, h, err
	case b == sayHave && offered:
		_, err = io.ReadFull(t.r, h[:])
		return 0, err == nil, h, err
	case b != sayBytes:
		return 0, false, h, errCode
	}
	if n, err = io.ReadFull(t.r, buf); err == nil {
		b, err = t.says()
	}
	if err == nil && b != saySame {
		err = errCode
	}
	return n, false, h, err
}

// fetchPiece fetches a part of a file into buf, writes it to w and keeps it. Of a small file it first tells the home what it has of this size, so that the home
// sends nothing if the file is here. After a break it goes on where it was.
func (s *source) fetchPiece(ctx context.Context, e *view.Entry, from int64, buf []byte, w io.Writer) (h store.Hash, err error) {
	var has []store.Hash
	if e.Size < largeFile {
		has = s.stock.like(s.folder, e)
	}
	had, here := 0, false
	question := func() []byte {
		if had > 0 {
			has = nil
		}
		return appendRead(nil, e, from+int64(had), int64(len(buf)-had), has)
	}
	answer := func(t *talk) (err error) {
		n := 0
		n, here, h, err = t.part(buf[had:], len(has) > 0)
		had += n
		return err
	}
	if err = s.ask(ctx, question, answer); err == nil && here {
		if here, err = s.stock.copyTo(w, h, int64(len(buf))); here || err != nil {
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
	return s.stock.keep(buf), nil
}
