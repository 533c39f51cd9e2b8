package follower

import (
	"testing"
	"time"
)

func TestLifelinesWaitUntilTheMembersHaveSettled(t *testing.T) {
	const members = 50
	var s settling
	now := time.Unix(1000, 0)
	if s.changed(now, settleAbove); s.lasts(now) {
		t.Error("a small cluster waits")
	}
	s.changed(now, members)
	if !s.lasts(now.Add(settleTime-1)) || s.lasts(now.Add(settleTime+members*settleSpread)) {
		t.Error("a single change does not last for settleTime and a part of the spread")
	}
	chosen := 0
	for range 5 * maxSettling / time.Second / 2 { // a member joins every second
		now = now.Add(time.Second)
		if s.changed(now, members); !s.lasts(now) {
			chosen++
		}
	}
	if chosen != 2 {
		t.Errorf("lifelines were chosen %d times in two and a half times maxSettling, want 2", chosen)
	}
}
