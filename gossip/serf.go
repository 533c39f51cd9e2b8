package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// startSerf starts Serf and returns its event channel. The caller must keep receiving from it, because a full channel
// blocks memberlist.
func (c *Cluster) startSerf() (<-chan serf.Event, error) {
	t, err := transport.New(transport.Config{
		Network: c.cfg.Network, Key: c.cfg.Secret.GossipKey(), Logger: c.log,
		Observe: c.observeMessage, Measured: c.recordProbeRTT, Probed: c.handleProbe, Missing: c.handleUnsentProbe, Strange: c.cfg.Strange, Lag: c.lag,
		Sparing: sparing{c}, Disputes: c.disputeFailure,
	})
	if err != nil {
		return nil, err
	}
	events := make(chan serf.Event, eventQueueLen)
	cfg := c.serfConfig(t, events)
	c.mu.Lock()
	tag, _ := c.stateMachine.Own()
	c.mu.Unlock()
	tag = c.signTag(tag)
	c.tagVerifier.setOwnTag(tag)
	cfg.Tags = serfTags(tag)
	s, err := serf.Create(cfg)
	if err != nil {
		t.Shutdown()
		return nil, err
	}
	c.serf, c.transport = s, t
	return events, nil
}

// stopSerf shuts Serf down, and discards its events in the meantime so that it does not block.
func (c *Cluster) stopSerf(events <-chan serf.Event) {
	down := make(chan struct{})
	go func() {
		defer close(down)
		ctx, cancel := context.WithTimeout(context.Background(), probeInterval)
		defer cancel()
		c.queueDrawer.EndProbes(ctx)
		c.shutdownLock <- struct{}{}
		defer func() { <-c.shutdownLock }()
		if err := c.serf.Shutdown(); err != nil {
			c.log.Warn("cannot shut down Serf, which tracks the cluster's members; it may keep running until this process exits", "error", err)
		}
	}()
	for {
		select {
		case <-events:
		case <-down:
			for {
				select {
				case <-events:
				default:
					return
				}
			}
		}
	}
}

// signTag adds this node's signature to the hash and version (tag) of its record.
func (c *Cluster) signTag(t core.Tag) core.Tag {
	copy(t.Signature[:], c.cfg.Identity.Sign(t.Signed(core.ID(c.id))))
	return t
}

// handleSerfEvent passes one of Serf's member events to the state machine.
func (c *Cluster) handleSerfEvent(e serf.Event) {
	m, ok := e.(serf.MemberEvent)
	if !ok {
		return // user events and queries are not used
	}
	for _, member := range m.Members {
		id, err := transport.PeerOf(member.Name)
		if err != nil {
			continue // tagVerifier refuses names that are not peer IDs
		}
		switch m.Type {
		case serf.EventMemberJoin, serf.EventMemberUpdate:
			tag, err := core.DecodeTag([]byte(member.Tags[tagName]))
			if err != nil {
				continue
			}
			c.handleMemberSeen(member.Name, id, tag, m.Type == serf.EventMemberJoin)
		case serf.EventMemberLeave:
			c.handleMemberGone(member.Name, id, core.Left)
		case serf.EventMemberFailed:
			c.handleMemberGone(member.Name, id, core.Failed)
		case serf.EventMemberReap:
			c.tagVerifier.markForgotten(member.Name)
			c.cfg.Network.Forget(id)
			c.cfg.Names.forget(id)
			c.step(core.MemberForgotten{ID: core.ID(id)})
		}
	}
}

func (c *Cluster) handleMemberSeen(name string, id peer.ID, tag core.Tag, joined bool) {
	c.mu.Lock()
	c.liveness.markPresent(name, id, tag)
	if before, known := c.stateMachine.Member(core.ID(id)); known && before.State == core.Failed {
		c.liveness.noteMemberReturned(name)
	}
	named := c.cfg.Names.has(id)
	if joined && !named {
		c.joinLogAwaitsName[id] = true
	}
	c.mu.Unlock()
	if joined && id != c.id {
		if n, ok := c.cfg.Network.(transport.Company); ok {
			n.Present(id)
		}
		if named {
			c.log.Info("member joined", "member", id)
		}
	}
	c.step(core.MemberSeen{ID: core.ID(id), State: core.Alive, Tag: tag})
	if joined {
		c.reportConnectionRTT(id)
		c.checkPredecessors(id)
	}
}

// setMemberName makes the log use a member's name from now on, and logs the member's join if that was waiting for the
// name.
func (c *Cluster) setMemberName(id peer.ID, name string) {
	c.cfg.Names.set(id, name)
	c.mu.Lock()
	joined := c.joinLogAwaitsName[id]
	delete(c.joinLogAwaitsName, id)
	c.mu.Unlock()
	if joined && id != c.id {
		c.log.Info("member joined", "member", id)
	}
}

func (c *Cluster) handleMemberGone(name string, id peer.ID, state core.State) {
	c.mu.Lock()
	state = c.liveness.remove(name, state)
	delete(c.rttByPeer, id)
	delete(c.joinLogAwaitsName, id)
	if state == core.Failed {
		c.counts.failures++
	}
	c.mu.Unlock()
	if n, ok := c.cfg.Network.(transport.Company); ok {
		n.Gone(id)
	}
	if id != c.id {
		c.log.Info("member left or failed", "member", id, "state", state.String())
	}
	c.step(core.MemberGone{ID: core.ID(id), State: state})
}

// Join joins the cluster through the first of the peers that answers, trying them in order. It returns nil once it has
// exchanged state with one of them, and otherwise the errors of all attempts. These include an
// *identity.WrongClusterError for each peer that belongs to another cluster.
func (c *Cluster) Join(ctx context.Context, peers []peer.AddrInfo) error {
	if err := c.waitForSerf(ctx); err != nil {
		return fmt.Errorf("gossip: joining: %w", err)
	}
	ctx, cancel := contextUntil(ctx, c.stopped)
	defer cancel()
	var failures []error
	for _, p := range peers {
		if p.ID == c.id {
			continue
		}
		err := c.connectAndJoin(ctx, p)
		if err == nil {
			return nil
		}
		failures = append(failures, fmt.Errorf("gossip: cannot join through peer %s: %w", p.ID, err))
		if ctx.Err() != nil {
			break
		}
	}
	if len(failures) == 0 {
		return errors.New("gossip: cannot join the cluster: there is no peer to join through")
	}
	return errors.Join(failures...)
}

func (c *Cluster) connectAndJoin(ctx context.Context, p peer.AddrInfo) error {
	c.cfg.Network.Learn(p.ID, p.Addrs)
	if err := c.cfg.Network.Connect(ctx, p); err != nil {
		return err
	}
	if c.cfg.Meet != nil {
		c.cfg.Meet(ctx, p.ID)
	}
	// Serf's Join serialises joins with a lock of its own, but unlike that lock, this wait can be cancelled.
	select {
	case c.joinLock <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	done := make(chan error, 1)
	c.spawn(func() {
		defer func() { <-c.joinLock }()
		done <- c.joinThrough(p.ID)
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Leave tells the other members that this node is leaving, so that they do not declare it failed. Run continues
// afterwards, but the Cluster cannot join again.
func (c *Cluster) Leave(ctx context.Context) error {
	if err := c.waitForSerf(ctx); err != nil {
		return fmt.Errorf("gossip: leaving: %w", err)
	}
	c.step(core.Leaving{})
	done := make(chan error, 1)
	c.spawn(func() {
		c.shutdownLock <- struct{}{}
		defer func() { <-c.shutdownLock }()
		done <- c.serf.Leave()
	})
	var propagated <-chan time.Time
	for {
		select {
		case err := <-done:
			if err != nil {
				return fmt.Errorf("gossip: leaving: %w", err)
			}
			if c.isLastMember() {
				return nil
			}
			propagated = time.After(c.leaveDelay)
		case <-propagated:
			return nil
		case <-c.stopped:
			return fmt.Errorf("gossip: leaving: %w", ErrStopped)
		case <-ctx.Done():
			return fmt.Errorf("gossip: leaving: %w", context.Cause(ctx))
		}
	}
}

// isLastMember reports whether all other members have left. Failed members do not count as having left, because they
// may still be running on the other side of a partition.
func (c *Cluster) isLastMember() bool {
	return !slices.ContainsFunc(c.serf.Members(), func(m serf.Member) bool {
		return m.Name != c.id.String() && m.Status != serf.StatusLeft
	})
}

// These are the settings of Serf and memberlist. Two of memberlist's defaults also matter. Each node forwards a message
// 4·⌈log10(N+1)⌉ times, so with three packets every gossipInterval a change reaches every member in about a second. And
// a suspicion that no other member confirms lasts six times as long as a confirmed one.
const (
	// probeInterval is how often each node probes one other member. Probes are most of an idle node's traffic, and the
	// time to detect a crash is proportional to this interval.
	probeInterval = transport.ProbeInterval
	// suspicionMult sets how long a confirmed suspicion lasts before it becomes a failure: suspicionMult times log10(N)
	// probe intervals. See suspicionTimeout.
	suspicionMult = 4
	// gossipInterval is how often a node sends queued messages, while there are any.
	gossipInterval = 200 * time.Millisecond
	// gossipToFailedDuration is how long memberlist remembers a failure and still gossips to the failed member, so that the
	// member can refute its failure once messages reach it again. After that time, a node that missed the failure could
	// bring the failed member back in an exchange of state. Differing digests start such an exchange earlier.
	gossipToFailedDuration = 5 * time.Minute

	// ReconnectInterval is how often, over the whole cluster, each failed member is tried
	// again; it bounds how long a healed partition goes unnoticed. See core.Machine.IsOldFailure for an exception.
	ReconnectInterval = 15 * time.Second
	// ReconnectTimeout is how long a failed member is remembered and dialled.
	ReconnectTimeout = 6 * time.Hour
	// TombstoneTimeout is how long a member that left is remembered.
	TombstoneTimeout = time.Hour
	// reapInterval is how often Serf looks for members to forget.
	reapInterval = 15 * time.Second

	// broadcastTimeout is how long an announcement, a leave included, may wait for its first
	// transmission.
	broadcastTimeout = 2 * time.Second
	// leavePropagationDelay is how long a leaving node still answers probes from members that have not heard of its
	// departure.
	leavePropagationDelay = time.Second
	// minGossipInterval is the shortest time between rounds of gossip. It applies to a node that has little time to
	// leave, and to in-memory networks.
	minGossipInterval = 20 * time.Millisecond

	// eventQueueLen is how many of Serf's events may wait for the state machine.
	eventQueueLen = 4096

	// These are the versions of memberlist's and Serf's protocols that this node uses.
	memberlistVersion = memberlist.ProtocolVersion2Compatible
	serfVersion       = 5
)

// protocolVersions holds the minimum, maximum and current protocol version of memberlist and then of Serf, as they
// appear in this node's announcements.
var protocolVersions = [6]byte{1, memberlist.ProtocolVersionMax, memberlistVersion, serf.ProtocolVersionMin, serf.ProtocolVersionMax, serfVersion}

// serfConfig returns Serf's configuration.
func (c *Cluster) serfConfig(t *transport.Transport, events chan<- serf.Event) *serf.Config {
	log := libraryLogger(c.log)

	m := memberlist.DefaultLANConfig()
	c.queueDrawer = transport.NewDrawer(t, c.wakeGossip)
	m.Transport = c.queueDrawer
	m.RequireNodeNames = true
	m.Alive = c.tagVerifier
	m.Logger = log
	m.ProbeInterval, m.ProbeTimeout = probeInterval, transport.ProbeTimeout
	m.SuspicionMult = suspicionMult
	m.GossipInterval, m.GossipToTheDeadTime = 0, gossipToFailedDuration // this package runs the rounds; see rounds.go
	broadcast, propagate := broadcastTimeout, leavePropagationDelay
	if within := c.cfg.LeaveWithin; within > 0 && within < 2*broadcastTimeout+leavePropagationDelay {
		// Leaving sends two messages in turn, Serf's and memberlist's, and each takes four rounds of gossip.
		broadcast, propagate = max(within*2/5, time.Nanosecond), within/5 // to memberlist, zero means no timeout
		c.roundInterval = max(minGossipInterval, min(gossipInterval, broadcast/8))
	}
	if c.cfg.InMemory {
		c.roundInterval, propagate = minGossipInterval, propagate/5
	}
	m.PushPullInterval = 0 // state is exchanged only when the hashes of member lists differ
	m.TCPTimeout = transport.ExchangeTimeout
	m.UDPBufferSize = transport.PacketBudget
	m.EnableCompression = false // the transport refuses compressed messages

	s := serf.DefaultConfig()
	s.NodeName = c.id.String()
	s.ProtocolVersion = serfVersion
	s.MemberlistConfig = m
	s.Logger = log
	s.EventCh = events
	s.EnableNameConflictResolution = false
	s.CoalescePeriod, s.UserCoalescePeriod = 0, 0
	s.EventBuffer, s.QueryBuffer = 1, 1 // these unused buffers are sent in every exchange of state
	s.BroadcastTimeout = broadcast
	s.LeavePropagateDelay, c.leaveDelay = 0, propagate // Leave waits itself, if other members remain
	s.ReconnectInterval, s.ReconnectTimeout = ReconnectInterval, ReconnectTimeout
	s.TombstoneTimeout, s.ReapInterval = TombstoneTimeout, reapInterval
	return s
}
