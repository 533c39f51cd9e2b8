package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/gossip/transport"
)

// A member sends its own record in a datagram that holds nothing but the encrypted record.
//
// Missing records are fetched on a separate stream. The request is one byte with the number of hashes, followed by the
// hashes. The answer consists of those records that the peer has, in any order and each with a two-byte length, and
// ends with the stream. Every length is checked before memory is allocated.

const (
	// recordFetchTimeout limits the duration of a request for members' records, on both the client and the server.
	recordFetchTimeout = 10 * time.Second
	// maxConcurrentServedFetches is how many requests for members' records a node serves at a time. Together with MaxFetch and
	// MaxRecordLen, it bounds their cost. A peer that is refused asks another member.
	maxConcurrentServedFetches = 16
)

// sendIntroduction sends this node's record to a member, and the record's signed hash (tag) too if e asks for that.
// c.mu must be held.
func (c *Cluster) sendIntroduction(e core.Introduce) {
	to := peer.ID(e.To)
	if e.Announce {
		c.transport.Introduce(to, protocolVersions)
	}
	if e.Encoded == nil {
		return
	}
	sealed := c.recordSeal.Seal(make([]byte, 0, len(e.Encoded)+transport.Overhead), to, e.Encoded)
	_ = c.cfg.Network.SendPacket(to, recordPacketKind, sealed) // a member that misses the record fetches it
}

// handleRecordPacket processes a record that arrived in a datagram, on the goroutine that reads the socket.
func (c *Cluster) handleRecordPacket(from Source, b []byte) {
	encoded, err := c.recordSeal.Open(c.id, b)
	if err != nil {
		c.cfg.Strange(from.ID)
		return
	}
	if err := c.checkRecord(encoded); err != nil {
		c.log.Debug("a member sent a record that is not valid", "from", from.String(), "error", err)
		return
	}
	c.step(core.Introduced{Encoded: encoded})
}

// connectedPeers returns the function for core.Config.Connected, or nil if the network does not report its connections.
func connectedPeers(n Network) func() []core.ID {
	connections, ok := n.(transport.Connections)
	if !ok {
		return nil
	}
	return func() (ids []core.ID) {
		for _, id := range connections.Connected() {
			ids = append(ids, core.ID(id))
		}
		return ids
	}
}

// fetchRecords requests records from a peer and passes them to the state machine.
func (c *Cluster) fetchRecords(e core.FetchRecords) {
	from := c.reachableServer(peer.ID(e.From))
	err := c.fetchFrom(from, e)
	if other, ok := c.reachableMemberExcept(from); ok && errors.Is(err, errNoReachablePeer) {
		// The member may have returned at another address, which is in the very record to fetch.
		c.log.Debug("cannot fetch node records", "from", from.String(), "error", err)
		from, err = other, c.fetchFrom(other, e)
	}
	if err != nil {
		c.log.Debug("cannot fetch node records", "from", from.String(), "error", err)
	}
	c.step(core.FetchEnded{From: e.From})
}

// reachableServer returns the peer to fetch records from: the member that the state machine chose if it is reachable,
// and otherwise any reachable member. A member's addresses are in its record, so a newcomer without records can reach
// only the members that it has been in contact with, and any of them may have the missing records.
func (c *Cluster) reachableServer(chosen peer.ID) peer.ID {
	if c.cfg.Network.Knows(chosen) {
		return chosen
	}
	if other, ok := c.reachableMemberExcept(chosen); ok {
		return other
	}
	return chosen
}

// errNoReachablePeer is returned when a fetch cannot open a stream to the peer.
var errNoReachablePeer = errors.New("no peer could be reached")

// reachableMemberExcept returns a random reachable member other than this node and the argument besides.
func (c *Cluster) reachableMemberExcept(besides peer.ID) (peer.ID, bool) {
	c.mu.Lock()
	var present []peer.ID
	for _, v := range c.liveness {
		if v.id != c.id && v.id != besides {
			present = append(present, v.id)
		}
	}
	c.mu.Unlock()
	rand.Shuffle(len(present), func(i, j int) { present[i], present[j] = present[j], present[i] })
	for _, id := range present {
		if c.cfg.Network.Knows(id) {
			return id, true
		}
	}
	return "", false
}

// fetchFrom requests records from the peer from. The state machine credits them to e.From, the peer that it chose.
func (c *Cluster) fetchFrom(from peer.ID, e core.FetchRecords) error {
	hashes := e.Hashes
	if len(hashes) == 0 || len(hashes) > core.MaxFetch {
		return fmt.Errorf("cannot request %d node records at once", len(hashes))
	}
	ctx, cancel := context.WithTimeout(c.ctx, recordFetchTimeout)
	defer cancel()
	s, err := c.cfg.Network.OpenStream(ctx, from, recordProtocol)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoReachablePeer, err)
	}
	defer s.Reset()
	stop := context.AfterFunc(ctx, func() { s.Reset() })
	defer stop()
	ask := []byte{byte(len(hashes))}
	for _, h := range hashes {
		ask = append(ask, h[:]...)
	}
	if _, err := s.Write(ask); err != nil {
		return err
	}
	if err := s.CloseWrite(); err != nil {
		return err
	}
	var bad error
	for range hashes {
		record, err := readRecord(s)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		// One invalid record must not block the others. The fault most likely lies with the member that it describes,
		// not with the peer that serves it.
		if err := c.checkRecord(record); err != nil {
			bad = errors.Join(bad, err)
			continue
		}
		c.step(core.RecordArrived{From: e.From, Encoded: record})
	}
	return bad
}

func readRecord(r io.Reader) ([]byte, error) {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint16(head[:]))
	if n > core.MaxRecordLen {
		return nil, fmt.Errorf("a peer sent a node record of %d bytes, and the limit is %d", n, core.MaxRecordLen)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("truncated record: %w", err)
	}
	return b, nil
}

// checkRecord returns an error unless a record is well formed and has a valid certificate.
func (c *Cluster) checkRecord(encoded []byte) error {
	r, err := core.DecodeRecord(encoded)
	if err != nil {
		return err
	}
	owner := peer.ID(r.ID)
	if err := c.checkCertificate(owner, r.Certificate); err != nil {
		c.mu.Lock()
		c.counts.recordsRefused++
		c.mu.Unlock()
		return fmt.Errorf("the record that describes node %s is invalid: %w", owner, err)
	}
	return nil
}

// addrRenewalInterval is shorter than the time for which any Network stores an address.
const addrRenewalInterval = 10 * time.Minute

// renewAddrs gives the network the members' addresses again, because a record may stay unchanged for months.
func (c *Cluster) renewAddrs() {
	for _, m := range c.Members() {
		if !m.Self && m.State != core.Left {
			c.mu.Lock()
			c.learnAddrs(core.ID(m.ID))
			c.mu.Unlock()
		}
	}
}

// learnAddrs gives the network the addresses in a member's newly accepted record, and returns the member's name. c.mu
// must be held, so that no later effect sends to the member before the network can reach it.
func (c *Cluster) learnAddrs(owner core.ID) (name string) {
	m, _ := c.stateMachine.Member(owner)
	if m.Record == nil || c.keys.Load().Ring.Expelled(peer.ID(owner)) {
		return ""
	}
	c.cfg.Network.Learn(peer.ID(owner), parseMultiaddrs(m.Record.Addrs))
	c.transport.Reachable(peer.ID(owner))
	return m.Record.Name
}

// checkCertificate returns an error unless b is a certificate that admits the member id. It ignores expiry, which is
// checked only when a connection is made: an expired certificate must not remove a live member from the member list.
func (c *Cluster) checkCertificate(id peer.ID, b []byte) error {
	cert, err := identity.ParseCertificate(b)
	if err != nil {
		return err
	}
	return c.keys.Load().Ring.Admit(id, []identity.Certificate{cert}, cert.From())
}

// serveRecords handles a peer's request for records. The network calls it on a separate goroutine.
func (c *Cluster) serveRecords(s Stream) {
	select {
	case c.recordServeSlots <- struct{}{}:
		defer func() { <-c.recordServeSlots }()
	default:
		s.Reset()
		return
	}
	s.SetDeadline(time.Now().Add(recordFetchTimeout))
	if err := c.answerFetch(s); err != nil {
		c.log.Debug("cannot send node records", "to", s.Peer().String(), "error", err)
		s.Reset()
		return
	}
	s.Close()
}

func (c *Cluster) answerFetch(s Stream) error {
	var count [1]byte
	if _, err := io.ReadFull(s, count[:]); err != nil {
		return err
	}
	if count[0] == 0 || int(count[0]) > core.MaxFetch {
		return fmt.Errorf("a peer asked for %d node records at once, but must ask for between 1 and %d", count[0], core.MaxFetch)
	}
	hashes := make([]core.Hash, count[0])
	for i := range hashes {
		if _, err := io.ReadFull(s, hashes[i][:]); err != nil {
			return err
		}
	}
	c.mu.Lock()
	records := c.stateMachine.Records(hashes)
	c.mu.Unlock()
	var answer []byte
	for _, r := range records {
		answer = binary.BigEndian.AppendUint16(answer, uint16(len(r)))
		answer = append(answer, r...)
	}
	_, err := s.Write(answer)
	return err
}
