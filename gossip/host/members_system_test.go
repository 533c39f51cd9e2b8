//go:build system

package host

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/filchsched/filch/gossip/identity"
)

// A member that opens streams and resets them does no harm: the connection and
// its other streams stay, and the handlers end (goleak checks that).
func TestResetsOfStreams(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		a, b := start(t), start(t)
		serveEcho(b)
		const hold protocol.ID = "/test/hold/1"
		b.Handle(hold, func(s network.Stream) {
			if _, err := io.ReadAll(s); err == nil {
				t.Error("a reset looked like an end")
			}
			s.Reset()
		})
		connect(t, a, only(transport, info(b)))
		channel := a.swarm.ConnsToPeer(b.ID())[0]
		for range 10 {
			for range 100 {
				s, err := a.OpenStream(within(t, patience), b.ID(), hold)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := s.Write([]byte("half a mess")); err != nil {
					t.Fatal(err)
				}
				s.Reset()
			}
			says(t, a, b.ID(), "still there")
		}
		if channel.IsClosed() {
			t.Error("the connection was lost")
		}
	})
}

// Data of an admitted peer in place of packets and hellos is limited
// before it is read.
func TestRandomFrames(t *testing.T) {
	overBoth(t, func(t *testing.T, transport string) {
		a, b := start(t), start(t)
		serveEcho(b)
		got := listenPackets(b, 1)
		connect(t, a, only(transport, info(b)))
		rng := rand.NewChaCha8(seed(3))
		large := bytes.Repeat([]byte{0xff}, 1<<20)
		small := make([]byte, 4096)
		for _, p := range []protocol.ID{packetProtocol, helloProtocol} {
			for i := range 50 {
				text := large
				if i > 0 {
					rng.Read(small)
					text = small
				}
				s, err := a.OpenStream(within(t, patience), b.ID(), p)
				if err != nil {
					t.Fatal(err)
				}
				s.SetDeadline(time.Now().Add(patience))
				s.Write(text)
				s.CloseWrite()
				if _, err := io.ReadAll(s); err == nil && i == 0 {
					t.Errorf("%s: a megabyte was read", p)
				}
				s.Reset()
			}
		}
		says(t, a, b.ID(), "still there")
		frame := append(binary.BigEndian.AppendUint16(nil, 4), "\x01end"...)
		s, err := a.OpenStream(within(t, patience), b.ID(), packetProtocol)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if _, err := s.Write(frame); err != nil {
			t.Fatal(err)
		}
		if from := got.wait(t, "end"); from.ID != a.ID() {
			t.Errorf("from %v", from)
		}
	})
}

func TestConnectionsOfOnePeerAreBounded(t *testing.T) {
	member := start(t)
	same := identity.FromSeed(seed(9))
	for range 2 * maxConnsPerPeer {
		h := start(t, func(c *Config) { c.Identity, c.Listen = same, nil })
		// The restarted peer is admitted each time; the oldest connections are closed.
		if err := h.Connect(within(t, patience), info(member)); err != nil {
			t.Error(err)
		}
	}
	for ctx := within(t, patience); len(member.swarm.ConnsToPeer(same.ID())) > maxConnsPerPeer; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatalf("%d connections of one peer", len(member.swarm.ConnsToPeer(same.ID())))
		}
	}
	if member.Stats().Refused[TooMany] == 0 {
		t.Error("nothing was counted")
	}
}

// A node remembers across a restart which peers it reached, and at which address.
func TestBookSurvivesRestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "peers.json")
	me := func(c *Config) { c.BookFile, c.Identity = file, identity.FromSeed(seed(9)) }
	b, c := start(t), start(t)
	a := start(t, me)
	connect(t, a, info(b))
	connect(t, c, info(a)) // c dialled a
	says2(t, c, a)
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	again := start(t, me)
	known := again.Known()
	if len(known) != 2 {
		t.Fatalf("remembered %v", known)
	}
	for _, k := range known {
		connect(t, again, k)
	}
	again.Forget(b.ID())
	if k := again.Known(); len(k) != 1 || k[0].ID != c.ID() {
		t.Errorf("after forgetting: %v", k)
	}
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", st.Mode(), err)
	}
}

// says2 makes sure that b has processed everything before.
func says2(t *testing.T, a, b *Host) {
	serveEcho(b)
	says(t, a, b.ID(), "x")
}

// A node that is killed soon after it met a peer knows the peer after its restart. The test reads
// the disk with both hosts still open, which is the state that a killed one leaves.
func TestAKilledNodeRemembersPeers(t *testing.T) {
	dir := t.TempDir()
	a := start(t, func(c *Config) { c.BookFile = filepath.Join(dir, "a") })
	b := start(t, func(c *Config) { c.BookFile = filepath.Join(dir, "b") })
	connect(t, a, info(b))
	for _, c := range []struct {
		file string
		met  *Host
	}{{"a", b}, {"b", a}} {
		deadline := time.Now().Add(maintenanceInterval / 2)
		for {
			left, err := openAddressBook(filepath.Join(dir, c.file))
			if err != nil {
				t.Fatal(err)
			}
			if slices.ContainsFunc(left.list(), func(p peer.AddrInfo) bool { return p.ID == c.met.ID() && len(p.Addrs) > 0 }) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s does not know the other", c.file)
			}
			time.Sleep(5 * time.Millisecond) // there is no notice of a new file
		}
	}
}

// A member whose connection has lasted is a more recent contact than a visitor that came and went meanwhile.
func TestBookListsConnectedPeersFirst(t *testing.T) {
	a, member := start(t), start(t)
	connect(t, a, info(member))
	address := info(member).Addrs[0]
	a.book.recordOutbound(member.ID(), address, time.Now().Add(-time.Hour))
	a.book.recordOutbound(identity.FromSeed(seed(9)).ID(), address, time.Now().Add(-time.Minute))
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	if known := a.Known(); len(known) != 2 || known[0].ID != member.ID() {
		t.Errorf("the address book lists %v, want %v first", known, member.ID())
	}
}
