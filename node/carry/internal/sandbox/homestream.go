package sandbox

import (
	"bufio"
	"io"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/node/carry/internal/link"
	"github.com/filchsched/filch/node/carry/internal/wire"
)

// A homeStream is a stream on which a peer sends requests to a home.
type homeStream struct {
	io.ReadWriteCloser
	r            *bufio.Reader // the replies
	wire         meteredReader // the bytes of the replies, before they are decompressed
	isCompressed bool
}

// newHomeStream returns a stream that measures its link with meter, and adds the bytes that it receives to received.
func newHomeStream(raw io.ReadWriteCloser, meter *link.Meter, received *atomic.Int64) *homeStream {
	t := &homeStream{ReadWriteCloser: raw, wire: meteredReader{from: raw, meter: meter, total: received}}
	t.r = bufio.NewReaderSize(&t.wire, 64<<10)
	return t
}

// decompress makes the stream expect compressed replies. No reply may be outstanding.
func (t *homeStream) decompress() {
	t.r, t.isCompressed = bufio.NewReader(&wire.Decompressor{From: t.r}), true
}

// readReplyKind reads the first byte of a reply. For wire.ReplyFailed, it returns the home's error as a *wire.RemoteError.
func (t *homeStream) readReplyKind() (byte, error) {
	b, err := t.r.ReadByte()
	if err == nil && b == wire.ReplyFailed {
		text, err := wire.ReadText(t.r, wire.MaxErrorLen)
		if err != nil {
			return b, err
		}
		return b, wire.ParseRemoteError(text)
	}
	return b, err
}

// largeReplySize is the number of bytes after which a reply shows the link's rate rather than its round trip.
const largeReplySize = 64 << 10

// A meteredReader reads the replies on a stream, and tells a link.Meter when they arrive.
type meteredReader struct {
	from       io.Reader
	meter      *link.Meter
	total      *atomic.Int64
	askedAt    time.Time
	replyBytes int // the bytes that have arrived since askedAt
}

// beginReply is called before a request is sent, and endReply after its reply has been read.
func (m *meteredReader) beginReply() { m.askedAt, m.replyBytes = time.Now(), 0 }

func (m *meteredReader) endReply() {
	if m.replyBytes >= largeReplySize {
		m.meter.RecordTransfer(-1, 0, time.Now())
	}
}

func (m *meteredReader) Read(b []byte) (int, error) {
	n, err := m.from.Read(b)
	m.total.Add(int64(n))
	if m.meter == nil || n == 0 {
		return n, err
	}
	now := time.Now()
	if m.replyBytes == 0 {
		m.meter.RecordRoundTrip(now.Sub(m.askedAt), now)
	}
	if m.replyBytes >= largeReplySize {
		m.meter.RecordTransfer(0, n, now)
	} else if m.replyBytes+n >= largeReplySize {
		m.meter.RecordTransfer(1, 0, now)
	}
	m.replyBytes += n
	return n, err
}

// linkVerdict judges the link to the home. It reports a fast link if the home lacks feature.SlowLinks.
func (s *homeClient) linkVerdict() link.Verdict {
	if !s.homeHandlesSlowLinks.Load() {
		return link.Verdict{}
	}
	return s.link.Verdict(time.Now())
}

// A homeLink is the link to one home node.
type homeLink struct {
	meter     *link.Meter // nil if the home node is on this machine
	checkedAt time.Time   // when Sandboxes.Distance was last asked
	lastUser  wire.Key    // the key of the job whose command has finished last
}

// mayBeSlow reports whether the link is slow, or has not shown its speed to a job yet.
func (l homeLink) mayBeSlow(job wire.Key, now time.Time) bool {
	return l.meter.Verdict(now).IsSlow() || l.meter != nil && !l.meter.KnowsRate(now) && l.lastUser != job
}

const (
	// distanceCheckInterval is how often the distance of a home node is looked up.
	distanceCheckInterval = 5 * time.Second
	// maxHomeLinks limits the home nodes for which links are remembered.
	maxHomeLinks = 1024
)

// linkTo returns the meter of the link to a home node, or nil if the link cannot be slow. The caller holds mu.
func (s *Sandboxes) linkTo(home string) *link.Meter {
	l, now := s.links[home], time.Now()
	if s.Distance == nil || now.Sub(l.checkedAt) < distanceCheckInterval {
		return l.meter
	}
	if s.links == nil || len(s.links) >= maxHomeLinks {
		s.links = make(map[string]homeLink)
	}
	roundTrip, isOtherMachine := s.Distance(home)
	if l.meter == nil && isOtherMachine {
		l.meter = new(link.Meter)
	}
	l.meter.RecordRoundTrip(roundTrip, now)
	l.checkedAt = now
	s.links[home] = l
	return l.meter
}

// recordLinkUse records that a command of a job has finished.
func (s *Sandboxes) recordLinkUse(home string, job wire.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l, ok := s.links[home]; ok {
		l.lastUser = job
		s.links[home] = l
	}
}
