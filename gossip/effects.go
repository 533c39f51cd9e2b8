package gossip

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// startEffect starts an effect of the state machine without waiting for it. c.mu must be held. Effects that need Serf
// are dropped until it is running; their result is part of Serf's initial configuration, or the state machine repeats
// them later.
func (c *Cluster) startEffect(e core.Effect) {
	switch e := e.(type) {
	case core.Changed:
		c.notifyWatchers(e)
	case core.Announce:
		c.queueAnnouncement(e.Tag)
	}
	if !c.isRunning() {
		return
	}
	switch e := e.(type) {
	case core.SendNews:
		c.sendNews(e)
	case core.Introduce:
		c.sendIntroduction(e)
	case core.FetchRecords:
		c.spawnLocked(func() { c.fetchRecords(e) })
	case core.Sync:
		c.spawnLocked(func() { c.syncWith(peer.ID(e.With)) })
	case core.Redial:
		c.spawnLocked(func() { c.redial(e.Seeds) })
	case core.RaiseIncarnation:
		c.spawnLocked(func() { c.raiseIncarnation(e.Above) })
	}
}

func (c *Cluster) isRunning() bool {
	select {
	case <-c.serfReady:
		return c.startErr == nil
	default:
		return false
	}
}

// sendNews encrypts a datagram of load reports (news) for its receiver and sends it.
func (c *Cluster) sendNews(e core.SendNews) {
	to := peer.ID(e.To)
	sealed := c.newsSeal.Seal(make([]byte, 0, len(e.Datagram)+transport.Overhead), to, e.Datagram)
	send := Network.SendPacket
	if e.OnStream {
		send = transport.SendOnStream
	}
	if err := send(c.cfg.Network, to, newsPacketKind, sealed); err != nil {
		c.counts.newsUnsent++ // the next datagram may get through
	}
}

// handleNewsPacket decrypts a datagram of load reports (news) and feeds it to the state machine. It runs on the
// goroutine that reads the socket.
func (c *Cluster) handleNewsPacket(from Source, b []byte) {
	plain, err := c.newsSeal.Open(c.id, b)
	if err != nil {
		c.mu.Lock()
		c.counts.newsRefused++
		c.mu.Unlock()
		c.cfg.Strange(from.ID)
		return
	}
	c.step(core.NewsArrived{From: core.ID(from.ID), Datagram: plain})
}

// An announcement holds the hash and version (tag) of this node's record while they wait to be broadcast by Serf.
type announcement struct{ tag core.Tag }

// queueAnnouncement queues the hash and version (tag) of this node's record for announceLoop, replacing any tag that is
// still queued. c.mu must be held.
func (c *Cluster) queueAnnouncement(t core.Tag) {
	select {
	case <-c.pendingTag:
	default:
	}
	c.pendingTag <- announcement{t}
}

// announceLoop passes the queued versions (tags) of this node's record to Serf, one at a time, because SetTags must not
// be called concurrently. SetTags blocks until the tag has been sent or broadcastTimeout has passed, which does no harm
// on this goroutine. The loop also renews the addresses from other members' records.
func (c *Cluster) announceLoop(ctx context.Context) {
	renewal := time.NewTicker(addrRenewalInterval)
	defer renewal.Stop()
	for {
		select {
		case <-renewal.C:
			c.renewAddrs()
		case a := <-c.pendingTag:
			c.announceTag(ctx, c.signTag(a.tag))
		case <-ctx.Done():
			return
		}
	}
}

// announceTag makes Serf announce the signed hash (tag) of this node's record, and retries until memberlist has
// accepted it. memberlist numbers an update before it locks its state. If it refutes a claim about this node at that
// moment, which is likely just after a start, the update has the lower number and memberlist drops it.
func (c *Cluster) announceTag(ctx context.Context, tag core.Tag) {
	c.tagVerifier.setOwnTag(tag)
	for ctx.Err() == nil {
		if err := c.serf.SetTags(serfTags(tag)); err != nil {
			c.log.Debug("cannot announce this node's record", "error", err)
		}
		// Reading Meta without a lock is safe, because only updates write it, and they come from this goroutine.
		if has, err := tagOf(c.serf.Memberlist().LocalNode().Meta); err == nil && has == tag || len(c.pendingTag) > 0 {
			return
		}
		select {
		case <-time.After(gossipInterval):
		case <-ctx.Done():
		}
	}
}

// syncWith exchanges the whole state with a node that seems to have a different member list, and then reports
// SyncEnded.
func (c *Cluster) syncWith(with peer.ID) {
	c.exchangeState(with)
	c.step(core.SyncEnded{With: core.ID(with)})
}

// exchangeState exchanges the whole membership state with a peer. It uses memberlist's Join, because Serf's Join would
// announce to every member that this node has joined.
func (c *Cluster) exchangeState(with peer.ID) {
	c.numExchanges.Add(1)
	defer c.numExchanges.Add(-1)
	if _, err := c.serf.Memberlist().Join([]string{transport.JoinAddress(with)}); err != nil {
		c.log.Debug("cannot exchange state with a peer", "with", with.String(), "error", err)
	}
}

// redialTimeout limits one round of dialling the peers through which this node can rejoin (seeds). The state machine
// schedules the next round.
const redialTimeout = 20 * time.Second

// redial joins through all of the given peers (seeds), not just the first that answers. Otherwise nodes that start at
// the same time would form small groups, which take long to merge. If this node is alone, it also tries the addresses
// that the seeds would have if the whole network had been renumbered.
func (c *Cluster) redial(seeds []core.Seed) {
	ctx, cancel := context.WithTimeout(c.ctx, redialTimeout)
	defer cancel()
	c.mu.Lock()
	alone := c.stateMachine.Present() <= 1 // the count includes this node
	c.mu.Unlock()
	var dials sync.WaitGroup
	failed := make([]error, len(seeds))
	for i, s := range seeds {
		if s.ID == "" {
			continue // without an ID, the node at these addresses cannot be authenticated
		}
		p := peer.AddrInfo{ID: peer.ID(s.ID), Addrs: parseMultiaddrs(s.Addrs)}
		if n, ok := c.cfg.Network.(transport.Renumbering); ok && alone {
			p.Addrs = slices.Concat(n.Renumbered(p.Addrs), p.Addrs)
		}
		dials.Go(func() {
			if failed[i] = c.Join(ctx, []peer.AddrInfo{p}); failed[i] != nil {
				c.log.Debug("cannot dial a known peer", "error", failed[i])
			}
		})
	}
	dials.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts.redialErr = errors.Join(failed...)
}

// parseMultiaddrs parses addresses and skips invalid ones.
func parseMultiaddrs(texts []string) []multiaddr.Multiaddr {
	var addrs []multiaddr.Multiaddr
	for _, s := range texts {
		if a, err := multiaddr.NewMultiaddr(s); err == nil {
			addrs = append(addrs, a)
		}
	}
	return addrs
}
