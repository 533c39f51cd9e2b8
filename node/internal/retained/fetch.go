package retained

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/home"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// fetchProtocol transfers one result:
//
//	request  the key, a length byte, and the name of the function that takes the value as its argument; without a name,
//	         the value is encoded as a result of the function that returned it
//	answer   the uvarint length of the encoding, and the encoding; length 0 and a text if the value cannot be encoded;
//	         nothing if the node does not have the result
const fetchProtocol = "/filch/held/1"

// maxReasonBytes is the maximum length of a Refusal's text in bytes.
const maxReasonBytes = 4096

// A Refusal is the error for a result that exists but cannot be sent.
type Refusal struct{ Reason string }

func (r *Refusal) Error() string { return r.Reason }

// Fetch returns a result that another node keeps, encoded as the argument of the named function. If function is empty,
// the value is encoded as a result.
func (x Exchange) Fetch(ctx context.Context, node string, key Key, function string) ([]byte, error) {
	if !x.Reachable(node) {
		return nil, ErrGone
	}
	s, end, err := x.openStream(ctx, node, fetchProtocol)
	if err != nil {
		if ctx.Err() == nil {
			x.markUnreachable(node)
		}
		return nil, err
	}
	defer end()
	if _, err := s.Write(append(append(key[:], byte(len(function))), function...)); err != nil {
		return nil, err
	}
	size, err := binary.ReadUvarint(s)
	switch {
	case err != nil:
		return nil, ErrGone
	case size == 0:
		reason, err := io.ReadAll(io.LimitReader(s, maxReasonBytes))
		return nil, cmp.Or[error](err, &Refusal{string(reason)})
	case size > home.MaxResult:
		return nil, fmt.Errorf("%w: the call's result is too large (%d bytes)", home.ErrTooMany, size)
	}
	return readGrowing(s, int(size))
}

// readGrowing reads size bytes. It allocates memory as they arrive, instead of trusting the announced size.
func readGrowing(r io.Reader, size int) ([]byte, error) {
	var b []byte
	for len(b) < size {
		from := len(b)
		b = slices.Grow(b, min(size-from, max(1<<20, from)))
		b = b[:min(cap(b), size)]
		if _, err := io.ReadFull(r, b[from:]); err != nil {
			return nil, err
		}
	}
	return b, nil
}

func (x Exchange) serveFetch(_ context.Context, _ core.PeerID, raw steal.Stream) error {
	s := withIdleTimeout(raw)
	defer s.idleTimer.Stop()
	var head [len(Key{}) + 1]byte
	if _, err := io.ReadFull(s, head[:]); err != nil {
		return err
	}
	function := make([]byte, head[len(head)-1])
	if _, err := io.ReadFull(s, function); err != nil {
		return err
	}
	r := x.Take(Key(head[:]))
	if r == nil {
		return ErrGone
	}
	encode := r.Encode
	if len(function) > 0 {
		encode = func() ([]byte, error) { return x.Host.EncodeArgument(string(function), r.Value) }
	}
	b, err := encode()
	if err != nil {
		_, err = s.Write(append([]byte{0}, task.Clip(err.Error(), maxReasonBytes-len("…"))...))
		return err
	}
	if _, err := s.Write(binary.AppendUvarint(nil, uint64(len(b)))); err != nil {
		return err
	}
	_, err = s.Write(b)
	return err
}
