package retained

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/filchsched/filch/internal/base/again"
	"github.com/filchsched/filch/internal/blob/pieces"
	"github.com/filchsched/filch/internal/blob/referral"
	"github.com/filchsched/filch/internal/job/home"
	"github.com/filchsched/filch/node/internal/gate"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// A Refusal is the error for a result that exists but cannot be sent.
type Refusal = pieces.Refusal

// The timeouts for reaching a node in the first and the last attempt of Fetch. They double in between.
const firstFetchTimeout, lastFetchTimeout = 2 * time.Second, 16 * time.Second

// A Request names a result to fetch.
type Request struct {
	Ref
	Function string      // the function as whose argument the value is encoded; if empty, it is encoded as a result
	Home     core.PeerID // the node that learns how fast the transfer is

	onFirstByte func() // may be nil
}

// Fetch returns a result that another node keeps.
//
// A result that cannot be fetched has to be computed again, and may then differ. Fetch therefore keeps trying until it
// has made no progress for about half a minute while the node is a member of the cluster, but only once if the node is
// not Reachable.
func (x Exchange) Fetch(ctx context.Context, r Request) ([]byte, error) {
	node, furthest := r.Node, 0
	var encoded pieces.Buffer
	download := &pieces.Download{To: &encoded, MaxSize: home.MaxResult}
	for timeout := firstFetchTimeout; x.Host.Present(node); timeout *= 2 {
		next := time.Now().Add(timeout)
		err := referral.Follow(node, func(from string) error { return x.fetchOnce(ctx, from, r, timeout, download) })
		switch {
		case err == nil:
			x.markReachable(node)
			return encoded, nil
		case ctx.Err() != nil || errors.As(err, new(*Refusal)):
			return nil, err
		case errors.Is(err, pieces.ErrTooLarge):
			return nil, fmt.Errorf("%w: %w", home.ErrTooMany, err)
		case errors.Is(err, pieces.ErrNoValue) || errors.Is(err, gate.ErrSelfRestricted):
			return nil, ErrGone
		case !x.Reachable(node) || x.hasExited(ctx, node):
			return nil, ErrGone
		case download.Progress() > furthest:
			furthest, timeout = download.Progress(), firstFetchTimeout/2
			continue
		case timeout >= lastFetchTimeout:
			x.markUnreachable(node)
			return nil, ErrGone
		}
		pause, cancel := context.WithDeadline(ctx, next)
		_ = again.Until(pause, 100*time.Millisecond, 100*time.Millisecond, func() (bool, error) { return !x.Host.Present(node), nil })
		cancel()
	}
	return nil, ErrGone
}

// From its first byte on, a probe lasts for probeTime beyond probeRoundTrips, in which the stream's window grows.
const probeTime, probeRoundTrips = 50 * time.Millisecond, 4

// probeKey names filler instead of a result.
var probeKey = Key{'p', 'r', 'o', 'b', 'e'}

// probeSize is the most bytes that a probe transfers.
const probeSize = 512 << 10

// probeFiller returns the value of probeKey. It is random, because compression would make the link seem faster or idle.
var probeFiller = sync.OnceValue(func() []byte {
	filler := make([]byte, probeSize)
	rand.Read(filler) // never fails
	return filler
})

// MeasureLink fetches filler from a node for a moment, so that the scheduler of the node self learns how fast the link is.
func (x Exchange) MeasureLink(ctx context.Context, node string, self core.PeerID) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	end := time.AfterFunc(firstFetchTimeout, cancel)
	defer end.Stop()
	r := Request{Ref: Ref{Node: node, Key: probeKey}, Home: self}
	r.onFirstByte = func() { end.Reset(probeTime + probeRoundTrips*x.Host.RTT(node)) }
	_ = x.fetchOnce(ctx, node, r, firstFetchTimeout, &pieces.Download{To: new(pieces.Buffer), MaxSize: probeSize}) // only the measurement matters
}

// hasExited reports whether a node's process is known not to be running.
func (x Exchange) hasExited(ctx context.Context, node string) bool {
	p, ok := x.Host.Network().(steal.Prober)
	return ok && p.Down(ctx, core.PeerID(node))
}

// fetchOnce makes one attempt of Fetch. timeout applies to opening the stream.
func (x Exchange) fetchOnce(ctx context.Context, from string, r Request, timeout time.Duration, download *pieces.Download) error {
	meter := &meteredReader{host: x.Host, sample: core.Fetched{Home: r.Home, Transfer: core.Transfer{From: core.PeerID(from)}}}
	download.Meter = func(stream io.Reader) io.Reader {
		if r.onFirstByte != nil {
			r.onFirstByte()
		}
		meter.stream, meter.since = stream, time.Now()
		return meter
	}
	name := pieces.Name{Owner: pieces.GoResults, Key: pieces.Key(r.Key), Variant: r.Function}
	err := x.Host.Pieces().FetchValue(ctx, from, name, timeout, download)
	if meter.stream != nil {
		meter.report()
	}
	return err
}

// reportInterval is how often a long transfer is reported, so that no further calls are planned over a slow link meanwhile.
const reportInterval = 200 * time.Millisecond

// A meteredReader measures how fast a result arrives.
type meteredReader struct {
	stream io.Reader
	host   Host
	since  time.Time
	sample core.Fetched
}

func (m *meteredReader) Read(b []byte) (int, error) {
	n, err := m.stream.Read(b)
	m.sample.Bytes += int64(n)
	if time.Since(m.since) >= reportInterval {
		m.report()
	}
	return n, err
}

func (m *meteredReader) report() {
	m.sample.Took = max(time.Microsecond, time.Since(m.since))
	m.host.Measured(m.sample)
	m.sample.Bytes, m.since = 0, time.Now()
}

// findValue implements pieces.Finder. The variant names the function that takes the result as its argument.
func (x Exchange) findValue(node string, name pieces.Name) (*pieces.Value, error) {
	b, err := x.encodeFor(node, encodingKey{key: Key(name.Key), function: name.Variant})
	if err == ErrGone {
		err = pieces.ErrNoValue
	}
	return pieces.NewValue(bytes.NewReader(b), int64(len(b))), err
}

// encodeFor returns the encoding that a node has asked for. The error may be ErrGone or a referral.
func (x Exchange) encodeFor(node string, id encodingKey) ([]byte, error) {
	if id.key == probeKey {
		return probeFiller(), nil
	}
	r := x.Take(id.key)
	if r == nil {
		return x.store.awaitCopy(id)
	}
	if referred := x.askers.Refer(id, node, x.Host.RankNeighbour); referred != nil {
		return nil, referred
	}
	if id.function != "" {
		return x.Host.EncodeArgument(id.function, r.Value)
	}
	return r.Encode()
}
