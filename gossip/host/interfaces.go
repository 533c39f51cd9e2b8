package host

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	ma "github.com/multiformats/go-multiaddr"
)

// An ownAddr is an address of one of this machine's interfaces.
type ownAddr struct {
	netip.Prefix // the address, with the length of its network's prefix

	isInternal  bool // only this machine's containers and virtual machines are behind the interface
	isTemporary bool // an IPv6 privacy address, which is replaced after a day
}

// ownAddrs returns the addresses of the interfaces that are up.
func ownAddrs() ([]ownAddr, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("cannot read this machine's addresses: %w", err)
	}
	text, _ := os.ReadFile("/proc/net/if_inet6") // other systems do not mark temporary addresses
	temporary := temporaryAddrs(string(text))
	var all []ownAddr
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 || strings.HasPrefix(i.Name, "veth") {
			continue // there are hundreds of veth, all without an address of their own
		}
		of, err := i.Addrs()
		if err != nil {
			continue // the interface has just gone
		}
		for _, a := range of {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				ip := p.Addr().Unmap()
				bits := p.Bits() - p.Addr().BitLen() + ip.BitLen()
				all = append(all, ownAddr{netip.PrefixFrom(ip, bits), isInternalInterface(i.Name), temporary[ip]})
			}
		}
	}
	return all, nil
}

// temporaryAddrs returns the IPv6 addresses that will be replaced soon: privacy addresses, and deprecated ones. A
// line of the text has address, index, length of the prefix, scope, flags and interface, all but the last in hexadecimal.
func temporaryAddrs(text string) map[netip.Addr]bool {
	const temporary, deprecated = 0x01, 0x20 // IFA_F_…
	all := make(map[netip.Addr]bool)
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 5 {
			continue
		}
		raw, err := hex.DecodeString(f[0])
		ip, ok := netip.AddrFromSlice(raw)
		flags, bad := strconv.ParseUint(f[4], 16, 32)
		if err == nil && ok && bad == nil && flags&(temporary|deprecated) != 0 {
			all[ip] = true
		}
	}
	return all
}

// internalInterfacePrefixes are the beginnings of names of interfaces with only this machine's
// own containers and virtual machines behind them. Their addresses are the same on every machine with
// the same software, so other nodes that dial them reach the wrong machine.
var internalInterfacePrefixes = []string{
	"docker", "podman", "nerdctl", "cni", "flannel", "cali", "cilium", "weave", "kube-", "nodelocaldns",
	"virbr", "lxcbr", "lxdbr", "incusbr", "vboxnet", "vmnet", "vEthernet (WSL", "vEthernet (Default",
}

// dockerBridge matches docker's names for bridges of user-defined networks. Other bridges, such as
// br-lan and br-ex, are often the way to the local network.
var dockerBridge = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^br-[0-9a-f]{12}$`) })

func isInternalInterface(name string) bool {
	return dockerBridge().MatchString(name) || slices.ContainsFunc(internalInterfacePrefixes, func(p string) bool { return strings.HasPrefix(name, p) })
}

// carrierGradeNAT is a range that some providers, and overlay networks like Tailscale, use for
// addresses that the Internet does not route (RFC 6598).
var carrierGradeNAT = netip.MustParsePrefix("100.64.0.0/10")

// privateAddrs chooses the addresses that the Internet does not route and other machines can
// reach. IPv4 link-local ones, which a machine gives itself without DHCP, are used if
// there is no better one; IPv6 link-local ones are not valid on another machine.
func privateAddrs(all []ownAddr) (ips []netip.Addr) {
	var linkLocal []netip.Addr
	for _, a := range all {
		ip := a.Addr()
		switch {
		case a.isInternal:
		case ip.IsPrivate() || carrierGradeNAT.Contains(ip):
			ips = append(ips, ip)
		case ip.Is4() && ip.IsLinkLocalUnicast():
			linkLocal = append(linkLocal, ip)
		}
	}
	if len(ips) == 0 {
		ips = linkLocal
	}
	return ips[:min(len(ips), maxPrivateAddrs)]
}

// sortByReachability sorts addresses: those that most probably lead other machines here come first. An announcement has room for a
// few, so it contains the first address of each network before the second of any.
func sortByReachability(all []ownAddr) []ownAddr {
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b ownAddr) int { return a.Addr().Compare(b.Addr()) })
	nth := make(map[netip.Addr]int) // in its network, temporary ones behind the others
	seen := make(map[netip.Prefix]int)
	for _, temporary := range []bool{false, true} {
		for _, a := range all {
			if a.isTemporary == temporary {
				nth[a.Addr()] = seen[a.Masked()]
				seen[a.Masked()]++
			}
		}
	}
	slices.SortStableFunc(all, func(a, b ownAddr) int {
		return cmp.Or(
			cmp.Compare(boolToInt(a.isInternal), boolToInt(b.isInternal)),
			cmp.Compare(nth[a.Addr()], nth[b.Addr()]),
			cmp.Compare(a.Addr().BitLen(), b.Addr().BitLen()), // most programs and people expect IPv4
		)
	})
	return all
}

func boolToInt(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// maxPrivateAddrs bounds the addresses that a node listens on by default.
const maxPrivateAddrs = 32

// PrivateListen returns HOST:PORT for each address of this machine that the Internet does
// not route; the loopback address if there are none. [Private] stands for the same addresses and for those that are added later.
func PrivateListen(port int) ([]string, error) {
	all, err := ownAddrs()
	if err != nil {
		return nil, err
	}
	return formatListenAddrs(privateAddrs(all), port), nil
}

func formatListenAddrs(ips []netip.Addr, port int) (listen []string) {
	if len(ips) == 0 {
		ips = []netip.Addr{loopback4}
	}
	for _, ip := range ips {
		listen = append(listen, netip.AddrPortFrom(ip, uint16(port)).String())
	}
	return listen
}

var loopback4 = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Unreachable returns why no other machine can reach a node of this machine that listens on
// private addresses only, and what to do; "" if others can.
func Unreachable(port int) string {
	all, err := ownAddrs()
	if err != nil {
		return ""
	}
	return explainUnreachable(all, port)
}

func explainUnreachable(all []ownAddr, port int) string {
	if len(privateAddrs(all)) > 0 {
		return ""
	}
	var public []string
	for _, a := range sortByReachability(all) {
		if ip := a.Addr(); !a.isInternal && ip.IsGlobalUnicast() {
			public = append(public, netip.AddrPortFrom(ip, uint16(port)).String())
		}
	}
	if len(public) == 0 {
		return "this machine has no address that other machines can reach, so the node listens only on 127.0.0.1; it will also listen on the first private address that appears"
	}
	return fmt.Sprintf("this machine has only public addresses, which a node does not use by default, so it listens only on 127.0.0.1 and no other machine can join it; to allow that, start it with --listen %s (peers without the cluster's secret are refused)", public[0])
}

// Renumbered returns the probable addresses of a peer that had these, if all machines of its network got new ones, as
// after a change of the router or of the provider. Only the front of an address changes then; the part that distinguishes machines of one network stays.
// The node there has to prove the peer's key, so a wrong guess costs a packet.
func (h *Host) Renumbered(had []ma.Multiaddr) []ma.Multiaddr {
	own, err := ownAddrs()
	if err != nil {
		return nil
	}
	return guessRenumberedAddrs(had, own)
}

// maxRenumberedGuesses bounds the guesses for one peer: two protocols in two networks.
const maxRenumberedGuesses = 4

func guessRenumberedAddrs(had []ma.Multiaddr, own []ownAddr) (guesses []ma.Multiaddr) {
	is := func(ip netip.Addr) bool {
		return slices.ContainsFunc(own, func(o ownAddr) bool { return o.Addr() == ip })
	}
	for _, a := range had {
		ip := ipOf(a)
		if !ip.IsGlobalUnicast() || ip.Is4() && !ip.IsPrivate() || slices.ContainsFunc(own, func(o ownAddr) bool { return o.Contains(ip) }) {
			continue // the peer's network still exists, or its addresses are not allocated by one router
		}
		for _, o := range sortByReachability(own) {
			small := o.Addr().Is4() && o.Bits() >= 16 && o.Bits() <= 30 || o.Addr().Is6() && o.Bits() == 64
			if o.isInternal || !small || !o.Addr().IsGlobalUnicast() || o.Addr().Is4() != ip.Is4() || o.Addr().Is4() && !o.Addr().IsPrivate() {
				continue
			}
			at := moveToNetwork(o.Prefix, ip)
			if guess := withIP(a, at); guess != nil && !is(at) && len(guesses) < maxRenumberedGuesses && !slices.ContainsFunc(guesses, guess.Equal) {
				guesses = append(guesses, guess)
			}
		}
	}
	return guesses
}

// moveToNetwork returns the address in a network with the last bits of ip.
func moveToNetwork(network netip.Prefix, ip netip.Addr) netip.Addr {
	front, back := network.Addr().AsSlice(), ip.AsSlice()
	for i := range back {
		keep := byte(0xff) << max(0, min(8, 8*(i+1)-network.Bits())) // bits of the network in this byte
		back[i] = front[i]&keep | back[i]&^keep
	}
	at, _ := netip.AddrFromSlice(back)
	return at
}

// withIP returns a multiaddr with another IP address at its beginning; nil if it has none.
func withIP(a ma.Multiaddr, ip netip.Addr) ma.Multiaddr {
	family := "ip6"
	if ip.Is4() {
		family = "ip4"
	}
	front, err := ma.NewComponent(family, ip.String())
	if err != nil || len(a) < 2 {
		return nil
	}
	return append(ma.Multiaddr{*front}, a[1:]...)
}
