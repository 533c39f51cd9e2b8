package host

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/identity"
)

func multiaddrs(texts ...string) (all []ma.Multiaddr) {
	for _, s := range texts {
		all = append(all, ma.StringCast(s))
	}
	return all
}

func TestAnnounce(t *testing.T) {
	for _, c := range []struct {
		name                  string
		listening, seen, want []string
	}{
		{"loopback alone", []string{"/ip4/127.0.0.1/tcp/1", "/ip6/::1/tcp/1"}, nil, []string{"/ip4/127.0.0.1/tcp/1", "/ip6/::1/tcp/1"}},
		{"loopback and more", []string{"/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1"}, nil, []string{"/ip4/10.0.0.1/tcp/1"}},
		{"loopback, seen elsewhere", []string{"/ip4/127.0.0.1/tcp/1"}, []string{"/ip4/9.9.9.9/udp/1/quic-v1"}, []string{"/ip4/9.9.9.9/udp/1/quic-v1"}},
		{"IPv6 link-local", []string{"/ip6/fe80::1/tcp/1", "/ip6/fd00::1/tcp/1"}, nil, []string{"/ip6/fd00::1/tcp/1"}},
		{"not resolved", []string{"/ip4/0.0.0.0/tcp/1"}, nil, nil},
		{"the same twice", []string{"/ip4/10.0.0.1/tcp/1"}, []string{"/ip4/10.0.0.1/tcp/1"}, []string{"/ip4/10.0.0.1/tcp/1"}},
		{"nothing", nil, nil, nil},
	} {
		got := selectAnnouncedAddrs(multiaddrs(c.listening...), multiaddrs(c.seen...), nil)
		if !slices.EqualFunc(got, multiaddrs(c.want...), ma.Multiaddr.Equal) {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

func TestObservedAddressNeedsTwoWitnessesAndOurPort(t *testing.T) {
	o := newObservedAddrs()
	o.setListenPorts(multiaddrs("/ip4/10.0.0.1/udp/7447/quic-v1"))
	now := time.Unix(1000, 0)
	ids := make([]peer.ID, 40)
	for i := range ids {
		ids[i] = identity.FromSeed(seed(byte(i))).ID()
	}
	good := ma.StringCast("/ip4/9.9.9.9/udp/7447/quic-v1")
	o.record(ids[0], good, now)
	o.record(ids[0], good, now)
	if got := o.confirmed(now); len(got) != 0 {
		t.Errorf("one witness was enough for %v", got)
	}
	o.record(ids[1], good, now)
	if got := o.confirmed(now); len(got) != 1 || !got[0].Equal(good) {
		t.Errorf("announced %v", got)
	}
	for i, id := range ids {
		o.record(id, ma.StringCast("/ip4/9.9.9.9/udp/50000/quic-v1"), now)
		o.record(id, ma.StringCast("/ip4/9.9.9.9/tcp/7447"), now)
		for j := range 5 {
			b := []byte{9, 8, byte(i), byte(j)}
			o.record(id, ma.StringCast("/ip4/"+net.IP(b).String()+"/udp/7447/quic-v1"), now)
		}
	}
	if got := o.confirmed(now); len(got) != 1 || len(o.observers) > maxObservedAddrs {
		t.Errorf("announced %v, remembering %d", got, len(o.observers))
	}
	if got := o.confirmed(now.Add(2 * observationTTL)); len(got) != 0 || len(o.observers) != 0 {
		t.Errorf("after the witnesses were gone: %v", got)
	}
}

func own(text string) (all []ownAddr) {
	for _, f := range strings.Fields(text) {
		a, inner := strings.CutSuffix(f, "!")
		a, temporary := strings.CutSuffix(a, "~")
		all = append(all, ownAddr{netip.MustParsePrefix(a), inner, temporary})
	}
	return all
}

// TestWhereANodeListens by default, and its message if no other machine can reach it there. "!" marks an interface of
// containers.
func TestWhereANodeListens(t *testing.T) {
	for _, c := range []struct{ name, own, listen, says string }{
		{"local network", "127.0.0.1/8 192.168.1.7/24 fe80::1/64 2001:db8::5/64", "192.168.1.7:1", ""},
		{"every private range", "10.1.2.3/8 172.16.0.1/12 172.31.255.254/12 192.168.1.7/24 fd00::1/64", "10.1.2.3:1 172.16.0.1:1 172.31.255.254:1 192.168.1.7:1 [fd00::1]:1", ""},
		{"beside the ranges", "172.32.0.1/24 192.169.1.7/24 100.128.0.1/24", "127.0.0.1:1", "--listen 100.128.0.1:1 "},
		{"overlay network alone", "127.0.0.1/8 100.101.102.103/32", "100.101.102.103:1", ""},
		{"overlay network beside a public address", "203.0.113.5/24 100.101.102.103/32 fd7a:115c:a1e0::1/128", "100.101.102.103:1 [fd7a:115c:a1e0::1]:1", ""},
		{"public address alone", "127.0.0.1/8 ::1/128 203.0.113.5/24 fe80::1/64", "127.0.0.1:1", "--listen 203.0.113.5:1 "},
		{"public address and docker", "127.0.0.1/8 203.0.113.5/24 172.17.0.1/16!", "127.0.0.1:1", "--listen 203.0.113.5:1 "},
		{"public IPv6 address alone", "127.0.0.1/8 fe80::1/64 2001:db8::9/64~ 2001:db8::5/64", "127.0.0.1:1", "--listen [2001:db8::5]:1 "},
		{"no DHCP", "127.0.0.1/8 169.254.3.4/16", "169.254.3.4:1", ""},
		{"link-local beside better", "169.254.3.4/16 10.0.0.1/8", "10.0.0.1:1", ""},
		{"IPv6 link-local alone", "127.0.0.1/8 fe80::1/64", "127.0.0.1:1", "the first private address that appears"},
		{"before the network is up", "127.0.0.1/8 ::1/128", "127.0.0.1:1", "the first private address that appears"},
	} {
		all := own(c.own)
		if got := strings.Join(formatListenAddrs(privateAddrs(all), 1), " "); got != c.listen {
			t.Errorf("%s: listens on %s, want %s", c.name, got, c.listen)
		}
		if got := explainUnreachable(all, 1); !strings.Contains(got, c.says) || (got == "") != (c.says == "") {
			t.Errorf("%s: says %q, want %q", c.name, got, c.says)
		}
	}
}

// TestAnnouncementLeadsToTheMachine: it has room for eight addresses, and the useful ones are among them whatever else the machine has.
func TestAnnouncementLeadsToTheMachine(t *testing.T) {
	bridges := ""
	for i := range 10 {
		bridges += fmt.Sprintf(" 172.%d.0.1/16!", 17+i)
	}
	privacy := ""
	for i := range 20 {
		privacy += fmt.Sprintf(" 2001:db8::%d/64~", i+1)
	}
	for _, c := range []struct{ name, own, first string }{
		{"ten docker bridges", bridges + " 192.168.1.7/24", "192.168.1.7"},
		{"ten docker bridges and two networks", bridges + " 192.168.1.7/24 192.168.2.7/24 2001:db8::5/64", "192.168.1.7 192.168.2.7 2001:db8::5"},
		{"privacy addresses", privacy + " 2001:db8::ffff/64 192.168.1.7/24", "192.168.1.7 2001:db8::ffff"},
		{"many addresses on one card", "10.0.0.1/24 10.0.0.2/24 10.0.0.3/24 10.0.0.4/24 10.0.0.5/24 10.0.0.6/24 10.0.0.7/24 10.0.0.8/24 10.0.0.9/24 192.168.1.7/24", "10.0.0.1 192.168.1.7 10.0.0.2"},
		{"docker alone", "172.17.0.1/16!", "172.17.0.1"},
	} {
		var listening []ma.Multiaddr
		all := own(c.own)
		for _, a := range all {
			quic, tcp := endpoint{ip: a.Addr()}.multiaddrs(7447)
			listening = append(listening, quic, tcp)
		}
		got := selectAnnouncedAddrs(listening, nil, all)
		var ips []string
		for _, a := range got {
			if ip := ipOf(a).String(); !slices.Contains(ips, ip) {
				ips = append(ips, ip)
			}
		}
		if !strings.HasPrefix(strings.Join(ips, " ")+" ", c.first+" ") || len(got) > maxAddrsPerPeer || len(got) != 2*len(ips) {
			t.Errorf("%s: announces %v, want first %s", c.name, ips, c.first)
		}
	}
}

func TestInnerInterfaces(t *testing.T) {
	for name, inner := range map[string]bool{
		"eth0": false, "enp3s0": false, "wlan0": false, "wg0": false, "tailscale0": false, "br-lan": false, "br-ex": false, "bridge0": false,
		"docker0": true, "br-0123456789ab": true, "virbr0": true, "cni0": true, "vEthernet (WSL)": true, "vEthernet (External)": false,
	} {
		if isInternalInterface(name) != inner {
			t.Errorf("%s: %v", name, !inner)
		}
	}
}

func TestTemporaryAddrs(t *testing.T) {
	got := temporaryAddrs(`00000000000000000000000000000001 01 80 10 80       lo
20010db8000000000000000000000005 02 40 00 00     eth0
20010db8000000000000000000000009 02 40 00 01     eth0
20010db800000000000000000000000a 02 40 00 20     eth0
nonsense
`)
	if len(got) != 2 || !got[netip.MustParseAddr("2001:db8::9")] || !got[netip.MustParseAddr("2001:db8::a")] {
		t.Errorf("%v", got)
	}
}

// TestRenumbered: the last part of an address stays when a whole network gets new ones.
func TestRenumbered(t *testing.T) {
	for _, c := range []struct{ name, had, own, want string }{
		{"another /24", "/ip4/10.1.0.2/udp/7447/quic-v1 /ip4/10.1.0.2/tcp/7447", "10.2.0.1/24", "/ip4/10.2.0.2/udp/7447/quic-v1 /ip4/10.2.0.2/tcp/7447"},
		{"another range", "/ip4/192.168.1.20/tcp/7447", "172.16.9.1/20", "/ip4/172.16.1.20/tcp/7447"},
		{"two networks now", "/ip4/192.168.1.20/tcp/1", "10.0.0.1/24 10.0.1.1/24", "/ip4/10.0.0.20/tcp/1 /ip4/10.0.1.20/tcp/1"},
		{"IPv6 with another prefix", "/ip6/2001:db8:1::5/tcp/1", "2001:db8:2::1/64", "/ip6/2001:db8:2::5/tcp/1"},
		{"its network is still there", "/ip4/10.1.0.2/tcp/1", "10.1.0.1/24 10.2.0.1/24", ""},
		{"public addresses", "/ip4/203.0.113.5/tcp/1", "10.2.0.1/24", ""},
		{"loopback", "/ip4/127.0.0.1/tcp/1", "10.2.0.1/24", ""},
		{"this machine's own", "/ip4/10.1.0.1/tcp/1", "10.2.0.1/24", ""},
		{"containers", "/ip4/10.1.0.2/tcp/1", "172.17.0.1/16!", ""},
		{"a network too large to know", "/ip4/192.168.1.20/tcp/1", "10.2.0.1/8", ""},
		{"a tunnel", "/ip4/192.168.1.20/tcp/1", "10.2.0.1/32", ""},
		{"no network", "/ip4/10.1.0.2/tcp/1", "127.0.0.1/8", ""},
	} {
		var got []string
		for _, a := range guessRenumberedAddrs(multiaddrs(strings.Fields(c.had)...), own(c.own)) {
			got = append(got, a.String())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", c.name, got, c.want)
		}
	}
}
