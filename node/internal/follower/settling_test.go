package follower

import (
	"testing"
	"time"
)

func TestLifelinesWaitUntilTheMembersHaveSettled(t *testing.T) {
	const members = 50
	var s membershipSettling
	now := time.Unix(1000, 0)
	if s.recordChange(now, maxSmallCluster); s.isActive(now) {
		t.Error("a small cluster waits")
	}
	s.recordChange(now, members)
	if !s.isActive(now.Add(settleDelay-1)) || s.isActive(now.Add(settleDelay+members*settleJitterPerMember)) {
		t.Error("a single change does not last for settleDelay and a part of the spread")
	}
	chosen := 0
	for range 5 * maxSettleDelay / time.Second / 2 { // a member joins every second
		now = now.Add(time.Second)
		if s.recordChange(now, members); !s.isActive(now) {
			chosen++
		}
	}
	if chosen != 2 {
		t.Errorf("lifelines were chosen %d times in two and a half times maxSettleDelay, want 2", chosen)
	}
}
