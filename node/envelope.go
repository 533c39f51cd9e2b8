package node

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"time"
)

// An envelope travels with the argument of a call: the time left until its deadline, and the name of its parent.
//
//	byte     flags: 1 deadline, 2 parent, 4 more, 8 the argument lies elsewhere; above them, in the upper half, the number of the format, 0 or 1
//	uvarint  nanoseconds that are left, if there is a deadline
//	uvarint  depth, uvarint length and text of the parent's ID, if it has one; behind a blank the caller's traceparent, if there is one. A node
//	         that does not know of these runs the call, and takes both for the ID
//	uvarint  length and bytes of what is not needed to run the call, if there is more: the ticket of a result that may stay, a byte 1 if the
//	         caller's node records claims, and what a later filch appends
//	uvarint  length and text of the peer ID of the node that has the argument, if it lies elsewhere, and the key there. Releases that do not know of this
//	         refuse the call, which then runs at its home
//	uvarint  length and bytes of the argument's holes (hole.go), in format 1 only. Earlier releases refuse that format, as above
//	…        the argument
type envelope struct {
	timeLeft    time.Duration // of the deadline; 0: none
	depth       int32         // of parents
	parent      string        // its TaskID
	traceparent string        // of the caller; "": none
	resultKey   retainedKey   // the ticket with which a large result may stay; zero: it travels
	claims      bool          // the caller's node understands a retained.Receipt and records claims
	holes       string        // the encoded holes of the argument
	argRef      retainedRef   // where the argument lies; zero: it follows
}

const (
	flagDeadline = 1
	flagParent   = 2
	flagMore     = 4 // the first release refuses it: only for nodes that announce a newer one
	flagFrom     = 8
	formatHoles  = 1 << 4
	maxParentID  = 256 // bytes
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
		flags |= flagMore
	}
	if e.argRef.node != "" {
		flags |= flagFrom
	}
	if e.holes != "" {
		flags |= formatHoles
	}
	b = append(b, flags)
	if e.timeLeft > 0 {
		b = binary.AppendUvarint(b, uint64(e.timeLeft))
	}
	if flags&flagParent != 0 {
		parent := e.parent[:min(len(e.parent), maxParentID)]
		if e.traceparent != "" {
			parent = parent[:min(len(parent), maxParentID-1-traceparentLen)] + " " + e.traceparent
		}
		b = binary.AppendUvarint(b, uint64(e.depth))
		b = binary.AppendUvarint(b, uint64(len(parent)))
		b = append(b, parent...)
	}
	if flags&flagMore != 0 {
		more := e.resultKey[:]
		if e.claims {
			more = append(more, 1)
		}
		b = append(binary.AppendUvarint(b, uint64(len(more))), more...)
	}
	if flags&flagFrom != 0 {
		b = append(binary.AppendUvarint(b, uint64(len(e.argRef.node))), e.argRef.node...)
		b = append(b, e.argRef.key[:]...)
	}
	if e.holes != "" {
		b = append(binary.AppendUvarint(b, uint64(len(e.holes))), e.holes...)
	}
	return b
}

var errEnvelope = errors.New("cannot decode a function call from another node: run the same release of filch on both nodes")

// openEnvelope parts what append has put together from the argument.
func openEnvelope(b []byte) (e envelope, args []byte, err error) {
	if len(b) == 0 || b[0]&^(flagDeadline|flagParent|flagMore|flagFrom|formatHoles) != 0 {
		return e, nil, errEnvelope
	}
	flags := b[0]
	b = b[1:]
	number := func(most uint64) uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > most {
			err = errEnvelope
			return 0
		}
		b = b[n:]
		return v
	}
	if flags&flagDeadline != 0 {
		e.timeLeft = time.Duration(number(1 << 62))
		if e.timeLeft == 0 {
			err = errEnvelope
		}
	}
	if flags&flagParent != 0 && err == nil {
		e.depth = int32(number(MaxNesting))
		n := number(maxParentID)
		if err == nil && n > uint64(len(b)) {
			err = errEnvelope
		}
		if err == nil {
			e.readParent(string(b[:n]))
			b = b[n:]
		}
	}
	if flags&flagMore != 0 && err == nil {
		if n := number(uint64(len(b))); err == nil && n <= uint64(len(b)) {
			if n >= uint64(len(e.resultKey)) {
				copy(e.resultKey[:], b)
				e.claims = e.resultKey != retainedKey{} && n > uint64(len(e.resultKey)) && b[len(e.resultKey)] == 1
			}
			b = b[n:]
		} else {
			err = errEnvelope
		}
	}
	if flags&flagFrom != 0 && err == nil {
		if n := number(maxParentID); err == nil && n > 0 && n+uint64(len(e.argRef.key)) <= uint64(len(b)) {
			e.argRef.node = string(b[:n])
			copy(e.argRef.key[:], b[n:])
			b = b[n+uint64(len(e.argRef.key)):]
		} else {
			err = errEnvelope
		}
	}
	if flags&formatHoles != 0 && err == nil {
		if n := number(uint64(len(b))); err == nil && n > 0 && n <= uint64(len(b)) {
			e.holes, b = string(b[:n]), b[n:]
		} else {
			err = errEnvelope
		}
	}
	if err != nil {
		return envelope{}, nil, err
	}
	return e, b, nil
}

// readParent parts the parent's ID from the traceparent. A node that does not know of the latter appends the numbers of its own children to both.
func (e *envelope) readParent(text string) {
	e.parent = text
	if i := strings.LastIndexByte(text, ' '); i >= 0 && len(text)-i > traceparentLen {
		if t, children := text[i+1:i+1+traceparentLen], text[i+1+traceparentLen:]; traceparentPattern().MatchString(t) {
			e.parent, e.traceparent = text[:i]+children, t
		}
	}
}

// withDeadline is ctx with the deadline.
func (e *envelope) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if e.timeLeft == 0 {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, e.timeLeft, ErrTimedOut)
}
