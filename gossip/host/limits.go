package host

import (
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// Limits of connections that have not shown a certificate yet. Those from members'
// known addresses are counted apart from those of strangers, so that strangers
// cannot exhaust the members' limit.
const (
	// maxHandshakesPerAddr has to admit a whole rack behind one address that
	// starts at once. IPv6 addresses count by /64, the usual allocation of one site.
	maxHandshakesPerAddr = 128
	// maxHandshakes bounds memory: a handshake in progress holds some 50 to 100 KB.
	maxHandshakes = 512
	// quicRetryThreshold is the number of QUIC handshakes in progress from which on the dialler
	// has to prove its address (a Retry packet, one round trip more).
	quicRetryThreshold = 32
)

// A door limits the connections of one transport that are not admitted yet. When the
// limit is reached it closes the oldest of the address that has the most: an
// honest handshake takes milliseconds, so one that has been silent for long is not
// one. Safe for concurrent use.
type handshakeLimiter struct {
	isMemberAddr func(netip.Addr) bool // whether a member has this address

	mu    sync.Mutex       // guards all below, and all knocks
	pools [2]handshakePool // for strangers, for members' addresses
}

// A room holds knocks by address, each list in the order of arrival.
type handshakePool struct {
	byAddr map[netip.Addr][]*pendingHandshake
	total  int
}

// A knock is one connection before its admission.
type pendingHandshake struct {
	pool *handshakePool
	addr netip.Addr
	// abort closes the connection; nil where that is not possible. It is called
	// without the lock.
	abort     func()
	isRemoved bool
	// refusalCounted is set when the peer was refused for its certificate, and counted.
	refusalCounted atomic.Bool
}

func newHandshakeLimiter(known func(netip.Addr) bool) *handshakeLimiter {
	d := &handshakeLimiter{isMemberAddr: known}
	for i := range d.pools {
		d.pools[i].byAddr = make(map[netip.Addr][]*pendingHandshake)
	}
	return d
}

// acquire lets a connection begin its handshake, or returns nil. With giveUp, it is
// always let in, and an older one may be closed instead.
func (d *handshakeLimiter) acquire(addr netip.Addr, giveUp func()) *pendingHandshake {
	r, addr := d.poolFor(addr)
	d.mu.Lock()
	var victim *pendingHandshake
	if len(r.byAddr[addr]) >= maxHandshakesPerAddr {
		victim = r.oldest(addr)
	} else if r.total >= maxHandshakes {
		victim = r.oldest(r.busiestAddr())
	}
	if victim != nil {
		if giveUp == nil || victim.abort == nil {
			d.mu.Unlock()
			return nil
		}
		r.remove(victim)
	}
	k := &pendingHandshake{pool: r, addr: addr, abort: giveUp}
	r.byAddr[addr] = append(r.byAddr[addr], k)
	r.total++
	d.mu.Unlock()
	if victim != nil {
		victim.abort()
	}
	return k
}

// poolFor returns the room of an address, and the address or prefix that it counts by there.
func (d *handshakeLimiter) poolFor(addr netip.Addr) (*handshakePool, netip.Addr) {
	addr = addr.Unmap().WithZone("")
	r := &d.pools[0]
	if d.isMemberAddr(addr) {
		r = &d.pools[1]
	}
	if addr.Is6() {
		p, _ := addr.Prefix(64)
		addr = p.Addr()
	}
	return r, addr
}

// isCrowded reports whether the room of an address is so full that diallers should
// prove their address.
func (d *handshakeLimiter) isCrowded(addr netip.Addr) bool {
	r, _ := d.poolFor(addr)
	d.mu.Lock()
	defer d.mu.Unlock()
	return r.total >= quicRetryThreshold
}

// release ends the time before admission, with any result. It reports
// whether this is the first call for the knock.
func (d *handshakeLimiter) release(k *pendingHandshake) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return k.pool.remove(k)
}

// pending returns how many connections are not admitted yet.
func (d *handshakeLimiter) pending() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pools[0].total + d.pools[1].total
}

func (r *handshakePool) oldest(addr netip.Addr) *pendingHandshake {
	return r.byAddr[addr][0]
}

func (r *handshakePool) busiestAddr() (addr netip.Addr) {
	most := 0
	for a, list := range r.byAddr {
		if len(list) > most {
			addr, most = a, len(list)
		}
	}
	return addr
}

func (r *handshakePool) remove(k *pendingHandshake) bool {
	if k.isRemoved {
		return false
	}
	k.isRemoved = true
	r.total--
	list := r.byAddr[k.addr]
	for i, other := range list {
		if other == k {
			list = append(list[:i], list[i+1:]...)
			break
		}
	}
	if len(list) == 0 {
		delete(r.byAddr, k.addr)
	} else {
		r.byAddr[k.addr] = list
	}
	return true
}

// addrOf returns the address of a UDP or TCP peer.
func addrOf(a net.Addr) netip.Addr {
	switch a := a.(type) {
	case *net.UDPAddr:
		return a.AddrPort().Addr().Unmap()
	case *net.TCPAddr:
		return a.AddrPort().Addr().Unmap()
	}
	if ap, err := netip.ParseAddrPort(a.String()); err == nil {
		return ap.Addr().Unmap()
	}
	return netip.Addr{}
}

// Rates of incoming packets, in packets per second, and the size of a burst.
// Members at 300 nodes send a node some 5 packets per second altogether, and
// a few hundred at once when all restart.
const (
	memberRate, memberBurst     = 500, 1000  // of each address that a member is known at
	strangerRate, strangerBurst = 20, 40     // of each other address (an IPv6 /64)
	allStrangersRate            = 400        // of all other addresses together
	allStrangersBurst           = 800        //
	streamRate, streamBurst     = 2000, 4000 // of each peer over a stream
	maxStrangerBuckets          = 4096       // addresses with a bucket each; beyond them only the sum counts
	strangerBucketTTL           = time.Minute
)

// A bucket is a token bucket. The zero bucket is full at any time.
type tokenBucket struct {
	updatedAt time.Time
	spent     float64 // missing tokens at last
}

// take takes a token if there is one.
func (b *tokenBucket) take(now time.Time, rate, burst float64) bool {
	if gap := now.Sub(b.updatedAt).Seconds(); gap > 0 {
		b.spent = max(0, b.spent-gap*rate)
		b.updatedAt = now
	} else if gap < 0 {
		b.updatedAt = now // the clock was set back
	}
	if b.spent+1 > burst {
		return false
	}
	b.spent++
	return true
}

// A sieve decides from the source address alone whether an incoming datagram is
// processed: before any cryptography, and at a cost that does not depend
// on the number of sources. Addresses of members have a bucket each, so that
// strangers cannot exhaust their limit. It is not safe for concurrent use.
type datagramLimiter struct {
	members      map[netip.AddrPort]*tokenBucket // kept equal to the known addresses of members
	strangers    map[netip.Addr]*tokenBucket
	allStrangers tokenBucket
	lastSweep    time.Time
}

func newDatagramLimiter() *datagramLimiter {
	return &datagramLimiter{members: make(map[netip.AddrPort]*tokenBucket), strangers: make(map[netip.Addr]*tokenBucket)}
}

// allow reports whether a datagram from the address is processed.
func (s *datagramLimiter) allow(now time.Time, from netip.AddrPort) bool {
	if b := s.members[from]; b != nil {
		return b.take(now, memberRate, memberBurst)
	}
	if now.Sub(s.lastSweep) > strangerBucketTTL || now.Before(s.lastSweep) {
		s.sweep(now)
	}
	addr := from.Addr().WithZone("")
	if addr.Is6() {
		p, _ := addr.Prefix(64)
		addr = p.Addr()
	}
	b := s.strangers[addr]
	if b == nil && len(s.strangers) < maxStrangerBuckets {
		b = &tokenBucket{}
		s.strangers[addr] = b
	}
	if b != nil && !b.take(now, strangerRate, strangerBurst) {
		return false
	}
	return s.allStrangers.take(now, allStrangersRate, allStrangersBurst)
}

// sweep drops the strangers with a full bucket.
func (s *datagramLimiter) sweep(now time.Time) {
	s.lastSweep = now
	for addr, b := range s.strangers {
		if now.Sub(b.updatedAt) > strangerBucketTTL || now.Before(b.updatedAt) {
			delete(s.strangers, addr)
		}
	}
}

// addMember gives the address of a member a bucket of its own.
func (s *datagramLimiter) addMember(at netip.AddrPort) {
	if s.members[at] == nil {
		s.members[at] = &tokenBucket{}
	}
}

// removeMember treats the address as a stranger's from now on.
func (s *datagramLimiter) removeMember(at netip.AddrPort) { delete(s.members, at) }
