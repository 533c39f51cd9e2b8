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

// memberlist does not report which members it suspects. But each suspicion goes
// through the transport, in or out, and so does each refutation: an announcement with a
// higher incarnation than the suspicion's.

// A vital is the state of one present member, from the messages about it. Its fields are under
// Cluster.mu.
type memberLiveness struct {
	id                 peer.ID
	tag                core.Tag
	incarnation        uint32 // the highest of memberlist's incarnations in which it was alive
	isSuspect          bool
	suspectIncarnation uint32    // the incarnation in which it was suspected
	recheckAt          time.Time // when to ask the suspect itself
	announcedLeave     bool      // it has announced its leave itself
	expectsProbes      bool      // it has probed this node, and was not reported missing since
	unsentProbes       int       // probes since then without a connection to it
}

// livenessTable are the states of the present members, by name.
type livenessTable map[string]*memberLiveness

func newLivenessTable() livenessTable { return make(livenessTable) }

// markPresent records that Serf has a member present.
func (v livenessTable) markPresent(name string, id peer.ID, tag core.Tag) {
	x := v[name]
	if x == nil {
		x = &memberLiveness{id: id}
		v[name] = x
	}
	x.tag, x.isSuspect, x.announcedLeave = tag, false, false
}

// remove drops a member that Serf has as gone, and returns its state. Serf takes a member that
// is gone without an announcement for failed; but the announcement of a leave is another message than the
// one that ends the membership, and may come later.
func (v livenessTable) remove(name string, state core.State) core.State {
	if x := v[name]; x != nil && x.announcedLeave {
		state = core.Left
	}
	delete(v, name)
	return state
}

// suspicionTimeout is how long memberlist waits for a refutation of a suspicion that others
// confirm; it waits six times as long if none does.
func suspicionTimeout(members int) time.Duration {
	return time.Duration(suspicionMult * math.Max(1, math.Log10(math.Max(1, float64(members)))) * float64(probeInterval))
}

// suspectRecheckDelay returns when to ask a suspect itself. By then a member that is really gone has been
// confirmed and declared failed. One that is still suspect has most likely refuted the suspicion, and
// the refutation did not reach this node: memberlist sends it to some
// random members, and does not answer the same suspicion twice.
func suspectRecheckDelay(members int) time.Duration {
	return time.Duration((1.5 + rand.Float64()) * float64(suspicionTimeout(members)))
}

// applyMessage processes a message and returns the member's new state, if it has one.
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
		if p.Incarnation >= x.incarnation && !x.isSuspect {
			x.isSuspect, x.suspectIncarnation, x.recheckAt = true, p.Incarnation, time.Now().Add(suspectRecheckDelay(len(v)))
			return x, core.Suspect
		}
	}
	return nil, 0
}

// observeMessage is called by the transport for each message about a member's state.
func (c *Cluster) observeMessage(p transport.Passing) {
	if !p.Spread {
		c.wakeGossip()
	}
	c.checkTagRollback(p)
	c.mu.Lock()
	if p.Kind == transport.Suspected {
		c.lastSuspicion = time.Now()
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

// recheckInterval is how often the loop searches for members to ask.
const recheckInterval = time.Second

// leavingCheckRounds is how often the loop checks members that are leaving, in rounds of
// recheckInterval. A leave takes two or three seconds. A member that is still present after this has not
// announced it, or has refuted it, and the refutation did not reach this node.
const leavingCheckRounds = 8

// idleRoundsBeforePause is the number of rounds without a message about any member after which the rounds pause until the next
// message. By then each member that was leaving has left, as leavingCheckRounds finds out.
const idleRoundsBeforePause = 2*leavingCheckRounds + 1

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
		if round%leavingCheckRounds == 0 {
			leaving = c.recheckLeaving(leaving)
		}
		select {
		case <-c.wakeSuspectCheck:
			calm = 0
		default:
			calm++
		}
		if calm >= idleRoundsBeforePause && len(leaving) == 0 && !c.anySuspect() {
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

// recheckLeaving asks one of the members that Serf has as leaving now and had in the last check. It
// returns those that are leaving now.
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

// nextSuspectToRecheck returns a suspect that is due to be asked, and sets its next time.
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

// Only members that have a connection with it reach a member that cannot be dialled, and in a
// large cluster these are few. So memberlist skips it when its turn to be probed comes. But the member
// itself probes all others in turn. When its probes stop it is gone.

// maxUnsentProbes is after how many probes in a row without a connection to a member, and without a probe from it,
// the member is missing. Each member probes every other once a round, in an order that is new each time: less
// than two rounds pass between two probes of the member, more than eight between the first and the last of
// these. So it may lose three in a row, or be a quarter as fast as this node. To declare a live member gone costs more
// than to be late, as no task waits for this. The limit is in rounds, because they grow with the cluster and because none pass while this
// node itself stands still.
const maxUnsentProbes = 10

// noteProbeFrom records that a member has probed this node.
func (v livenessTable) noteProbeFrom(name string) {
	if x := v[name]; x != nil {
		x.expectsProbes, x.unsentProbes = true, 0
	}
}

// noteReturn records that a failed member is present again. Perhaps another member only missed its end, so it is
// missing again unless it probes. If it lives it receives that claim, and refutes it.
func (v livenessTable) noteReturn(name string) { v[name].expectsProbes = true }

// noteUnsentProbe records a probe without a connection to a member, and reports whether the member counts as
// gone. A member that never probed may be unable to reach this node: of two that cannot be dialled, neither reaches the
// other. For the same reason it is reported missing once, until it probes again.
func (v livenessTable) noteUnsentProbe(name string) bool {
	x := v[name]
	if x == nil || !x.expectsProbes {
		return false
	}
	x.unsentProbes++
	x.expectsProbes = x.unsentProbes < maxUnsentProbes
	return !x.expectsProbes
}

// handleProbe is called by the transport for each probe that this node receives. The machine hears only of probes from nodes
// that are not present members.
func (c *Cluster) handleProbe(name string) {
	c.mu.Lock()
	c.liveness.noteProbeFrom(name)
	present := c.liveness[name] != nil
	c.mu.Unlock()
	if present || !c.isRunning() { // A sync that is ordered before Serf runs would be dropped, and would delay the next one.
		return
	}
	if id, err := transport.PeerOf(name); err == nil {
		c.step(core.Probed{By: core.ID(id)})
	}
}

// handleUnsentProbe is called by the transport.
func (c *Cluster) handleUnsentProbe(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.liveness.noteUnsentProbe(name)
}
