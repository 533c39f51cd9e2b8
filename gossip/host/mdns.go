package host

import (
	"sync"

	libp2phost "github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/discovery/mdns"
	ma "github.com/multiformats/go-multiaddr"
)

// foundQueueLen bounds the finds that the caller has not received yet; more are dropped, and
// found again when their announcement expires, after an hour.
const foundQueueLen = 64

// Found returns the channel of peers that were found on the local network. They claim
// to be of this cluster; Connect proves it. A
// peer comes once an hour, and whenever the node's own addresses change. The channel is nil without Config.MDNS, and is
// not closed.
func (h *Host) Found() <-chan peer.AddrInfo {
	if h.discovery == nil {
		return nil
	}
	return h.discovery.found
}

// mdnsDiscovery announces the node by mDNS and finds others.
type mdnsDiscovery struct {
	host  *Host
	found chan peer.AddrInfo

	mu       sync.Mutex
	closed   bool
	services []mdns.Service // none while there is no address to announce
}

func newDiscovery(h *Host) *mdnsDiscovery {
	return &mdnsDiscovery{host: h, found: make(chan peer.AddrInfo, foundQueueLen)}
}

// serviceName returns the mDNS service of the cluster's members. It distinguishes clusters without revealing
// anything of the secret; RFC 6763 allows 15 characters.
func serviceName(clusterID string) string { return "_filch" + clusterID[:serviceIDLen] + "._udp" }

// serviceIDLen is how many characters of the ID that name has.
const serviceIDLen = 9

// restart announces the node's present addresses.
func (d *mdnsDiscovery) restart() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	d.stopLocked()
	if len(d.host.Addrs()) == 0 {
		return
	}
	// Members that were off since a rotation search for the name of the first secret, new ones for that of the present one.
	ring := d.host.admission.keyring()
	names := []string{serviceName(ring.Cluster().ID())}
	if first := serviceName(ring.Root().ID()); first != names[0] {
		names = append(names, first)
	}
	for _, name := range names {
		s := mdns.NewMdnsService(mdnsHost{d.host.blankHost, d.host}, name, d)
		if err := s.Start(); err != nil {
			d.host.log.Info("cannot start node discovery on the local network", "error", err)
			s.Close()
			return
		}
		d.services = append(d.services, s)
	}
}

func (d *mdnsDiscovery) stopLocked() {
	for _, s := range d.services {
		s.Close()
	}
	d.services = nil
}

func (d *mdnsDiscovery) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	d.stopLocked()
}

// HandlePeerFound is called by libp2p for each find.
func (d *mdnsDiscovery) HandlePeerFound(info peer.AddrInfo) {
	select {
	case d.found <- info:
	default:
	}
}

// mdnsHost is the host for mDNS: with the present result of Addrs.
type mdnsHost struct {
	libp2phost.Host
	h *Host
}

// Network returns the network with the addresses that mDNS announces.
func (a mdnsHost) Network() network.Network { return mdnsNetwork{a.Host.Network(), a.h} }

type mdnsNetwork struct {
	network.Network
	h *Host
}

// InterfaceListenAddresses returns the announced addresses.
func (a mdnsNetwork) InterfaceListenAddresses() ([]ma.Multiaddr, error) { return a.h.Addrs(), nil }
