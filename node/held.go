package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/gossip"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/node/internal/apierr"
	"github.com/filchsched/filch/node/internal/transfer"
)

// This file keeps large results at the node that made them (after.go has why). The caller's node makes up a key and sends it with the call. A result that
// stays is answered by the key in place of the value. Nothing has to be given back: a node forgets such results by itself, and the caller's node runs their calls again if it
// still needs one.

// A heldKey names a result that stays where it was made. It is random, so that no other result begins with it.
type heldKey [16]byte

// A heldRef is where such a result lies.
type heldRef struct {
	node string // peer ID
	key  heldKey
}

const (
	leastHeld = 64 << 10         // bytes of an encoded result that stays: smaller ones travel at once
	heldPart  = 8                // of the memory for tasks: more than one part in so many is not held
	heldFor   = 10 * time.Minute // since its last use
	spentFor  = 10 * time.Second // the same, once a call has had it as its argument: that call may be tried again
)

// heldResults are those that stay at this node. The zero value is ready.
type heldResults struct {
	mu    sync.Mutex
	by    map[heldKey]*heldResult
	bytes int64

	reached transfer.Reachability // nodes that have some of ours
}

type heldResult struct {
	value  any
	encode func() ([]byte, error) // as a result
	size   int64                  // of its encoding
	guess  int                    // for how many results in a row that is the size of the one before
	home   string                 // peer ID of the caller's node
	used   time.Time
	spent  bool // a call has it as its argument, or home has a copy: probably nothing asks for it again
}

// put keeps a result, and returns false if there is no room within most bytes.
func (h *heldResults) put(key heldKey, r *heldResult, most int64) bool {
	if r.size > most {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(key) // of another attempt
	for h.bytes+r.size > most {
		var oldest heldKey
		var of *heldResult
		for k, o := range h.by {
			if o.spent && (of == nil || o.used.Before(of.used)) {
				oldest, of = k, o
			}
		}
		if of == nil {
			return false
		}
		h.drop(oldest)
	}
	if h.by == nil {
		h.by = make(map[heldKey]*heldResult)
	}
	r.used = time.Now()
	h.by[key] = r
	h.bytes += r.size
	return true
}

// drop forgets a result, if it is there. h.mu is held.
func (h *heldResults) drop(key heldKey) {
	if r := h.by[key]; r != nil {
		h.bytes -= r.size
		delete(h.by, key)
	}
}

// spoil forgets a result that a call had as its argument and may have changed.
func (h *heldResults) spoil(key heldKey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(key)
}

// take returns a result that is used now, or nil.
func (h *heldResults) take(key heldKey) *heldResult {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.by[key]
	if r != nil {
		r.used, r.spent = time.Now(), true
	}
	return r
}

// tidy forgets what is probably not needed any more, and the results for nodes that are gone.
func (h *heldResults) tidy(now time.Time, present func(home string) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, r := range h.by {
		if unused := now.Sub(r.used); unused > heldFor || r.spent && unused > spentFor || !present(r.home) {
			h.drop(key)
		}
	}
}

// answer returns what travels of a result: its encoding, or the key under which it stays here if the caller's node has sent one. was is the argument, if that has stayed
// here; nil: it came.
func (d *definition[A, R]) answer(n *Node, e *envelope, home string, by *codecs[A, R], was *heldResult, v R) ([]byte, error) {
	may := e.keep != heldKey{} && d.files == nil && home != string(n.peer())
	r := &heldResult{value: v, home: home, encode: func() ([]byte, error) { return by.result.Append(nil, v) }}
	if _, same := any(*new(R)).(A); may && same && was != nil && was.guess < mostGuesses {
		// A state is about as large as the one before. To encode it for its size can take longer than the call.
		if r.size, r.guess = was.size, was.guess+1; n.held.put(e.keep, r, n.memory/heldPart) {
			return slices.Clone(e.keep[:]), nil
		}
	}
	b, err := r.encode()
	if err != nil {
		return nil, call.Errorf(call.BadResult, "%w", err)
	}
	if r.size, r.guess = int64(len(b)), 0; may && r.size >= leastHeld && n.held.put(e.keep, r, n.memory/heldPart) {
		return slices.Clone(e.keep[:]), nil
	}
	return b, nil
}

// mostGuesses is for how many results in a row the size is not looked at.
const mostGuesses = 15

// argument returns the argument of a call that another node has sent, or that lies at some node; and what has stayed here, if it is that.
func (d *definition[A, R]) argument(ctx context.Context, n *Node, by *codecs[A, R], e *envelope, args []byte) (a A, was *heldResult, err error) {
	if e.from.node == string(n.peer()) { // ID is empty until the node is ready, and calls of its last process run before
		r := n.held.take(e.from.key)
		if r == nil {
			return a, nil, errGone
		}
		if a, ok := r.value.(A); ok {
			return a, r, nil
		}
		if args, err = r.encode(); err != nil {
			return a, nil, call.Errorf(call.BadArgument, "%w", err)
		}
	} else if e.from.node != "" {
		Blocking(ctx, func() { args, err = n.fetchHeld(ctx, e.from, d.wire) })
		if no := (*refusal)(nil); errors.As(err, &no) {
			return a, nil, call.Errorf(call.BadArgument, "%w", err)
		} else if err != nil {
			return a, nil, errGone
		}
	}
	if a, err = by.args.Decode(args); err != nil {
		return a, nil, call.Errorf(call.BadArgument, "%w", err)
	}
	return a, nil, nil
}

// errGone ends a call whose argument is not where it was. It does not count as an attempt.
var errGone = &call.Error{Kind: call.Permanent, Err: call.ErrGone}

// heldProtocol carries results that stay:
//
//	asks     key, byte and name of the function that takes the value as its argument; no name: the value as it was returned
//	answers  uvarint length of the encoding, and the encoding; nothing if the node does not have it; length 0 and a text if the value cannot travel
const heldProtocol protocol.ID = "/filch/held/1"

// heldSilence bounds how long either side may say nothing.
const heldSilence = 20 * time.Second

var errNotHeld = errors.New("the result of the call is no longer available from the node that stored it")

// fetchHeld returns a result that lies at another node, encoded as an argument of a function, or as a result if none is named.
func (n *Node) fetchHeld(ctx context.Context, from heldRef, function string) ([]byte, error) {
	if n.network == nil {
		return nil, apierr.ErrStandalone
	}
	id, err := peer.Decode(from.node)
	if err != nil {
		return nil, err
	}
	if !n.isThere(from) {
		return nil, errNotHeld
	}
	var s gossip.Stream
	if !n.held.reached.Can(ctx, from.node, func() error {
		dialled, cancel := context.WithTimeout(ctx, control.MemberDialTimeout)
		defer cancel()
		s, err = n.network.wire.OpenStream(dialled, id, heldProtocol)
		return err
	}) {
		return nil, cmp.Or(err, context.Cause(ctx), errNotHeld)
	}
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	_ = s.SetDeadline(time.Now().Add(heldSilence))
	if _, err := s.Write(append(append(from.key[:len(from.key):len(from.key)], byte(len(function))), function...)); err != nil {
		return nil, err
	}
	in := patient{s}
	size, err := binary.ReadUvarint(in)
	if err != nil {
		return nil, errNotHeld
	}
	if size == 0 {
		why, err := io.ReadAll(io.LimitReader(in, maxFileText))
		return nil, cmp.Or[error](err, &refusal{string(why)})
	}
	if size > home.MaxResult {
		return nil, fmt.Errorf("%w: the call's result is too large (%d bytes)", home.ErrTooMany, size)
	}
	b := make([]byte, 0, min(size, 1<<20))
	for uint64(len(b)) < size { // memory grows with what comes
		from := len(b)
		b = slices.Grow(b, int(min(size-uint64(from), uint64(max(1<<20, from)))))
		b = b[:min(uint64(cap(b)), size)]
		if _, err := io.ReadFull(in, b[from:]); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// A patient reader waits for each part of what comes, and for all of it as long as there is some.
type patient struct{ s gossip.Stream }

// Read implements io.Reader.
func (p patient) Read(b []byte) (int, error) {
	_ = p.s.SetReadDeadline(time.Now().Add(heldSilence))
	return p.s.Read(b)
}

// ReadByte implements io.ByteReader.
func (p patient) ReadByte() (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(p, b[:])
	return b[0], err
}

// serveHeld gives out results that stay here, until ctx is done.
func (n *Node) serveHeld(ctx context.Context) error {
	n.network.wire.HandleStreams(heldProtocol, func(s gossip.Stream) {
		if n.answerHeld(s) != nil {
			s.Reset()
			return
		}
		s.Close()
	})
	defer n.network.wire.HandleStreams(heldProtocol, nil)
	look := time.NewTicker(spentFor / 2)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
			n.held.tidy(time.Now(), n.isPresent)
		}
	}
}

// isThere reports whether the node with a result can be asked for it, as far as this one knows.
func (n *Node) isThere(r heldRef) bool { return n.isPresent(r.node) && !n.held.reached.Failed(r.node) }

// isPresent reports whether a member is there, as far as this node knows.
func (n *Node) isPresent(member string) bool {
	id, err := peer.Decode(member)
	if err != nil {
		return false
	}
	m, known := n.network.cluster.Member(id)
	return known && m.State.Present()
}

func (n *Node) answerHeld(s gossip.Stream) error {
	_ = s.SetDeadline(time.Now().Add(heldSilence))
	var ask [len(heldKey{}) + 1]byte
	if _, err := io.ReadFull(s, ask[:]); err != nil {
		return err
	}
	function := make([]byte, ask[len(ask)-1])
	if _, err := io.ReadFull(s, function); err != nil {
		return err
	}
	r := n.held.take(heldKey(ask[:]))
	if r == nil || r.home != s.Peer().String() && len(function) == 0 {
		return errNotHeld
	}
	encode := r.encode
	if len(function) > 0 {
		encode = func() ([]byte, error) { return defined.argument(string(function), r.value) }
	}
	b, err := encode()
	if err != nil {
		_, err = s.Write(append([]byte{0}, task.Clip(err.Error(), maxFileText-len("…"))...))
		return err
	}
	for b = append(binary.AppendUvarint(make([]byte, 0, len(b)+binary.MaxVarintLen64), uint64(len(b))), b...); len(b) > 0; {
		part := b[:min(len(b), math.MaxUint16)]
		_ = s.SetWriteDeadline(time.Now().Add(heldSilence))
		if _, err := s.Write(part); err != nil {
			return err
		}
		b = b[len(part):]
	}
	return nil
}
