package core

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
)

// A standing is an offer of a peer that waits here, or is to be answered now.
type standing struct {
	Offer
	came    time.Duration
	kept    bool    // it waits until our own offer is answered
	service Service // the lowest among the jobs that were not below its limit
}

type newsKey struct {
	source PeerID
	event  uint64
}

const (
	maxLifelines = 6
	newsHops     = 4
	maxNews      = 64 // remembered, so as not to pass anything on twice
)

// meet chooses the lifelines: members in the order of where they sit, strides
// that grow by a constant factor from our own place. Stride 1 is a neighbour, the
// largest reaches across; the graph's diameter is about lifelines × factor
// (the cyclic hypercube of Saraswat et al., PPoPP 2011).
func (c *Core) meet(list []Member) {
	c.near.meet(c.cfg.ID, list)
	byPlace := func(a, b Member) int {
		if d := strings.Compare(a.Place, b.Place); d != 0 {
			return d
		}
		return strings.Compare(string(a.Peer), string(b.Peer))
	}
	sorted := list
	if !slices.IsSortedFunc(list, byPlace) {
		sorted = slices.SortedFunc(slices.Values(list), byPlace)
	}
	me := slices.IndexFunc(sorted, func(m Member) bool { return m.Peer == c.cfg.ID })
	n := len(sorted)
	var lines []PeerID
	if me >= 0 && n > 1 {
		factor := max(2, int(math.Ceil(math.Pow(float64(n), 1.0/maxLifelines))))
		for stride := 1; stride < n && len(lines) < maxLifelines; stride *= factor {
			lines = append(lines, sorted[(me+stride)%n].Peer)
		}
	}
	c.thief.setLifelines(c, lines)
}

// meetSettling takes a list of members without choosing new lifelines. It drops those that are gone.
func (c *Core) meetSettling(list []Member) {
	c.near.meet(c.cfg.ID, list)
	c.thief.setLifelines(c, slices.DeleteFunc(slices.Clone(c.thief.lifelines), func(p PeerID) bool {
		_, member := c.near.find(p)
		return !member
	}))
}

func (t *thief) setLifelines(c *Core, lines []PeerID) {
	if slices.Equal(lines, t.lifelines) {
		return
	}
	t.withdraw(c)
	t.lifelines = lines
	t.nextAsk = c.now
}

// lay leaves an offer at every lifeline.
func (c *Core) lay() {
	if len(c.thief.lifelines) == 0 {
		return
	}
	c.thief.offers++
	c.thief.laid = c.thief.offers
	c.thief.laidBusy = c.free() == 0
	for _, p := range c.thief.lifelines {
		c.offerTo(p, true)
	}
}

// withdraw takes the standing offer back from wherever it lies.
func (t *thief) withdraw(c *Core) {
	if t.laid == 0 {
		return
	}
	for _, p := range t.lifelines {
		if u := c.ups[p]; u != nil && u.offer.standing && u.offer.n == t.laid {
			if u.offer.sent {
				u.send(Withdraw{t.laid})
			}
			u.offer = ask{}
		}
	}
	t.laid = 0
}

// offered records an offer; serve answers it at the end of the step.
func (c *Core) offered(d *downlink, m *Offer) {
	d.offers = append(d.offers[:0], standing{Offer: *m, came: c.now}) // a thief has one at a time at a peer
	if !d.offering {
		d.offering = true
		c.offering = append(c.offering, d)
	}
	if m.Cores != coresHeld {
		d.last = *m
	}
	c.serveSoon()
}

// serve answers offers, the nearest first: plain ones at once, standing ones when there
// is something.
func (c *Core) serve() {
	if !c.looks(&c.offers) {
		return
	}
	slices.SortStableFunc(c.offering, func(a, b *downlink) int { return cmp.Compare(a.place(), b.place()) })
	left, waiting := c.offering[:0], false
	for _, d := range c.offering {
		for len(d.offers) > 0 && d.open && !d.cut && !d.looked {
			c.answer(d)
		}
		d.looked = false
		waiting = waiting || d.waits()
		if d.offering = len(d.offers) > 0; d.offering {
			left = append(left, d)
		}
	}
	clear(c.offering[len(left):])
	c.offering = left
	if waiting {
		c.hedgeSoon()
		c.levelSoon()
	}
	c.invite()
	c.inviteToCatchUp()
}

// place returns the rank of the peer's offer among those that wait here: a peer that holds its cores comes after all that have room.
func (d *downlink) place() int {
	if d.holdsCores() {
		return 256 + int(d.level)
	}
	return int(d.level)
}

// waits reports whether the peer waits here for work that it has room for.
func (d *downlink) waits() bool {
	return len(d.offers) > 0 && d.open && !d.cut && !d.holdsCores()
}

// answer deals with the oldest offer of a peer.
func (c *Core) answer(d *downlink) {
	o := d.offers[0]
	why, rest, ok := c.handOver(d, &o)
	switch {
	case ok:
		d.offers = slices.Delete(d.offers, 0, 1)
		c.inviter.came(d.peer)
		if hops := c.newsHops(rest); o.Standing && rest > 0 && hops > 0 {
			c.events++
			d.send(News{Source: c.cfg.ID, Event: c.events, Hops: hops, Rest: rest})
		}
	case o.Standing || why == reasonProving || why == reasonUnsaid:
		d.looked = true
	case o.Below == 0 && c.keepsOffer(d, &o):
		d.looked, d.offers[0].kept = true, true
	default:
		d.offers = slices.Delete(d.offers, 0, 1)
		d.send(NoWork{Offer: o.N, Reason: why, Ask: c.others(d.peer), Service: o.service, Weight: c.totalWeight()})
	}
}

// heardNews makes the source a candidate and passes the news on to the peers that wait here.
func (c *Core) heardNews(_ *uplink, m *News) {
	t := &c.thief
	k := newsKey{m.Source, m.Event}
	if m.Source == c.cfg.ID || slices.Contains(t.heard, k) {
		return
	}
	if len(t.heard) == maxNews {
		t.heard = slices.Delete(t.heard, 0, 1)
	}
	t.heard = append(t.heard, k)
	t.believe(c.now, []Candidate{{Peer: m.Source, Level: c.near.level(m.Source), Surplus: m.Rest}})
	t.nextAsk = min(t.nextAsk, c.now+c.jitter(time.Millisecond))
	if m.Hops == 0 {
		return
	}
	for _, d := range c.offering {
		if d.open && !d.cut && slices.ContainsFunc(d.offers, func(s standing) bool { return s.Standing }) && d.peer != m.Source {
			d.send(News{Source: m.Source, Event: m.Event, Hops: m.Hops - 1, Rest: m.Rest})
		}
	}
}
