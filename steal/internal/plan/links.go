package plan

import (
	"cmp"
	"math/bits"
	"strconv"
	"strings"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file models the network as a tree. Each zone, rack and node has one link, and a transfer uses the links of both its
// ends at the first tier in which they differ.

// Tiers is the number of links above a node: those of its zone, of its rack, and its own.
const Tiers = 3

// These are the directions of a link, as seen from the nodes behind it.
const (
	Outbound = iota
	Inbound
)

const (
	// BytesPerRoundTrip is the rate that a link is assumed to have until it has been measured: 10 Mbit/s at 100 ms.
	BytesPerRoundTrip = 128 << 10
	// A node without labels counts as being in the home node's rack or zone if its round trip is below these.
	rackRTT, zoneRTT = time.Millisecond, 4 * time.Millisecond
)

// A Link connects a zone, a rack or a node to the others.
type Link struct {
	Name           string
	SecondsPerByte [2]float64    // by direction; 0 if unknown
	ResultsEndAt   time.Duration // when the link will have carried the results that are bound for the home node
}

// LinkNames returns the names of the links above a member. Distant members without labels are assumed to share a zone if
// their round trips to the home node are similar.
func LinkNames(m, home *proto.Member) [Tiers]string {
	zone, rack := zoneAndRack(m)
	homeZone, homeRack := zoneAndRack(home)
	if zone == "" && m.RTT >= zoneRTT {
		zone = "~" + strconv.Itoa(bits.Len64(uint64(m.RTT/zoneRTT)))
	}
	if rack == "" && m.RTT >= rackRTT {
		rack = string(m.Peer)
	}
	zone = cmp.Or(zone, homeZone) + "/"
	return [Tiers]string{zone, zone + cmp.Or(rack, homeRack) + "/", string(m.Peer)}
}

func zoneAndRack(m *proto.Member) (zone, rack string) {
	zone, rest, _ := strings.Cut(m.Place, "/")
	rack, _, _ = strings.Cut(rest, "/")
	return zone, rack
}

// TierBetween returns the tier of the links that connect two nodes.
func TierBetween[T comparable](a, b [Tiers]T) (tier int) {
	for tier < Tiers-1 && a[tier] == b[tier] {
		tier++
	}
	return tier
}

// A way is the path from one site to another.
type way struct {
	tier           int
	out, into      *Link
	rtt            time.Duration
	secondsPerByte float64
}

func wayBetween(from, to *Site) way {
	tier := TierBetween(from.Links, to.Links)
	w := way{tier: tier, out: from.Links[tier], into: to.Links[tier], rtt: max(from.RTT, to.RTT)}
	if tier > 0 { // neighbours are near each other, however far from the home node they are
		w.rtt = max(min(w.rtt, rackRTT), (from.RTT - to.RTT).Abs())
	}
	measured := max(w.out.SecondsPerByte[Outbound], w.into.SecondsPerByte[Inbound])
	w.secondsPerByte = cmp.Or(measured, max(w.rtt, rackRTT).Seconds()/BytesPerRoundTrip)
	return w
}

func (w way) timeFor(bytes int64) time.Duration {
	return time.Duration(min(float64(bytes)*w.secondsPerByte, proto.MaxRunTimeSample.Seconds()) * float64(time.Second))
}

// A Return is the way of results from a site to the home node.
type Return struct{ way }

// NewReturn returns the way from a site to the site of the home node, which may be the same.
func NewReturn(from, home *Site) Return { return Return{wayBetween(from, home)} }

// Link returns the link over which the results leave the site's zone, rack or node.
func (r Return) Link() *Link { return r.out }

// IsMeasured reports whether the rate of that link is known.
func (r Return) IsMeasured() bool { return r.out.SecondsPerByte[Outbound] > 0 }

// LeavesRack reports whether the site is outside the home node's rack.
func (r Return) LeavesRack() bool { return r.tier < Tiers-1 }

// Delay returns how long a result that exists from the given time on needs to arrive, behind the reserved results.
func (r Return) Delay(bytes int64, at time.Duration) time.Duration {
	if r.out == r.into {
		return 0
	}
	return max(at, r.out.ResultsEndAt, r.into.ResultsEndAt) - at + r.timeFor(bytes)
}

// Reserve queues a result, and returns the links that have changed.
func (r Return) Reserve(bytes int64, at time.Duration) []*Link {
	if r.out == r.into || bytes == 0 {
		return nil
	}
	r.out.ResultsEndAt = max(at, r.out.ResultsEndAt) + r.timeFor(bytes)
	r.into.ResultsEndAt = max(at, r.into.ResultsEndAt) + r.timeFor(bytes)
	return []*Link{r.out, r.into}
}
