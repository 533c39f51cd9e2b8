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

// announced is the result of Addrs; refreshed by the host, replaced as a whole.
type announced struct{ atomic.Pointer[[]ma.Multiaddr] }

// Addrs returns the addresses at which others reach this node: those of its interfaces,
// where it listens on all of them, and those that peers have seen. It follows changes
// within [maintainEvery]. Empty for a host that only dials.
func (h *Host) Addrs() []ma.Multiaddr {
	if p := h.announced.Load(); p != nil {
		return slices.Clone(*p)
	}
	return nil
}

// refreshAddrs reads the interfaces again and reports whether anything changed.
func (h *Host) refreshAddrs() bool {
	h.looking.Lock()
	defer h.looking.Unlock()
	own, err := ownAddrs()
	if err != nil {
		h.log.Debug("cannot list this machine's addresses", "error", err)
	}
	now := announce(h.listeningAt(own), h.observed.addrs(h.now()), own)
	before := h.announced.Swap(&now)
	return before == nil || !slices.EqualFunc(*before, now, ma.Multiaddr.Equal)
}

// listeningAt returns the addresses that the host listens at, with the machine's own ones in place of the
// unspecified ones, and without those that the machine no longer has. h.looking is held. libp2p's own
// answer may be a minute old.
func (h *Host) listeningAt(own []ownAddr) []ma.Multiaddr {
	listening := h.swarm.ListenAddresses()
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
	if h.had == nil {
		h.had = make(map[netip.Addr]bool)
	}
	return slices.DeleteFunc(listening, func(a ma.Multiaddr) bool {
		ip := ipOf(a)
		h.had[ip] = h.had[ip] || is[ip]
		return h.had[ip] && !is[ip]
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

// announce chooses the addresses to announce from those that the host listens at and
// those that peers have seen, the most useful first. Loopback is for a node without any other: for
// others it leads to their own machine, and peers on this machine reach it at its other
// addresses as well. IPv6 link-local addresses are not valid on other machines.
func announce(listening, seen []ma.Multiaddr, own []ownAddr) []ma.Multiaddr {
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
	place := places(addrs, own)
	slices.SortStableFunc(addrs, func(a, b ma.Multiaddr) int {
		return cmp.Or(cmp.Compare(place[ipOf(a)], place[ipOf(b)]), bytes.Compare(a.Bytes(), b.Bytes()))
	})
	addrs = slices.CompactFunc(addrs, ma.Multiaddr.Equal)
	return addrs[:min(len(addrs), maxAddrs)]
}

// places ranks the IP addresses of addrs by their use. An address without an interface was seen by peers, and counts as a network of its own.
func places(addrs []ma.Multiaddr, own []ownAddr) map[netip.Addr]int {
	place := make(map[netip.Addr]int)
	for _, a := range addrs {
		ip := ipOf(a)
		if !slices.ContainsFunc(own, func(o ownAddr) bool { return o.Addr() == ip }) {
			own = append(slices.Clip(own), ownAddr{Prefix: netip.PrefixFrom(ip, ip.BitLen())})
		}
	}
	for i, a := range byUse(own) {
		place[a.Addr()] = i
	}
	return place
}

const (
	// minWitnesses peers have to see this node at one address before it is
	// announced: a single one may be wrong, or malicious.
	minWitnesses = 2
	// witnessLife is how long a peer's observation counts.
	witnessLife = time.Hour
	// maxObserved bounds the stored addresses, and maxWitnesses the witnesses of each.
	maxObserved, maxWitnesses = 16, 16
)

// observed stores the addresses at which peers see this node: behind address translation, or in a
// container with a published port, that is an address without an interface. Only
// addresses with the port that the node listens on count: any other port was allocated
// for one connection. Safe for concurrent use.
type observed struct {
	mu    sync.Mutex
	ports map[string]bool // that this node listens on
	seen  map[string]map[peer.ID]time.Time
}

func newObserved() *observed { return &observed{seen: make(map[string]map[peer.ID]time.Time)} }

// listens sets the ports that count.
func (o *observed) listens(addrs []ma.Multiaddr) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ports = make(map[string]bool)
	for _, a := range addrs {
		if port, err := a.ValueForProtocol(ma.P_UDP); err == nil {
			o.ports[port] = true
		}
	}
}

// saw records that a peer sees this node at an address.
func (o *observed) saw(by peer.ID, at ma.Multiaddr, now time.Time) {
	port, err := at.ValueForProtocol(ma.P_UDP)
	if err != nil {
		return // TCP connections come from a port of their own
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.ports[port] {
		return
	}
	key := string(at.Bytes())
	witnesses := o.seen[key]
	if witnesses == nil {
		if len(o.seen) >= maxObserved {
			o.expireLocked(now)
		}
		if len(o.seen) >= maxObserved {
			return
		}
		witnesses = make(map[peer.ID]time.Time)
		o.seen[key] = witnesses
	}
	if _, again := witnesses[by]; again || len(witnesses) < maxWitnesses {
		witnesses[by] = now
	}
}

// addrs returns the addresses that enough peers have seen.
func (o *observed) addrs(now time.Time) (addrs []ma.Multiaddr) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expireLocked(now)
	for key, witnesses := range o.seen {
		if len(witnesses) < minWitnesses {
			continue
		}
		if a, err := ma.NewMultiaddrBytes([]byte(key)); err == nil {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

func (o *observed) expireLocked(now time.Time) {
	for key, witnesses := range o.seen {
		for by, at := range witnesses {
			if now.Sub(at) > witnessLife {
				delete(witnesses, by)
			}
		}
		if len(witnesses) == 0 {
			delete(o.seen, key)
		}
	}
}
