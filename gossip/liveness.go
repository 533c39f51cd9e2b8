package gossip

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/serf/serf"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/gossip/transport"
)

// memberlist does not report which members it suspects, so this file works that out from its messages. Every suspicion
// passes through the transport, inbound or outbound. So does every refutation, which is an announcement with a higher
// incarnation than the suspicion's.

// A memberLiveness is the state of one present member, as inferred from memberlist's messages about it. Its fields are
// guarded by Cluster.mu.
type memberLiveness struct {
	id                  peer.ID
	tag                 core.Tag
	incarnation         uint32 // the highest memberlist incarnation in which the member was alive
	isSuspect           bool
	suspectIncarnation  uint32    // the memberlist incarnation in which the member was suspected
	gossipedAt          time.Time // when that suspicion was first seen in a packet; zero if only a member list had it
	disputedIncarnation uint32    // the highest incarnation in a report that disputeFailure has delayed
	recheckAt           time.Time // when to exchange state with the member, if it is still suspect
	announcedLeave      bool      // the member itself has announced that it is leaving
	hasProbedThisNode   bool      // the member has probed this node, and has not been reported missing since
	unsentProbes        int       // probes that could not be sent to the member since it last probed this node
}

// A livenessTable holds the state of each present member, keyed by its Serf name.
type livenessTable map[string]*memberLiveness

func newLivenessTable() livenessTable { return make(livenessTable) }

// markPresent records that Serf lists a member as present.
func (v livenessTable) markPresent(name string, id peer.ID, tag core.Tag) {
	x := v[name]
	if x == nil {
		x = &memberLiveness{id: id}
		v[name] = x
	}
	x.tag, x.isSuspect, x.announcedLeave = tag, false, false
}

// remove drops a member that Serf reports as departed, and returns whether it left or failed. Serf reports a member as
// failed if it has not yet received the member's intent to leave. That intent is a separate message and may arrive
// late, so remove corrects the state if the member itself announced its departure.
func (v livenessTable) remove(name string, state core.State) core.State {
	if x := v[name]; x != nil && x.announcedLeave {
		state = core.Left
	}
	delete(v, name)
	return state
}

// suspicionTimeout returns how long memberlist waits for the refutation of a suspicion that other members confirm. It
// waits six times as long if none does.
func suspicionTimeout(members int) time.Duration {
	return time.Duration(suspicionMult * math.Max(1, math.Log10(math.Max(1, float64(members)))) * float64(probeInterval))
}

// suspectRecheckDelay returns how long to wait before exchanging state with a suspect directly. By then, a member that
// is really gone has been declared failed. One that is still suspect has most likely refuted the suspicion without this
// node hearing of it: memberlist sends a refutation to only a few random members, and does not answer the same
// suspicion twice.
func suspectRecheckDelay(members int) time.Duration {
	return time.Duration((1.5 + rand.Float64()) * float64(suspicionTimeout(members)))
}

// applyMessage updates the table from one of memberlist's messages. If the member became suspect or alive again, it
// returns the member and its new state. Otherwise it returns nil.
func (v livenessTable) applyMessage(p transport.Passing) (*memberLiveness, core.State) {
	x := v[p.Node]
	if x == nil {
		return nil, 0
	}
	switch p.Kind {
	case transport.Alive:
		x.incarnation = max(x.incarnation, p.Incarnation)
		if x.isSuspect && p.Incarnation > x.suspectIncarnation {
			x.isSuspect = false
			return x, core.Alive
		}
	case transport.Dead:
		x.announcedLeave = x.announcedLeave || p.From == p.Node && p.Incarnation >= x.incarnation
	case transport.Suspected:
		if p.Incarnation < x.incarnation {
			break
		}
		isNew := !x.isSuspect
		if isNew {
			x.isSuspect, x.suspectIncarnation, x.gossipedAt = true, p.Incarnation, time.Time{}
			x.recheckAt = time.Now().Add(suspectRecheckDelay(len(v)))
		}
		if p.From != "" && x.gossipedAt.IsZero() {
			x.gossipedAt = time.Now()
		}
		if isNew {
			return x, core.Suspect
		}
	}
	return nil, 0
}

// observeMessage is called by the transport for each sent or received message about a member's state.
func (c *Cluster) observeMessage(p transport.Passing) {
	if !p.Spread {
		c.wakeGossip()
	}
	c.checkTagRollback(p)
	c.mu.Lock()
	if p.Kind == transport.Suspected {
		c.lastSuspicionAt = time.Now()
	}
	x, state := c.liveness.applyMessage(p)
	var tag core.Tag
	if x != nil {
		tag = x.tag
		if state == core.Suspect && x.id != c.id {
			c.counts.suspicions++
		}
	}
	c.mu.Unlock()
	if x == nil || x.id == c.id {
		return
	}
	if state == core.Suspect {
		c.log.Debug("a node is suspected to have failed", "member", p.Node, "by", p.From)
	}
	c.step(core.MemberSeen{ID: core.ID(x.id), State: state, Tag: tag})
}

// recheckInterval is how often recheckLoop looks for members with a state that needs confirming.
const recheckInterval = time.Second

// roundsPerLeavingCheck is how often recheckLoop checks the members that are leaving, in rounds of recheckInterval. A
// leave takes two or three seconds. A member that is still leaving after this time either never announced the leave, or
// has refuted it without this node hearing of that.
const roundsPerLeavingCheck = 8

// idleRechecksBeforeSleep is the number of rounds without a message about any member after which recheckLoop sleeps until
// the next message. It is long enough for two checks of the members that are leaving.
const idleRechecksBeforeSleep = 2*roundsPerLeavingCheck + 1

// recheckLoop exchanges state with members that have been suspect, or leaving, for too long.
func (c *Cluster) recheckLoop(ctx context.Context) {
	tick := time.NewTimer(recheckInterval)
	defer tick.Stop()
	var leaving map[string]bool
	calm := 0
	for round := 1; ; round++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if id, ok := c.nextSuspectToRecheck(); ok {
			c.exchangeState(id)
		}
		if round%roundsPerLeavingCheck == 0 {
			leaving = c.recheckLeaving(leaving)
		}
		select {
		case <-c.wakeSuspectCheck:
			calm = 0
		default:
			calm++
		}
		if calm >= idleRechecksBeforeSleep && len(leaving) == 0 && !c.anySuspect() {
			select {
			case <-c.wakeSuspectCheck:
				calm = 0
			case <-ctx.Done():
				return
			}
		}
		tick.Reset(recheckInterval)
	}
}

// anySuspect reports whether any other member is suspected.
func (c *Cluster) anySuspect() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, x := range c.liveness {
		if x.isSuspect && x.id != c.id {
			return true
		}
	}
	return false
}

// recheckLeaving exchanges state with one member that Serf lists as leaving both now and in before, the result of the
// previous call. It returns the members that are leaving now.
func (c *Cluster) recheckLeaving(before map[string]bool) (now map[string]bool) {
	asked := false
	for _, m := range c.serf.Members() {
		if m.Status != serf.StatusLeaving || m.Name == c.id.String() {
			continue
		}
		if now == nil {
			now = make(map[string]bool)
		}
		now[m.Name] = true
		if id, err := transport.PeerOf(m.Name); err == nil && before[m.Name] && !asked {
			asked = true
			c.exchangeState(id)
		}
	}
	return now
}

// nextSuspectToRecheck returns a suspect whose recheck is due, and schedules its next recheck.
func (c *Cluster) nextSuspectToRecheck() (peer.ID, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, x := range c.liveness {
		if x.isSuspect && x.id != c.id && !now.Before(x.recheckAt) {
			x.recheckAt = now.Add(suspectRecheckDelay(len(c.liveness)))
			return x.id, true
		}
	}
	return "", false
}

// A member that cannot be dialled is reachable only from the nodes that have a connection with it, and in a large
// cluster these are few. So memberlist skips such a member when it is due to be probed. But the member itself probes
// all others in turn, so when its probes stop, it is gone.

// maxUnsentProbes is how many probes in a row may fail to be sent to a member, without any probe arriving from it,
// before the member counts as missing. Each member probes every other once per round, in a new random order each time.
// So less than two rounds pass between two probes from the member, and more than eight between the first and the last
// unsent probe. The member may therefore lose three probes in a row, or be a quarter as fast as this node. The limit is
// generous because declaring a live member failed costs more than being late, as no task waits for this. It counts
// rounds instead of time, because rounds grow with the cluster and do not pass while this node itself is stalled.
const maxUnsentProbes = 10

// noteProbeFrom records that a member has probed this node.
func (v livenessTable) noteProbeFrom(name string) {
	if x := v[name]; x != nil {
		x.hasProbedThisNode, x.unsentProbes = true, 0
	}
}

// noteMemberReturned records that a failed member is present again. A peer may merely have missed the failure, so the member
// counts as missing again unless it sends probes. If it is alive, it will receive that claim and refute it.
func (v livenessTable) noteMemberReturned(name string) { v[name].hasProbedThisNode = true }

// noteUnsentProbe records that a probe could not be sent to a member, and reports whether the member now counts as
// missing. A member that has never probed this node does not, because it may be unable to: two nodes that both cannot
// be dialled never reach each other. For the same reason, a member is reported missing only once until it probes again.
func (v livenessTable) noteUnsentProbe(name string) bool {
	x := v[name]
	if x == nil || !x.hasProbedThisNode {
		return false
	}
	x.unsentProbes++
	x.hasProbedThisNode = x.unsentProbes < maxUnsentProbes
	return !x.hasProbedThisNode
}

// handleProbe is called by the transport for each probe that this node receives. It tells the state machine only of
// probes from nodes that are not present members.
func (c *Cluster) handleProbe(name string) {
	c.mu.Lock()
	c.liveness.noteProbeFrom(name)
	present := c.liveness[name] != nil
	c.mu.Unlock()
	// An exchange of member lists that is requested before Serf runs would be dropped, and would delay the next one.
	if present || !c.isRunning() {
		return
	}
	if id, err := transport.PeerOf(name); err == nil {
		c.step(core.Probed{By: core.ID(id)})
	}
}

// handleUnsentProbe is called by the transport when it cannot send a probe. It reports whether the probe counts as
// failed.
func (c *Cluster) handleUnsentProbe(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.liveness.noteUnsentProbe(name)
}
