package host

import (
	"sync"

	libp2phost "github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/discovery/mdns"
	ma "github.com/multiformats/go-multiaddr"
)

// foundQueueLen limits the discovered peers that wait in the channel of Found. Further peers are dropped, and are
// discovered again when their mDNS announcement expires after an hour.
const foundQueueLen = 64

// Found returns a channel of the peers that mDNS discovers on the local network. They only claim to belong to this
// cluster; Connect verifies that. Each peer is reported once an hour, and whenever this node's own addresses change.
// The channel is nil unless Config.MDNS is set, and is never closed.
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
	services []mdns.Service // the running mDNS announcements; empty while the node has no address
}

func newDiscovery(h *Host) *mdnsDiscovery {
	return &mdnsDiscovery{host: h, found: make(chan peer.AddrInfo, foundQueueLen)}
}

// serviceName returns the name of the mDNS service that the cluster's members announce. It distinguishes clusters
// without revealing anything about the secret, within the 15 characters that RFC 6763 allows.
func serviceName(clusterID string) string { return "_filch" + clusterID[:serviceIDLen] + "._udp" }

// serviceIDLen is how many characters of the cluster ID appear in the mDNS service name.
const serviceIDLen = 9

// restart restarts the mDNS services, so that they announce the node's current addresses and cluster ID.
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
	// Members that missed a rotation of the cluster's secret search for the service name of the first secret, and new
	// members for that of the current secret.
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

// HandlePeerFound is called by libp2p for each peer that mDNS discovers.
func (d *mdnsDiscovery) HandlePeerFound(info peer.AddrInfo) {
	select {
	case d.found <- info:
	default:
	}
}

// An mdnsHost wraps the libp2p host so that mDNS announces the current result of Host.Addrs.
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
