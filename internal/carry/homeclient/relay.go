package homeclient

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/homeconn"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// This file passes contents from peer to peer after a referral (folder/referral.go). The peer that has received them
// from the home is the relay. Another peer opens a stream to it under the wire.HomeKey, which is the same for all jobs
// of the home.

const (
	relayWaitInterval = time.Second
	// maxRelayWait is how long a peer waits for a relay that does not have the contents of a request yet. The relay's own
	// link may be much slower than the peer's.
	maxRelayWait = 8 * time.Second
	// relayWaitPerMiB is added to maxRelayWait for the largest range of a request, which shares the link with others.
	relayWaitPerMiB = 5 * time.Second
	// relaySilenceTimeout is how long a relay may send nothing, and relayRetryDelay is how long it is avoided after that.
	relaySilenceTimeout, relayRetryDelay = 3 * time.Second, time.Minute
	// maxRelayedHomes limits the homes for which a node is a relay, and maxRelayedHashes the hashes in a request.
	maxRelayedHomes, maxRelayedHashes = 256, 1024
)

var errSlowRelay = errors.New("the relay receives the contents too slowly")

// usesReferrals reports whether the home may refer this peer to others, and others to this one.
func (s *Client) usesReferrals() bool {
	return s.LinkVerdict().Narrow && s.Cache.Store != nil && s.DialRelay != nil
}

// mayReferRanges is like usesReferrals, but also allows referrals for large ranges while the link has not shown its rate.
// Otherwise each new node of a site would fetch its first files from the home. It always allows them for blocks, which
// peers cannot exchange as they do the pieces of a whole file.
func (s *Client) mayReferRanges(all []*rangeRead) bool {
	if s.usesReferrals() {
		return true
	}
	canRefer := s.Link != nil && s.Cache.Store != nil && s.DialRelay != nil
	isLarge := func(r *rangeRead) bool { return len(r.buf) >= wire.MinSizeForLocality }
	isBlock := func(r *rangeRead) bool { return wire.IsBlockPath(r.entry.Path) }
	return canRefer && (slices.ContainsFunc(all, isBlock) || s.Link.MayProveNarrow(time.Now()) && slices.ContainsFunc(all, isLarge))
}

// relaySource returns the list of the contents that this node passes on for the client's home.
func (s *Client) relaySource() *relaySource {
	return s.Cache.relays.ensure(wire.HomeKey(s.Folder.Home))
}

// offerToPeers lets other peers of the home fetch a cached file from this node.
func (s *Client) offerToPeers(e *view.Entry) {
	file, ok := s.KnownHashes(e)
	if !ok {
		return
	}
	s.relaySource().add(file.Pieces...)
	if e.Size >= wire.LargeFileSize && s.Cache.FetchFromPeers != nil { // peers on wide links use the exchange of pieces
		s.Cache.FetchFromPeers(context.Background(), s.Folder.Home, file, nil)
	}
}

// A relayTable holds the contents that a node passes on, by key. It is safe for concurrent use.
type relayTable struct {
	mu    sync.Mutex
	byKey map[wire.Key]*relaySource
	keys  []wire.Key // the keys of byKey, oldest first
}

func (t *relayTable) find(key wire.Key) *relaySource {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byKey[key]
}

// ensure is like find, but if the key is unknown, it enters an empty source.
func (t *relayTable) ensure(key wire.Key) *relaySource {
	t.mu.Lock()
	defer t.mu.Unlock()
	if known := t.byKey[key]; known != nil {
		return known
	}
	if t.byKey == nil {
		t.byKey = make(map[wire.Key]*relaySource)
	}
	if len(t.keys) == maxRelayedHomes {
		delete(t.byKey, t.keys[0])
		t.keys = t.keys[1:]
	}
	source := &relaySource{hashes: make(map[store.Hash]bool), referred: make(map[store.Hash]int), changed: make(chan struct{})}
	t.byKey[key], t.keys = source, append(t.keys, key)
	return source
}

// A relaySource lists the contents that a node has fetched or produced for the jobs of one home. Only these are passed
// on, so that a key gives no access to the rest of the store. It is safe for concurrent use.
type relaySource struct {
	mu          sync.Mutex
	hashes      map[store.Hash]bool
	referred    map[store.Hash]int // how many reads are fetching each of some contents from other relays
	numRequests int                // how many requests have been sent to the home
	unanswered  []int              // the numbers of the requests that may still bring contents, in ascending order
	changed     chan struct{}      // closed and replaced whenever a field changes
}

// expect records that a request is about to be sent to the home. The caller calls arrived after the last add for it.
func (s *relaySource) expect() (arrived func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.numRequests++
	number := s.numRequests
	s.unanswered = append(s.unanswered, number)
	return func() {
		s.update(func() { s.unanswered = slices.DeleteFunc(s.unanswered, func(n int) bool { return n == number }) })
	}
}

// expectReferred records that some ranges are about to be fetched from other relays. The caller calls arrived after the last
// add for them.
func (s *relaySource) expectReferred(ranges []*rangeRead) (arrived func()) {
	var hashes []store.Hash
	for _, r := range ranges {
		hashes = append(hashes, r.hash)
	}
	count := func(by int) {
		for _, h := range hashes {
			s.referred[h] += by
			if s.referred[h] == 0 {
				delete(s.referred, h)
			}
		}
	}
	s.update(func() { count(1) })
	return func() { s.update(func() { count(-1) }) }
}

func (s *relaySource) add(hashes ...store.Hash) {
	s.update(func() {
		if len(s.hashes) >= wire.MaxRecipientEntries {
			clear(s.hashes)
		}
		for _, h := range hashes {
			s.hashes[h] = true
		}
	})
}

func (s *relaySource) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	close(s.changed)
	s.changed = make(chan struct{})
}

// await reports whether the contents have arrived, after waiting for the requests that are unanswered now, and for
// other relays. Meanwhile it calls keepAlive at once, and then every relayWaitInterval.
func (s *relaySource) await(h store.Hash, keepAlive func() error) (bool, error) {
	s.mu.Lock()
	lastRequest := s.numRequests
	s.mu.Unlock()
	tick := time.After(0)
	for {
		s.mu.Lock()
		has, mayArrive, changed := s.hashes[h], len(s.unanswered) > 0 && s.unanswered[0] <= lastRequest, s.changed
		mayArrive = mayArrive || s.referred[h] > 0
		s.mu.Unlock()
		if has || !mayArrive {
			return has, nil
		}
		select {
		case <-changed:
		case <-tick:
			if err := keepAlive(); err != nil {
				return false, err
			}
			tick = time.After(relayWaitInterval)
		}
	}
}

// Relay returns the function that answers another peer's requests for the contents that were fetched under key, until the
// stream ends. It returns nil if key may belong to a run on this machine instead.
func (s *Cache) Relay(key wire.Key) (serve func(io.ReadWriter) error) {
	source := s.relays.find(key)
	if source == nil && key.IsOfHome() { // this node has restarted, and must not keep the peer waiting
		return func(io.ReadWriter) error { return fs.ErrNotExist }
	}
	if source == nil {
		return nil
	}
	return func(stream io.ReadWriter) error {
		r, w := bufio.NewReader(stream), bufio.NewWriterSize(stream, 64<<10)
		for {
			hashes, err := readRelayRequest(r)
			for i := 0; i < len(hashes) && err == nil; i++ {
				err = s.relayContents(w, source, hashes[i])
			}
			if err = errors.Join(err, w.Flush()); err != nil {
				return err
			}
		}
	}
}

func readRelayRequest(r *bufio.Reader) ([]store.Hash, error) {
	kind, err := r.ReadByte()
	if err != nil || kind != wire.RequestRelay {
		return nil, errors.Join(err, wire.ErrProtocol)
	}
	n, err := binary.ReadUvarint(r)
	if err != nil || n > maxRelayedHashes {
		return nil, errors.Join(err, wire.ErrProtocol)
	}
	hashes := make([]store.Hash, n)
	for i := range hashes {
		if _, err := io.ReadFull(r, hashes[i][:]); err != nil {
			return nil, err
		}
	}
	return hashes, nil
}

// relayContents writes the reply for one hash of a wire.RequestRelay.
func (s *Cache) relayContents(w *bufio.Writer, source *relaySource, h store.Hash) error {
	has, err := source.await(h, func() error { return errors.Join(w.WriteByte(wire.ReplyWait), w.Flush()) })
	if err != nil {
		return err
	}
	if !has {
		return wire.WriteFailure(w, fs.ErrNotExist)
	}
	piece, err := s.Store.OpenPiece(h)
	if err != nil {
		return wire.WriteFailure(w, fs.ErrNotExist)
	}
	defer piece.Close()
	_ = w.WriteByte(wire.ReplyBytes) // a bufio.Writer repeats its first error
	_, err = w.ReadFrom(piece)
	return err
}

// relayClients holds a Client's connections to relays. It is safe for concurrent use.
type relayClients struct {
	mu       sync.Mutex
	clients  map[string]*homeconn.Conn
	failedAt map[string]time.Time // when a relay was last unreachable, silent, slow or wrong
}

// relayConn returns the connection to a relay.
func (s *Client) relayConn(relay string) *homeconn.Conn {
	c := &s.relays
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clients == nil {
		c.clients = make(map[string]*homeconn.Conn)
	}
	if c.clients[relay] == nil {
		c.clients[relay] = homeconn.New(wire.HomeKey(s.Folder.Home), func(ctx context.Context, key wire.Key) (io.ReadWriteCloser, error) {
			return s.DialRelay(ctx, relay, key)
		})
	}
	return c.clients[relay]
}

func (c *relayClients) closeStreams() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, client := range c.clients {
		client.Close()
	}
	c.clients = nil
}

func (c *relayClients) recordFailure(relay string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failedAt == nil {
		c.failedAt = make(map[string]time.Time)
	}
	c.failedAt[relay] = time.Now()
}

// unusable returns the relays that have failed recently.
func (c *relayClients) unusable() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.failedAt, func(_ string, at time.Time) bool { return time.Since(at) > relayRetryDelay })
	return slices.Collect(maps.Keys(c.failedAt))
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
			if s.fetchFromRelay(ctx, relay, ranges) != nil && ctx.Err() == nil {
				s.relays.recordFailure(relay)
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

// fetchFromRelay fetches those of the ranges that a relay has, and verifies them.
func (s *Client) fetchFromRelay(ctx context.Context, relay string, ranges []*rangeRead) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(relaySilenceTimeout, cancel)
	defer silence.Stop()
	largest := 0
	question := binary.AppendUvarint([]byte{wire.RequestRelay}, uint64(len(ranges)))
	for _, r := range ranges {
		question = append(question, r.hash[:]...)
		largest = max(largest, len(r.buf))
	}
	waitUntil := time.Now().Add(maxRelayWait + time.Duration(largest)*relayWaitPerMiB>>20)
	_, err := s.relayConn(relay).AskOnce(ctx, question, func(reply *bufio.Reader) error {
		for _, r := range ranges {
			err := r.readRelayed(reply, waitUntil, func(bytes int) {
				silence.Reset(relaySilenceTimeout)
				s.ReceivedBytes.Add(int64(bytes))
			})
			if err != nil && !errors.As(err, new(*wire.RemoteError)) {
				return err
			}
			if r.state == rangeArrived { // at once, because another peer may be waiting for it
				s.relaySource().add(s.Cache.storePiece(r.buf))
			}
		}
		return nil
	})
	return err
}

// readRelayed reads a relay's reply for the range. It calls progress whenever some bytes have arrived. It gives up if
// the relay is still waiting for the contents at the time waitUntil.
func (r *rangeRead) readRelayed(reply *bufio.Reader, waitUntil time.Time, progress func(bytes int)) error {
	kind, err := wire.ReadReplyKind(reply)
	for ; err == nil && kind == wire.ReplyWait; kind, err = wire.ReadReplyKind(reply) {
		if time.Now().After(waitUntil) {
			return errSlowRelay
		}
		progress(1)
	}
	if err == nil && kind != wire.ReplyBytes {
		err = wire.ErrProtocol
	}
	missing := r.buf[r.received:]
	for rest := missing; err == nil && len(rest) > 0; {
		var n int
		n, err = reply.Read(rest)
		rest = rest[n:]
		progress(n)
	}
	if err != nil {
		return err
	}
	if store.HashOf(missing) != r.hash {
		return store.ErrDamaged
	}
	r.state = rangeArrived
	return nil
}
