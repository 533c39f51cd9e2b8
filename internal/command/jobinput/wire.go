package jobinput

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/filchsched/filch/internal/command/input"
)

// Marker is the first byte of every request for input. No request for files, stream of output or channel begins with it.
const Marker = 3

// A request is an input.Question as a node sends it, in big-endian byte order. It names its offset, so a node can
// repeat it on a new stream.
type request struct {
	Marker   byte
	At, From int64
	Most     uint32
	Waits    bool
}

// replyHeaderSize is the size of the header of a reply: the length of the rest in four big-endian bytes, and a kind.
const replyHeaderSize = 5

// These are the kinds of replies.
const (
	replyData   = 'd' // the next bytes of the input follow, if any are available
	replyEnd    = 'e'
	replyHidden = 'h' // see input.Part.Hidden
	replyFailed = '!' // the text of an error follows
)

var errProtocol = errors.New("standard input: malformed message")

// A sourceError is an error that the run has reported. Asking again does not help.
type sourceError string

func (e sourceError) Error() string { return string(e) }

func (r request) isValid() bool {
	hasValidOffsets := 0 <= r.At && r.At <= r.From && r.From < math.MaxInt64/2
	return r.Marker == Marker && hasValidOffsets && r.Most <= input.MaxPart
}

// Serve answers the requests of one node for an input of the kind File or Stream, until its stream fails.
func (s *Source) Serve(ctx context.Context, r *bufio.Reader, w io.Writer) error {
	var frame []byte
	for {
		var req request
		if err := binary.Read(r, binary.BigEndian, &req); err != nil {
			return err
		}
		if !req.isValid() {
			return errProtocol
		}
		// The data is read straight into its place in the frame.
		frame = slices.Grow(frame[:0], replyHeaderSize+int(req.Most))[:replyHeaderSize]
		q := input.Question{At: req.At, From: req.From, Most: int(req.Most), Waits: req.Waits, Buffer: frame[replyHeaderSize:]}
		kind, body := encodeReply(s.answer(ctx, q))
		frame = append(append(binary.BigEndian.AppendUint32(frame[:0], uint32(1+len(body))), kind), body...)
		if _, err := w.Write(frame); err != nil {
			return err
		}
	}
}

func encodeReply(part input.Part, err error) (kind byte, body []byte) {
	switch {
	case err != nil:
		return replyFailed, []byte(err.Error())
	case part.End:
		return replyEnd, nil
	case part.Hidden:
		return replyHidden, nil
	}
	return replyData, part.Data
}

// roundTrip sends a question to the run, and returns the answer.
func roundTrip(stream io.ReadWriter, q input.Question) (input.Part, error) {
	req := request{Marker: Marker, At: q.At, From: q.From, Most: uint32(q.Most), Waits: q.Waits}
	if err := binary.Write(stream, binary.BigEndian, req); err != nil {
		return input.Part{}, err
	}
	var header [replyHeaderSize]byte
	if _, err := io.ReadFull(stream, header[:]); err != nil {
		return input.Part{}, err
	}
	size := binary.BigEndian.Uint32(header[:])
	if size == 0 || size > 1+input.MaxPart {
		return input.Part{}, errProtocol
	}
	body := q.Room(int(size) - 1)
	if _, err := io.ReadFull(stream, body); err != nil {
		return input.Part{}, err
	}
	switch header[replyHeaderSize-1] {
	case replyData:
		return input.Part{Data: body}, nil
	case replyEnd:
		return input.Part{End: true}, nil
	case replyHidden:
		return input.Part{Hidden: true}, nil
	case replyFailed:
		return input.Part{}, sourceError(body)
	}
	return input.Part{}, errProtocol
}
