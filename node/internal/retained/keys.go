package retained

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multistream"

	"github.com/filchsched/filch/internal/base/framing"
	"github.com/filchsched/filch/internal/base/stall"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// keysProtocol asks a node one question about each of a list of retained results, which are named by their keys:
//
//	request  a frame (framing.Write) with the question's byte, followed by the keys
//	answer   one byte for each key (see answer)
const keysProtocol = "/filch/held-keys/1"

// The questions of keysProtocol.
const (
	askWanted   = 'w' // to a home node: do you still want this result?
	askTakeOver = 't' // to a home node: fetch this result now; did you get it?
	askHas      = 'h' // to the node that stores a result: do you still have it?
)

// An answer is the reply to a question about one key.
type answer byte

const (
	no  answer = 0 // from a home node, this may also mean that the result's receipt has not arrived yet
	yes answer = 1
	// released means that the home node knows the result and no longer wants it.
	released answer = 2
)

// maxKeysPerRequest is the maximum number of keys in one request.
const maxKeysPerRequest = 4096

var errMalformedQuestion = errors.New("another node sent a malformed question about stored results")

// Has asks a node which of the results it still stores. A node that does not answer counts as having none.
func (x Exchange) Has(ctx context.Context, node string, keys []Key) []bool {
	answers, _ := x.askAboutKeys(ctx, node, askHas, keys)
	has := make([]bool, len(keys))
	for i, reply := range answers {
		has[i] = reply == yes
	}
	return has
}

// Probe checks that a node answers within the timeout. A node that does not is no longer Reachable for a while.
func (x Exchange) Probe(ctx context.Context, node string, timeout time.Duration) {
	if !x.answers(ctx, node, timeout) && ctx.Err() == nil {
		x.markUnreachable(node)
	}
}

// answers reports whether a node answers within the timeout.
func (x Exchange) answers(ctx context.Context, node string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := x.askAboutKeys(ctx, node, askHas, []Key{{}})
	// A node that declines the protocol has shown that it is alive.
	return err == nil || errors.As(err, new(multistream.ErrNotSupported[protocol.ID]))
}

// askAboutKeys asks a node one question of keysProtocol about each key. If it fails, it returns the answers that it has
// received, which are for the first keys.
func (x Exchange) askAboutKeys(ctx context.Context, node string, question byte, keys []Key) (answers []answer, err error) {
	for some := range slices.Chunk(keys, maxKeysPerRequest) {
		b, err := x.askAboutBatch(ctx, node, question, some)
		if err != nil {
			return answers, err
		}
		for _, reply := range b {
			answers = append(answers, answer(reply))
		}
	}
	return answers, nil
}

func (x Exchange) askAboutBatch(ctx context.Context, node string, question byte, keys []Key) ([]byte, error) {
	s, end, err := x.openStream(ctx, node, keysProtocol, dialTimeout)
	if err != nil {
		if question == askTakeOver && ctx.Err() == nil {
			x.markUnreachable(node) // the shutdown must not wait for this node twice
		}
		return nil, err
	}
	defer end()
	request := []byte{question}
	for _, key := range keys {
		request = append(request, key[:]...)
	}
	if err := framing.Write(s, request); err != nil {
		return nil, err
	}
	if question == askTakeOver {
		s.Stop() // the answer follows the transfers, so only ctx limits the wait
	}
	answers := make([]byte, len(keys))
	_, err = io.ReadFull(s, answers)
	return answers, err
}

// parseQuestion parses the frame of a request.
func parseQuestion(b []byte) (question byte, keys []Key, err error) {
	if len(b)%len(Key{}) != 1 {
		return 0, nil, errMalformedQuestion
	}
	for key := range slices.Chunk(b[1:], len(Key{})) {
		keys = append(keys, Key(key))
	}
	return b[0], keys, nil
}

func (x Exchange) serveKeys(ctx context.Context, _ core.PeerID, raw steal.Stream) error {
	s := stall.Watch(raw, idleTimeout)
	defer s.Stop()
	request, err := framing.Read(s, uint32(1+maxKeysPerRequest*len(Key{})))
	if err != nil {
		return err
	}
	s.Stop()
	question, keys, err := parseQuestion(request)
	if err != nil {
		return err
	}
	answers := make([]answer, len(keys))
	switch question {
	case askWanted:
		answers = x.claims.confirm(keys)
	case askHas:
		for i, key := range keys {
			if x.store.has(key) {
				answers[i] = yes
			}
		}
	case askTakeOver:
		answers = x.claims.copyWantedResults(ctx, keys, x.Host.Limit())
	default:
		return errMalformedQuestion
	}
	encoded := make([]byte, len(answers))
	for i, reply := range answers {
		encoded[i] = byte(reply)
	}
	_, err = s.Write(encoded)
	return err
}
