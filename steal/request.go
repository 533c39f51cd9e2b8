package steal

import (
	"context"
	"time"

	"github.com/filchsched/filch/steal/core"
)

// This file implements request/response exchanges between nodes, outside the task protocol. Each request uses its own
// stream.

// Ask opens a stream to a peer for the given protocol and calls talk, which sends a request and reads the response. The
// stream is reset when talk returns or ctx is done.
func Ask(ctx context.Context, n Network, to core.PeerID, protocol string, talk func(Stream) error) error {
	s, err := n.Open(ctx, to, protocol)
	if err != nil {
		return err
	}
	defer s.Reset()
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	return talk(s)
}

// Serve handles requests for the given protocol until ctx is done, calling answer to read each request and write its
// response. At most maxConcurrent requests are handled at a time, each with the given timeout. Serve resets the stream
// of a request that exceeds the limit or for which answer returns an error. It returns once all running handlers have
// finished.
func Serve(ctx context.Context, n Network, protocol string, maxConcurrent int, timeout time.Duration, answer func(ctx context.Context, from core.PeerID, s Stream) error) {
	room := make(chan struct{}, maxConcurrent)
	n.Handle(protocol, func(from core.PeerID, s Stream) {
		select {
		case room <- struct{}{}:
			defer func() { <-room }()
		default:
			s.Reset()
			return
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		defer context.AfterFunc(ctx, func() { s.Reset() })()
		if answer(ctx, from, s) != nil {
			s.Reset()
			return
		}
		s.Close()
	})
	<-ctx.Done()
	n.Handle(protocol, nil)
	for range maxConcurrent {
		room <- struct{}{}
	}
}
