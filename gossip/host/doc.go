// Package host connects a node to its cluster, with one libp2p host, one port and one identity. It admits only members
// of the cluster, opens streams to them, and carries small packets.
//
// # Admission
//
// Both sides of every connection, over QUIC and over TCP, present a membership certificate (package identity) inside
// their TLS certificate, and both check it before the handshake is over (admission.go). A peer without a certificate
// reaches no stream and no libp2p protocol. If the secrets differ, the refused peer finds the reason by its own check.
// If this node refuses it for another reason, the peer gets a TLS alert, which Connect turns into a [RefusedError].
// Each refusal is counted by its [Reason], and each reason is logged at most once a minute.
//
// Any machine can reach the code that runs before the certificate check, so handshakes are limited in total number, per
// address, and in duration (limits.go). At the limit, TCP closes the oldest pending connection of the busiest address.
// QUIC first makes diallers prove their address, and then refuses them. The addresses of known members have separate
// limits. Admitted peers are limited in streams per connection and connections per peer, but not by address, because a
// whole rack may share one.
//
// # Packets
//
// Packets are datagrams on QUIC's UDP ports, and the two upper bits of the first byte distinguish them from QUIC. A
// token bucket for each source drops floods before any other processing (limits.go). This package neither authenticates
// nor encrypts datagrams, so callers must do that. Where UDP does not get through, packets are sent on a stream;
// packetpath.go decides that for each peer. Packets longer than maxDatagramLen always use a stream.
//
// # Connections
//
// A handshake costs far more than a packet, so the host limits the dials in flight, backs off after a timeout, and
// gives QUIC a head start on TCP (dials.go). It closes connections without streams after a minute, or after a few
// seconds if it has many (connections.go). When the node is short of CPU time, the timeouts that lead to a dial grow:
// see [Host.Lag].
//
// A stream that carries much data moves to a TCP connection of its own, unnoticed by its users (bypass.go). Packets and
// the protocols in Config.Urgent stay on their connection.
//
// # Peers that cannot be dialled
//
// A peer behind NAT or a firewall dials the other nodes, and its connections serve both directions. A node that needs a
// connection to such a peer asks it to dial back (dialback.go). If neither of two nodes can dial the other, a member
// that reaches both can relay their connection (relay.go), or the user's ssh can carry it (tunnel.go).
//
// Two alternatives were rejected. Keeping connections open in case a peer needs one costs more than gossip in a large
// cluster. Hole punching works only for UDP and not through every router, so it would still need relays.
//
// # Parts of libp2p that are not used
//
// The host is assembled from libp2p's parts (swarm, upgrader, yamux, quicreuse) instead of by libp2p.New, which would
// add ping, identify, NAT services, automatic relays and the code of WebRTC. A short hello replaces identify (hello.go). QUIC has
// its own transport (quic.go), because libp2p's uses one certificate for its whole life, and filch renews its
// certificates. libp2p's resource manager is not used, because it limits by address and knows nothing of admission.
//
// # Files
//
//	host.go          the API: New, Close, Connect, streams and packets
//	admission.go     membership certificates in handshakes; counting and logging refusals
//	limits.go        limits on pending handshakes and on datagram rates
//	tcp.go, quic.go  the two transports
//	tunnel.go        connections that ssh carries
//	bypass.go        the TCP connections of busy streams
//	relay.go         finding a relay, and preparing a circuit as one
//	relaysearch.go   sharing searches for a relay, and deciding that a peer has no path
//	circuit.go       connections that a relay carries
//	hello.go         the first exchange on a connection
//	packets.go       sending and receiving packets
//	packetpath.go    the choice between UDP and a stream for each peer
//	packetstream.go  packets on streams
//	packetpeers.go   the UDP addresses of peers
//	dialback.go      dialling, and asking a peer that cannot be dialled to dial this node
//	dials.go         when a dial may begin, and which transport goes first
//	connections.go   tracking connections and closing idle ones
//	sockets.go       the UDP sockets that packets share with QUIC
//	interfaces.go    this machine's addresses, and those of peers in a renumbered network
//	listen.go        the addresses to listen on
//	announce.go      the addresses to announce
//	addressbook.go   peers saved on disk, and stale addresses
//	mdns.go          finding members on the local network
//	foreign.go       running on another program's libp2p host
//
// This package exists for filch itself, and is not recommended for other programs.
package host
