package host

import (
	"context"
	"crypto/tls"
	"sync"
	"time"

	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/multiformats/go-multistream"
)

// copySearchTimeout limits how long FindCopy waits for addresses that do not answer.
const copySearchTimeout = 2 * time.Second

// FindCopy returns one of the TCP addresses among addrs at which another process proves that it has the identity in cfg,
// or "" if there is none. libp2p never dials its own identity, so FindCopy makes the TLS handshake itself.
//
// Call it before New. A running host would find itself, also through a router that forwards its port.
func FindCopy(ctx context.Context, cfg Config, addrs []ma.Multiaddr) string {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return "" // New reports the error
	}
	ctx, cancel := context.WithTimeout(ctx, copySearchTimeout)
	defer cancel()
	a := newAdmission(cfg, newRefusalLog(cfg.Logger, cfg.Now))
	found := make(chan string, len(addrs))
	var dials sync.WaitGroup
	for _, addr := range addrs {
		at, err := manet.ToNetAddr(addr)
		if err != nil || at.Network() != "tcp" {
			continue
		}
		dials.Go(func() {
			if a.findsOwnKeyAt(ctx, at.String()) {
				found <- at.String()
				cancel()
			}
		})
	}
	dials.Wait()
	close(found)
	return <-found
}

// findsOwnKeyAt reports whether the process at a TCP address completes a handshake with this node's private key.
func (a *admission) findsOwnKeyAt(ctx context.Context, addr string) bool {
	conn, err := tcpDialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if multistream.SelectProtoOrFail(tlsProtocolID, conn) != nil {
		return false
	}
	config, _, err := a.tlsConfig(a.self.ID(), nil)
	return err == nil && tls.Client(conn, config).HandshakeContext(ctx) == nil
}
