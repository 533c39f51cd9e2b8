package homeclient

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/filchsched/filch/internal/blob/pieces"
	"github.com/filchsched/filch/internal/blob/store"
	"github.com/filchsched/filch/internal/carry/view"
	"github.com/filchsched/filch/internal/carry/wire"
)

// A rangeRead is a request for a byte range of a file, together with its result.
type rangeRead struct {
	entry   view.Entry // the file or a block of it, with times by the home's clock
	from    int64
	buf     []byte       // receives the range
	offered []store.Hash // cached contents that may equal the range

	state    rangeState
	received int        // how much of buf has arrived, so that a broken stream loses nothing
	hash     store.Hash // set for rangeCached and rangeReferred, and by offerRange
	isStored bool       // offerRange has hashed buf and passed it to the store
	relay    string     // set for rangeReferred
	err      error      // set for rangeRefused
}

type rangeState uint8

const (
	rangePending  rangeState = iota
	rangeArrived             // buf has the contents
	rangeCached              // the contents are one of those offered
	rangeReferred            // the home has sent the contents to another peer
	rangeRefused             // the home has answered with an error
)

func rangesIn(state rangeState, all []*rangeRead) []*rangeRead {
	return slices.DeleteFunc(slices.Clone(all), func(r *rangeRead) bool { return r.state != state })
}

// readAllRanges is like readRanges, but also returns the home's first refusal.
func (s *Client) readAllRanges(ctx context.Context, all ...*rangeRead) error {
	err := s.readRanges(ctx, all)
	for _, r := range all {
		err = cmp.Or(err, r.err)
	}
	return err
}

// maxReferralRounds is how often the home may refer a request to another peer before it has to send the data.
const maxReferralRounds = 3

// readRanges requests several ranges in one round trip. Unless it fails, each range has then arrived, is cached or was
// refused.
func (s *Client) readRanges(ctx context.Context, all []*rangeRead) error {
	if len(all) == 0 {
		return nil
	}
	if !s.mayReferRanges(all) {
		return s.askForRanges(ctx, all, false, nil)
	}
	var failedRelays []string
	for round := 0; len(all) > 0; round++ {
		if round == maxReferralRounds {
			err := s.askForRanges(ctx, all, false, nil)
			for _, r := range rangesIn(rangeArrived, all) {
				s.offerRange(r)
			}
			return err
		}
		arrived := s.Cache.Pieces.Expect(s.homeKey())
		err := s.askForRanges(ctx, all, true, append(failedRelays, s.failedRelays.Recent()...))
		referred := rangesIn(rangeReferred, all)
		defer s.expectReferred(referred)()
		arrived() // before waiting for other peers, which may be waiting for this one
		if err != nil {
			return err
		}
		failedRelays = append(failedRelays, s.fetchReferred(ctx, referred)...)
		all = rangesIn(rangePending, all)
	}
	return nil
}

// askForRanges sends the requests for some ranges to the home, and reads the replies. With mayRefer, the home may
// refer to peers other than those to avoid, and the ranges that arrive are offered to other peers.
func (s *Client) askForRanges(ctx context.Context, all []*rangeRead, mayRefer bool, avoid []string) error {
	question := func() (b []byte) {
		if mayRefer {
			b = wire.AppendReferralRequest(b, s.Self, avoid, len(all))
		}
		for _, r := range all {
			b = r.appendRequest(b)
		}
		return b
	}
	return s.Ask(ctx, question, func(reply *bufio.Reader) error {
		for ; len(all) > 0; all = all[1:] {
			r := all[0]
			if err := r.readReply(reply, mayRefer); errors.As(err, new(*wire.RemoteError)) {
				r.state, r.err = rangeRefused, err
			} else if err != nil {
				return err
			}
			if mayRefer {
				s.offerRange(r)
			}
		}
		return nil
	})
}

// appendRequest appends the wire.RequestRead for the part of the range that is still missing.
func (r *rangeRead) appendRequest(b []byte) []byte {
	file, offset := wire.FileOfBlock(r.entry)
	if r.received > 0 {
		r.offered = nil
	}
	b = wire.AppendEntry(append(b, wire.RequestRead), &file)
	b = binary.AppendUvarint(b, uint64(offset+r.from)+uint64(r.received))
	b = binary.AppendUvarint(b, uint64(len(r.buf)-r.received))
	b = append(b, byte(len(r.offered)))
	for _, h := range r.offered {
		b = append(b, h[:wire.HashPrefixLen]...)
	}
	return b
}

// readReply reads the reply to the range's wire.RequestRead.
func (r *rangeRead) readReply(reply *bufio.Reader, allowsReferral bool) error {
	kind, err := wire.ReadReplyKind(reply)
	state := rangeArrived
	switch {
	case err != nil:
	case kind == wire.ReplyCached && len(r.offered) > 0:
		state = rangeCached
		_, err = io.ReadFull(reply, r.hash[:])
	case kind == wire.ReplyReferral && allowsReferral:
		state = rangeReferred
		if _, err = io.ReadFull(reply, r.hash[:]); err == nil {
			r.relay, err = wire.ReadText(reply, wire.MaxPeerNameLen)
		}
	case kind == wire.ReplyBytes:
		err = r.readBytes(reply, io.ReadFull)
	case kind == wire.ReplyChunks:
		err = r.readBytes(reply, pieces.ReadRange)
	default:
		err = wire.ErrProtocol
	}
	if err == nil {
		r.state = state
	}
	return err
}

// readBytes reads the rest of a wire.ReplyBytes or wire.ReplyChunks, whose contents fill decodes.
func (r *rangeRead) readBytes(reply *bufio.Reader, fill func(io.Reader, []byte) (int, error)) error {
	n, err := fill(reply, r.buf[r.received:])
	r.received += n
	if err != nil {
		return err
	}
	kind, err := wire.ReadReplyKind(reply)
	if err == nil && kind != wire.ReplyOK {
		err = wire.ErrProtocol
	}
	return err
}
