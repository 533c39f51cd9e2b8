package host

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/net/ipv4"
)

// This file lets a node that is alone find other clusters on the local network. Their members need to announce nothing
// extra: each answers the DNS-SD query for all service types (RFC 6763, section 9) with the service name that it
// already uses for mDNS.

const (
	allServicesQuery = "_services._dns-sd._udp.local."
	// unicastResponseBit is the bit in a DNS question's class that requests a unicast answer (RFC 6762, section 5.4).
	unicastResponseBit = 1 << 15
	// maxNeighbourClusters bounds the clusters that Neighbours returns.
	maxNeighbourClusters = 16
)

// Neighbours sends one IPv4 multicast query to the local networks, and collects answers until ctx is done. It returns
// the address of one machine for each cluster that answered, and ignores answers from this machine. The answers are not
// authenticated. The result is empty if no network supports multicast.
func Neighbours(ctx context.Context) (machines []netip.Addr) {
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	question := dnsmessage.Message{Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(allServicesQuery), Type: dnsmessage.TypePTR, Class: dnsmessage.ClassINET | unicastResponseBit}}}
	packed, _ := question.Pack() // never fails
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&(net.FlagUp|net.FlagMulticast) == net.FlagUp|net.FlagMulticast && ipv4.NewPacketConn(conn).SetMulticastInterface(&i) == nil {
			// An error is ignored, because another interface may work.
			_, _ = conn.WriteToUDPAddrPort(packed, netip.MustParseAddrPort("224.0.0.251:5353"))
		}
	}
	own, _ := net.InterfaceAddrs()
	var clusters []string
	for b := make([]byte, 9000); len(machines) < maxNeighbourClusters; {
		n, from, err := conn.ReadFromUDPAddrPort(b)
		if err != nil {
			break
		}
		at, cluster := from.Addr().Unmap(), clusterServiceIn(b[:n])
		here := slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), at.String()+"/") })
		if cluster != "" && !here && !slices.Contains(clusters, cluster) && !slices.Contains(machines, at) {
			clusters, machines = append(clusters, cluster), append(machines, at)
		}
	}
	return machines
}

// clusterServiceIn returns the filch service name in an mDNS answer, or "" if there is none.
func clusterServiceIn(answer []byte) string {
	var m dnsmessage.Message
	if m.Unpack(answer) != nil {
		return ""
	}
	for _, a := range m.Answers {
		if ptr, ok := a.Body.(*dnsmessage.PTRResource); ok {
			name := strings.TrimSuffix(ptr.PTR.String(), ".local.")
			if id := strings.TrimPrefix(name, "_filch"); len(id) >= serviceIDLen && serviceName(id) == name {
				return name
			}
		}
	}
	return ""
}
