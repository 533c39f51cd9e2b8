package host

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// announcedAddrs holds the addresses at which other nodes can reach this one, as Host.Addrs returns them. refreshAddrs
// replaces the whole slice, and never modifies it.
type announcedAddrs struct{ atomic.Pointer[[]ma.Multiaddr] }

// Addrs returns the addresses at which other nodes can reach this one: the interface addresses on which it listens, and
// the addresses at which peers have observed it. The result follows changes within [maintenanceInterval]. It is empty
// for a host that only dials.
func (h *Host) Addrs() []ma.Multiaddr {
	if p := h.announcedAddrs.Load(); p != nil {
		return slices.Clone(*p)
	}
	return nil
}

// refreshAddrs reads the machine's network interfaces again, and reports whether the node's announced addresses have
// changed.
func (h *Host) refreshAddrs() bool {
	h.refreshMu.Lock()
	defer h.refreshMu.Unlock()
	own, err := ownAddrs()
	if err != nil {
		h.log.Debug("cannot list this machine's addresses", "error", err)
	}
	now := selectAnnouncedAddrs(h.currentListenAddrs(own), h.observedAddrs.confirmed(h.now()), own)
	before := h.announcedAddrs.Swap(&now)
	return before == nil || !slices.EqualFunc(*before, now, ma.Multiaddr.Equal)
}

// currentListenAddrs returns the addresses on which the host listens. It expands wildcard addresses to the machine's
// own, and omits addresses that the machine no longer has. libp2p could do the expansion, but its answer may be a
// minute old. h.refreshMu must be held.
func (h *Host) currentListenAddrs(own []ownAddr) []ma.Multiaddr {
	listening := h.listenAddrs()
	if len(listening) == 0 || len(own) == 0 {
		return listening
	}
	var here []ma.Multiaddr
	is := make(map[netip.Addr]bool)
	for _, a := range own {
		is[a.Addr()] = true
		if m, err := manet.FromIP(a.Addr().AsSlice()); err == nil {
			here = append(here, m)
		}
	}
	listening, err := manet.ResolveUnspecifiedAddresses(listening, here)
	if err != nil {
		h.log.Debug("no address to announce", "error", err)
		return nil
	}
	if h.pastListenIPs == nil {
		h.pastListenIPs = make(map[netip.Addr]bool)
	}
	return slices.DeleteFunc(listening, func(a ma.Multiaddr) bool {
		ip := ipOf(a)
		h.pastListenIPs[ip] = h.pastListenIPs[ip] || is[ip]
		return h.pastListenIPs[ip] && !is[ip]
	})
}

// ipOf returns the IP address at the beginning of a multiaddr.
func ipOf(a ma.Multiaddr) netip.Addr {
	ip, err := manet.ToIP(a)
	if err != nil {
		return netip.Addr{}
	}
	at, _ := netip.AddrFromSlice(ip)
	return at.Unmap()
}

// selectAnnouncedAddrs chooses the addresses to announce, the most useful first, from those on which the host listens
// and those that peers have observed. Loopback addresses are announced only if there are no others: they lead a remote
// peer to its own machine, and local peers can use the other addresses too. IPv6 link-local addresses are omitted,
// because they are not valid on other machines.
func selectAnnouncedAddrs(listening, seen []ma.Multiaddr, own []ownAddr) []ma.Multiaddr {
	var addrs, loopback []ma.Multiaddr
	for _, a := range append(slices.Clone(listening), seen...) {
		switch {
		case manet.IsIPUnspecified(a), manet.IsIP6LinkLocal(a):
		case manet.IsIPLoopback(a):
			loopback = append(loopback, a)
		default:
			addrs = append(addrs, a)
		}
	}
	if len(addrs) == 0 {
		addrs = loopback
	}
	place := addrRanks(addrs, own)
	slices.SortStableFunc(addrs, func(a, b ma.Multiaddr) int {
		return cmp.Or(cmp.Compare(place[ipOf(a)], place[ipOf(b)]), bytes.Compare(a.Bytes(), b.Bytes()))
	})
	addrs = slices.CompactFunc(addrs, ma.Multiaddr.Equal)
	return addrs[:min(len(addrs), maxAddrsPerPeer)]
}

// addrRanks maps each IP address in addrs to its position in the order of sortByReachability. An address that belongs
// to no interface was observed by peers, and counts as a network of its own.
func addrRanks(addrs []ma.Multiaddr, own []ownAddr) map[netip.Addr]int {
	place := make(map[netip.Addr]int)
	for _, a := range addrs {
		ip := ipOf(a)
		if !slices.ContainsFunc(own, func(o ownAddr) bool { return o.Addr() == ip }) {
			own = append(slices.Clip(own), ownAddr{Prefix: netip.PrefixFrom(ip, ip.BitLen())})
		}
	}
	for i, a := range sortByReachability(own) {
		place[a.Addr()] = i
	}
	return place
}

const (
	// minObservers is how many peers must see this node at an address before the node announces it. A single peer may
	// be wrong or malicious.
	minObservers = 2
	// observationTTL is how long a peer's report of this node's address stays valid.
	observationTTL = time.Hour
	// maxObservedAddrs limits the stored addresses at which peers have seen this node, and maxObservers the peers
	// recorded for each address.
	maxObservedAddrs, maxObservers = 16, 16
)

// observedAddrs stores the addresses at which peers see this node. Behind NAT, or in a container with a published port,
// such an address belongs to none of the machine's interfaces. Only addresses with a port on which the node listens
// count, because any other port was allocated for a single connection. It is safe for concurrent use.
type observedAddrs struct {
	mu          sync.Mutex
	listenPorts map[string]bool // the UDP ports on which this node listens
	observers   map[string]map[peer.ID]time.Time
}

func newObservedAddrs() *observedAddrs {
	return &observedAddrs{observers: make(map[string]map[peer.ID]time.Time)}
}

// setListenPorts records the UDP ports in addrs. A peer's report of this node's address counts only if it has one of
// these ports.
func (o *observedAddrs) setListenPorts(addrs []ma.Multiaddr) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.listenPorts = make(map[string]bool)
	for _, a := range addrs {
		if port, err := a.ValueForProtocol(ma.P_UDP); err == nil {
			o.listenPorts[port] = true
		}
	}
}

// record notes that the peer by sees this node at the address at.
func (o *observedAddrs) record(by peer.ID, at ma.Multiaddr, now time.Time) {
	port, err := at.ValueForProtocol(ma.P_UDP)
	if err != nil {
		return // a TCP connection's source port is not the listening port
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.listenPorts[port] {
		return
	}
	key := string(at.Bytes())
	witnesses := o.observers[key]
	if witnesses == nil {
		if len(o.observers) >= maxObservedAddrs {
			o.expireLocked(now)
		}
		if len(o.observers) >= maxObservedAddrs {
			return
		}
		witnesses = make(map[peer.ID]time.Time)
		o.observers[key] = witnesses
	}
	if _, again := witnesses[by]; again || len(witnesses) < maxObservers {
		witnesses[by] = now
	}
}

// confirmed returns the addresses at which at least minObservers peers have seen this node.
func (o *observedAddrs) confirmed(now time.Time) (addrs []ma.Multiaddr) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expireLocked(now)
	for key, witnesses := range o.observers {
		if len(witnesses) < minObservers {
			continue
		}
		if a, err := ma.NewMultiaddrBytes([]byte(key)); err == nil {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

func (o *observedAddrs) expireLocked(now time.Time) {
	for key, witnesses := range o.observers {
		for by, at := range witnesses {
			if now.Sub(at) > observationTTL {
				delete(witnesses, by)
			}
		}
		if len(witnesses) == 0 {
			delete(o.observers, key)
		}
	}
}
