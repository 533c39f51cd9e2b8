package node

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"time"
)

// An envelope is the header that precedes the encoded argument of a call. Its format is:
//
//	byte     flags: 1 deadline, 2 parent, 4 extensions, 8 remote argument; the upper four bits are the format, 0 or 1
//	uvarint  with flag 1: the nanoseconds until the deadline
//	uvarint  with flag 2: the depth, then the length and text of the parent's ID. A space and the caller's
//	         traceparent may follow the ID. A node that does not know traceparents treats both as the ID.
//	uvarint  with flag 4: the length and bytes of data that is not needed to run the call: the ticket that allows
//	         retaining the result, a byte 1 if the caller's node records claims, and fields of later releases
//	uvarint  with flag 8: the length and text of the peer ID of the node that has the argument, then its key there.
//	         Releases that do not know this flag refuse the call, which then runs on its home node.
//	uvarint  in format 1: the length and bytes of the argument's holes (hole.go). Earlier releases refuse this too.
//	…        the argument
type envelope struct {
	timeLeft     time.Duration // the time until the call's deadline; 0 if there is none
	depth        int32         // the number of calls that this call is nested in
	parentTaskID string        // the TaskID of the call that made this call
	traceparent  string        // the caller's trace header, if any
	// resultKey is a random value (the ticket) that permits the executing node to retain a large result. It is zero if
	// the result must be sent back.
	resultKey      retainedKey
	acceptsReceipt bool        // the caller's node parses a retained.Receipt and can say whether it still wants a result
	holes          string      // the encoded list of the argument's parts that the executing node must fetch; see hole
	argRef         retainedRef // where a node retains the whole argument; zero if the argument follows the envelope
}

const (
	flagDeadline       = 1
	flagParent         = 2
	flagOptionalFields = 4 // optional fields follow; the first release refuses this flag, so only later ones get it
	flagArgRef         = 8
	flagHoles          = 1 << 4
	maxParentIDLen     = 256 // the length of the parent's task ID in bytes
)

func (e *envelope) append(b []byte) []byte {
	flags := byte(0)
	if e.timeLeft > 0 {
		flags |= flagDeadline
	}
	if e.depth > 0 || e.traceparent != "" {
		flags |= flagParent
	}
	if e.resultKey != (retainedKey{}) {
		flags |= flagOptionalFields
	}
	if e.argRef.node != "" {
		flags |= flagArgRef
	}
	if e.holes != "" {
		flags |= flagHoles
	}
	b = append(b, flags)
	if e.timeLeft > 0 {
		b = binary.AppendUvarint(b, uint64(e.timeLeft))
	}
	if flags&flagParent != 0 {
		parent := e.parentTaskID[:min(len(e.parentTaskID), maxParentIDLen)]
		if e.traceparent != "" {
			parent = parent[:min(len(parent), maxParentIDLen-1-traceparentLen)] + " " + e.traceparent
		}
		b = binary.AppendUvarint(b, uint64(e.depth))
		b = binary.AppendUvarint(b, uint64(len(parent)))
		b = append(b, parent...)
	}
	if flags&flagOptionalFields != 0 {
		more := e.resultKey[:]
		if e.acceptsReceipt {
			more = append(more, 1)
		}
		b = append(binary.AppendUvarint(b, uint64(len(more))), more...)
	}
	if flags&flagArgRef != 0 {
		b = append(binary.AppendUvarint(b, uint64(len(e.argRef.node))), e.argRef.node...)
		b = append(b, e.argRef.key[:]...)
	}
	if e.holes != "" {
		b = append(binary.AppendUvarint(b, uint64(len(e.holes))), e.holes...)
	}
	return b
}

var errBadEnvelope = errors.New("cannot decode a function call from another node: run the same release of filch on both nodes")

// openEnvelope decodes the envelope at the start of b, and returns the rest as the encoded argument.
func openEnvelope(b []byte) (e envelope, args []byte, err error) {
	if len(b) == 0 || b[0]&^(flagDeadline|flagParent|flagOptionalFields|flagArgRef|flagHoles) != 0 {
		return e, nil, errBadEnvelope
	}
	flags := b[0]
	b = b[1:]
	number := func(most uint64) uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > most {
			err = errBadEnvelope
			return 0
		}
		b = b[n:]
		return v
	}
	if flags&flagDeadline != 0 {
		e.timeLeft = time.Duration(number(1 << 62))
		if e.timeLeft == 0 {
			err = errBadEnvelope
		}
	}
	if flags&flagParent != 0 && err == nil {
		e.depth = int32(number(MaxNesting))
		n := number(maxParentIDLen)
		if err == nil && n > uint64(len(b)) {
			err = errBadEnvelope
		}
		if err == nil {
			e.readParent(string(b[:n]))
			b = b[n:]
		}
	}
	if flags&flagOptionalFields != 0 && err == nil {
		if n := number(uint64(len(b))); err == nil && n <= uint64(len(b)) {
			if n >= uint64(len(e.resultKey)) {
				copy(e.resultKey[:], b)
				e.acceptsReceipt = e.resultKey != retainedKey{} && n > uint64(len(e.resultKey)) && b[len(e.resultKey)] == 1
			}
			b = b[n:]
		} else {
			err = errBadEnvelope
		}
	}
	if flags&flagArgRef != 0 && err == nil {
		if n := number(maxParentIDLen); err == nil && n > 0 && n+uint64(len(e.argRef.key)) <= uint64(len(b)) {
			e.argRef.node = string(b[:n])
			copy(e.argRef.key[:], b[n:])
			b = b[n+uint64(len(e.argRef.key)):]
		} else {
			err = errBadEnvelope
		}
	}
	if flags&flagHoles != 0 && err == nil {
		if n := number(uint64(len(b))); err == nil && n > 0 && n <= uint64(len(b)) {
			e.holes, b = string(b[:n]), b[n:]
		} else {
			err = errBadEnvelope
		}
	}
	if err != nil {
		return envelope{}, nil, err
	}
	return e, b, nil
}

// readParent splits text into the parent's ID and the traceparent. A node that does not know traceparents appends the
// numbers of its children after both, so those numbers are moved back to the ID.
func (e *envelope) readParent(text string) {
	e.parentTaskID = text
	if i := strings.LastIndexByte(text, ' '); i >= 0 && len(text)-i > traceparentLen {
		if t, children := text[i+1:i+1+traceparentLen], text[i+1+traceparentLen:]; traceparentPattern().MatchString(t) {
			e.parentTaskID, e.traceparent = text[:i]+children, t
		}
	}
}

// withDeadline returns ctx with the envelope's deadline, if it has one.
func (e *envelope) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if e.timeLeft == 0 {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, e.timeLeft, ErrTimedOut)
}
