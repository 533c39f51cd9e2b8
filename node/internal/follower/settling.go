package follower

import (
	"math/rand/v2"
	"time"
)

// Every member that joins or leaves changes the peers at which an idle node places its offers (its lifelines), and each
// new lifeline costs a handshake. So in a cluster of more than maxSmallCluster members, a node chooses new lifelines
// only when the member list has been stable for settleDelay, or at the latest after maxSettleDelay. A random delay of
// up to settleJitterPerMember is added for each member, so that nodes do not all dial at once.
const (
	maxSmallCluster       = 16
	settleDelay           = 2 * time.Second
	settleJitterPerMember = 100 * time.Millisecond
	maxSettleDelay        = time.Minute
)

// membershipSettling decides whether the list of members counts as still changing. The zero value is a stable list.
type membershipSettling struct {
	changingSince time.Time // when the member list began to change; zero if it is stable
	until         time.Time // when the member list counts as stable again
}

// recordChange records that the member list has changed, and now has the given number of members.
func (s *membershipSettling) recordChange(now time.Time, members int) {
	if members <= maxSmallCluster {
		*s = membershipSettling{}
		return
	}
	if s.changingSince.IsZero() {
		s.changingSince = now
	}
	s.until = now.Add(settleDelay + rand.N(min(time.Duration(members)*settleJitterPerMember, maxSettleDelay/2)))
	if latest := s.changingSince.Add(maxSettleDelay); latest.Before(s.until) {
		s.until = latest
	}
}

// isActive reports whether the member list still counts as changing. Once it has returned false, the next change begins
// a new period.
func (s *membershipSettling) isActive(now time.Time) bool {
	if now.Before(s.until) {
		return true
	}
	*s = membershipSettling{}
	return false
}
