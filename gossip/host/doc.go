// Package host connects a node to its cluster: one libp2p host, one port, one
// identity. It admits members of the cluster only, opens streams to
// them, and carries small packets.
//
// # Admission
//
// Both sides of every connection, over QUIC and over TCP, present a membership
// certificate (package identity) inside their TLS certificate, and both check it
// before the handshake is over (admission.go). A peer without a certificate reaches no stream, and no libp2p
// protocol. With different secrets a refused peer
// finds the reason by its own check; when this node
// refuses it for another reason it gets a TLS alert, which Connect turns into a
// [RefusedError]. Each refusal is counted by its [Reason], and the first of each
// reason within a minute is logged (admission.go).
//
// Strangers can reach the code before the certificate, so it is
// limited: in connections, for each address, and in time (door.go). When the limit is reached, TCP
// closes the connection that has been silent for longest; QUIC first makes diallers prove
// their address, then refuses. Addresses of known members have limits of
// their own. Admitted peers are limited by streams for each connection and
// connections for each peer, not by address: a whole rack may sit behind one.
//
// # Packets
//
// Packets are datagrams on QUIC's UDP ports: the two upper bits of the first byte
// distinguish them from QUIC. A token bucket for each source drops floods before any other
// processing (door.go). Datagrams are neither authenticated nor encrypted here, so their
// senders seal them. Where UDP does not get
// through, packets take a stream; packetpath.go decides that for each peer. Long packets always do: see maxDatagram.
//
// # Connections
//
// A handshake costs far more than a packet, so the host limits the dials in flight, backs off after a timeout, and gives
// QUIC a head start on TCP (dials.go). It closes connections without streams after a minute, or after a few seconds if it
// has many (connections.go). When the node is short of CPU time, the timeouts that lead to a dial grow: see [Host.Lag].
//
// # Peers that cannot be dialled
//
// A peer behind address translation or a firewall dials the others, and its connections serve both sides. Without
// a connection, a node that needs one asks the peer to dial it (summon.go). Two nodes neither of which can be dialled do not reach each
// other; work gets from one to the other by way of a third that holds it.
//
// Rejected: connections kept open in case a peer needs one (in a large cluster they cost more than gossip), relays (each
// byte crosses a third node twice), hole punching (UDP only, and not through every router; a peer that can dial needs none).
//
// # Parts of libp2p that are not used
//
// The host is put together from libp2p's parts (swarm, upgrader, yamux, quicreuse) rather
// than by libp2p.New: that would add ping, identify, NAT services, relays and the
// code of WebRTC. In place of identify there is a hello (hello.go). QUIC has a
// transport of its own (quic.go), because libp2p's takes one certificate for
// life and ours are renewed. libp2p's resource manager is not used: it limits
// by address and knows nothing of admission.
//
// # Files
//
//	host.go         New, Close, Connect, streams, packets: the API
//	admission.go    certificates in handshakes; refusals: counts and the log
//	door.go         room for peers that are not admitted yet; limits against floods
//	tcp.go quic.go  the two transports
//	hello.go        the first exchange on a connection
//	packets.go      packets;  packetpath.go  over UDP or a stream;  packetstream.go  streams
//	packetpeers.go  the peers that packets go to, and their UDP addresses
//	summon.go       dials, and asks a peer that cannot be dialled to dial this node
//	dials.go        when a dial may begin, and over which transport first
//	sockets.go      QUIC's UDP ports
//	interfaces.go   this machine's addresses, and those of peers in a renumbered network
//	listen.go       where to listen;  announce.go  which addresses to announce
//	book.go         peers remembered, and addresses at which another node answers
//	lan.go          mDNS;  connections.go  idle connections
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package host
