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

	isInternal  bool // the interface leads only to this machine's containers and VMs
	isTemporary bool // an IPv6 privacy address, which is replaced after a day
}

// ownAddrs returns the addresses of the interfaces that are up.
func ownAddrs() ([]ownAddr, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("cannot read this machine's addresses: %w", err)
	}
	text, _ := os.ReadFile("/proc/net/if_inet6") // only Linux reports which addresses are temporary
	temporary := temporaryAddrs(string(text))
	var all []ownAddr
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 || strings.HasPrefix(i.Name, "veth") {
			continue // there can be hundreds of veth interfaces, none with a useful address
		}
		of, err := i.Addrs()
		if err != nil {
			continue // the interface has just been removed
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

// temporaryAddrs parses the contents of /proc/net/if_inet6 and returns the addresses that will soon be replaced:
// privacy addresses and deprecated ones. Each line has the address, index, prefix length, scope and flags in
// hexadecimal, and then the interface's name.
func temporaryAddrs(text string) map[netip.Addr]bool {
	const temporary, deprecated = 0x01, 0x20 // IFA_F_TEMPORARY and IFA_F_DEPRECATED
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

// internalInterfacePrefixes lists the name prefixes of interfaces that lead only to this machine's own containers and
// virtual machines. Their addresses are the same on every machine with the same software, so a peer that dials one
// reaches the wrong machine.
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

// privateAddrs returns the addresses that the Internet does not route but other machines can reach. IPv4 link-local
// addresses, which a machine assigns itself without DHCP, are used only if there are no better ones. IPv6 link-local
// addresses are never used, because they are not valid on another machine.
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

// sortByReachability returns the addresses sorted so that those most likely to be reachable from other machines come
// first. An announcement has room for only a few, so the first address of every network precedes the second address of
// any.
func sortByReachability(all []ownAddr) []ownAddr {
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b ownAddr) int { return a.Addr().Compare(b.Addr()) })
	nth := make(map[netip.Addr]int) // each address's rank in its network, temporary ones last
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

// PrivateListen returns HOST:PORT for each address of this machine that the Internet does not route, or for the
// loopback address if there are none. Unlike [Private], the result does not cover addresses that are added later.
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

// Unreachable explains why no other machine could reach a node that listens only on this machine's private addresses,
// and what to do about it. It returns "" if other machines could reach the node.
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

// Renumbered guesses the new addresses of a peer from its old ones, assuming that the whole network has been
// renumbered, for example after a change of router or provider. Only the network prefix changes then, and the host part
// of each address stays. The node that answers must prove that it has the peer's key, so a wrong guess costs only a
// packet.
func (h *Host) Renumbered(had []ma.Multiaddr) []ma.Multiaddr {
	own, err := ownAddrs()
	if err != nil {
		return nil
	}
	return guessRenumberedAddrs(had, own)
}

// maxRenumberedGuesses limits the guessed addresses for one peer. It allows for two transports in two networks.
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

// moveToNetwork returns the address that has the prefix of network and the host part of ip.
func moveToNetwork(network netip.Prefix, ip netip.Addr) netip.Addr {
	front, back := network.Addr().AsSlice(), ip.AsSlice()
	for i := range back {
		keep := byte(0xff) << max(0, min(8, 8*(i+1)-network.Bits())) // masks the prefix bits in this byte
		back[i] = front[i]&keep | back[i]&^keep
	}
	at, _ := netip.AddrFromSlice(back)
	return at
}

// withIP returns a with its leading IP address replaced by ip, or nil if a has nothing after the IP address.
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
