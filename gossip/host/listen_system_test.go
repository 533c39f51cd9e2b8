//go:build system

package host

import (
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/gossip/identity"
)

func TestParseListen(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"127.0.0.1:0", "127.0.0.1:0"},
		{"[::1]:7447", "[::1]:7447"},
		{":7447", "0.0.0.0:7447 [::]:7447"},
		{"*:7447", "0.0.0.0:7447 [::]:7447"},
		{"7447", "!missing port"},
		{"::1:7447", "!too many colons"},
		{"10.0.0.1:70000", "!the port must be a number"},
		{"10.0.0.1:http", "!the port must be a number"},
		{"[fe80::1%eth0]:7447", "!zone"},
	} {
		all, err := parseListen([]string{c.text})
		var got []string
		for _, e := range all {
			got = append(got, netip.AddrPortFrom(e.ip, e.port).String())
		}
		want, fails := strings.CutPrefix(c.want, "!")
		switch {
		case fails && (err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), c.text)):
			t.Errorf("%s: %v", c.text, err)
		case !fails && (err != nil || strings.Join(got, " ") != want):
			t.Errorf("%s: %v, %v", c.text, got, err)
		}
	}
}

func TestPortInUseNamesTheAddress(t *testing.T) {
	a := start(t)
	port := portOf(t, a.Addrs()[0])
	at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port).String()
	_, err := New(Config{Identity: identity.New(), Secret: secret, Listen: []string{at}})
	if err == nil || !strings.Contains(err.Error(), "cannot listen on "+at+" (UDP): another program, perhaps another filch, is using this port") {
		t.Errorf("%v", err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0") // taken on TCP only
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = New(Config{Identity: identity.New(), Secret: secret, Listen: []string{l.Addr().String()}})
	if err == nil || !strings.Contains(err.Error(), "(TCP): another program") {
		t.Errorf("%v", err)
	}
	_, err = New(Config{Identity: identity.New(), Secret: secret, Listen: []string{"192.0.2.1:0"}})
	if err == nil || !strings.Contains(err.Error(), "192.0.2.1") {
		t.Errorf("%v", err)
	}
}

// Port 0 is one number for all endpoints, on UDP and TCP.
func TestPortZeroIsOneNumberEverywhere(t *testing.T) {
	h := start(t, func(c *Config) { c.Listen = []string{"127.0.0.1:0", "127.0.0.2:0", "[::1]:0"} })
	addrs := h.listenAddrs()
	if len(addrs) != 6 {
		t.Fatalf("listening on %v", addrs)
	}
	for _, a := range addrs {
		if portOf(t, a) != portOf(t, addrs[0]) {
			t.Errorf("listening on %v", addrs)
		}
	}
}

func TestMembersConnectOverIPv6(t *testing.T) {
	v6 := func(c *Config) { c.Listen = []string{"[::1]:0"} }
	overBoth(t, func(t *testing.T, transport string) {
		a, b := start(t, v6), start(t, v6)
		serveEcho(b)
		connect(t, a, only(transport, info(b)))
		says(t, a, b.ID(), "there")
		sink := listenPackets(b, 1)
		a.Learn(b.ID(), b.Addrs())
		a.SendPacket(b.ID(), 1, []byte("x"))
		sink.wait(t, "x")
	})
}

// TestARestartedHostKeepsItsPort uses several identities, because another program may have the usual port of one.
func TestARestartedHostKeepsItsPort(t *testing.T) {
	const identities = 8
	kept := 0
	for range identities {
		id := identity.New()
		remembers := func(c *Config) { c.Identity, c.BookFile = id, filepath.Join(t.TempDir(), "peers") }
		first := start(t, remembers)
		port := portOf(t, first.Addrs()[0])
		if second := start(t, remembers); portOf(t, second.Addrs()[0]) == port {
			t.Errorf("two hosts listen on port %d", port)
		}
		first.Close()
		if portOf(t, start(t, remembers).Addrs()[0]) == port {
			kept++
		}
	}
	if kept < 2 {
		t.Errorf("%d of %d hosts have kept their ports", kept, identities)
	}
}
