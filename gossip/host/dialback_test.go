package host

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"
)

// TestTakenAddressIsDialledEverMoreSeldom, even when the wrong address is named again and again.
func TestTakenAddressIsDialledEverMoreSeldom(t *testing.T) {
	const id = peer.ID("old")
	k, at, now := newStaleAddrs(), ma.StringCast("/ip4/10.0.0.1/tcp/7447"), time.Now()
	failed := &swarm.DialError{DialErrors: []swarm.TransportError{{Address: at, Cause: sec.ErrPeerIDMismatch{Expected: id, Actual: "other"}}}}
	last := time.Duration(0)
	for range 20 {
		if others := k.recordWrongPeerAddrs(id, failed, now); len(others) != 1 {
			t.Fatalf("another one answered at %v", others)
		}
		if k.InterceptAddrDial(id, at) {
			t.Fatal("it is dialled on")
		}
		pause := k.peers[id][string(at.Bytes())].until.Sub(now)
		if pause < min(2*last, maxStaleAddrBackoff) || pause > maxStaleAddrBackoff {
			t.Errorf("a pause of %v after one of %v", pause, last)
		}
		last = pause
		if k.allowRedial(id, []ma.Multiaddr{at}); !k.InterceptAddrDial(id, at) {
			t.Error("it was named, and is not dialled")
		}
	}
	if last != maxStaleAddrBackoff {
		t.Errorf("the pauses end at %v", last)
	}
	if silent := (&swarm.DialError{DialErrors: []swarm.TransportError{{Address: at, Cause: network.ErrNoConn}}}); len(k.recordWrongPeerAddrs("silent", silent, now)) > 0 || !k.InterceptAddrDial("silent", at) {
		t.Error("a peer that does not answer is held off")
	}
}

// TestOneDialIsOneFind: libp2p dials once for all concurrent callers, and returns the error to each of them.
func TestOneDialIsOneFind(t *testing.T) {
	const id = peer.ID("old")
	k, at, now := newStaleAddrs(), ma.StringCast("/ip4/10.0.0.1/tcp/7447"), time.Now()
	failed := &swarm.DialError{DialErrors: []swarm.TransportError{{Address: at, Cause: sec.ErrPeerIDMismatch{Expected: id, Actual: "other"}}}}
	for range 10 {
		k.recordWrongPeerAddrs(id, failed, now)
	}
	if pause := k.peers[id][string(at.Bytes())].until.Sub(now); pause != minStaleAddrBackoff {
		t.Errorf("after one dial it is held off for %v", pause)
	}
}
