package pair

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/host"
	"github.com/filchsched/filch/gossip/identity"
)

// The baseline of a call: bytes that only travel there and back, between the same two processes, over a
// stream of a host like the nodes': a second host in each process, with the node's transports, encryption and
// configuration.

// echoProtocol is the protocol of streams that return their bytes.
const echoProtocol = "/filch-bench/echo/1"

// An echoAt is the address and the secret of a stream echo, as JSON in Reply.Text and Request.To.
type echoAt struct {
	Secret string
	Peer   peer.AddrInfo
}

// streamServe answers Size bytes with Back bytes on streams of a host of its own, which ends with the process.
func streamServe(q *Request) (Reply, error) {
	secret := identity.NewSecret()
	h, err := host.New(host.Config{Identity: identity.New(), Secret: secret, Listen: []string{q.To + ":0"}})
	if err != nil {
		return Reply{}, err
	}
	there, back := q.Size, q.Back
	h.Handle(echoProtocol, func(s network.Stream) {
		b := make([]byte, max(there, back))
		for {
			if _, err := io.ReadFull(s, b[:there]); err != nil {
				s.Reset()
				return
			}
			if _, err := s.Write(b[:back]); err != nil {
				return
			}
		}
	})
	text, err := json.Marshal(echoAt{secret.Encode(), peer.AddrInfo{ID: h.ID(), Addrs: h.Addrs()}})
	return Reply{Text: string(text)}, err
}

// stream measures the round trip of Size bytes there and Back bytes back over a stream.
func stream(ctx context.Context, q *Request) (Reply, error) {
	var at echoAt
	if err := json.Unmarshal([]byte(q.To), &at); err != nil {
		return Reply{}, err
	}
	secret, err := identity.ParseSecret(at.Secret)
	if err != nil {
		return Reply{}, err
	}
	h, err := host.New(host.Config{Identity: identity.New(), Secret: secret})
	if err != nil {
		return Reply{}, err
	}
	defer h.Close()
	if err := h.Connect(ctx, at.Peer); err != nil {
		return Reply{}, err
	}
	s, err := h.OpenStream(ctx, at.Peer.ID, echoProtocol)
	if err != nil {
		return Reply{}, err
	}
	defer s.Reset()
	return roundTrips(s, q.N, q.Size, q.Back)
}

// roundTrips sends some bytes and waits for the answer, n times.
func roundTrips(c io.ReadWriter, n, there, back int) (Reply, error) {
	b := make([]byte, max(there, back))
	times := make([]time.Duration, n)
	begun := time.Now()
	for i := range times {
		at := time.Now()
		if _, err := c.Write(b[:there]); err != nil {
			return Reply{}, err
		}
		if _, err := io.ReadFull(c, b[:back]); err != nil {
			return Reply{}, err
		}
		times[i] = time.Since(at)
	}
	return quantiles(times, time.Since(begun)), nil
}
